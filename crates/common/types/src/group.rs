//! The types and states of groups, with the names of Kafka's APIs.

use serde::{Deserialize, Serialize};

/// Starts the id of each group that holds the place of a replay. The offsets of such a group do not
/// expire, because the next run would then repeat every record.
pub const REPLAY_GROUP_PREFIX: &str = "ottla-replay-";

use crate::name::names;

/// The protocol of a group. A group id has one type at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GroupType {
    /// JoinGroup and SyncGroup; one member computes the assignment.
    #[default]
    Classic,
    /// The consumer group protocol, in which the coordinator computes the assignment (KIP-848).
    Consumer,
    /// A share group, whose members acknowledge individual records (KIP-932).
    Share,
    /// A Kafka Streams group, to whose members the coordinator assigns tasks (KIP-1071).
    Streams,
}

names!(GroupType {
    Classic = "classic",
    Consumer = "consumer",
    Share = "share",
    Streams = "streams",
});

/// The state of a group of any type, as ListGroups and the describe APIs report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// The group has no members.
    Empty,
    /// A classic group waits for members to join the next generation.
    PreparingRebalance,
    /// A classic group waits for its leader's assignment.
    CompletingRebalance,
    /// A streams group cannot assign tasks, because its topics are missing or do not fit its
    /// topology.
    NotReady,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// A member has yet to reach its target assignment.
    Reconciling,
    /// Every member has its assignment, or can fetch it.
    Stable,
    /// The group is being deleted, or does not exist.
    Dead,
}

names!(GroupState {
    Empty = "Empty",
    PreparingRebalance = "PreparingRebalance",
    CompletingRebalance = "CompletingRebalance",
    NotReady = "NotReady",
    Assigning = "Assigning",
    Reconciling = "Reconciling",
    Stable = "Stable",
    Dead = "Dead",
});

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Reported;

    #[test]
    fn a_reported_group_state_with_a_known_name_equals_only_that_state() {
        for (name, state) in GroupState::NAMES.into_iter().zip(GroupState::ALL) {
            let reported = Reported::<GroupState>::from_name(name);
            assert_eq!(reported.to_string(), name);
            assert!(
                GroupState::ALL
                    .iter()
                    .all(|other| (reported == *other) == (state == *other))
            );
        }
    }

    #[test]
    fn an_unknown_reported_name_is_displayed_unchanged_and_equals_no_variant() {
        for name in ["", "empty", "Empty ", "Hibernating"] {
            let reported = Reported::<GroupState>::from_name(name);
            assert_eq!(format!("{reported:12}"), format!("{name:12}"));
            assert!(
                GroupState::ALL.iter().all(|state| reported != *state),
                "{name:?}"
            );
        }
        assert_eq!(Reported::<GroupState>::default().known(), None);
    }
}
