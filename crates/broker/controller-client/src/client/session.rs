//! Registers the broker and keeps its heartbeat stream to the active controller open.
//!
//! A broken stream is reopened quickly, because the controller fences the broker after a short
//! grace period (docs/internals/replication.md#fast-failover). A stale registration is replaced
//! under a new incarnation id, unless another running process has taken it over.
//!
//! While replies are overdue the broker looks for a newer active controller, which would otherwise
//! fence it. It keeps the stream meanwhile, because its controller may only be slow.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, sleep, sleep_until, timeout_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tracing::{debug, error, info, warn};
use uuid::Uuid;

use ottla_metadata::{Command, CommandError, Image, Outcome, clock::Medians};
use ottla_rpc::{
    controller::{Heartbeat, HeartbeatReply, heartbeat_reply},
    convert,
};
use ottla_types::BrokerEpoch;

use super::ControllerClient;
use crate::{
    api::SessionState,
    controllers::{CallError, Target, reconnect_forever},
};

/// The minimum timeout for a controller's first response.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// How late a heartbeat reply may be before the broker asks the other controllers.
const REPLY_DELAY_MAX: Duration = Duration::from_millis(100);
/// The pause before a controller is asked again whether it has become active.
const SUCCESSOR_POLL: Duration = Duration::from_millis(50);
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);
const REGISTER_BACKOFF: Duration = Duration::from_millis(250);
/// The minimum interval between the extra heartbeats that report a new metadata index.
const INDEX_REPORT_INTERVAL: Duration = Duration::from_millis(10);
/// How long a newly elected controller gets to apply this broker's registration.
const CONTROLLER_CATCH_UP: Duration = Duration::from_secs(1);
/// This process gives up after its registration was rejected this many times in a row because
/// another running process has the same node id. The controller sends each rejection only after a
/// new heartbeat from that process (guarantee `unique-node-identity`).
const DUPLICATE_REJECTIONS_MAX: u32 = 4;

pub(super) async fn run(client: &ControllerClient) {
    let mut stale_since = None;
    reconnect_forever(async || {
        let mut duplicate_rejections = 0;
        while client.broker_epoch().is_none() {
            register(client, &mut duplicate_rejections).await;
        }
        let Some(target) = client.inner.controllers.target() else {
            return false;
        };
        let accepted = tokio::select! {
            accepted = send_heartbeats(client, target.clone(), &mut stale_since) => accepted,
            (id, address) = find_successor(client, &target.1) => {
                info!(silent = target.1, active = address, "another controller has taken over");
                client.inner.controllers.set_active(id, &address);
                true
            }
        };
        client.on_session_closed();
        // If the controller named another as active, reconnect without a back-off, because the new
        // controller's elections wait for this broker's heartbeat.
        let active = client.inner.controllers.active().borrow().clone();
        accepted || active.is_some_and(|(_, address)| address != target.1)
    })
    .await;
}

/// Makes one attempt to register, or waits until the broker requests a registration.
async fn register(client: &ControllerClient, duplicate_rejections: &mut u32) {
    let Some(registration) = client.pending_registration() else {
        return client.inner.heartbeat_due.notified().await;
    };
    let incarnation = registration.incarnation;
    let command = Command::RegisterBroker(registration);
    let deadline = Instant::now() + REGISTER_TIMEOUT;
    if client.metadata().load().level() < command.since() {
        // The registration may need a higher feature level than the local image shows. Bring the
        // image up to date before concluding that the cluster lacks that level.
        let is_current = async {
            let is_formed = |image: &Image| image.cluster_id.is_some();
            client.metadata().until(is_formed).await;
            client.barrier(deadline).await
        };
        if !matches!(timeout_at(deadline, is_current).await, Ok(Ok(()))) {
            return sleep(REGISTER_BACKOFF).await;
        }
    }
    match client
        .inner
        .controllers
        .execute(command, None, deadline)
        .await
    {
        Ok((_, Outcome::Registered { broker_epoch })) => {
            let Some(persisted) = client.inner.host.persist_epoch(broker_epoch).await else {
                return sleep(REGISTER_BACKOFF).await;
            };
            if client.on_registered(incarnation, broker_epoch, persisted) {
                info!(%broker_epoch, "registered");
            }
        }
        Ok((_, Outcome::Refused(CommandError::RegisteredSince { present }))) => {
            client.on_registration_conflict(incarnation, present);
        }
        Ok((_, Outcome::Refused(CommandError::DuplicateBroker(id)))) => {
            warn!(%id, "waiting until the process that is registered under this id is fenced");
            sleep(REGISTER_BACKOFF).await;
        }
        Ok((_, Outcome::Refused(reason @ CommandError::BrokerIsRunning { .. }))) => {
            *duplicate_rejections += 1;
            if *duplicate_rejections < DUPLICATE_REJECTIONS_MAX {
                warn!(%reason, "another live process is registered under this id");
                return sleep(REGISTER_BACKOFF).await;
            }
            error!(%reason, "registration rejected");
            client
                .inner
                .rejection
                .send_replace(Some(reason.to_string()));
            // Never try again: an attempt could succeed while the other broker restarts, and steal
            // its id.
            std::future::pending().await
        }
        Ok((_, Outcome::Refused(reason))) => {
            error!(%reason, "registration rejected");
            client
                .inner
                .rejection
                .send_replace(Some(reason.to_string()));
            sleep(REGISTER_TIMEOUT).await;
        }
        Ok((_, outcome)) => {
            error!(?outcome, "unexpected response to a registration");
            sleep(REGISTER_BACKOFF).await;
        }
        Err(reason) => debug!(%reason, "not registered yet"),
    }
}

/// Waits until the controller at `address` is silent and another is active.
async fn find_successor(client: &ControllerClient, address: &str) -> Target {
    let controllers = &client.inner.controllers;
    let started = Instant::now();
    let overdue_at = || {
        let accepted_at = client.inner.accepted_at.lock().unwrap_or(started);
        accepted_at.max(started) + client.heartbeat_interval() + REPLY_DELAY_MAX
    };
    // Poll each voter separately, so that a hanging voter does not delay finding the active
    // controller.
    let poll = async |voter: Target| {
        while overdue_at() <= Instant::now() {
            let term = controllers.active_term(&voter.1, OPEN_TIMEOUT).await;
            let session = *client.inner.session.borrow();
            // Accept the same term too if no heartbeat stream is open, because this broker may be
            // waiting for a voter that was never active.
            if term > Some(session.term) || (term == Some(session.term) && !session.connected) {
                return Some(voter);
            }
            sleep(SUCCESSOR_POLL).await;
        }
        None
    };
    loop {
        sleep_until(overdue_at().max(Instant::now() + SUCCESSOR_POLL)).await;
        let voters = controllers.voters().into_iter();
        let others = voters.filter(|(_, other)| other != address);
        let mut polls: FuturesUnordered<_> = others.map(&poll).collect();
        while let Some(found) = polls.next().await {
            if let Some(successor) = found {
                return successor;
            }
        }
    }
}

/// Runs one heartbeat stream until it ends. Returns whether any heartbeat was accepted.
async fn send_heartbeats(
    client: &ControllerClient,
    (id, address): Target,
    stale_since: &mut Option<Instant>,
) -> bool {
    let controllers = &client.inner.controllers;
    let config = &client.inner.config;
    let Some((epoch, incarnation)) = client.inner.registration.current() else {
        return false;
    };
    let (sender, receiver) = mpsc::channel(16);
    let send = || {
        sender
            .try_send(heartbeat(client, epoch, incarnation))
            .is_ok()
    };
    let mut indexes = client.metadata().changes();
    let opening = controllers.open(&address, OPEN_TIMEOUT, |mut client| async move {
        send();
        client.session(ReceiverStream::new(receiver)).await
    });
    let mut replies = match opening.await {
        Ok(replies) => replies,
        Err(CallError::Superseded(_)) => return false,
        Err(CallError::Connect(_) | CallError::Status(_) | CallError::TimedOut(_)) => {
            controllers.disconnect(&address);
            return false;
        }
    };
    let period = client.heartbeat_interval();
    let mut interval = tokio::time::interval_at(Instant::now() + period, period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut index_moved = false;
    let mut index_reported_at = Instant::now();
    let mut accepted = false;
    let mut replied_at = Instant::now();
    while replied_at.elapsed() <= Duration::from_millis(config.session_timeout_ms) {
        let due = tokio::select! {
            _ = interval.tick() => true,
            () = client.inner.heartbeat_due.notified() => true,
            // Report a new metadata index early: unfencing, controlled shutdowns and admin
            // responses all wait for it on the controller.
            Ok(()) = indexes.changed(), if !index_moved => {
                index_moved = true;
                false
            }
            () = sleep_until(index_reported_at + INDEX_REPORT_INTERVAL), if index_moved => {
                index_moved = false;
                index_reported_at = Instant::now();
                true
            }
            reply = replies.message() => {
                let reply = reply.inspect_err(|error| debug!(%address, %error, "session broke"));
                let Ok(reply) = reply else { break };
                // After a pause of this process, the times in a queued reply are outdated.
                if replied_at.elapsed() <= Duration::from_millis(config.session_timeout_ms)
                    && let Some(medians) = reply.as_ref().and_then(clock_medians)
                {
                    client.on_clock_medians(medians);
                }
                if !on_reply(client, &address, epoch, reply, stale_since) {
                    return accepted;
                }
                controllers.set_active(id, &address);
                accepted = true;
                replied_at = Instant::now();
                false
            }
        };
        if client.broker_epoch() != Some(epoch) {
            return accepted;
        }
        if due && !send() {
            debug!(%address, "heartbeat not sent: the stream is stuck");
        }
    }
    controllers.disconnect(&address);
    controllers.rotate(&address);
    accepted
}

fn heartbeat(client: &ControllerClient, epoch: BrokerEpoch, incarnation: Uuid) -> Heartbeat {
    let status = client.heartbeat();
    let offline = status.offline_directories.into_iter();
    Heartbeat {
        broker_id: client.inner.config.broker_id.get(),
        broker_epoch: epoch.get(),
        incarnation: convert::uuid_bytes(incarnation),
        metadata_index: status.metadata_index,
        ready: status.ready,
        want_shutdown: status.want_shutdown,
        offline_directories: offline.map(convert::uuid_bytes).collect(),
        no_space: status.no_space,
        probes: Some(client.probes().into()),
        clock: Some(client.clock_reading().into()),
    }
}

fn clock_medians(reply: &HeartbeatReply) -> Option<Medians> {
    let Some(heartbeat_reply::Result::Accepted(accepted)) = &reply.result else {
        return None;
    };
    Some(Medians {
        low: accepted.clock_low?.into(),
        high: accepted.clock_high?.into(),
        is_complete: accepted.clock_complete,
    })
}

/// Handles a heartbeat reply or the end of the stream. Returns whether the heartbeat was accepted.
fn on_reply(
    client: &ControllerClient,
    address: &str,
    epoch: BrokerEpoch,
    reply: Option<HeartbeatReply>,
    stale_since: &mut Option<Instant>,
) -> bool {
    let controllers = &client.inner.controllers;
    match reply.and_then(|reply| reply.result) {
        Some(heartbeat_reply::Result::Accepted(accepted)) => {
            *stale_since = None;
            *client.inner.accepted_at.lock() = Some(Instant::now());
            client.on_heartbeat_accepted(SessionState {
                connected: true,
                unfenced: !accepted.fenced,
                may_shut_down: accepted.may_shut_down,
                term: accepted.controller_term,
            });
            return true;
        }
        Some(heartbeat_reply::Result::Stale(reason)) => {
            // If the local image has the registration, a newly elected controller may not have
            // applied it yet. Give that controller time before registering again.
            let image = client.metadata().load();
            let own = image.broker(client.inner.config.broker_id);
            let stale_for = stale_since.get_or_insert_with(Instant::now).elapsed();
            if own.is_some_and(|own| own.epoch == epoch) && stale_for < CONTROLLER_CATCH_UP {
                debug!(address, reason, "the controller is behind");
                return false;
            }
            *stale_since = None;
            if client.on_registration_stale(epoch) {
                warn!(reason, "registration is stale");
            }
        }
        Some(heartbeat_reply::Result::NotActive(hint)) => controllers.follow_hint(address, &hint),
        None => controllers.rotate(address),
    }
    false
}
