//! The calls between the broker that runs a mirror and the others. `messages.rs` encodes them.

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
    /// Has a coordinator store state as of the cut with this version, unless there is a later one.
    Import {
        mirror: String,
        version: u64,
        groups: Vec<GroupImport>,
        producers: Vec<ImportProducer>,
    },
    /// Moves the groups that have read beyond this mirror's cut back to it.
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
    /// With a message. It holds up a planned promotion.
    Refused(String),
}

#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) id: PartitionId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end_offset: Offset,
    /// Compaction may have removed records in favor of others below this offset.
    pub(crate) touched: Offset,
    /// The time since a fetch showed that the source's log continues the copy, if the last one did.
    pub(crate) matched_ago: Option<Duration>,
    pub(crate) fault: Option<Fault>,
}

/// The progress of a mirror's partitions, as far as their leaders have responded.
pub(crate) struct Snapshot {
    pub(crate) asked_at: Instant,
    pub(crate) partitions: BTreeMap<PartitionId, Progress>,
}

impl Snapshot {
    /// Returns whether the copy has the records that the source had below `end` at `read_at`. Without a
    /// later fetch, the offsets could be those of records that have replaced the copy's.
    pub(crate) fn has(&self, id: PartitionId, end: Offset, read_at: Instant) -> bool {
        let matched_ago = self.partitions.get(&id).and_then(|own| own.matched_ago);
        self.is_continued(id, end)
            && matched_ago.is_some_and(|ago| ago < self.asked_at.saturating_duration_since(read_at))
    }

    /// Returns whether the records below `end` are committed here, and the source is not known to lack them.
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The source's log begins after the copy's end, or ends before it.
    OutOfRange,
    /// The copy cannot be continued, for this reason.
    Broken(String),
    Failing(String),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct GroupImport {
    pub(crate) group_id: String,
    /// `None` deletes an offset.
    pub(crate) offsets: Vec<(String, PartitionIndex, Option<SourceOffset>)>,
    /// A start offset and the encoded state after it. `None` deletes them.
    pub(crate) shares: Vec<(PartitionId, Option<(Offset, Bytes)>)>,
}

#[derive(Clone, Debug)]
pub(crate) struct SourceOffset {
    pub(crate) offset: i64,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) metadata: String,
}

/// What the last round of a mirror has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorStatus {
    pub topics: Vec<TopicLag>,
    /// When the source was in the state that a forced promotion would return to.
    pub cut_time: Option<WallClockMs>,
    /// What holds up a promotion, or has interrupted the round.
    pub waiting_for: Option<String>,
    /// What needs an operator.
    pub problems: Vec<String>,
    /// What is not copied, or works otherwise here.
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
    /// Returns the age of the last cut: what a forced promotion would lose if the source failed `now`.
    /// It is unknown if a clock has put the cut in the future.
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
