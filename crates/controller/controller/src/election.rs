//! The timers for raft elections and leader heartbeats.
//!
//! openraft implements pre-vote, the vote lease and leadership transfer (P-19), but its own timer
//! waits a full election timeout after the lease. These timers start a pre-vote after a short
//! random delay instead, and do not wait for the lease of a leader whose process is dead (F-3).

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use rand::Rng;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tonic::Request;

use ottla_metadata::sessions::Dial;
use ottla_types::BrokerId;

use crate::{
    config::QuorumTiming,
    contact::Contact,
    peers::Peers,
    raft::{Quorum, QuorumState, ReplicaKey, Role},
};

/// The maximum random delay before an election when the leader is known to be dead.
const JITTER_LEADER_GONE: Duration = Duration::from_millis(40);
/// Pause before the stream to the leader is opened again.
const WATCH_RETRY: Duration = Duration::from_millis(50);
/// The same after the stream broke: a dying process may close it just before its port.
const WATCH_RETRY_BROKEN: Duration = Duration::from_millis(5);
/// The timeout of the TCP probe that checks whether the leader's process is alive.
const DIAL_LIMIT: Duration = Duration::from_millis(200);

/// The tasks that trigger raft elections and heartbeats.
pub(crate) struct Elections {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) contact: Arc<Contact>,
    pub(crate) timing: QuorumTiming,
    /// Cancelled when this controller begins to stop and must not be elected again.
    pub(crate) resigning: CancellationToken,
    pub(crate) shutdown: CancellationToken,
}

impl Elections {
    /// Sends raft heartbeats whenever this controller is the leader, and pings while they stall.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(self.timing.heartbeat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut pings = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                Some(_) = pings.next() => continue,
                _ = ticks.tick() => {}
            }
            let state = self.quorum.state();
            if state.role == Role::Leader {
                self.quorum.heartbeat().await;
                if !state.leads_within(self.timing.heartbeat * 3 / 2) {
                    pings.push(tokio::time::timeout(
                        self.timing.lease,
                        self.ping_voters(state),
                    ));
                }
            }
        }
    }

    async fn ping_voters(&self, state: Arc<QuorumState>) {
        let (me, sent_at) = (self.quorum.me(), Instant::now());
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
                // This controller stood, won or gave way. The winner needs time to take over.
                self.contact.hold();
            }
            if state.role == Role::Candidate && state.term > campaign_term {
                campaign_term = state.term;
                self.contact.hold(); // A candidate that stands again keeps its role.
                tracing::info!(term = state.term, "standing for election");
                not_before =
                    self.after(self.timing.vote_timeout + self.quorum.election_extension());
            }
            let alone = state.all_voters() == BTreeSet::from([self.quorum.me()]);
            let may_campaign = matches!(state.role, Role::Follower | Role::Candidate)
                && state.is_voter(self.quorum.me())
                && !self.resigning.is_cancelled();
            let at = if alone {
                not_before
            } else {
                self.election_time().max(not_before)
            };
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep_until(at), if may_campaign => {}
                () = self.contact.changed(), if may_campaign => continue,
                changed = changes.changed() => {
                    if changed.is_err() { return }
                    continue;
                }
            }
            let lease_end = self.contact.ends().0 + self.quorum.election_extension();
            if self.resigning.is_cancelled() || (!alone && lease_end > Instant::now()) {
                continue; // Leader contact or a granted vote extended the lease.
            }
            self.quorum.elect(state.term).await;
            not_before = self.after(self.timing.heartbeat);
        }
    }

    /// Returns the time of the next election: the end of the lease plus jitter.
    fn election_time(&self) -> Instant {
        let (lease_end, gone) = self.contact.ends();
        let jitter = if gone {
            JITTER_LEADER_GONE
        } else {
            self.timing.election_jitter
        };
        lease_end + self.quorum.election_extension() + self.spread(jitter)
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
            // A leader that is heard again after a refusal is alive, behind a broken proxy perhaps.
            if *refused != Some(leader)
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

    /// Transfers the raft leadership to any live voter, if this controller leads.
    pub(crate) async fn resign(&self) {
        if let Some(successor) = self.successor(&|_| true) {
            self.hand_over(successor).await;
        }
    }

    /// Returns the live voter with the longest log among those on a fit node, if this controller
    /// leads.
    pub(crate) fn successor(&self, is_fit: &dyn Fn(BrokerId) -> bool) -> Option<ReplicaKey> {
        let state = self.quorum.state();
        // Among equal logs, the latest response is the best sign of a live voter.
        let candidates = state.all_voters().into_iter().filter_map(|voter| {
            let responded = self.peers.last_response(voter)?;
            let is_live = responded.elapsed() < self.timing.lease;
            (is_live && is_fit(voter.node_id)).then_some((
                state.matched.get(&voter),
                responded,
                voter,
            ))
        });
        let (_, _, successor) = candidates.max()?;
        (state.role == Role::Leader).then_some(successor)
    }

    /// Transfers the raft leadership, and returns whether another voter has taken it in time.
    pub(crate) async fn hand_over(&self, successor: ReplicaKey) -> bool {
        let (mut changes, me) = (self.quorum.changes(), self.quorum.me());
        let transfer = async {
            self.quorum.transfer_leadership(successor).await;
            let is_led = |state: &Arc<QuorumState>| state.leader.is_some_and(|leader| leader != me);
            changes.wait_for(is_led).await.is_ok()
        };
        let is_taken = tokio::time::timeout(self.timing.lease, transfer).await == Ok(true);
        tracing::info!(successor = is_taken, "resigned as raft leader");
        is_taken
    }
}

fn random(limit: Duration) -> Duration {
    limit.mul_f64(rand::rng().random_range(0.0..1.0))
}
