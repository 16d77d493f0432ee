//! The group coordinator's view of the cluster metadata.

use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};

/// The group coordinator's view of the cluster's topics.
pub trait Topics {
    fn topic_id(&self, name: &str) -> Option<TopicId>;
    fn has_partition(&self, name: &str, partition: PartitionIndex) -> bool {
        (0..self.partition_count(name)).contains(&partition.get())
    }
    /// Returns the number of partitions; 0 if the topic does not exist.
    fn partition_count(&self, name: &str) -> i32;
    fn topic_name(&self, topic_id: TopicId) -> Option<&str>;
    /// Returns whether the topic with this name and id is known to be deleted. The default treats
    /// any missing topic as deleted, which is safe only if metadata cannot be lost (guarantee
    /// `no-unrequested-deletion`).
    fn is_deleted(&self, name: &str, topic_id: TopicId) -> bool {
        self.topic_id(name) != Some(topic_id)
    }
    /// Returns whether the topic is deleted but may be undeleted. Its offsets are kept, but hidden.
    fn is_soft_deleted(&self, _topic_id: TopicId) -> bool {
        false
    }
    /// Returns whether the promotion of a mirror truncated a log between two of its leader epochs.
    fn truncation_between(
        &self,
        _id: PartitionId,
        _earlier: LeaderEpoch,
        _later: LeaderEpoch,
    ) -> Truncation {
        Truncation::None
    }
    /// Returns the first leader epoch that a partition has had since it was last cloned, or epoch 0 if it
    /// never was. A position that is stored with this epoch is not taken for the original's.
    fn clone_epoch(&self, _id: PartitionId) -> LeaderEpoch {
        LeaderEpoch::ZERO
    }
    /// Returns where a log ended when it was cloned, if that happened in leader epoch `since` or later.
    fn cloned_since(&self, _id: PartitionId, _since: LeaderEpoch) -> Truncation {
        Truncation::None
    }
    /// Returns the offset to which the forced promotion of a mirror is about to truncate a
    /// partition.
    fn pending_truncation(&self, _name: &str, _partition: PartitionIndex) -> Option<Offset> {
        None
    }
    /// Returns the partition's previous topic id if its log was imported from a stray directory.
    fn former_topic_id(&self, _name: &str, _partition: PartitionIndex) -> Option<TopicId> {
        None
    }
}

/// The result of [`Topics::truncation_between`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truncation {
    None,
    /// The log was truncated to this offset, so later offsets may now hold other records.
    At(Offset),
    /// The partition is mirrored, and this broker's metadata does not have the later leader epoch
    /// yet. Or it was cloned, and its log is not final yet.
    Unknown,
}
