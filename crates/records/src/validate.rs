//! Validation of produced batches before the leader appends them.
//!
//! Runs all checks that need no log state, in Kafka's order. The first failure determines the error
//! code and rejects the whole batch. Every record is checked, compressed or not.

use ottla_types::WallClockMs;

use crate::batches::check_crc;
use crate::budget::DecompressionBudget;
use crate::compression::{is_portable, max_decompressed_bytes};
use crate::header::{BATCH_OVERHEAD, BatchError, BatchHeader, Codec, TimestampType};
use crate::recode::stream;
use crate::record::{RecordIter, RecordSummary};

/// Largest size of a batch's records once decompressed.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// Minimum encoded size of a record: seven one-byte fields.
const RECORD_BYTES_MIN: usize = 7;

/// Maximum record errors reported per batch. A small compressed batch can hold millions of records
///
const RECORD_ERRORS_MAX: usize = 10_000;

/// Sentinel for a record without a timestamp.
const NO_TIMESTAMP: i64 = -1;

/// The topic settings and request properties that a produced batch is validated against.
#[derive(Clone, Copy, Debug)]
pub struct ProduceRules {
    /// `max.message.bytes`: the largest batch, as stored.
    pub max_message_bytes: usize,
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
    /// The reason the record was rejected.
    pub message: &'static str,
}

/// The reason a produced batch was rejected. None of its records were written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBatch {
    /// The batch is corrupt, possibly from transmission, so a retry may succeed.
    #[error("corrupt batch: {0}")]
    Corrupt(#[source] BatchError),
    /// The request version does not support the batch's codec.
    #[error("zstd needs version 7 of the produce request")]
    UnsupportedCompression,
    /// The batch exceeds the topic's `max.message.bytes`.
    #[error("batch of {size_bytes} bytes exceeds the limit of {max_bytes} bytes")]
    TooLarge {
        size_bytes: usize,
        /// `max.message.bytes`.
        max_bytes: usize,
    },
    /// The request's decompression budget is exhausted. The batch may be accepted in a
    /// request of its own or, after [`DecompressionBudget::inline`], with the full budget.
    #[error("the batches of the request exceed the total decompressed size limit")]
    BudgetExceeded,
    /// The CRC matches, but the codec rejects the records: a retry would send the same bytes.
    #[error("invalid batch: {0}")]
    Undecodable(#[source] BatchError),
    /// The batch violates the record format.
    #[error("invalid batch: {0}")]
    Invalid(&'static str),
    /// Individual records are invalid, for example keyless records in a compacted topic.
    #[error("{} invalid records", records.len())]
    InvalidRecords {
        /// The rejected records.
        records: Vec<RecordError>,
    },
    /// A timestamp is outside the topic's bounds, or the producer set `LogAppendTime`.
    #[error("invalid timestamp: {reason}")]
    InvalidTimestamp {
        /// The timestamp rule that was violated.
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
    /// The largest record timestamp.
    pub(crate) max_timestamp: i64,
    /// Whether the offset deltas are 0, 1, 2, ….
    pub(crate) dense: bool,
    /// The decompressed size of the records.
    pub(crate) size_bytes: usize,
    /// Whether every mainstream consumer reads the codec's framing.
    pub(crate) portable: bool,
}

/// Validates one batch from a produce request and returns its header.
///
/// # Errors
/// Returns the first failed check.
pub fn validate_client_batch(
    batch: &[u8],
    rules: &ProduceRules,
) -> Result<BatchHeader, InvalidBatch> {
    validate_and_summarize(batch, rules, &mut DecompressionBudget::default())
        .map(|(header, _)| header)
}

/// Like [`validate_client_batch`], but also returns a summary of the records.
pub(crate) fn validate_and_summarize(
    batch: &[u8],
    rules: &ProduceRules,
    budget: &mut DecompressionBudget,
) -> Result<(BatchHeader, BatchSummary), InvalidBatch> {
    if batch.is_empty() {
        return Err(InvalidBatch::Invalid("no batch"));
    }
    let header = match BatchHeader::parse_unchecked_offsets(batch) {
        Ok(header) => header,
        // Message formats v0 and v1 are rejected as invalid; any other magic means corruption.
        Err(BatchError::Magic(0 | 1)) => return Err(InvalidBatch::Invalid("magic is not 2")),
        Err(error) => return Err(InvalidBatch::Corrupt(error)),
    };
    let size_bytes = header.size_bytes();
    if size_bytes < batch.len() {
        return Err(InvalidBatch::Invalid("more than one batch"));
    }
    let codec = header.attributes.codec();
    if codec == Ok(Codec::Zstd) && !rules.zstd_allowed {
        return Err(InvalidBatch::UnsupportedCompression);
    }
    if header.base_offset != 0 {
        return Err(InvalidBatch::Invalid("base offset is not 0"));
    }
    if size_bytes > rules.max_message_bytes {
        return Err(InvalidBatch::TooLarge {
            size_bytes,
            max_bytes: rules.max_message_bytes,
        });
    }
    if size_bytes > batch.len() {
        let error = BatchError::Short {
            needed: size_bytes,
            have: batch.len(),
        };
        return Err(InvalidBatch::Corrupt(error));
    }
    if !check_crc(batch) {
        return Err(InvalidBatch::Corrupt(BatchError::Crc));
    }
    check_header(&header, rules)?;
    let codec = codec.map_err(|_| InvalidBatch::Invalid("unknown compression codec"))?;
    let batch_summary = check_records(batch, &header, codec, rules, budget)?;
    Ok((header, batch_summary))
}

fn check_header(header: &BatchHeader, rules: &ProduceRules) -> Result<(), InvalidBatch> {
    let count = header.record_count;
    if count <= 0 || header.last_offset_delta.checked_add(1) != Some(count) {
        return Err(InvalidBatch::Invalid(
            "record count does not match the offset range",
        ));
    }
    if header.attributes.is_control() && !rules.allow_control {
        return Err(InvalidBatch::Invalid(
            "a client cannot write control records",
        ));
    }
    if header.producer_id >= 0 && !header.attributes.is_control() {
        if header.base_sequence < 0 {
            return Err(InvalidBatch::Invalid("a producer id without a sequence"));
        }
        if header.producer_epoch < 0 {
            return Err(InvalidBatch::Invalid("a producer id without an epoch"));
        }
    }
    if header.attributes.is_transactional() && header.producer_id < 0 {
        return Err(InvalidBatch::Invalid(
            "a transactional batch without a producer id",
        ));
    }
    Ok(())
}

/// Validates uncompressed records in place, and compressed records as a stream.
fn check_records(
    batch: &[u8],
    header: &BatchHeader,
    codec: Codec,
    rules: &ProduceRules,
    budget: &mut DecompressionBudget,
) -> Result<BatchSummary, InvalidBatch> {
    let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
    if codec == Codec::None {
        return check_uncompressed(body, header, rules);
    }
    // An impossible count is rejected without decompressing anything.
    let records_max =
        max_decompressed_bytes(codec, body.len()).min(DECOMPRESSED_BYTES_MAX) / RECORD_BYTES_MIN;
    if usize::try_from(header.record_count).is_ok_and(|count| count > records_max) {
        return Err(InvalidBatch::Invalid(
            "record count is more than the batch can hold",
        ));
    }
    budget.begin_decoding(body.len())?;
    let portable = is_portable(codec, body).map_err(InvalidBatch::Invalid)?;
    let streamed = stream(codec, body, header, rules, None, budget);
    let mut batch_summary = streamed
        .inspect_err(|_| budget.charge_failure())?
        .batch_summary;
    batch_summary.portable &= portable;
    Ok(batch_summary)
}

fn check_uncompressed(
    records: &[u8],
    header: &BatchHeader,
    rules: &ProduceRules,
) -> Result<BatchSummary, InvalidBatch> {
    let mut validator = RecordValidator::new(header, rules);
    let mut iter = RecordIter::new(header, records);
    while let Some(next) = iter.next_raw() {
        let (index, record) = next.map_err(|error| match error {
            BatchError::Record { reason, .. } => InvalidBatch::Invalid(reason),
            other => InvalidBatch::Corrupt(other),
        })?;
        let index = i32::try_from(index).unwrap_or(i32::MAX);
        validator.check_record(index, record.summary());
    }
    validator.finish(records.len())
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
            // Kafka stores such a record, and Python consumers cannot get past it.
            self.reject(index, "a header key is not valid UTF-8");
        }
        self.batch_summary.max_timestamp = self.batch_summary.max_timestamp.max(timestamp);
        self.batch_summary.dense &= record.offset_delta == index;
    }

    #[inline]
    fn check_timestamp(&self, timestamp: i64) -> Option<&'static str> {
        let (oldest, newest) = self.bounds;
        match self.rules.timestamp_type {
            TimestampType::CreateTime => (timestamp != NO_TIMESTAMP
                && (timestamp < oldest || timestamp > newest))
                .then_some("timestamp is out of the topic's bounds"),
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
