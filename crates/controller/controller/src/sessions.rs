//! Drives the [`Sessions`] state machine on the active controller: feeds it metadata and
//! heartbeats, proposes the resulting commands, and probes disconnected brokers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::task::TaskTracker;

use ottla_metadata::{
    Command,
    detector::Probes,
    sessions::{Action, Beat, ControllerNode, Dial, Due, FenceReason, Limits, Probe, Sessions},
};
use ottla_rpc::controller::FenceCause;
use ottla_tasks::{Task, TaskGroup, next_tick};
use ottla_types::{BrokerEpoch, BrokerId};
use uuid::Uuid;

use crate::{
    clock::Clocks, cluster::Cluster, election::Elections, leadership::Active, peers::Peers,
    probes::PING_INTERVAL, raft::Quorum,
};

/// Pause between connection attempts to one broker.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// The timeout of the TCP probe that checks whether a broker's process is alive.
const PROBE_LIMIT: Duration = Duration::from_millis(200);

/// The minimum number of times per session timeout that the driver wakes up, so that it notices
/// when the controller itself was paused.
const CHECKS_PER_SESSION: u32 = 8;

/// For how long this controller's disk or links must be worse than the other voters' before it
/// resigns. The other voters' reports can be two pings old.
const PENALTY_CONFIRMATION: Duration = Duration::from_millis(600);

/// For how long another voter must reach more voters than this controller before this controller
/// resigns. By then the unreachable node's broker is fenced, so the handover delays no failover.
const BETTER_VOTER_CONFIRMATION: Duration = Duration::from_secs(3);

/// How often the driver rechecks a reason to resign while that reason is being confirmed.
const CONFIRMATION_CHECK: Duration = Duration::from_millis(50);

/// The longest time that an admin response waits for all brokers to apply the change.
const PROPAGATION_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns the current time from tokio's clock, which tests can control.
fn now() -> std::time::Instant {
    Instant::now().into_std()
}

/// The active controller's broker sessions, shared by the driver task and the heartbeat streams.
pub(crate) struct SessionHub {
    quorum: Arc<Quorum>,
    cluster: Arc<Cluster>,
    peers: Arc<Peers>,
    elections: Arc<Elections>,
    limits: Limits,
    pub(crate) clocks: Clocks,
    sessions: Mutex<Option<Sessions>>,
    wake: Notify,
    /// Notified when a heartbeat stream closes, to start probing that broker.
    broke: Notify,
    /// A counter that increases whenever a heartbeat response may have changed.
    changed: watch::Sender<u64>,
    fencings: AtomicU64,
    /// The brokers that this activation has fenced and not unfenced since.
    fenced: Mutex<BTreeMap<BrokerId, FenceReason>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerStatus {
    /// This controller is no longer active and does not know the broker's status.
    Unknown,
    Stale,
    Current {
        fenced: bool,
        may_shut_down: bool,
    },
}

impl SessionHub {
    pub(crate) fn new(
        quorum: Arc<Quorum>,
        cluster: Arc<Cluster>,
        elections: Arc<Elections>,
        limits: Limits,
    ) -> SessionHub {
        SessionHub {
            clocks: Clocks::new(quorum.me().node_id, limits.session),
            quorum,
            cluster,
            peers: elections.peers.clone(),
            elections,
            limits,
            sessions: Mutex::new(None),
            wake: Notify::new(),
            broke: Notify::new(),
            changed: watch::Sender::new(0),
            fencings: AtomicU64::new(0),
            fenced: Mutex::default(),
        }
    }

    /// Starts tracking broker sessions. Call it before announcing that this controller is active.
    pub(crate) fn begin(self: &Arc<Self>, active: &Arc<Active>, tasks: &TaskGroup) {
        let mut sessions = Sessions::new(self.limits, active.since.into_std());
        sessions.set_node(self.node());
        *self.sessions.lock() = Some(sessions);
        self.fenced.lock().clear();
        self.sync();
        let driving = self.clone().drive(active.clone(), tasks.tracker().clone());
        tasks.spawn(Task::vital("broker_sessions", driving).stops_itself());
        let probing = self.clone().probe(active.clone());
        tasks.spawn(Task::vital("broker_probes", probing).stops_itself());
    }

    async fn drive(self: Arc<Self>, active: Arc<Active>, tasks: TaskTracker) {
        let mut index = self.cluster.index_changes();
        let mut deadline = active.since.into_std();
        let mut penalty_since = None;
        let mut better_voter_since = None;
        let mut synced_index = None;
        loop {
            let applied = *index.borrow_and_update();
            if synced_index.replace(applied) != Some(applied) {
                self.sync();
            }
            let now = now();
            self.with(|sessions| sessions.paused(now.saturating_duration_since(deadline)));
            let extension = self.peers.extension();
            let limits = Limits::new(
                self.limits.session + extension,
                self.limits.grace + extension,
            );
            self.with(|sessions| sessions.set_limits(limits));
            let reason = self.with(|sessions| sessions.resignation(now)).flatten();
            let reason = reason.or_else(|| self.penalty(&mut penalty_since, now));
            if let Some(reason) = reason.or_else(|| self.better_voter(&mut better_voter_since, now))
            {
                self.resign(&reason);
            }
            if self.quorum.has_resigned(active.term) {
                active.ended.cancelled().await;
                break;
            }
            let due = self.with(|sessions| sessions.due(now));
            for due in due.unwrap_or_default() {
                let hub = self.clone();
                let ended = active.ended.clone();
                tasks.spawn(async move { ended.run_until_cancelled(hub.propose(due)).await });
            }
            deadline = self
                .with(|sessions| sessions.next_deadline(now))
                .unwrap_or(now)
                .min(now + self.limits.session / CHECKS_PER_SESSION);
            let link_check = match penalty_since.or(better_voter_since) {
                Some(_) => CONFIRMATION_CHECK,
                None => PING_INTERVAL,
            };
            deadline = deadline.min(next_tick(link_check).into_std());
            tokio::select! {
                () = active.ended.cancelled() => break,
                () = self.wake.notified() => {}
                changed = index.changed() => if changed.is_err() { break },
                () = tokio::time::sleep_until(Instant::from_std(deadline)) => {}
            }
        }
        *self.sessions.lock() = None;
    }

    fn node(&self) -> ControllerNode {
        ControllerNode {
            node_id: self.quorum.me().node_id,
            resigned_at: self
                .quorum
                .last_resignation()
                .map(|last| last.at.into_std()),
        }
    }

    /// Returns why this controller should resign because of its disk or links, once that has lasted
    /// for [`PENALTY_CONFIRMATION`]. `since` tracks when it was first seen.
    fn penalty(
        &self,
        since: &mut Option<std::time::Instant>,
        now: std::time::Instant,
    ) -> Option<String> {
        let node = self.node();
        let penalty = self.elections.penalty(node.node_id);
        *since = penalty.as_ref().and(since.or(Some(now)));
        let has_lasted = now >= (*since)? + PENALTY_CONFIRMATION;
        penalty.filter(|_| has_lasted && node.may_resign(&self.limits, now))
    }

    /// Returns a reason to resign once another voter has reached more voters than this controller
    /// for [`BETTER_VOTER_CONFIRMATION`]. The broker on the unreachable node would otherwise get no
    /// metadata, and keep directing its clients to itself.
    fn better_voter(
        &self,
        since: &mut Option<std::time::Instant>,
        now: std::time::Instant,
    ) -> Option<String> {
        let has_better_connected_voter = self
            .peers
            .links
            .lock()
            .has_better_connected_voter(Instant::from_std(now));
        *since = since.or(Some(now)).filter(|_| has_better_connected_voter);
        let is_due = now >= (*since)? + BETTER_VOTER_CONFIRMATION;
        (is_due && self.node().may_resign(&self.limits, now))
            .then(|| "another voter reaches a node that this one does not".to_owned())
    }

    /// Resigns as the active controller, if another voter is healthy enough to take over.
    fn resign(&self, reason: &str) {
        if let Some(successor) = self.elections.fit_successor() {
            tracing::warn!(reason, %successor, "handing over the role of the active controller");
            self.quorum.resign(successor);
        }
    }

    fn sync(&self) {
        let index = self.cluster.index();
        self.cluster.read(|image, _| {
            self.with(|sessions| sessions.sync(image, index, now()));
        });
        self.changed.send_modify(|version| *version += 1);
    }

    fn command(&self, due: Due) -> Option<Command> {
        let command = self.with(|sessions| sessions.command(due))?;
        let broker = due.broker_id;
        match &command {
            Command::FailDirectories { directories, .. } => {
                tracing::warn!(%broker, ?directories, "log directories have failed");
            }
            Command::ReportSpace { no_space, .. } => {
                tracing::warn!(%broker, no_space, "a broker's disk space has changed");
            }
            Command::SetDemotions { demotions, .. } if demotions.is_empty() => {
                tracing::info!(%broker, "a demoted broker is healthy again");
            }
            Command::SetDemotions { demotions, .. } => {
                tracing::warn!(%broker, ?demotions, "demoting a broker or a disk");
            }
            Command::UnfenceBroker { .. } => drop(self.fenced.lock().remove(&broker)),
            _ => {}
        }
        if let Action::Fence(gone) = due.action {
            self.note_fencing(broker, gone);
        }
        Some(command)
    }

    fn note_fencing(&self, broker_id: BrokerId, gone: FenceReason) {
        let stopped = self.cluster.read(|image, _| {
            let broker = image.broker(broker_id);
            broker.is_some_and(|broker| broker.in_controlled_shutdown)
        });
        if stopped {
            tracing::info!(broker = %broker_id, ?gone, "fencing a broker that has stopped");
        } else {
            tracing::warn!(broker = %broker_id, ?gone, "fencing a broker");
        }
        self.fencings.fetch_add(1, Ordering::Relaxed);
        self.fenced.lock().insert(broker_id, gone);
    }

    pub(crate) fn fence_causes(&self) -> Vec<FenceCause> {
        let describe = |(id, reason): (&BrokerId, &FenceReason)| FenceCause {
            broker_id: id.get(),
            cause: String::from(match reason {
                FenceReason::StreamBroke => "its connection to the controller broke",
                FenceReason::Refused => "its port refuses connections",
                FenceReason::Vanished => "its host is unreachable",
                FenceReason::SessionExpired => "its heartbeats timed out",
            }),
            is_silent: matches!(reason, FenceReason::SessionExpired | FenceReason::Vanished),
        };
        self.fenced.lock().iter().map(describe).collect()
    }

    async fn propose(&self, due: Due) {
        // Confirm that the quorum still commits before proposing a shutdown. A quorum recovery
        // keeps uncommitted entries, so stopping the survivor just after the other nodes failed
        // would otherwise remove the only remaining replicas from their ISRs (guarantee
        // `safe-quorum-recovery`).
        if due.action == Action::BeginShutdown && self.quorum.barrier().await.is_err() {
            self.with(|sessions| sessions.proposed(due, false, now()));
            return self.wake.notify_one();
        }
        let live = self.live();
        let Some(command) = self.command(due) else {
            return;
        };
        let broker_id = due.broker_id;
        let action = due.action;
        let decided = self.quorum.propose(command, live.clone()).await;
        match &decided {
            Ok((index, outcome)) => {
                tracing::info!(broker = %broker_id, ?action, index, ?outcome, "broker state committed");
            }
            Err(error) => {
                tracing::warn!(broker = %broker_id, ?action, %error, "broker state not committed");
            }
        }
        self.sync();
        self.with(|sessions| sessions.proposed(due, decided.is_ok(), now()));
        if action != Action::Unfence {
            self.passed_over(&live);
        }
        self.wake.notify_one();
    }

    /// Schedules another election if a partition still needs a leader and a connected broker was
    /// not among the `candidates` of the last one (guarantee `recovery-after-faults`).
    pub(crate) fn passed_over(&self, candidates: &BTreeSet<BrokerId>) {
        if self.cluster.read(|_, counts| counts.needing_leader() > 0) {
            self.with(|sessions| sessions.passed_over(candidates));
            self.wake.notify_one();
        }
    }

    /// Probes the addresses of unfenced brokers whose heartbeat stream broke or has not opened
    /// since the controller failover (guarantee `fast-failover`).
    async fn probe(self: Arc<Self>, active: Arc<Active>) {
        loop {
            let targets = self
                .with(|sessions| sessions.to_probe())
                .unwrap_or_default();
            let pause = async {
                if targets.is_empty() {
                    self.broke.notified().await;
                } else {
                    tokio::time::sleep(PROBE_INTERVAL).await;
                }
            };
            let began = now();
            let hub = &*self;
            let dials = targets.iter().map(|(id, epoch, address)| async move {
                let answer = hub.peers.dial(address, PROBE_LIMIT).await;
                hub.probed(*id, *epoch, answer, began);
            });
            futures::future::join_all(dials).await;
            tokio::select! {
                () = active.ended.cancelled() => return,
                () = pause => {}
            }
        }
    }

    fn probed(&self, id: BrokerId, epoch: BrokerEpoch, answer: Dial, began: std::time::Instant) {
        let probe = Probe {
            answer,
            began,
            node_lost: self.peers.is_lost(id),
        };
        self.with(|sessions| sessions.probed(id, epoch, probe, now()));
        if answer != Dial::Accepted {
            self.wake.notify_one();
        }
    }

    /// Returns the brokers with a live heartbeat stream, which may be elected.
    pub(crate) fn live(&self) -> BTreeSet<BrokerId> {
        self.with(|sessions| sessions.live(now()))
            .unwrap_or_default()
    }

    pub(crate) fn working_links(&self) -> BTreeSet<ottla_metadata::balancer::Link> {
        self.with(|sessions| sessions.working_links())
            .unwrap_or_default()
    }

    /// Waits until brokers have had time to connect to this newly active controller.
    pub(crate) async fn settled(&self) {
        self.wait_while(|sessions| !sessions.settled(now())).await;
    }

    /// Waits until the broker's session has ended or has had another heartbeat. A registration is
    /// then never rejected because of a process that died before it was sent (guarantee
    /// `unique-node-identity`).
    pub(crate) async fn confirm_liveness(&self, id: BrokerId) {
        let since = now();
        self.wait_while(|sessions| sessions.is_in_doubt(id, since, now()))
            .await;
    }

    async fn wait_while(&self, holds: impl Fn(&Sessions) -> bool) {
        let mut changes = self.changed.subscribe();
        while self.with(|sessions| holds(sessions)) == Some(true) {
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(PROBE_INTERVAL) => {}
            }
        }
    }

    /// Waits briefly until all serving brokers have applied the metadata up to `index`.
    pub(crate) async fn wait_for_brokers(&self, index: u64) {
        let mut changes = self.changed.subscribe();
        let known = async {
            while self.with(|sessions| sessions.have_reached(index, None)) == Some(false) {
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        // The change is committed, so the request succeeds even if this wait times out.
        let _ = tokio::time::timeout(PROPAGATION_TIMEOUT + self.peers.extension(), known).await;
    }

    /// Records a new heartbeat stream if its registration is current, and returns the broker's
    /// status.
    pub(crate) fn opened(
        &self,
        period: &Active,
        id: BrokerId,
        epoch: BrokerEpoch,
        incarnation: Uuid,
    ) -> BrokerStatus {
        self.sync();
        // Hold the metadata lock, so that either this call sees a concurrent election's result, or
        // the check after that election sees this stream.
        let current = self.cluster.read(|_, counts| {
            self.during(period, |sessions| {
                let current = sessions.is_current(id, epoch, incarnation);
                if current {
                    sessions.opened(id, epoch, counts.needing_leader() > 0, now());
                }
                current
            })
        });
        self.notify();
        match current {
            Some(true) => self.broker_status(period, id, epoch, incarnation),
            Some(false) => BrokerStatus::Stale,
            None => BrokerStatus::Unknown,
        }
    }

    pub(crate) fn closed(&self, period: &Active, id: BrokerId, epoch: BrokerEpoch) {
        self.during(period, |sessions| sessions.closed(id, epoch, now()));
        self.broke.notify_one();
        self.notify();
    }

    pub(crate) fn beat(&self, period: &Active, id: BrokerId, epoch: BrokerEpoch, beat: Beat) {
        // Wake the heartbeat streams only if something changed: waking every stream for every
        // heartbeat would cost time quadratic in the number of brokers.
        if self.during(period, |sessions| sessions.beat(id, epoch, beat, now())) == Some(true) {
            self.notify();
        } else if self.with(|sessions| sessions.needs_attention(now())) == Some(true) {
            self.wake.notify_one();
        }
    }

    pub(crate) fn report(&self, period: &Active, id: BrokerId, epoch: BrokerEpoch, probes: Probes) {
        self.during(period, |sessions| sessions.report(id, epoch, probes));
    }

    pub(crate) fn broker_status(
        &self,
        period: &Active,
        id: BrokerId,
        epoch: BrokerEpoch,
        incarnation: Uuid,
    ) -> BrokerStatus {
        let leads = self.cluster.read(|_, counts| counts.led_by(id));
        let index = self.cluster.index();
        let broker_status = self.during(period, |sessions| {
            if !sessions.is_current(id, epoch, incarnation) {
                return BrokerStatus::Stale;
            }
            let may_shut_down = sessions.may_shut_down(id, epoch, leads, index);
            BrokerStatus::Current {
                fenced: sessions.is_fenced(id),
                may_shut_down,
            }
        });
        broker_status.unwrap_or(BrokerStatus::Unknown)
    }

    /// Returns a receiver that is notified whenever a heartbeat response may have changed.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    pub(crate) fn fencings(&self) -> u64 {
        self.fencings.load(Ordering::Relaxed)
    }

    fn notify(&self) {
        self.wake.notify_one();
        self.changed.send_modify(|version| *version += 1);
    }

    /// Runs `act` only if `period` is the current activation, so that streams from an earlier one
    /// are ignored.
    fn during<T>(&self, period: &Active, act: impl FnOnce(&mut Sessions) -> T) -> Option<T> {
        let mut sessions = self.sessions.lock();
        sessions
            .as_mut()
            .filter(|sessions| sessions.began_at(period.since.into_std()))
            .map(act)
    }

    /// Returns the metadata index in a connected broker's last heartbeat, and the heartbeat's age.
    pub(crate) fn progress(&self, id: BrokerId) -> Option<(u64, Duration)> {
        let (index, at) = self.with(|sessions| sessions.progress(id))??;
        Some((index, now().saturating_duration_since(at)))
    }

    fn with<T>(&self, act: impl FnOnce(&mut Sessions) -> T) -> Option<T> {
        self.sessions.lock().as_mut().map(act)
    }
}
