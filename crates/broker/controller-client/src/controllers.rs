//! The gRPC client of the controller quorum: finds the active controller and calls it.
//!
//! A call may go to any controller. An inactive controller responds with a hint to the active one.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tonic::{Response, Status, transport::Channel};
use tracing::debug;

use ottla_metadata::{COMMAND_BYTES_MAX, Command, ControllerAddress, Image, Outcome, balancer};
use ottla_rpc::{
    controller::{
        BalancerCall, BalancerRequest, DescribeQuorumReply, DescribeQuorumRequest, ExecuteRequest,
        LeaderHint, QuorumReplica as WireReplica, balancer_reply,
        controller_client::ControllerClient, execute_reply,
    },
    convert,
};
use ottla_types::{Backoff, BrokerId};

use crate::{
    api::{
        ControllerClientConfig, ControllerError, Precondition, QuorumDescription, QuorumReplica,
    },
    cache::MetadataCache,
    retry::RetriedCommand,
};

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(50);
const RECONNECT_BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The timeout of one attempt, including the wait for the quorum to commit.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum timeout for establishing a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long other controllers are preferred after a connection to one has failed.
const UNREACHABLE_PERIOD: Duration = Duration::from_millis(500);
/// How often the host names of controllers without a cached IP address are resolved.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);
/// The gRPC message limit, which must fit a full metadata image.
const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// A controller's node id, if known, and its `host:port`.
pub(crate) type Target = (Option<BrokerId>, String);

pub(crate) struct Controllers {
    config: ControllerClientConfig,
    metadata: MetadataCache,
    channels: Mutex<HashMap<String, Channel>>,
    active: watch::Sender<Option<Target>>,
    /// The address that last responded as the active controller. A hint does not change it.
    confirmed: watch::Sender<String>,
    /// The round-robin position among the voters, used while the active controller is unknown.
    next_voter: AtomicUsize,
    /// The time of the last failed connection attempt, by address.
    unreachable: Mutex<HashMap<String, Instant>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The connection failed, so the request was not sent.
    #[error(transparent)]
    Connect(#[from] tonic::transport::Error),
    #[error(transparent)]
    Status(#[from] Status),
    #[error("{0} did not respond")]
    TimedOut(String),
    #[error("another controller than {0} has become active")]
    Superseded(String),
}

enum Attempt {
    Applied(u64, Outcome),
    /// The command was not applied and can safely be sent to another controller.
    NotApplied,
    /// The command may or may not have been applied.
    Unknown,
}

impl Controllers {
    pub(crate) fn new(config: ControllerClientConfig, metadata: MetadataCache) -> Controllers {
        Controllers {
            config,
            metadata,
            channels: Mutex::default(),
            active: watch::Sender::default(),
            confirmed: watch::Sender::default(),
            next_voter: AtomicUsize::new(0),
            unreachable: Mutex::default(),
        }
    }

    pub(crate) fn cluster_id(&self) -> String {
        let known = self.metadata.load().cluster_id.clone();
        known
            .or_else(|| self.config.cluster_id.clone())
            .unwrap_or_default()
    }

    pub(crate) fn active(&self) -> watch::Receiver<Option<Target>> {
        self.active.subscribe()
    }

    /// Returns the active controller if known, otherwise the next voter, preferring reachable ones.
    pub(crate) fn target(&self) -> Option<Target> {
        if let Some(active) = self.active.borrow().clone() {
            return Some(active);
        }
        let voters = self.voters();
        let position = self.next_voter.load(Ordering::Relaxed);
        let start = position.checked_rem(voters.len())?;
        let mut round = voters.iter().cycle().skip(start).take(voters.len());
        let reachable = round.find(|(_, address)| !self.is_unreachable(address));
        reachable.or_else(|| voters.get(start)).cloned()
    }

    pub(crate) fn voters(&self) -> Vec<Target> {
        known_controllers(&self.config.controllers, &self.metadata.load())
    }

    /// Keeps a resolved IP address for every controller, because any may become active while DNS is
    /// down. Runs until it is dropped.
    pub(crate) async fn resolve_all(&self) {
        loop {
            for (_, address) in self.voters() {
                self.config
                    .connectors
                    .controller
                    .resolve_ahead(&address)
                    .await;
            }
            sleep(RESOLVE_INTERVAL).await;
        }
    }

    fn is_unreachable(&self, address: &str) -> bool {
        let failed_at = self.unreachable.lock().get(address).copied();
        failed_at.is_some_and(|at| at.elapsed() < UNREACHABLE_PERIOD)
    }

    /// Moves on to the next voter after a failure at `address`, unless another call has already
    /// found the active controller elsewhere.
    pub(crate) fn rotate(&self, address: &str) {
        self.next_voter.fetch_add(1, Ordering::Relaxed);
        self.active
            .send_if_modified(|active| active.take_if(|(_, known)| known == address).is_some());
    }

    /// Records that the controller at `address` has responded as the active one.
    pub(crate) fn set_active(&self, id: Option<BrokerId>, address: &str) {
        self.prefer(id, address);
        self.confirmed
            .send_if_modified(|known| std::mem::replace(known, address.to_owned()) != address);
    }

    fn prefer(&self, id: Option<BrokerId>, address: &str) {
        self.active
            .send_if_modified(|active| active.replace((id, address.to_owned())) != *active);
    }

    /// Switches to the controller that a hint names, or to the next voter if the hint is unusable.
    pub(crate) fn follow_hint(&self, from: &str, hint: &LeaderHint) {
        let id = Some(BrokerId(hint.node_id));
        let mut voters = self.config.controllers.iter();
        let configured = voters.find(|(voter, _)| *voter == id);
        let address = configured.map_or(&hint.address, |(_, address)| address);
        // Raft followers keep naming a dead leader until they have elected a new one.
        if hint.node_id < 0 || address.is_empty() || address == from || self.is_unreachable(address)
        {
            self.rotate(from);
        } else {
            self.prefer(id, address);
        }
    }

    /// Drops the cached connection to `address`, so that the next call reconnects.
    pub(crate) fn disconnect(&self, address: &str) {
        self.channels.lock().remove(address);
    }

    /// Runs one gRPC call at `address`. On failure, later calls go to the next voter.
    pub(crate) async fn call<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        address: &str,
        timeout: Duration,
        call: impl FnOnce(ControllerClient<Channel>) -> F,
    ) -> Result<T, CallError> {
        let calling = async {
            let client = tokio::select! {
                biased;
                client = self.client(address) => client?,
                superseded = self.superseded(address) => return Err(superseded),
            };
            Ok(call(client).await?.into_inner())
        };
        let result = tokio::time::timeout(timeout, calling).await;
        let result = result.unwrap_or_else(|_| Err(CallError::TimedOut(address.to_owned())));
        result.inspect_err(|error| self.on_failure(address, error))
    }

    /// Like [`Controllers::call`], for a call that is repeated until it succeeds and is safe to
    /// abandon. Its timeout starts once the connection is made, is at least `min`, and adapts to
    /// the network's latency. The call ends early if another controller becomes active, so a long
    /// timeout delays no failover.
    pub(crate) async fn open<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        address: &str,
        min: Duration,
        call: impl FnOnce(ControllerClient<Channel>) -> F,
    ) -> Result<T, CallError> {
        let calling = async {
            let call = call(self.client(address).await?);
            match self
                .config
                .connectors
                .controller
                .response(address, min, call)
                .await
            {
                Ok(response) => Ok(response?.into_inner()),
                Err(_) => Err(CallError::TimedOut(address.to_owned())),
            }
        };
        let result = tokio::select! {
            biased;
            result = calling => result,
            superseded = self.superseded(address) => Err(superseded),
        };
        result.inspect_err(|error| self.on_failure(address, error))
    }

    /// Waits until a controller at another address is newly found to be active.
    async fn superseded(&self, address: &str) -> CallError {
        let mut confirmed = self.confirmed.subscribe();
        // The sender is a field of `self`, so the channel stays open.
        while confirmed.changed().await.is_ok() && *confirmed.borrow() == address {}
        CallError::Superseded(address.to_owned())
    }

    fn on_failure(&self, address: &str, error: &CallError) {
        debug!(address, %error, "controller call failed");
        self.rotate(address);
    }

    async fn client(&self, address: &str) -> Result<ControllerClient<Channel>, CallError> {
        Ok(ControllerClient::new(self.channel(address).await?)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    async fn channel(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        if let Some(channel) = self.channels.lock().get(address) {
            return Ok(channel.clone());
        }
        let connecting = self
            .config
            .connectors
            .controller
            .connect(address, |endpoint| {
                endpoint
                    .connect_timeout(CONNECT_TIMEOUT)
                    .http2_keep_alive_interval(Duration::from_secs(1))
                    .keep_alive_timeout(Duration::from_secs(1))
            });
        let channel = connecting.await.inspect_err(|_| {
            self.unreachable
                .lock()
                .insert(address.to_owned(), Instant::now());
        })?;
        self.unreachable.lock().remove(address);
        self.channels
            .lock()
            .insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    async fn attempt(&self, command: &Bytes, timeout: Duration) -> Attempt {
        let Some((id, address)) = self.target() else {
            return Attempt::Unknown;
        };
        let request = ExecuteRequest {
            cluster_id: self.cluster_id(),
            command: command.clone(),
        };
        let reply = self.call(&address, timeout, |mut client| async move {
            client.execute(request).await
        });
        match reply.await.map(|reply| reply.result) {
            Ok(Some(execute_reply::Result::Applied(applied))) => {
                self.set_active(id, &address);
                match Outcome::decode(&applied.outcome) {
                    Ok(outcome) => return Attempt::Applied(applied.index, outcome),
                    Err(error) => debug!(%error, "cannot decode a command outcome"),
                }
            }
            Ok(Some(execute_reply::Result::NotActive(hint))) => {
                self.follow_hint(&address, &hint);
                return Attempt::NotApplied;
            }
            Ok(reply @ (Some(execute_reply::Result::Unavailable(_)) | None)) => {
                debug!(address, ?reply, "command outcome is unknown");
                self.rotate(&address);
            }
            Err(CallError::Connect(_) | CallError::Superseded(_)) => return Attempt::NotApplied,
            Err(CallError::Status(_)) => self.disconnect(&address),
            Err(CallError::TimedOut(_)) => {}
        }
        Attempt::Unknown
    }

    /// Tries once to bring the metadata up to date, and returns whether that succeeded.
    async fn catch_up(&self, timeout: Duration, deadline: Instant) -> bool {
        let barrier = Bytes::from(Command::Barrier.encode());
        let Attempt::Applied(index, _) = self.attempt(&barrier, timeout).await else {
            return false;
        };
        self.metadata
            .image_until(|image| image.index >= index, deadline)
            .await
    }

    /// Sends the command, retrying until it is applied, its precondition ends or the deadline passes.
    pub(crate) fn execute(
        &self,
        command: Command,
        precondition: Option<Precondition>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(u64, Outcome), ControllerError>> {
        Box::pin(async move {
            // Refuse a command above the cluster's feature level here, because an older controller
            // could not even decode it.
            if let Err(error) = self.metadata.load().require_level(command.since()) {
                return Ok((0, Outcome::Refused(error)));
            }
            let mut bytes = Bytes::from(command.encode());
            if bytes.len() > COMMAND_BYTES_MAX {
                return Err(ControllerError::TooLarge);
            }
            let mut retried = RetriedCommand::new(command, self.metadata.load_full());
            let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
            let mut maybe_applied = false;
            let mut is_first = true;
            while let Some(left) = time_left(deadline) {
                let timeout = left.min(ATTEMPT_TIMEOUT);
                if let Some(holds) = &precondition {
                    // A node that could not reach the controller has missed its changes, too.
                    if !std::mem::take(&mut is_first) && !self.catch_up(timeout, deadline).await {
                        sleep(backoff.next_delay().min(left)).await;
                        continue;
                    }
                    match (holds(), maybe_applied) {
                        (true, _) => {}
                        (false, true) => break,
                        (false, false) => return Err(ControllerError::NotPermitted),
                    }
                }
                match self.attempt(&bytes, timeout).await {
                    Attempt::Applied(index, outcome)
                        if maybe_applied && retried.needs_metadata() =>
                    {
                        let includes_retry = |image: &Image| image.index >= index;
                        if !self.metadata.image_until(includes_retry, deadline).await {
                            break;
                        }
                        return Ok((index, retried.interpret(outcome, &self.metadata.load())));
                    }
                    Attempt::Applied(index, outcome) => return Ok((index, outcome)),
                    Attempt::Unknown if !maybe_applied => {
                        bytes =
                            Bytes::from(retried.pin().ok_or(ControllerError::TimedOut)?.encode());
                        maybe_applied = true;
                    }
                    Attempt::NotApplied | Attempt::Unknown => {}
                }
                sleep(backoff.next_delay().min(left)).await;
            }
            Err(if maybe_applied {
                ControllerError::TimedOut
            } else {
                ControllerError::Unavailable("no controller is active".to_owned())
            })
        })
    }

    /// Applies the command at most once: retries only while it is certain that no attempt was
    /// applied. Returns `None` on a timeout or an unknown outcome, and if another controller
    /// becomes active during an attempt.
    pub(crate) async fn execute_once(
        &self,
        command: &Command,
        timeout: Duration,
    ) -> Option<(u64, Outcome)> {
        let bytes = Bytes::from(command.encode());
        let deadline = Instant::now() + timeout;
        loop {
            let left = time_left(deadline)?;
            let (_, address) = self.target()?;
            let attempt = tokio::select! {
                biased;
                attempt = self.attempt(&bytes, left) => attempt,
                _ = self.superseded(&address) => Attempt::Unknown,
            };
            match attempt {
                Attempt::Applied(index, outcome) => return Some((index, outcome)),
                Attempt::Unknown => return None,
                Attempt::NotApplied => sleep(BACKOFF_MIN.min(left)).await,
            }
        }
    }

    /// Sends a call to the balancer, retrying until the deadline.
    pub(crate) async fn call_balancer(
        &self,
        call: BalancerCall,
        deadline: Instant,
    ) -> Result<balancer::Status, ControllerError> {
        while let (Some((_, address)), Some(left)) = (self.target(), time_left(deadline)) {
            let request = BalancerRequest {
                cluster_id: self.cluster_id(),
                call: Some(call.clone()),
            };
            let reply = self.call(
                &address,
                left.min(ATTEMPT_TIMEOUT),
                |mut client| async move { client.balancer(request).await },
            );
            match reply.await.ok().and_then(|reply| reply.result) {
                Some(balancer_reply::Result::Status(status)) => {
                    let status = balancer::Status::try_from(status);
                    return status.map_err(|error| ControllerError::Unavailable(error.to_string()));
                }
                Some(balancer_reply::Result::NotActive(hint)) => self.follow_hint(&address, &hint),
                None => {}
            }
            sleep(BACKOFF_MAX.min(left)).await;
        }
        Err(ControllerError::TimedOut)
    }

    /// Returns the raft term if the controller at `address` is active. `min` is as for
    /// [`Controllers::open`].
    pub(crate) async fn active_term(&self, address: &str, min: Duration) -> Option<u64> {
        let request = DescribeQuorumRequest {
            cluster_id: self.cluster_id(),
        };
        let reply = self.open(address, min, |mut client| async move {
            client.describe_quorum(request).await
        });
        Some(description(&reply.await.ok()?)?.term)
    }

    /// Returns the state of the quorum if the controller at `address` is active.
    async fn describe_at(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<Option<QuorumDescription>, CallError> {
        let request = DescribeQuorumRequest {
            cluster_id: self.cluster_id(),
        };
        let reply = self.call(address, timeout, |mut client| async move {
            client.describe_quorum(request).await
        });
        Ok(description(&reply.await?))
    }

    pub(crate) fn describe_quorum(
        &self,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<QuorumDescription, ControllerError>> {
        Box::pin(async move {
            let mut last_error = "no controller is configured".to_owned();
            while let (Some((_, address)), Some(left)) = (self.target(), time_left(deadline)) {
                last_error = match self.describe_at(&address, left.min(ATTEMPT_TIMEOUT)).await {
                    Ok(Some(description)) => return Ok(description),
                    Ok(None) => {
                        self.rotate(&address);
                        "no controller is active".to_owned()
                    }
                    Err(error) => error.to_string(),
                };
                sleep(BACKOFF_MIN.min(left)).await;
            }
            Err(ControllerError::Unavailable(last_error))
        })
    }
}

/// Returns the configured controllers, followed by the voters that only the metadata names
/// (guarantee `durable-metadata`).
fn known_controllers(configured: &[Target], image: &Image) -> Vec<Target> {
    let quorum = &image.quorum;
    let mut known = configured.to_vec();
    // If the only configured address is that of the only voter, keep using it. The address that
    // this voter advertises may be `localhost`.
    if matches!(configured, [(None, _)]) && quorum.voters.len() == 1 && quorum.removed.is_empty() {
        return known;
    }
    for (id, address) in &quorum.voters {
        let id = Some(*id);
        let address = address.to_string();
        if known
            .iter()
            .all(|(known_id, known_address)| *known_id != id && *known_address != address)
        {
            known.push((id, address));
        }
    }
    known
}

/// Reopens a controller stream forever. `stream` returns whether it received anything, which resets
/// the backoff.
pub(crate) async fn reconnect_forever(mut stream: impl AsyncFnMut() -> bool) {
    let mut backoff = Backoff::new(RECONNECT_BACKOFF_MIN, BACKOFF_MAX);
    loop {
        if stream().await {
            backoff.reset();
        } else {
            backoff.grow();
        }
        sleep(backoff.delay()).await;
    }
}

fn time_left(deadline: Instant) -> Option<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    (!left.is_zero()).then_some(left)
}

/// Converts a reply if it comes from the quorum leader, the only node that tracks the others' logs.
fn description(reply: &DescribeQuorumReply) -> Option<QuorumDescription> {
    (reply.leader_id == reply.node_id).then(|| QuorumDescription {
        leader: BrokerId(reply.leader_id),
        term: reply.term,
        committed_index: reply.committed_index,
        voters: reply.voters.iter().filter_map(quorum_replica).collect(),
        observers: reply.observers.iter().filter_map(quorum_replica).collect(),
    })
}

fn quorum_replica(replica: &WireReplica) -> Option<QuorumReplica> {
    Some(QuorumReplica {
        node_id: BrokerId::new(replica.node_id)?,
        directory_id: convert::uuid(&replica.directory_id, "directory_id").ok()?,
        log_end_index: u64::try_from(replica.log_end_index).ok(),
        last_answer_ms_ago: u64::try_from(replica.last_answer_ms_ago).ok(),
        has_broker: replica.has_broker,
        links: replica
            .links
            .clone()
            .and_then(|links| links.try_into().ok()),
        address: u16::try_from(replica.port)
            .ok()
            .filter(|_| !replica.host.is_empty())
            .map(|port| ControllerAddress {
                host: replica.host.clone(),
                port,
            }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_from_the_metadata_follow_the_configured_ones() {
        let mut image = Image::default();
        for (id, host) in [(1, "other-name"), (4, "d")] {
            let host = host.to_owned();
            let port = 9093;
            let address = ControllerAddress { host, port };
            image.quorum.voters.insert(BrokerId(id), address);
        }
        let target = |id, address: &str| (Some(BrokerId(id)), address.to_owned());
        assert_eq!(
            known_controllers(&[target(1, "a:9093")], &image),
            [target(1, "a:9093"), target(4, "d:9093")]
        );
    }

    #[test]
    fn a_call_is_superseded_by_another_active_controller_but_not_by_a_hint() {
        let config = ControllerClientConfig {
            broker_id: BrokerId(1),
            cluster_id: None,
            controllers: Vec::new(),
            heartbeat_interval_ms: 500,
            session_timeout_ms: 2_500,
            connectors: Default::default(),
            events: Default::default(),
        };
        let controllers = Controllers::new(config, MetadataCache::default());
        let mut superseded = Box::pin(controllers.superseded("a:1"));
        let mut is_superseded = || futures::FutureExt::now_or_never(&mut superseded).is_some();
        assert!(!is_superseded());
        let node_id = 2;
        let address = "b:1".to_owned();
        controllers.follow_hint("c:1", &LeaderHint { node_id, address });
        assert!(!is_superseded());
        controllers.set_active(None, "a:1");
        assert!(!is_superseded());
        controllers.set_active(None, "b:1");
        assert!(is_superseded());
    }

    #[test]
    fn only_the_leader_describes_the_quorum() {
        let reply = |leader_id| DescribeQuorumReply {
            leader_id,
            term: 7,
            node_id: 1,
            ..DescribeQuorumReply::default()
        };
        assert_eq!(description(&reply(1)).map(|quorum| quorum.term), Some(7));
        assert!(description(&reply(2)).is_none(), "a follower");
        assert!(description(&reply(-1)).is_none(), "no leader");
    }
}
