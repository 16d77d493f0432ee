//! The timers for raft elections and leader heartbeats.
//!
//! openraft implements pre-vote, the vote lease and leadership transfer (guarantee
//! `epoch-fencing`), but its own timer waits a full election timeout after the lease. These timers
//! start a pre-vote after a short random delay instead, and do not wait for the lease of a leader
//! whose process is dead (guarantee `fast-failover`). The timers grow while the round trip to a
//! majority is slow. A voter with a penalty (a slow disk, bad links, a demotion or a recent
//! resignation) becomes a candidate later (docs/internals/replication.md#slow-nodes).

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use rand::RngExt;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tonic::Request;

use ottla_metadata::sessions::Dial;
use ottla_tasks::next_tick;
use ottla_types::BrokerId;

use crate::{
    cluster::Cluster,
    config::QuorumTiming,
    contact::Contact,
    peers::Peers,
    raft::{Quorum, QuorumState, ReplicaKey, Role},
};

/// The maximum random delay before an election when the leader is known to be dead.
const JITTER_LEADER_GONE: Duration = Duration::from_millis(40);
/// Pause before the stream to the leader is opened again.
const WATCH_RETRY: Duration = Duration::from_millis(50);
/// The pause before the stream to the leader is reopened right after it broke. It is short, because
/// a dying process may close the stream just before it closes its port.
const WATCH_RETRY_BROKEN: Duration = Duration::from_millis(5);
/// The timeout of the TCP probe that checks whether the leader's process is alive.
const DIAL_LIMIT: Duration = Duration::from_millis(200);
/// By how many leases a voter with a penalty delays its candidacy, so that a healthier voter can
/// win first.
const PENALTY_LEASES: u32 = 2;
/// For how long a voter delays its candidacy after it has resigned.
const RESIGNED_FOR: Duration = Duration::from_secs(15);

/// The tasks that trigger raft elections and heartbeats.
pub(crate) struct Elections {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) contact: Arc<Contact>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) timing: QuorumTiming,
    /// The value of `broker.session.timeout.ms`, which sets the time after which a voter's disk or
    /// link counts as hung.
    pub(crate) session_timeout: Duration,
    /// Cancelled when this controller begins to stop and must not be elected again.
    pub(crate) resigning: CancellationToken,
    pub(crate) shutdown: CancellationToken,
}

impl Elections {
    /// Sends raft heartbeats whenever this controller is the leader, and pings while they stall.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let mut ticks =
            tokio::time::interval_at(next_tick(self.timing.heartbeat), self.timing.heartbeat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut changes = self.quorum.changes();
        let mut pings = FuturesUnordered::new();
        loop {
            let leads = changes.borrow_and_update().role == Role::Leader;
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                Some(_) = pings.next() => continue,
                Ok(()) = changes.changed(), if !leads => continue,
                _ = ticks.tick(), if leads => {}
            }
            let state = self.quorum.state();
            if state.role == Role::Leader && !self.quorum.has_resigned(state.term) {
                self.quorum.heartbeat().await;
                if !state.leads_within(self.timing.heartbeat * 3 / 2) {
                    pings.push(tokio::time::timeout(
                        self.quorum.step_down_limit(),
                        self.ping_voters(state),
                    ));
                }
            }
        }
    }

    async fn ping_voters(&self, state: Arc<QuorumState>) {
        let me = self.quorum.me();
        let sent_at = Instant::now();
        let others = state.all_voters().into_iter().filter(|voter| *voter != me);
        let ping = |voter| async move { self.peers.ping(voter).await?.then_some(voter) };
        let mut calls: FuturesUnordered<_> = others.map(ping).collect();
        let mut responded = BTreeSet::from([me]);
        while let Some(voter) = calls.next().await {
            responded.extend(voter);
            if state.is_majority(&responded) {
                self.contact.on_majority_pinged(sent_at);
            }
        }
    }

    /// Starts a raft election whenever the leader lease expires.
    pub(crate) async fn run_elections(self: Arc<Self>) {
        let mut changes = self.quorum.changes();
        let mut not_before = Instant::now();
        let mut role = changes.borrow().role;
        let mut campaign_term = 0;
        loop {
            let state = changes.borrow_and_update().clone();
            if mem::replace(&mut role, state.role) != state.role {
                // This controller became a candidate, leader or follower. Pause elections, because
                // the winner needs time to take over.
                self.contact.hold();
            }
            if state.role == Role::Candidate && state.term > campaign_term {
                campaign_term = state.term;
                // Pause here too: a candidate that starts another election does not change its
                // role.
                self.contact.hold();
                tracing::info!(term = state.term, "becoming a candidate for election");
                not_before =
                    self.after(self.timing.vote_timeout + self.quorum.election_extension());
            }
            let alone = state.all_voters() == BTreeSet::from([self.quorum.me()]);
            let may_campaign = matches!(state.role, Role::Follower | Role::Candidate)
                && state.is_voter(self.quorum.me())
                && !self.resigning.is_cancelled();
            let (lease_end, _) = self.contact.ends();
            // Sleep until the end of the lease first: it is usually renewed in time, and computing
            // the election time is expensive.
            let awaits_renewal = !alone && lease_end > Instant::now();
            let at = if awaits_renewal {
                lease_end
            } else if alone || !may_campaign {
                not_before
            } else {
                self.election_time().max(not_before)
            };
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep_until(at), if may_campaign => if awaits_renewal { continue },
                () = self.contact.changed(), if may_campaign => continue,
                changed = changes.changed() => {
                    if changed.is_err() { return }
                    continue;
                }
            }
            if self.resigning.is_cancelled() || (!alone && self.earliest() > Instant::now()) {
                continue; // Contact with a leader, or a granted vote, has extended the lease.
            }
            self.quorum.elect(state.term).await;
            not_before = self.after(self.timing.heartbeat);
        }
    }

    /// Returns the time of the next election: the end of the lease plus jitter.
    fn election_time(&self) -> Instant {
        let (_, gone) = self.contact.ends();
        let jitter = if gone {
            JITTER_LEADER_GONE
        } else {
            self.timing.election_jitter
        };
        self.earliest() + self.spread(jitter)
    }

    /// Returns the earliest time at which this controller may become a candidate.
    fn earliest(&self) -> Instant {
        let me = self.quorum.me().node_id;
        let extension = self.quorum.election_extension();
        let has_resigned = self
            .quorum
            .last_resignation()
            .is_some_and(|last| last.at.elapsed() < RESIGNED_FOR);
        let has_penalty = has_resigned || self.is_demoted(me) || self.penalty(me).is_some();
        let leases = if has_penalty { PENALTY_LEASES } else { 0 };
        self.contact.ends().0 + extension + (self.timing.lease + extension) * leases
    }

    fn is_demoted(&self, node_id: BrokerId) -> bool {
        self.cluster.read(|image, _| {
            image
                .broker(node_id)
                .is_some_and(|broker| broker.demotion().is_some())
        })
    }

    /// Returns why a voter should not lead, if its links or metadata disk are worse than the other
    /// voters'.
    pub(crate) fn penalty(&self, voter: BrokerId) -> Option<String> {
        let settings = self
            .cluster
            .read(|image, _| image.detector_settings(self.session_timeout));
        self.peers
            .links
            .lock()
            .penalty(voter, settings, Instant::now())
    }

    /// Returns the current time plus `pause` and jitter.
    fn after(&self, pause: Duration) -> Instant {
        Instant::now() + pause + self.spread(self.timing.election_jitter)
    }

    /// Returns a random delay. A candidate syncs its own vote before it asks for others, so the
    /// range must grow with the sync time: otherwise slow disks split the vote term after term.
    fn spread(&self, jitter: Duration) -> Duration {
        random(jitter + self.quorum.election_extension())
    }

    /// Keeps an idle stream open to the raft leader. If it closes and the leader then refuses
    /// connections, the leader's process is dead.
    pub(crate) async fn watch_leader(self: Arc<Self>) {
        let mut changes = self.quorum.changes();
        let mut refused = None;
        loop {
            let leader = changes.borrow_and_update().leader;
            let watching = async {
                match leader {
                    Some(leader) if leader != self.quorum.me() => {
                        self.watch(leader, &mut refused).await
                    }
                    Some(_) | None => std::future::pending().await,
                }
            };
            tokio::pin!(watching);
            loop {
                tokio::select! {
                    () = self.shutdown.cancelled() => return,
                    () = &mut watching => break,
                    changed = changes.changed() => {
                        if changed.is_err() { return }
                        if changes.borrow_and_update().leader != leader { break }
                    }
                }
            }
        }
    }

    /// Waits until the stream to the leader ends, probes the leader's address, and backs off.
    /// `refused` is the leader whose address has refused connections since a stream was last open.
    async fn watch(&self, leader: ReplicaKey, refused: &mut Option<ReplicaKey>) {
        let mut pause = WATCH_RETRY;
        if let Some(mut client) = self.peers.client(leader.node_id) {
            let request = Request::new(self.peers.envelope(leader, Vec::new()));
            if let Ok(stream) = client.watch(request).await {
                *refused = None;
                self.peers.record_response(leader);
                let mut stream = stream.into_inner();
                while let Ok(Some(_)) = stream.message().await {}
                self.peers.broke(leader.node_id);
                pause = WATCH_RETRY_BROKEN;
            }
            // Do not probe a leader again that has sent messages since it refused a connection: it
            // is alive, perhaps behind a broken proxy. Do probe again if it then falls silent,
            // because those messages may have been sent before it died.
            let is_silent = self.contact.is_silent_for(self.timing.heartbeat * 2);
            if (*refused != Some(leader) || is_silent)
                && let Some(address) = self.peers.address(leader.node_id)
                && self.peers.dial(&address.to_string(), DIAL_LIMIT).await == Dial::Refused
            {
                *refused = Some(leader);
                tracing::debug!(%leader, "the leader's process is gone");
                self.quorum.end_lease(leader).await;
                self.contact.gone(leader);
            }
        }
        tokio::time::sleep(pause).await;
    }

    /// Transfers the Raft leadership each time this leader resigns. Runs until it is dropped.
    pub(crate) async fn transfer_leaderships(self: Arc<Self>) {
        let mut resignations = self.quorum.resignations();
        while resignations.changed().await.is_ok() {
            let Some(resignation) = *resignations.borrow_and_update() else {
                continue;
            };
            self.quorum.transfer_leadership(resignation.successor).await;
            // Step down explicitly if the term does not end: a leader that the other voters cannot
            // reach never hears from its successor.
            let is_over = |state: &QuorumState| state.term > resignation.term;
            while !self.becomes(is_over).await {
                self.quorum.step_down(resignation).await;
            }
        }
    }

    /// Transfers the raft leadership to any live voter if this controller leads, and waits briefly
    /// for that.
    pub(crate) async fn resign(&self) {
        let best = self.fit_successor().or_else(|| self.successor(|_| true));
        if let Some(successor) = best {
            self.quorum.resign(successor);
            let me = self.quorum.me();
            let is_led = |state: &QuorumState| state.leader.is_some_and(|leader| leader != me);
            let is_taken = self.becomes(is_led).await;
            tracing::info!(successor = is_taken, "resigned as raft leader");
        }
    }

    /// Returns the best successor among the voters that have no penalty and whose node is not
    /// demoted. `None` unless this controller leads.
    pub(crate) fn fit_successor(&self) -> Option<ReplicaKey> {
        self.successor(|voter| !self.is_demoted(voter) && self.penalty(voter).is_none())
    }

    /// Returns the live voter that reaches the most voters, with the longest log as the
    /// tie-breaker.
    fn successor(&self, is_fit: impl Fn(BrokerId) -> bool) -> Option<ReplicaKey> {
        let state = self.quorum.state();
        // Measure liveness from the latest response instead of from now, because this process may
        // just have been paused.
        let responses = state.all_voters().into_iter();
        let responses =
            responses.filter_map(|voter| Some((self.peers.last_response(voter)?, voter)));
        let responses = BTreeSet::from_iter(responses);
        let (latest, _) = *responses.last()?;
        let lease = self.timing.lease + self.peers.extension();
        let live = responses
            .into_iter()
            .filter(|(at, voter)| latest - *at < lease && is_fit(voter.node_id));
        // Among equal logs, the latest response is the best sign of a live voter.
        let (_, successor) = live.max_by_key(|(at, voter)| {
            let reach = self.peers.links.lock().reach(voter.node_id, Instant::now());
            (reach, state.matched.get(voter), *at)
        })?;
        let leads = state.role == Role::Leader && latest.elapsed() < self.quorum.step_down_limit();
        leads.then_some(successor)
    }

    /// Waits for one lease at most, and returns whether the quorum's state has become `wanted`, or
    /// raft has stopped.
    async fn becomes(&self, wanted: impl Fn(&QuorumState) -> bool) -> bool {
        let mut changes = self.quorum.changes();
        let limit = self.timing.lease + self.peers.extension();
        let became = changes.wait_for(|state| wanted(state)).map(drop);
        tokio::time::timeout(limit, became).await.is_ok()
    }
}

fn random(limit: Duration) -> Duration {
    limit.mul_f64(rand::rng().random_range(0.0..1.0))
}
