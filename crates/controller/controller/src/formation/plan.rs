//! Decides the next change of the raft membership. No I/O.
//!
//! # The rule (guarantee `durable-metadata`)
//! A node that AddRaftVoter or RemoveRaftVoter has named follows the last such request. Every other
//! node follows `controller.quorum.voters`: it is added if the active controller lists it, and
//! removed if it runs and the remaining voters agree on a list without it, or if it is unlisted and
//! silent.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::QuorumRecord;
use ottla_types::BrokerId;

use super::Identified;
use crate::raft::{QuorumState, ReplicaKey};

/// A learner this close to the end of the log has caught up.
const CAUGHT_UP_ENTRIES: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Removes a voter whose node has come back with an empty disk, or with an earlier one.
    Replace(ReplicaKey),
    /// Removes a voter that should no longer vote. If the node responds, it stays as a learner, so
    /// that it can still direct brokers to the active controller.
    Remove(ReplicaKey),
    /// Transfers the leadership to this voter, because the leader itself is to be removed.
    Transfer(ReplicaKey),
    RemoveLearner(ReplicaKey),
    AddLearner(ReplicaKey),
    Promote(ReplicaKey),
}

/// What the active controller knows about the members.
pub(super) struct View<'a> {
    pub(super) me: ReplicaKey,
    pub(super) state: &'a QuorumState,
    pub(super) requests: &'a QuorumRecord,
    /// The `controller.quorum.voters` of each member that has reported it, including this
    /// controller.
    pub(super) lists: BTreeMap<ReplicaKey, BTreeSet<BrokerId>>,
    /// The members that have responded recently, including this controller.
    pub(super) responsive: BTreeSet<ReplicaKey>,
    /// The members that have not responded for a long time.
    pub(super) silent: BTreeSet<ReplicaKey>,
}

impl View<'_> {
    /// Returns the nodes that should be voters.
    pub(super) fn wanted(&self) -> BTreeSet<BrokerId> {
        let list = self.agreed().or_else(|| self.lists.get(&self.me).cloned());
        self.requests.wanted(list.unwrap_or_default())
    }

    /// Returns the `controller.quorum.voters` list on which all voters that it names agree, if
    /// there is exactly one such list. It must name at least half of the voters, so that a wrong
    /// config on one node of three removes no voter.
    fn agreed(&self) -> Option<BTreeSet<BrokerId>> {
        let voters = self.state.all_voters();
        let follows_lists = |id: &BrokerId| self.requests.last_request(*id).is_none();
        let list_of = |key: &ReplicaKey| -> Option<BTreeSet<BrokerId>> {
            let list = self.lists.get(key)?.iter().copied();
            Some(list.filter(follows_lists).collect())
        };
        let is_agreed = |list: &BTreeSet<BrokerId>| {
            let mut listed = voters.iter().filter(|key| list.contains(&key.node_id));
            listed.clone().count() * 2 >= voters.len()
                && listed.all(|key| list_of(key).as_ref() == Some(list))
        };
        let lists = voters.iter().filter_map(list_of);
        let mut agreed: BTreeSet<_> = lists.filter(is_agreed).collect();
        agreed.pop_first().filter(|_| agreed.is_empty())
    }

    /// Returns the next step towards removing the unwanted members.
    pub(super) fn next_removal(&self) -> Option<Step> {
        let voters = self.state.all_voters();
        let wanted = self.wanted();
        let (staying, leaving): (BTreeSet<ReplicaKey>, BTreeSet<ReplicaKey>) =
            voters.iter().partition(|key| wanted.contains(&key.node_id));
        if leaving.contains(&self.me) {
            let successors = staying.intersection(&self.responsive);
            let best = successors.max_by_key(|key| self.state.matched.get(key));
            return best.copied().map(Step::Transfer);
        }
        // To allow a rolling change of `controller.quorum.voters`, a voter stays until its
        // replacements have become voters.
        let is_replaced = staying.len() == wanted.len() && has_majority(&staying, &self.responsive);
        // A stopped voter gets time to return: it may hold entries that the others have lost
        // (guarantee `durable-metadata`).
        let is_agreed = self.agreed().is_some();
        let may_go =
            |key| (is_agreed && self.responsive.contains(key)) || self.silent.contains(key);
        let due = leaving.iter().filter(|key| {
            self.requests.removed.contains(&key.node_id) || (is_replaced && may_go(*key))
        });
        let safe = due.filter(|key| has_majority(&without(&voters, **key), &self.responsive));
        let voter = safe.min_by_key(|key| self.responsive.contains(key));
        let learner = self.state.learners.iter().find(|key| {
            let is_unregistered = self.requests.unregistered.contains(&key.node_id);
            self.silent.contains(key) || (is_unregistered && !self.responsive.contains(key))
        });
        let removal = voter.copied().map(Step::Remove);
        removal.or(learner.copied().map(Step::RemoveLearner))
    }

    /// Returns the next step towards making `node` the member for its node id: a voter if it is
    /// wanted, and otherwise a learner.
    pub(super) fn next_addition(&self, node: Identified) -> Option<Step> {
        let key = node.key;
        let voters = self.state.all_voters();
        if voters.contains(&key) || key == self.me || self.is_foreign_store(node) {
            return None;
        }
        let same_node = |other: &&ReplicaKey| other.node_id == key.node_id && **other != key;
        if let Some(old) = voters.iter().find(same_node) {
            return Some(Step::Replace(*old));
        }
        if let Some(old) = self.state.learners.iter().find(same_node) {
            return Some(Step::RemoveLearner(*old));
        }
        if !self.state.learners.contains(&key) {
            return Some(Step::AddLearner(key));
        }
        let matched = self.state.matched.get(&key).copied().flatten()?;
        let last = self.state.last_log.map_or(0, |id| id.index);
        let caught_up = matched.saturating_add(CAUGHT_UP_ENTRIES) >= last;
        (caught_up && self.wanted().contains(&key.node_id)).then_some(Step::Promote(key))
    }

    /// Returns whether a non-member has a store that joining could overwrite: it may belong to
    /// another quorum. A former member's store may return, such as a volume that was not mounted.
    pub(super) fn is_foreign_store(&self, node: Identified) -> bool {
        let is_member = self.state.learners.contains(&node.key) || self.state.is_voter(node.key);
        !(node.blank || is_member || node.former_member)
    }
}

/// Returns whether `present` contains more than half of `voters`.
pub(super) fn has_majority(voters: &BTreeSet<ReplicaKey>, present: &BTreeSet<ReplicaKey>) -> bool {
    voters.intersection(present).count() * 2 > voters.len()
}

pub(super) fn without(voters: &BTreeSet<ReplicaKey>, key: ReplicaKey) -> BTreeSet<ReplicaKey> {
    voters - &BTreeSet::from([key])
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    /// Returns a view in which all members respond, each with its `controller.quorum.voters`. Node
    /// 1 is the active controller.
    struct Members(QuorumState, QuorumRecord, Vec<&'static [i32]>);

    impl Members {
        fn new(lists: &[&'static [i32]]) -> Members {
            let state = QuorumState {
                voters: vec![(1..=lists.len() as u64).map(key).collect()],
                ..QuorumState::default()
            };
            Members(state, QuorumRecord::default(), lists.to_vec())
        }

        fn view(&self) -> View<'_> {
            let ids = |list: &&[i32]| list.iter().copied().map(BrokerId).collect();
            View {
                me: key(1),
                state: &self.0,
                requests: &self.1,
                lists: (1..).map(key).zip(self.2.iter().map(ids)).collect(),
                responsive: self.0.all_voters(),
                silent: BTreeSet::new(),
            }
        }
    }

    fn key(node: u64) -> ReplicaKey {
        node.into()
    }

    fn new_disk(node: u64, blank: bool) -> Identified {
        let directory_id = Uuid::max();
        Identified {
            key: ReplicaKey {
                directory_id,
                ..key(node)
            },
            blank,
            former_member: false,
            log_directory_id: None,
        }
    }

    const THREE: &[i32] = &[1, 2, 3];

    #[test]
    fn a_voter_with_a_blank_disk_is_removed_added_and_promoted_in_single_steps() {
        let mut members = Members::new(&[THREE; 3]);
        let blank = new_disk(3, true);
        let learning = new_disk(3, false);
        let next = |members: &Members, node| members.view().next_addition(node);
        assert_eq!(next(&members, blank), Some(Step::Replace(key(3))));
        members.0.voters[0].remove(&key(3));
        assert_eq!(next(&members, blank), Some(Step::AddLearner(blank.key)));
        members.0.learners.insert(blank.key);
        assert_eq!(next(&members, learning), None);
        members.0.matched.insert(blank.key, Some(0));
        assert_eq!(next(&members, learning), Some(Step::Promote(blank.key)));
        members.1.removed.insert(BrokerId(3));
        assert_eq!(next(&members, learning), None, "it was removed on request");
    }

    #[test]
    fn a_node_with_the_store_of_another_quorum_is_not_added() {
        let mut node = new_disk(3, false);
        let with = Members::new(&[THREE; 3]);
        let without = Members::new(&[THREE; 2]);
        assert!(with.view().is_foreign_store(node));
        assert_eq!(with.view().next_addition(node), None);
        node.former_member = true;
        assert_eq!(with.view().next_addition(node), Some(Step::Replace(key(3))));
        let step = without.view().next_addition(node);
        assert_eq!(step, Some(Step::AddLearner(node.key)));
    }

    #[test]
    fn a_dead_voter_is_removed_once_its_successor_votes() {
        let removal = |members: Members, silent| {
            let mut view = members.view();
            view.silent.insert(key(silent));
            view.next_removal()
        };
        let new = &[1, 2, 4][..];
        let old = THREE;
        assert_eq!(removal(Members::new(&[new, old, old]), 3), None);
        let joined = || Members::new(&[new, old, old, new]);
        assert_eq!(removal(joined(), 3), Some(Step::Remove(key(3))));
        assert_eq!(removal(joined(), 2), None, "the lists are still changing");
    }

    #[test]
    fn running_voters_are_removed_only_by_a_list_that_half_of_the_voters_agree_on() {
        let removal = |lists: &[&'static [i32]]| Members::new(lists).view().next_removal();
        let five = &[1, 2, 3, 4, 5][..];
        let six = &[1, 2, 3, 4, 5, 6][..];
        assert_eq!(removal(&[&[1], &[1, 2]]), Some(Step::Remove(key(2))));
        assert_eq!(removal(&[&[1, 2], &[2]]), Some(Step::Transfer(key(2))));
        let halved = [THREE, THREE, THREE, six, six, six];
        assert_eq!(removal(&halved), Some(Step::Remove(key(4))));
        assert_eq!(removal(&[&[1], THREE, THREE]), None, "one wrong file");
        assert_eq!(removal(&[&[1], &[2]]), None, "two halves");
        assert_eq!(removal(&[THREE, five, THREE, five, five]), None, "growing");
    }

    #[test]
    fn voter_requests_override_the_configured_lists_but_never_lose_the_majority() {
        let mut members = Members::new(&[THREE, THREE, THREE, &[1, 2, 3, 4]]);
        members.1.added.insert(BrokerId(4), Default::default());
        let mut view = members.view();
        view.silent.insert(key(4));
        assert_eq!(view.next_removal(), None);
        members.1.removed.insert(BrokerId(2));
        let mut view = members.view();
        assert_eq!(view.next_removal(), Some(Step::Remove(key(2))));
        view.responsive = [key(1), key(2)].into();
        assert_eq!(view.next_removal(), None);
    }
}
