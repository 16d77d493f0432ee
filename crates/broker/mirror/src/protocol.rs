//! The calls from the broker that runs a mirror's rounds to the other brokers. `messages.rs`
//! encodes them.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

use ottla_coordinator::transaction::ImportProducer;
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, WallClockMs};

const CLOCK_SKEW_MS: i64 = 2_000;

#[derive(Clone, Debug)]
pub(crate) enum Call {
    /// Asks for the [`Progress`] of the partitions of this mirror that the broker leads.
    Progress(String),
    /// Asks a leader for some of the committed batches in a range.
    Read(PartitionId, Offset, Offset),
    /// Asks the broker's coordinators to store state as of the consistent cut with this `version`.
    /// Fails if there is a newer consistent cut.
    Import {
        mirror: String,
        version: u64,
        groups: Vec<GroupImport>,
        producers: Vec<ImportProducer>,
    },
    /// Moves group offsets that are beyond the named mirror's consistent cut back to that cut.
    Rewind(String),
    Status,
}

#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Progress(Vec<Progress>),
    /// Empty if the log has no batch in the range.
    Batches(Bytes),
    /// The groups and transactional ids that were not stored.
    Imported(Vec<(String, Skipped)>),
    Status(Vec<(String, MirrorStatus)>),
}

#[derive(Clone, Debug)]
pub(crate) enum Skipped {
    /// The group has committed here, and keeps its own offsets.
    InUse,
    /// The coordinator rejected the state, with this message. This blocks a planned promotion.
    Refused(String),
}

#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) id: PartitionId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end_offset: Offset,
    /// Below this offset, compaction may have removed records in favor of later records.
    pub(crate) touched: Offset,
    /// The time since the last fetch, which showed that the source's log continues the copy. `None`
    /// if the last fetch failed.
    pub(crate) matched_ago: Option<Duration>,
    pub(crate) fault: Option<Fault>,
}

/// The progress of a mirror's partitions, as far as their leaders have responded.
pub(crate) struct Snapshot {
    pub(crate) asked_at: Instant,
    pub(crate) partitions: BTreeMap<PartitionId, Progress>,
}

impl Snapshot {
    /// Returns whether the copy has the records that the source had below `end` at the time
    /// `read_at`. This needs a successful fetch after `read_at`: otherwise the source could have
    /// replaced the copy's records with other records at the same offsets.
    pub(crate) fn has(&self, id: PartitionId, end: Offset, read_at: Instant) -> bool {
        let matched_ago = self.partitions.get(&id).and_then(|own| own.matched_ago);
        self.is_continued(id, end)
            && matched_ago.is_some_and(|ago| ago < self.asked_at.saturating_duration_since(read_at))
    }

    /// Returns whether the copy's records below `end` are committed, and no fetch has shown that
    /// the source's log diverges from the copy or is out of its range.
    pub(crate) fn is_continued(&self, id: PartitionId, end: Offset) -> bool {
        self.partitions.get(&id).is_some_and(|own| {
            own.high_watermark >= end && matches!(own.fault, None | Some(Fault::Failing(_)))
        })
    }

    pub(crate) fn is_compacted_beyond(&self, id: PartitionId, offset: Offset) -> bool {
        self.partitions
            .get(&id)
            .is_some_and(|own| own.touched > offset)
    }
}

/// Why a mirrored partition cannot be fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The source's log begins after the copy's end, or ends before it.
    OutOfRange,
    /// The copy cannot be continued, for this reason.
    Broken(String),
    /// The fetch failed for this reason, and a retry may succeed.
    Failing(String),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct GroupImport {
    pub(crate) group_id: String,
    /// The group's committed offsets by topic and partition. `None` deletes an offset.
    pub(crate) offsets: Vec<(String, PartitionIndex, Option<SourceOffset>)>,
    /// The share group's start offset and encoded delivery state for each partition. `None` deletes
    /// the partition's state.
    pub(crate) shares: Vec<(PartitionId, Option<(Offset, Bytes)>)>,
}

#[derive(Clone, Debug)]
pub(crate) struct SourceOffset {
    pub(crate) offset: i64,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) metadata: String,
}

/// The state of a mirror as of the last round of its control loop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorStatus {
    pub topics: Vec<TopicLag>,
    /// When the source was in the state that a forced promotion would return to.
    pub cut_time: Option<WallClockMs>,
    /// What a promotion is waiting for, or the transient error that interrupted the last round.
    pub waiting_for: Option<String>,
    /// Messages about problems that need an operator.
    pub problems: Vec<String>,
    /// Messages about what is not copied, or behaves differently on this cluster.
    pub notices: Vec<String>,
}

/// How far the copy of one topic is behind its source, summed over its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicLag {
    pub name: String,
    pub partitions: usize,
    /// The offsets that the source has, and that are not committed here; `None` if that is unknown.
    pub records: Option<u64>,
}

impl MirrorStatus {
    /// Returns the age of the last consistent cut in milliseconds: the writes that a forced
    /// promotion would lose if the source failed `now`. `None` if there is no consistent cut, or
    /// clock skew puts it more than 2 s in the future.
    pub fn lag_ms(&self, now: WallClockMs) -> Option<u64> {
        let age = now.0.saturating_sub(self.cut_time?.0);
        (age > -CLOCK_SKEW_MS).then_some(age.max(0).unsigned_abs())
    }

    /// Returns the sum of the topics' lags, if all are known.
    pub fn lag_records(&self) -> Option<u64> {
        let sum: Option<u64> = self.topics.iter().map(|topic| topic.records).sum();
        sum.filter(|_| !self.topics.is_empty() || self.problems.is_empty())
    }
}
