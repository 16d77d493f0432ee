//! Quorum membership: forms the initial quorum, replaces voters whose disk is empty, and removes
//! voters that are no longer configured.
//!
//! # Invariants
//! * Only the lowest configured node id forms a quorum, and only after every configured voter has
//!   reported an empty store.
//! * One membership change runs at a time. A change interrupted by a crash is completed first
//!   (C-14).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use ottla_rpc::{PROTOCOL_VERSION, convert};
use ottla_types::BrokerId;

use crate::{
    config::Voter,
    peers::Peers,
    raft::{Address, ProposeError, Quorum, QuorumState, ReplicaKey},
};

/// The interval between checks of the quorum's membership.
const ROUND: Duration = Duration::from_millis(200);
/// The timeout of an `Identify` call to a voter.
const IDENTIFY_LIMIT: Duration = Duration::from_millis(500);
/// A voter that responded this recently is not asked for its directory id again.
const RECENT_RESPONSE: Duration = Duration::from_secs(1);
/// A voter that is no longer configured is removed after being unresponsive for this long.
const DEPARTED_AFTER: Duration = Duration::from_secs(60);
/// A learner this close to the end of the log has caught up.
const CAUGHT_UP_ENTRIES: u64 = 16;

/// A configured voter's reported identity, and whether its store is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identified {
    pub(crate) key: ReplicaKey,
    pub(crate) blank: bool,
}

/// Forms the raft quorum and keeps its membership in line with the configuration.
pub(crate) struct Formation {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) shutdown: CancellationToken,
}

impl Formation {
    /// Waits until this controller is part of a quorum. The lowest configured node id forms it.
    pub(crate) async fn form(self: Arc<Self>) {
        let lowest = self.peers.voters().keys().next().copied();
        let mut logged = false;
        while matches!(self.quorum.is_blank().await, Ok(true)) {
            if lowest == Some(self.quorum.me().node_id)
                && let Some(members) = self.all_blank().await
            {
                tracing::info!(voters = ?members.keys().collect::<Vec<_>>(), "forming the quorum");
                if let Err(error) = self.quorum.form(members).await {
                    tracing::warn!(%error, "the quorum could not be formed");
                }
                continue;
            }
            if !logged {
                tracing::info!("waiting for the quorum to form");
                logged = true;
            }
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep(ROUND) => {}
            }
        }
        self.compare_with_configured().await;
    }

    /// Logs an error if the configuration names less than a majority of the stored voters. This is
    /// not fatal, because the stored membership may be outdated.
    async fn compare_with_configured(&self) {
        let mut changes = self.quorum.changes();
        let known = changes.wait_for(|state| !state.voters.is_empty());
        let Some(Ok(state)) = self.shutdown.run_until_cancelled(known).await else {
            return;
        };
        let voters = state.all_voters();
        let configured = self.peers.voters();
        let reachable = voters.iter().copied();
        let reachable = reachable.filter(|key| configured.contains_key(&key.node_id));
        if !state.is_majority(&reachable.collect()) {
            let voters: Vec<BrokerId> = voters.iter().map(|key| key.node_id).collect();
            tracing::error!(
                ?voters,
                configured = ?configured.keys().collect::<Vec<_>>(),
                "controller.quorum.voters names no majority of this quorum's voters: without the others \
                 no leader can be elected; list and start them, then remove them one at a time"
            );
        }
    }

    /// Returns the initial membership if every configured voter reports an empty store.
    async fn all_blank(&self) -> Option<BTreeMap<ReplicaKey, Address>> {
        let calls = self
            .peers
            .voters()
            .values()
            .map(|voter| self.identify(voter));
        let responses = futures::future::join_all(calls).await;
        let mut members = BTreeMap::new();
        for (voter, response) in self.peers.voters().values().zip(responses) {
            let identified = response.filter(|identified| identified.blank)?;
            members.insert(identified.key, address(voter));
        }
        Some(members)
    }

    /// Requests a voter's identity. Returns `None` unless it responds with the expected node id,
    /// cluster id and protocol version.
    async fn identify(&self, voter: &Voter) -> Option<Identified> {
        let me = self.quorum.me();
        if voter.node_id == me.node_id {
            let blank = self.quorum.is_blank().await.ok()?;
            return Some(Identified { key: me, blank });
        }
        let mut client = self.peers.client(voter.node_id)?;
        let request = self.peers.identify_request();
        let reply = match tokio::time::timeout(IDENTIFY_LIMIT, client.identify(request)).await {
            Ok(Ok(reply)) => reply.into_inner(),
            Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
                tracing::warn!(voter = %voter.node_id, reason = status.message(), "voter rejected the call");
                return None;
            }
            Ok(Err(_)) | Err(_) => return None,
        };
        if reply.protocol_version != PROTOCOL_VERSION {
            self.peers
                .incompatible(&format!("controller {}", voter.node_id));
            return None;
        }
        if reply.node_id != voter.node_id.get() {
            let (expected, found) = (voter.node_id.get(), reply.node_id);
            tracing::warn!(expected, found, "unexpected node id at a voter's address");
            return None;
        }
        if !self.peers.same_cluster(&reply.cluster_id) {
            tracing::warn!(voter = %voter.node_id, "a voter belongs to another cluster");
            return None;
        }
        let directory_id = convert::uuid(&reply.directory_id, "directory_id").ok()?;
        let key = ReplicaKey {
            node_id: voter.node_id,
            directory_id,
        };
        Some(Identified {
            key,
            blank: reply.blank,
        })
    }

    /// Reconciles the raft membership with the configured voters until `ended` is cancelled.
    pub(crate) async fn reconcile(self: Arc<Self>, ended: CancellationToken) {
        let (mut foreign_stores, began) = (BTreeSet::new(), Instant::now());
        loop {
            tokio::select! {
                () = ended.cancelled() => return,
                () = tokio::time::sleep(ROUND) => {}
            }
            // Stay cancellable: a membership change that another leader overwrites may never
            // return.
            if let Some(Err(error)) = ended
                .run_until_cancelled(self.reconcile_once(&mut foreign_stores, began))
                .await
            {
                tracing::info!(%error, "membership change postponed");
            }
        }
    }

    /// Makes at most one membership change. `foreign_stores` holds the non-member stores already logged,
    /// and `began` is when this controller became active.
    async fn reconcile_once(
        &self,
        foreign_stores: &mut BTreeSet<ReplicaKey>,
        began: Instant,
    ) -> Result<(), ProposeError> {
        let state = self.quorum.state();
        if state.voters.len() > 1 {
            tracing::info!("completing a membership change");
            return self.quorum.finish_change().await;
        }
        for voter in self.peers.voters().values() {
            if self.is_responsive(&state, voter.node_id) {
                continue;
            }
            let Some(identified) = self.identify(voter).await else {
                continue;
            };
            if let Some(step) = next_step(&state, identified, self.quorum.me()) {
                return self.take(step, voter).await;
            }
            if is_foreign_store(&state, identified) && foreign_stores.insert(identified.key) {
                tracing::error!(
                    controller = %identified.key,
                    "a controller stays out of the quorum: its metadata directory is neither empty nor \
                     part of this quorum; stop it, move that directory away, and start it again"
                );
            }
        }
        let is_silent = |key: &ReplicaKey| {
            let heard = self.peers.last_response(*key);
            heard.map_or(began, |at| at.max(began)).elapsed() >= DEPARTED_AFTER
        };
        let configured: BTreeSet<BrokerId> = self.peers.voters().keys().copied().collect();
        if let Some(old) = departed(&state, &configured, is_silent) {
            tracing::warn!(%old, "removing an unresponsive voter that is no longer configured");
            return self.quorum.remove_voter(old).await;
        }
        Ok(())
    }

    /// Returns whether the voter with this node id recently responded with its expected directory
    /// id.
    fn is_responsive(&self, state: &QuorumState, node_id: BrokerId) -> bool {
        if node_id == self.quorum.me().node_id {
            return true;
        }
        let voter = state
            .all_voters()
            .into_iter()
            .find(|key| key.node_id == node_id);
        let record_response = voter.and_then(|key| self.peers.last_response(key));
        record_response.is_some_and(|at| at.elapsed() < RECENT_RESPONSE)
    }

    async fn take(&self, step: Step, voter: &Voter) -> Result<(), ProposeError> {
        match step {
            Step::RemoveVoter(old) => {
                tracing::warn!(%old, "a voter came back with a blank disk, removing the old one");
                self.quorum.remove_voter(old).await
            }
            Step::RemoveLearner(old) => self.quorum.remove_learner(old).await,
            Step::AddLearner(new) => {
                tracing::info!(%new, "adding a controller as learner");
                self.quorum.add_learner(new, address(voter)).await
            }
            Step::Promote(new) => {
                tracing::info!(%new, "promoting a caught-up controller to voter");
                self.quorum.promote(new).await
            }
        }
    }
}

/// One raft membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    RemoveVoter(ReplicaKey),
    RemoveLearner(ReplicaKey),
    AddLearner(ReplicaKey),
    Promote(ReplicaKey),
}

/// Returns the next membership change needed to make `identified` the voter for its node id.
fn next_step(state: &QuorumState, identified: Identified, me: ReplicaKey) -> Option<Step> {
    let key = identified.key;
    let same_node = |other: &&ReplicaKey| other.node_id == key.node_id && **other != key;
    let voters: BTreeSet<ReplicaKey> = state.all_voters();
    if voters.contains(&key) || key == me {
        return None;
    }
    let learner = state.learners.contains(&key);
    if is_foreign_store(state, identified) {
        return None;
    }
    if let Some(old) = voters.iter().find(same_node) {
        return Some(Step::RemoveVoter(*old));
    }
    if let Some(old) = state.learners.iter().find(same_node) {
        return Some(Step::RemoveLearner(*old));
    }
    if !learner {
        return Some(Step::AddLearner(key));
    }
    let matched = state.matched.get(&key).copied().flatten()?;
    let last = state.last_log.map_or(0, |id| id.index);
    (matched.saturating_add(CAUGHT_UP_ENTRIES) >= last).then_some(Step::Promote(key))
}

/// Returns a voter to remove because it is no longer configured. To allow rolling reconfiguration,
/// it stays while it responds and until all configured nodes are voters.
fn departed(
    state: &QuorumState,
    configured: &BTreeSet<BrokerId>,
    is_silent: impl Fn(&ReplicaKey) -> bool,
) -> Option<ReplicaKey> {
    let voters = state.all_voters();
    let voting: BTreeSet<BrokerId> = voters.iter().map(|key| key.node_id).collect();
    let mut others = voters
        .iter()
        .filter(|key| !configured.contains(&key.node_id));
    let departed = others.find(|key| is_silent(key)).copied();
    departed.filter(|_| configured.is_subset(&voting))
}

/// Returns whether a non-member has a non-empty store. It may belong to another quorum or to an
/// uncommitted attempt to join this one, so an operator must decide.
fn is_foreign_store(state: &QuorumState, identified: Identified) -> bool {
    let key = &identified.key;
    !identified.blank && !state.learners.contains(key) && !state.all_voters().contains(key)
}

fn address(voter: &Voter) -> Address {
    Address {
        host: voter.host.clone(),
        port: voter.port,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn key(node: i32, directory: u128) -> ReplicaKey {
        ReplicaKey {
            node_id: BrokerId(node),
            directory_id: Uuid::from_u128(directory),
        }
    }

    #[test]
    fn a_blank_disk_is_removed_added_and_promoted_in_single_steps() {
        let me = key(1, 1);
        let mut state = QuorumState {
            voters: vec![BTreeSet::from([me, key(2, 2), key(3, 3)])],
            ..QuorumState::default()
        };
        let blank = Identified {
            key: key(3, 33),
            blank: true,
        };
        assert_eq!(
            next_step(&state, blank, me),
            Some(Step::RemoveVoter(key(3, 3)))
        );
        state.voters = vec![BTreeSet::from([me, key(2, 2)])];
        assert_eq!(
            next_step(&state, blank, me),
            Some(Step::AddLearner(key(3, 33)))
        );
        state.learners = BTreeSet::from([key(3, 33)]);
        let learning = Identified {
            blank: false,
            ..blank
        };
        assert_eq!(next_step(&state, learning, me), None);
        state.matched = BTreeMap::from([(key(3, 33), Some(0))]);
        assert_eq!(
            next_step(&state, learning, me),
            Some(Step::Promote(key(3, 33)))
        );
        state.voters = vec![BTreeSet::from([me, key(2, 2), key(3, 33)])];
        assert_eq!(next_step(&state, learning, me), None);
    }

    #[test]
    fn a_dead_voter_is_removed_once_its_successor_votes() {
        let mut state = QuorumState {
            voters: vec![BTreeSet::from([key(1, 1), key(2, 2), key(3, 3)])],
            ..QuorumState::default()
        };
        let configured = [1, 2, 4].map(BrokerId).into();
        assert_eq!(departed(&state, &configured, |_| true), None);
        state.voters[0].insert(key(4, 4));
        assert_eq!(departed(&state, &configured, |_| true), Some(key(3, 3)));
        let lives = departed(&state, &configured, |voter| *voter != key(3, 3));
        assert_eq!(lives, None, "its own configuration may be the old one");
    }

    #[test]
    fn a_disk_of_another_quorum_is_left_alone() {
        let me = key(1, 1);
        let state = QuorumState {
            voters: vec![BTreeSet::from([me, key(2, 2), key(3, 3)])],
            ..QuorumState::default()
        };
        let stranger = Identified {
            key: key(3, 33),
            blank: false,
        };
        assert_eq!(next_step(&state, stranger, me), None);
        assert!(
            is_foreign_store(&state, stranger),
            "the foreign store is reported"
        );
        let known = Identified {
            key: key(3, 3),
            blank: false,
        };
        assert_eq!(next_step(&state, known, me), None);
        assert!(!is_foreign_store(&state, known));
    }
}
