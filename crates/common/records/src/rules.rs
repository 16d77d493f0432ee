//! The rules for produced records, and the errors that report a violation.

use ottla_types::WallClockMs;

use crate::header::{BatchError, BatchHeader, Codec, TimestampType};
use crate::record::RecordSummary;

/// Largest size of a batch's records once decompressed (guarantee `bounded-resources`).
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// Maximum record errors reported per batch. A small compressed batch can hold millions of records
/// (guarantee `bounded-resources`).
const RECORD_ERRORS_MAX: usize = 10_000;

/// Maximum number of headers of one record. An empty header takes two bytes, which compress to nothing,
/// and dozens of bytes in whatever decodes the record (guarantee `bounded-resources`).
const HEADERS_MAX: usize = 1 << 16;

/// Sentinel for a record without a timestamp.
const NO_TIMESTAMP: i64 = -1;

/// The topic settings and request properties that a produced batch is validated against.
#[derive(Clone, Copy, Debug)]
pub struct ProduceRules {
    /// `max.message.bytes`: the largest batch, as stored.
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`: the largest record of a compressed batch, without its
    /// length.
    pub max_decompressed_message_bytes: usize,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`; `None` is no limit.
    pub timestamp_before_max_ms: Option<u64>,
    /// `message.timestamp.after.max.ms`; `None` is no limit.
    pub timestamp_after_max_ms: Option<u64>,
    /// The leader's current wall-clock time.
    pub now: WallClockMs,
    /// Whether the request version supports zstd (Produce v7 and later).
    pub zstd_allowed: bool,
    /// Whether the topic is compacted, so that every record needs a key.
    pub compacted: bool,
    /// Whether control batches are accepted. True for coordinators, never for clients.
    pub allow_control: bool,
}

/// The validation error for one record of a batch (KIP-467).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    pub batch_index: i32,
    pub message: &'static str,
}

/// The reason a produced batch was rejected. None of its records were written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBatch {
    /// The batch is corrupt, possibly from transmission, so a retry may succeed.
    #[error("corrupt batch: {0}")]
    Corrupt(#[source] BatchError),
    #[error("zstd needs version 7 of the produce request")]
    UnsupportedCompression,
    /// The batch exceeds the topic's `max.message.bytes`.
    #[error("batch of {size_bytes} bytes exceeds the limit of {max_bytes} bytes")]
    TooLarge {
        size_bytes: usize,
        /// `max.message.bytes`.
        max_bytes: usize,
    },
    /// The request's decompression budget is exhausted (guarantee `bounded-resources`). The batch
    /// may be accepted in a request of its own or, after [`crate::DecompressionBudget::inline`],
    /// with the full budget.
    #[error("the batches of the request exceed the total decompressed size limit")]
    BudgetExceeded,
    /// The CRC matches, but the codec rejects the records: a retry would send the same bytes.
    #[error("invalid batch: {0}")]
    Undecodable(#[source] BatchError),
    #[error("invalid batch: {0}")]
    Invalid(&'static str),
    /// Individual records are invalid, for example keyless records in a compacted topic.
    #[error("{} invalid records", records.len())]
    InvalidRecords { records: Vec<RecordError> },
    /// A timestamp is outside the topic's bounds, or the producer set `LogAppendTime`.
    #[error("invalid timestamp: {reason}")]
    InvalidTimestamp {
        reason: &'static str,
        /// All rejected records, including those rejected for another reason.
        records: Vec<RecordError>,
    },
}

impl InvalidBatch {
    pub(crate) fn undecodable(codec: Codec, error: &std::io::Error) -> InvalidBatch {
        let reason = error.to_string();
        InvalidBatch::Undecodable(BatchError::Decompress { codec, reason })
    }
}

/// Properties of a batch collected while validating its records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchSummary {
    pub(crate) max_timestamp: i64,
    /// Whether the offset deltas are 0, 1, 2, ….
    pub(crate) dense: bool,
    /// The decompressed size of the records.
    pub(crate) size_bytes: usize,
    /// Whether every mainstream consumer reads the codec's framing.
    pub(crate) portable: bool,
}

/// Validates each record of a batch against the topic's settings.
pub(crate) struct RecordValidator<'a> {
    header: &'a BatchHeader,
    rules: &'a ProduceRules,
    /// The oldest and the newest timestamp allowed.
    bounds: (i64, i64),
    batch_summary: BatchSummary,
    errors: Vec<RecordError>,
    /// Set if any error is about a timestamp. That decides the error code, as in Kafka.
    timestamp_error: Option<&'static str>,
}

impl<'a> RecordValidator<'a> {
    pub(crate) fn new(header: &'a BatchHeader, rules: &'a ProduceRules) -> RecordValidator<'a> {
        RecordValidator {
            header,
            rules,
            bounds: timestamp_bounds(rules),
            batch_summary: BatchSummary {
                max_timestamp: NO_TIMESTAMP,
                dense: true,
                size_bytes: 0,
                portable: true,
            },
            errors: Vec::new(),
            timestamp_error: None,
        }
    }

    /// Validates one record and stores at most one error for it.
    #[inline]
    pub(crate) fn check_record(&mut self, index: i32, record: RecordSummary) {
        let timestamp = self
            .header
            .base_timestamp
            .saturating_add(record.timestamp_delta);
        if self.rules.compacted && !record.has_key && !self.header.attributes.is_control() {
            self.reject(index, "a record of a compacted topic needs a key");
        } else if let Some(message) = self.check_timestamp(timestamp) {
            self.timestamp_error = Some(message);
            self.reject(index, message);
        } else if !record.header_keys_are_utf8 {
            // Kafka accepts a header key that is not UTF-8, but Python consumers cannot read past
            // such a record.
            self.reject(index, "a header key is not valid UTF-8");
        } else if record.header_count > HEADERS_MAX {
            self.reject(index, "a record has more than 65,536 headers");
        }
        self.batch_summary.max_timestamp = self.batch_summary.max_timestamp.max(timestamp);
        self.batch_summary.dense &= record.offset_delta == index;
    }

    #[inline]
    fn check_timestamp(&self, timestamp: i64) -> Option<&'static str> {
        let (oldest, newest) = self.bounds;
        match self.rules.timestamp_type {
            TimestampType::CreateTime if timestamp == NO_TIMESTAMP => None,
            TimestampType::CreateTime if timestamp > newest => Some(
                "the timestamp is further in the future than the topic's message.timestamp.after.max.ms",
            ),
            TimestampType::CreateTime => (timestamp < oldest).then_some(
                "the timestamp is further in the past than the topic's message.timestamp.before.max.ms",
            ),
            TimestampType::LogAppendTime => (self.header.attributes.timestamp_type()
                == TimestampType::LogAppendTime)
                .then_some("a producer cannot set the log append time"),
        }
    }

    #[cold]
    fn reject(&mut self, batch_index: i32, message: &'static str) {
        if self.errors.len() < RECORD_ERRORS_MAX {
            self.errors.push(RecordError {
                batch_index,
                message,
            });
        }
    }

    /// Returns the batch summary or the collected record errors. `size_bytes` is the decompressed
    /// size of the records.
    pub(crate) fn finish(self, size_bytes: usize) -> Result<BatchSummary, InvalidBatch> {
        let records = self.errors;
        match self.timestamp_error {
            Some(reason) => Err(InvalidBatch::InvalidTimestamp { reason, records }),
            None if !records.is_empty() => Err(InvalidBatch::InvalidRecords { records }),
            None => Ok(BatchSummary {
                size_bytes,
                ..self.batch_summary
            }),
        }
    }
}

/// The oldest and the newest timestamp allowed.
fn timestamp_bounds(rules: &ProduceRules) -> (i64, i64) {
    let ms = |limit: u64| i64::try_from(limit).unwrap_or(i64::MAX);
    let oldest = rules
        .timestamp_before_max_ms
        .map_or(i64::MIN, |limit| rules.now.0.saturating_sub(ms(limit)));
    let newest = rules
        .timestamp_after_max_ms
        .map_or(i64::MAX, |limit| rules.now.0.saturating_add(ms(limit)));
    (oldest, newest)
}
