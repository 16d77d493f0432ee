//! What the diagnosis of a group needs to know about a member, whatever the group's type.

use ottla_types::{PartitionId, PartitionIndex, TopicId};

/// Returns the id of the topic with this name, if it exists.
pub type TopicIds<'a> = &'a dyn Fn(&str) -> Option<TopicId>;

/// The estimated size of a [`MemberState`] without its strings and partitions.
pub(crate) const MEMBER_STATE_BYTES: usize = 128;

/// A copy of a member's identity and assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberState {
    pub member_id: String,
    /// How long the member may take to rejoin or to revoke partitions. Consumers send their
    /// `max.poll.interval.ms`. Zero in a share group.
    pub rebalance_timeout_ms: u64,
    /// The assigned partitions, or the inputs of the active tasks. `None` if the assignment is not
    /// in the consumer protocol's format.
    pub partitions: Option<Vec<PartitionId>>,
    /// If a rebalance waits for this member, the generation or epoch that the member still has.
    pub awaited_in: Option<i32>,
}

pub(crate) fn partition_id(topic_id: TopicId, index: i32) -> PartitionId {
    PartitionId {
        topic_id,
        partition: PartitionIndex(index),
    }
}
