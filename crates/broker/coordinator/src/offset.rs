//! A committed offset, as it is kept in memory.

use ottla_types::{LeaderEpoch, MonotonicMs, TopicId, WallClockMs};

use crate::record::OffsetCommitValue;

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
