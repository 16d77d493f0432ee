//! Checks that messages meet the preconditions that openraft documents for its callers.
//!
//! openraft assumes correct peers with reliable disks. A message that fails a check here is never
//! passed to it. The other preconditions are upheld elsewhere:
//!
//! * A node id names one log for the life of the cluster: it includes the store's directory id.
//! * A message reaches the node that it is for, and never its sender: `service.rs`.
//! * A snapshot is complete: `message.rs`.
//! * A voter keeps what it has acknowledged. If one has not, the leader ends its term
//!   (`network.rs`), and the voter abstains until it has caught up (`freshness.rs`).
//! * There is one initial membership, on blank nodes, and one change at a time: `../formation.rs`.
//! * Writes are ordered, durable before they are reported, and readable at once: `disk.rs` and
//!   `store.rs`.
//! * The commit index is saved, and a restarted leader does not resume its term.
//! * The transport enforces deadlines, keeps responses in order, and never reports a failed
//!   pre-vote as granted: `network.rs`.
//! * Nobody holds a borrow of openraft's metrics: one task in `quorum.rs` copies them.

use std::collections::BTreeMap;

use openraft::LogIdOptionExt;
use tonic::Status;

use super::types::{LogId, ReplicaKey, Vote};

/// The upper bound of terms and indices, which are signed 64-bit numbers outside raft.
const NUMBER_MAX: u64 = u64::MAX / 2;

fn require(holds: bool, violation: &'static str) -> Result<(), Status> {
    holds
        .then_some(())
        .ok_or_else(|| Status::invalid_argument(violation))
}

/// Checks that a request carries its sender's own vote: committed for a leader, uncommitted for a
/// candidate.
pub(super) fn check_sender(vote: &Vote, from: ReplicaKey, leads: bool) -> Result<(), Status> {
    require(
        vote.leader_id.node_id == from,
        "the vote is not the sender's",
    )?;
    require(
        vote.is_committed() == leads,
        "the vote does not fit the request",
    )?;
    require(vote.leader_id.term < NUMBER_MAX, "the term is out of range")
}

/// Checks that `entries` follow `previous` without a gap, and that none is from a leader later than
/// `vote`.
pub(super) fn check_log(
    vote: &Vote,
    previous: Option<LogId>,
    entries: impl IntoIterator<Item = LogId>,
) -> Result<(), Status> {
    require(
        previous.index() < Some(NUMBER_MAX),
        "the index is out of range",
    )?;
    let mut last = previous;
    for id in entries {
        let follows = id.index == last.next_index() && Some(id) > last;
        require(follows, "the entries are not consecutive")?;
        last = Some(id);
    }
    let owned = last.is_none_or(|id| id.leader_id <= vote.leader_id);
    require(owned, "the log is newer than the sender's vote")
}

/// Returns whether two entries can belong to one raft log, in which terms never decrease.
pub(super) fn same_history(one: LogId, other: LogId) -> bool {
    one.cmp(&other) == one.index.cmp(&other.index)
}

/// The last entry that each follower acknowledged to this leader, under its latest vote.
#[derive(Default)]
pub(super) struct Acknowledged(BTreeMap<ReplicaKey, (Vote, Option<LogId>)>);

impl Acknowledged {
    pub(super) fn record(&mut self, follower: ReplicaKey, vote: Vote, last: Option<LogId>) {
        let known = self.0.entry(follower).or_insert((vote, last));
        if (vote, last) > *known {
            *known = (vote, last);
        }
    }

    pub(super) fn get(&self, follower: ReplicaKey, vote: Vote) -> Option<LogId> {
        self.0.get(&follower).filter(|known| known.0 == vote)?.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    fn leader(term: u64) -> Vote {
        Vote::new_committed(term, 0.into())
    }

    #[test]
    fn a_vote_must_be_the_senders_and_fit_its_role() {
        assert!(check_sender(&leader(2), 0.into(), true).is_ok());
        assert!(check_sender(&Vote::new(2, 0.into()), 0.into(), false).is_ok());
        assert!(check_sender(&leader(2), 1.into(), true).is_err());
        assert!(check_sender(&leader(2), 0.into(), false).is_err());
    }

    #[test]
    fn log_ids_must_be_consecutive_and_covered_by_the_vote() {
        let follows = |id| check_log(&leader(3), Some(log_id(2, 4)), [id]).is_ok();
        for term in 1..=4 {
            for index in 4..=6 {
                let expected = index == 5 && (2..=3).contains(&term);
                assert_eq!(follows(log_id(term, index)), expected);
            }
        }
        assert!(check_log(&leader(1), None, [log_id(0, 0), log_id(1, 1)]).is_ok());
    }

    #[test]
    fn log_ids_with_a_falling_term_are_not_from_one_history() {
        let fits = |term| [4, 5, 6].map(|index| same_history(log_id(term, index), log_id(2, 5)));
        assert_eq!(fits(1), [true, false, false]);
        assert_eq!(fits(2), [true, true, true]);
        assert_eq!(fits(3), [false, false, true]);
    }

    #[test]
    fn a_followers_acknowledged_entry_only_rises_and_is_reset_by_a_new_term() {
        let mut acknowledged = Acknowledged::default();
        let follower = 1.into();
        acknowledged.record(follower, leader(1), Some(log_id(1, 9)));
        acknowledged.record(follower, leader(1), Some(log_id(1, 7)));
        assert_eq!(acknowledged.get(follower, leader(1)), Some(log_id(1, 9)));
        assert_eq!(acknowledged.get(follower, leader(2)), None);
        acknowledged.record(follower, leader(2), Some(log_id(1, 3)));
        acknowledged.record(follower, leader(1), Some(log_id(1, 10)));
        assert_eq!(acknowledged.get(follower, leader(2)), Some(log_id(1, 3)));
    }
}
