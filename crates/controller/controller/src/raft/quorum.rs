//! Wraps a running openraft node, so that the rest of the crate needs no openraft types.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use ottla_metadata::{Command, Outcome};
use ottla_tasks::{Task, TaskGroup};
use ottla_types::{BrokerId, Level};

use super::disk::Disk;
use super::freshness::Freshness;
use super::latency::Latency;
use super::log_store::LogStore;
use super::network::Network;
use super::quorum_state::{QuorumState, Role};
use super::shared::Shared;
use super::state_machine::StateMachine;
use super::store::{Store, StoreError};
use super::traffic::RaftTraffic;
use super::types::{Address, Proposal, ReplicaKey, TypeConfig, Vote};
use crate::{
    cluster::Cluster,
    config::{ControllerConfig, QuorumTiming},
    peers::Peers,
};

type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The minimum deadline of a Raft call. It can be long, because no election timer waits for it, and
/// a late response is still useful.
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// For how many leases a leader waits for a majority before it steps down. More than one, because a
/// slowdown that has just begun has not extended the timeouts yet. This delays no failover, since
/// followers do not wait for the leader to step down.
const STEP_DOWN_LEASES: u32 = 3;

/// A leader's final decision to give up its term.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resignation {
    pub(crate) term: u64,
    pub(crate) successor: ReplicaKey,
    pub(crate) at: Instant,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProposeError {
    /// This node is not the leader. If the entry was already appended, it may still be committed.
    #[error("not the leader")]
    NotLeader { leader: Option<BrokerId> },
    /// The entry was truncated from this log in a leader change; another leader may still commit
    /// it.
    #[error("the leader changed")]
    Discarded,
    #[error("membership change: {0}")]
    Membership(String),
    #[error("{0}")]
    Stopped(String),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum QuorumStartError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Superseded(String),
    #[error("raft configuration: {0}")]
    Config(String),
    #[error("raft: {0}")]
    Raft(String),
}

pub(crate) struct Quorum {
    pub(super) raft: Raft,
    pub(super) disk: Disk,
    pub(super) shared: Arc<Shared>,
    cluster: Arc<Cluster>,
    peers: Arc<Peers>,
    me: ReplicaKey,
    resignation: watch::Sender<Option<Resignation>>,
    failures: mpsc::Sender<String>,
    lease: Duration,
    commit_latency: Latency,
}

pub(crate) async fn open_disk(path: &Path, node_id: BrokerId) -> Result<Disk, StoreError> {
    Disk::open(path, node_id).await
}

impl Quorum {
    /// Starts Raft on an opened store. [`crate::election`] triggers its elections and heartbeats.
    pub(crate) async fn start(
        config: &ControllerConfig,
        disk: Disk,
        peers: Arc<Peers>,
        cluster: Arc<Cluster>,
        tasks: &TaskGroup,
        shutdown: CancellationToken,
    ) -> Result<Quorum, QuorumStartError> {
        let settings = raft_config(config).validate();
        let settings = settings.map_err(|error| QuorumStartError::Config(error.to_string()))?;
        if let Some(reason) = disk.run(|store| store.superseded()).await? {
            return Err(QuorumStartError::Superseded(reason));
        }
        let machine = StateMachine::open(disk.clone(), cluster.clone()).await?;
        let me = peers.me();
        let (generation, known) = disk.run(|store| store.generations()).await?;
        let freshness = Freshness::new(me, peers.voters().keys().copied(), generation, known);
        let (publish, state) = watch::channel(Arc::new(QuorumState::default()));
        let members = state.clone();
        peers.follow_membership(Box::new(move |id| {
            members.borrow().addresses.get(&id).cloned()
        }));
        let shared = Arc::new(Shared {
            state,
            freshness: Mutex::new(freshness),
            acknowledged: Mutex::default(),
            log_reversions: AtomicU64::new(0),
            traffic: Mutex::default(),
        });
        let network = Network {
            peers: peers.clone(),
            shared: shared.clone(),
        };
        let log = LogStore::new(disk.clone());
        let raft = Raft::new(me, Arc::new(settings), network, log, machine).await;
        let raft = raft.map_err(|error| QuorumStartError::Raft(error.to_string()))?;
        cluster.end_replay();
        // Wait for raft to respond, so that the first report to a peer reflects the stored state.
        let running = raft.is_initialized().await;
        running.map_err(|error| QuorumStartError::Raft(error.to_string()))?;
        publish_state(&raft, &publish, config.quorum.lease);
        cluster.read(|image, _| shared.freshness.lock().apply_requests(&image.quorum));
        let (failures, failed) = mpsc::channel(1);
        let following =
            follow_metrics(raft.clone(), publish, config.quorum.lease, failed, shutdown);
        tasks.spawn(Task::vital_until_done("raft_state", following).stops_itself());
        Ok(Quorum {
            raft,
            disk,
            shared,
            cluster,
            peers,
            me,
            resignation: watch::Sender::default(),
            failures,
            lease: config.quorum.lease,
            commit_latency: Latency::default(),
        })
    }

    pub(crate) fn me(&self) -> ReplicaKey {
        self.me
    }

    pub(crate) fn state(&self) -> Arc<QuorumState> {
        self.shared.state()
    }

    /// Returns a receiver that is notified of every change of the quorum state, except routine
    /// renewals of the leader's lease.
    pub(crate) fn changes(&self) -> watch::Receiver<Arc<QuorumState>> {
        self.shared.state.clone()
    }

    /// Returns the extra time that elections need because this node's disk or links are slow.
    pub(crate) fn election_extension(&self) -> Duration {
        self.disk
            .sync_latency
            .extension()
            .max(self.peers.extension())
    }

    /// Returns the extra time that a leader waits for a majority because links, syncs or commits
    /// are slow.
    pub(crate) fn step_down_extension(&self) -> Duration {
        self.commit_latency
            .extension()
            .max(self.election_extension())
    }

    /// Returns how long a leader may go without the acknowledgement of a majority.
    pub(crate) fn step_down_limit(&self) -> Duration {
        self.lease * STEP_DOWN_LEASES + self.step_down_extension()
    }

    /// Returns whether this node leads, has not resigned, and has a majority's recent
    /// acknowledgement.
    pub(super) fn holds_lease(&self, state: &QuorumState) -> bool {
        state.leads_within(self.lease + self.peers.extension()) && !self.has_resigned(state.term)
    }

    #[cfg(test)]
    pub(crate) fn sync_delay(&self) -> Duration {
        *self.disk.sync_delay.lock()
    }

    /// Delays each synced raft write to simulate a slow disk.
    #[cfg(test)]
    pub(crate) fn delay_syncs(&self, delay: Duration) {
        *self.disk.sync_delay.lock() = delay;
    }

    /// Reports a fatal controller error, which makes the process exit.
    pub(crate) fn fail(&self, reason: String) {
        self.shared.freshness.lock().halt();
        // If the channel is full, an earlier failure is already being reported.
        let _ = self.failures.try_send(reason);
    }

    /// Fails this controller if a peer of its quorum has applied a level that it does not support.
    pub(super) fn check_level(&self, level: Level) -> Result<(), tonic::Status> {
        self.cluster.level.check(level).map_err(|error| {
            self.fail(error.to_string());
            tonic::Status::failed_precondition(error.to_string())
        })
    }

    /// Returns whether the store is known to be an older copy that has not caught up yet.
    pub(crate) fn is_stale(&self) -> bool {
        self.shared.freshness.lock().is_stale()
    }

    /// Returns how often a follower was found to have lost entries that it had acknowledged.
    pub(crate) fn log_reversions(&self) -> u64 {
        self.shared.log_reversions.load(Ordering::Relaxed)
    }

    pub(crate) fn traffic(&self) -> RaftTraffic {
        *self.shared.traffic.lock()
    }

    /// Saves the store generations learned from peers, if they changed.
    pub(super) async fn save_generations(&self) -> Result<(), StoreError> {
        let shared = self.shared.clone();
        // Read on the store's thread, so that an older map never overwrites a newer one.
        let save = move |store: &mut Store| {
            let unsaved = shared.freshness.lock().take_unsaved();
            unsaved.map_or(Ok(()), |known| store.save_generations(&known))
        };
        self.disk.run(save).await
    }

    /// Returns the generation of `key`'s store as saved on this node.
    #[cfg(test)]
    pub(crate) async fn saved_generation(&self, key: ReplicaKey) -> u64 {
        let (_, known) = self.disk.run(|store| store.generations()).await.unwrap();
        known.get(&key).copied().unwrap_or(0)
    }

    /// Blocks the store's thread to simulate a slow disk.
    #[cfg(test)]
    pub(crate) async fn stall(&self, time: std::time::Duration) {
        let busy = move |_: &mut _| {
            std::thread::sleep(time);
            Ok(())
        };
        self.disk.run(busy).await.unwrap();
    }

    /// Returns whether the store has no vote, log entry or snapshot.
    pub(crate) async fn is_blank(&self) -> Result<bool, StoreError> {
        self.disk.run(|store| store.is_blank()).await
    }

    /// Forms a new quorum of exactly these members.
    pub(crate) async fn form(
        &self,
        members: BTreeMap<ReplicaKey, Address>,
    ) -> Result<(), ProposeError> {
        self.raft
            .initialize(members)
            .await
            .map_err(|error| ProposeError::Stopped(error.to_string()))
    }

    /// Starts a pre-vote, and an election if a majority grants it, unless `term` is over.
    pub(crate) async fn elect(&self, term: u64) {
        // Read the vote from Raft itself: the published state lags while a vote is being synced,
        // and a new pre-vote would cancel that election.
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        let Some(vote) = vote.ok().filter(|vote| vote.leader_id.term == term) else {
            return;
        };
        if vote.is_committed() && vote.leader_id.node_id != self.me {
            self.end_lease(vote.leader_id.node_id).await;
        }
        let last_log = self.state().last_log;
        let allowed = self.shared.freshness.lock().check_candidate(last_log);
        if let Err(reason) = allowed {
            tracing::debug!(%reason, "not becoming a candidate for election");
        } else if let Err(error) = self.raft.trigger().elect(true).await {
            tracing::debug!(%error, "could not start an election");
        }
    }

    /// Makes openraft ignore the lease of `leader` for the rest of its term. openraft offers that
    /// only as part of a leadership transfer, so this fakes a transfer from the leader to itself,
    /// which starts no election.
    pub(crate) async fn end_lease(&self, leader: ReplicaKey) {
        if let Ok(vote) = self.raft.with_raft_state(|state| *state.vote_ref()).await
            && vote.leader_id.node_id == leader
        {
            let request = TransferLeaderRequest::new(vote, leader, None);
            // The call fails only if Raft has stopped.
            let _ = self.raft.handle_transfer_leader(request).await;
        }
    }

    /// Gives up the current term, if this node leads. This waits for neither Raft nor the disk: the
    /// controller stops being active and renews no lease, and [`crate::election`] transfers the
    /// leadership.
    pub(crate) fn resign(&self, successor: ReplicaKey) {
        let state = self.state();
        if state.role == Role::Leader && !self.has_resigned(state.term) {
            self.resignation.send_replace(Some(Resignation {
                term: state.term,
                successor,
                at: Instant::now(),
            }));
        }
    }

    pub(crate) fn has_resigned(&self, term: u64) -> bool {
        self.last_resignation()
            .is_some_and(|resignation| resignation.term == term)
    }

    pub(crate) fn last_resignation(&self) -> Option<Resignation> {
        *self.resignation.borrow()
    }

    pub(crate) fn resignations(&self) -> watch::Receiver<Option<Resignation>> {
        self.resignation.subscribe()
    }

    /// Ends this node's leadership by voting for its successor in the next term. After a leadership
    /// transfer, openraft would otherwise refuse writes and start no election until a new leader
    /// reaches this node.
    pub(crate) async fn step_down(&self, resignation: Resignation) {
        if let Ok(own) = self.raft.with_raft_state(|state| *state.vote_ref()).await
            && own.leader_id.term == resignation.term
        {
            let request = VoteRequest {
                vote: Vote::new(resignation.term + 1, resignation.successor),
                last_log_id: self.state().last_log,
                leadership_transfer_from: Some(own),
            };
            // The call fails only if Raft has stopped.
            let _ = self.raft.vote(request).await;
        }
    }

    /// Stops accepting proposals as leader and makes `successor` start an election immediately.
    pub(crate) async fn transfer_leadership(&self, successor: ReplicaKey) {
        if let Err(error) = self.raft.trigger().transfer_leader(successor).await {
            tracing::debug!(%error, "could not transfer the leadership");
        }
    }

    /// Sends a heartbeat to all followers, if this node is the leader.
    pub(crate) async fn heartbeat(&self) {
        if let Err(error) = self.raft.trigger().heartbeat().await {
            tracing::debug!(%error, "could not send heartbeats");
        }
    }

    /// Proposes a command and waits until it is applied locally. Returns its index and outcome.
    pub(crate) async fn propose(
        &self,
        command: Command,
        live: BTreeSet<BrokerId>,
    ) -> Result<(u64, Option<Outcome>), ProposeError> {
        // Do not append a command above the finalized level: a follower of an older version could
        // not decode the entry.
        if let Err(error) = self.cluster.read(|image, _| image.check_level_of(&command)) {
            return Ok((self.cluster.index(), Some(Outcome::Refused(error))));
        }
        self.write(Proposal::Apply { command, live }).await
    }

    /// Commits a no-op entry and waits until it and all earlier entries are applied.
    pub(crate) async fn barrier(&self) -> Result<u64, ProposeError> {
        Ok(self.write(Proposal::Activate).await?.0)
    }

    async fn write(&self, proposal: Proposal) -> Result<(u64, Option<Outcome>), ProposeError> {
        self.wait_for_lease().await?;
        let started = Instant::now();
        let written = self.raft.client_write(proposal).await;
        let written = written.map_err(propose_error)?;
        self.commit_latency.record(started.elapsed());
        let mut traffic = self.shared.traffic.lock();
        traffic.commits += 1;
        traffic.commit_time += started.elapsed();
        Ok((written.log_id.index, written.data.outcome))
    }

    /// Waits until a majority has renewed this leader's lease. A leader that has lost its majority
    /// appends nothing, because a recovery of the quorum would keep such entries (guarantee
    /// `safe-quorum-recovery`).
    async fn wait_for_lease(&self) -> Result<(), ProposeError> {
        let mut changes = self.changes();
        let term = self.state().term;
        let deadline = Instant::now() + self.step_down_limit();
        loop {
            let state = changes.borrow_and_update().clone();
            if state.term == term && self.holds_lease(&state) {
                return Ok(());
            }
            let leads =
                state.role == Role::Leader && state.term == term && !self.has_resigned(term);
            let changed = tokio::time::timeout_at(deadline, changes.changed());
            if !leads || !matches!(changed.await, Ok(Ok(()))) {
                let leader = state.leader.filter(|leader| *leader != self.me);
                let leader = leader.map(|leader| leader.node_id);
                return Err(ProposeError::NotLeader { leader });
            }
        }
    }

    pub(crate) async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
        self.disk.close().await;
    }

    /// Writes a snapshot and purges all log entries that it covers.
    #[cfg(test)]
    pub(crate) async fn snapshot_and_purge(&self) {
        let index = self.state().applied.unwrap();
        self.raft.trigger().snapshot().await.unwrap();
        let written = |metrics: &openraft::RaftMetrics<TypeConfig>| {
            metrics.snapshot.is_some_and(|id| id.index >= index)
        };
        let limit = Some(Duration::from_secs(10));
        self.raft
            .wait(limit)
            .metrics(written, "snapshot")
            .await
            .unwrap();
        self.raft.trigger().purge_log(index).await.unwrap();
        self.raft
            .wait(limit)
            .metrics(|m| m.purged.is_some(), "purge")
            .await
            .unwrap();
    }
}

fn publish_state(raft: &Raft, publish: &watch::Sender<Arc<QuorumState>>, lease: Duration) {
    let mut state = QuorumState::of(&raft.metrics().borrow_watched(), &publish.borrow());
    state.last_log = raft.data_metrics().borrow_watched().last_log;
    publish.send_if_modified(|published| {
        let acked = std::mem::replace(&mut state.quorum_acked, published.quorum_acked);
        let regains_lease = acked.is_some() && !published.leads_within(lease);
        let is_news = state != **published || regains_lease;
        state.quorum_acked = acked;
        *published = Arc::new(state);
        is_news
    });
}

/// Republishes openraft's metrics as the quorum state. This is their only reader, because borrowing
/// them blocks raft.
async fn follow_metrics(
    raft: Raft,
    publish: watch::Sender<Arc<QuorumState>>,
    lease: Duration,
    mut failed: mpsc::Receiver<String>,
    shutdown: CancellationToken,
) {
    let mut metrics = raft.metrics();
    loop {
        publish_state(&raft, &publish, lease);
        // openraft can report a failed state machine as a plain stop.
        let has_stopped = publish.borrow().role == Role::Stopped;
        if has_stopped && !shutdown.is_cancelled() && publish.borrow().failure.is_none() {
            let failure = "raft has stopped unexpectedly".to_owned();
            publish.send_modify(|state| Arc::make_mut(state).failure = Some(failure));
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = metrics.changed() => if changed.is_err() { return },
            Some(failure) = failed.recv() => {
                publish.send_modify(|state| Arc::make_mut(state).failure = Some(failure));
            }
        }
    }
}

pub(super) fn propose_error(
    error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => ProposeError::NotLeader {
            leader: to.leader_id.map(|key| key.node_id),
        },
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ProposeError::Discarded,
        RaftError::APIError(
            error @ (ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_)),
        ) => ProposeError::Membership(error.to_string()),
        RaftError::Fatal(error) => ProposeError::Stopped(error.to_string()),
    }
}

fn raft_config(config: &ControllerConfig) -> openraft::Config {
    let QuorumTiming {
        lease,
        snapshot_timeout,
        ..
    } = config.quorum;
    let call_limit = CALL_LIMIT.max(lease);
    openraft::Config {
        cluster_name: "controllers".to_owned(),
        // Deadline of an append call; heartbeats are triggered by `crate::election`.
        heartbeat_interval: millis(call_limit),
        // openraft uses this as the deadline of a vote call, and requires it to exceed
        // `heartbeat_interval`.
        election_timeout_min: millis(call_limit) + 1,
        // openraft uses this as its leader lease, which cannot change at run time, and refuses
        // writes unless a round trip fits into it. So this lease is long, and is overridden
        // whenever Ottla's own lease (`crate::contact`) has expired.
        election_timeout_max: millis(call_limit * 3),
        install_snapshot_timeout: millis(snapshot_timeout), // The timeout is per chunk.
        max_payload_entries: 1_000,
        replication_lag_threshold: config.snapshots.every_entries.saturating_mul(2),
        snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(config.snapshots.every_entries),
        max_in_snapshot_log_to_keep: config.snapshots.keep_entries,
        purge_batch_size: 1,
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        // A leader restarted from an older copy would reuse log ids of its own term (guarantee
        // `durable-metadata`).
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false), // A follower must not lose acknowledged entries.
        ..openraft::Config::default()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
