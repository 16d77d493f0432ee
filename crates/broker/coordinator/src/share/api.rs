//! The inputs, outputs and errors of a share partition. All offset ranges are half-open.

use std::ops::Range;

use ottla_types::Offset;

/// The group configs that apply to one share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareRules {
    /// `share.record.lock.duration.ms`.
    pub lock_duration_ms: u64,
    /// `share.delivery.count.limit`.
    pub delivery_limit: u8,
    /// `share.partition.max.record.locks`: how many offsets from the start offset on may be in
    /// flight.
    pub record_locks_max: i64,
    /// `share.renew.acknowledge.enable`.
    pub renew_enabled: bool,
    /// Whether failed records are copied to a dead-letter topic before they are archived.
    pub has_dead_letter_topic: bool,
}

/// The id of a share session, which owns the locks. It is unique within a broker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionId(pub u64);

/// What a share consumer reports about an offset that it has acquired (KIP-932).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckType {
    /// The offset has no data record.
    Gap,
    Accept,
    /// The record should be delivered again.
    Release,
    Reject,
    /// The record is still being processed, so its lock restarts (KIP-1222).
    Renew,
}

/// Consecutive offsets with the same acknowledgement.
pub type AckBatch = (Range<Offset>, AckType);

/// What a share partition must know about a record batch to acquire its offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBatch {
    /// The batch's offsets, including those removed by compaction.
    pub offsets: Range<Offset>,
    /// `false` for an empty batch and, under `read_committed`, for an aborted batch.
    pub is_deliverable: bool,
}

/// How many offsets a share fetch may acquire, and how they are divided into ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquireLimit {
    /// The number of offsets; at least one.
    pub records: i64,
    /// Whether the limit is exact (`record_limit`, KIP-1206) or rounded up to a batch boundary.
    pub is_exact: bool,
    /// The request's `BatchSize`. An acquired range that has reached this many offsets is not
    /// extended by another record batch.
    pub range_records: i64,
}

/// Consecutive offsets that a fetch has locked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub offsets: Range<Offset>,
    /// The number of deliveries, including this one.
    pub delivery_count: u8,
}

/// Why a share group gives up on a record and sends it to the dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    Rejected,
    /// The record's last permitted delivery ended without an acceptance.
    DeliveryLimit,
}

/// Consecutive offsets that wait to be copied to the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetters {
    /// The offsets in the source partition.
    pub offsets: Range<Offset>,
    pub delivery_count: u8,
    pub cause: DeadLetterCause,
}

/// Why a share session or a share partition fails a fetch or an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShareError {
    /// The request is malformed. Nothing changed.
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// A record's state does not allow the acknowledgement. Nothing changed in the partition.
    #[error("{0}")]
    InvalidRecordState(&'static str),
    /// The session was closed, or its connection broke.
    #[error("the share session does not exist")]
    SessionNotFound,
    #[error("the share session epoch is not the expected one")]
    InvalidSessionEpoch,
    /// The broker has too many sessions, or too many partitions in sessions.
    #[error("the broker's share session cache is full")]
    SessionLimitReached,
    /// This broker does not own the share partition. An acknowledgement may have been stored.
    #[error("the partition has another leader, or the share group was reset or does not exist")]
    Fenced,
    /// The coordinator did not respond in time. An acknowledgement may still be stored.
    #[error("the group coordinator did not store the share state in time")]
    TimedOut,
}
