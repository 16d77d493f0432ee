//! A committed offset, as it is kept in memory.

use ottla_types::{LeaderEpoch, MonotonicMs, PartitionId, PartitionIndex, TopicId, WallClockMs};

use crate::{Topics, Truncation, record::OffsetCommitValue};

/// A group's position in one partition, as the coordinator keeps it in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last consumed record (KIP-320).
    pub leader_epoch: Option<LeaderEpoch>,
    pub metadata: String,
    pub commit_timestamp: WallClockMs,
    /// The expiry time, if the commit request set its own retention.
    pub expire_timestamp: Option<WallClockMs>,
    /// The topic id, if known, which distinguishes a recreated topic with the same name (guarantee
    /// `epoch-fencing`).
    pub topic_id: Option<TopicId>,
    pub is_mirrored: bool,
    /// The partition's [`crate::Topics::clone_epoch`] at the time of the commit.
    pub clone_epoch: LeaderEpoch,
    /// The monotonic time at which this process applied the commit record.
    pub seen_at: MonotonicMs,
}

impl CommittedOffset {
    pub(crate) fn new(now: MonotonicMs, value: OffsetCommitValue) -> CommittedOffset {
        CommittedOffset {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata,
            commit_timestamp: value.commit_timestamp,
            expire_timestamp: value.expire_timestamp,
            topic_id: value.topic_id,
            is_mirrored: value.is_mirrored,
            clone_epoch: value.clone_epoch,
            seen_at: now,
        }
    }

    pub(crate) fn value(&self) -> OffsetCommitValue {
        OffsetCommitValue {
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            metadata: self.metadata.clone(),
            commit_timestamp: self.commit_timestamp,
            expire_timestamp: self.expire_timestamp,
            topic_id: self.topic_id,
            is_mirrored: self.is_mirrored,
            clone_epoch: self.clone_epoch,
        }
    }

    /// Returns the offset from which the group resumes, or `None` while that is unknown. A clone may have
    /// an offset from the original without the records before it. The group then resumes where the
    /// original's records end, or it would skip the clone's own.
    pub fn resume_offset(
        &self,
        topic: &str,
        partition: PartitionIndex,
        topics: &dyn Topics,
    ) -> Option<i64> {
        let Some(topic_id) = topics.topic_id(topic) else {
            return Some(self.offset);
        };
        let id = PartitionId {
            topic_id,
            partition,
        };
        match topics.cloned_since(id, self.clone_epoch) {
            Truncation::None => Some(self.offset),
            Truncation::At(end) => Some(self.offset.min(end.get())),
            Truncation::Unknown => None,
        }
    }

    /// Returns the offset's retention period: the one set by the commit request, or else the
    /// default.
    pub(crate) fn retention_ms(&self, default_ms: u64) -> u64 {
        match self.expire_timestamp {
            Some(expire) => {
                u64::try_from(expire.0.saturating_sub(self.commit_timestamp.0)).unwrap_or(0)
            }
            None => default_ms,
        }
    }
}
