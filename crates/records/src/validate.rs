//! What the leader checks on a client's batch before it may be appended.
//!
//! All checks that need no state of the log, in Kafka's order; the first that fails decides the
//! answer, and nothing of the batch is written. Every record is checked, compressed or not.

use ottla_types::WallClockMs;

use crate::batches::check_crc;
use crate::compression::{is_portable, unpacked_max};
use crate::header::{BATCH_OVERHEAD, BatchError, BatchHeader, Codec, TimestampType};
use crate::recode::stream;
use crate::record::{RecordIter, Summary};
use crate::unpacked::Unpacked;

/// Largest size of a batch's records once decompressed.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// What a record takes at least: seven fields of one byte.
const RECORD_BYTES_MIN: usize = 7;

/// Refused records of one batch that are told: a small batch may hold millions.
const RECORD_ERRORS_MAX: usize = 10_000;

/// The timestamp of a record that has none.
const NO_TIMESTAMP: i64 = -1;

/// What a topic demands of the batches produced to it.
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
    /// The leader's clock.
    pub now: WallClockMs,
    /// Whether the request's version knows zstd (Produce 7 and later).
    pub zstd_allowed: bool,
    /// Whether the topic is compacted, so that every record needs a key.
    pub compacted: bool,
    /// Whether control batches may come this way: from coordinators, never from clients.
    pub allow_control: bool,
}

/// One refused record of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// Its place in the batch.
    pub batch_index: i32,
    /// What is wrong with it.
    pub message: &'static str,
}

/// Why a batch was refused. Nothing of it was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBatch {
    /// Not the bytes that the producer wrote: a retry may succeed.
    #[error("corrupt batch: {0}")]
    Corrupt(#[source] BatchError),
    /// A codec that the request's version does not know.
    #[error("zstd needs version 7 of the produce request")]
    UnsupportedCompression,
    /// Larger than the topic allows.
    #[error("batch of {size_bytes} bytes, {max_bytes} are allowed")]
    TooLarge {
        /// Its size.
        size_bytes: usize,
        /// `max.message.bytes`.
        max_bytes: usize,
    },
    /// Those that came with it have decompressed to so much that it cannot be looked at: alone it may
    /// pass. Under [`Unpacked::inline`]: it needs more work than that budget allows.
    #[error("the batches of a request decompress to more than is allowed at once")]
    Crowded,
    /// The CRC matches, but the codec rejects the records: a retry would send the same bytes.
    #[error("invalid batch: {0}")]
    Undecodable(#[source] BatchError),
    /// Against a rule of the format.
    #[error("invalid batch: {0}")]
    Invalid(&'static str),
    /// Some records are against a rule of the topic.
    #[error("{} invalid records", records.len())]
    InvalidRecords {
        /// Those records.
        records: Vec<RecordError>,
    },
    /// Timestamps out of the topic's bounds, or a timestamp type that is not the producer's to set.
    #[error("invalid timestamp: {reason}")]
    InvalidTimestamp {
        /// What is wrong.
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

/// What a look at the records found.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Walked {
    /// The greatest timestamp of a record.
    pub(crate) max_timestamp: i64,
    /// Whether the offset deltas are 0, 1, 2, ….
    pub(crate) dense: bool,
    /// How large the records are, decompressed.
    pub(crate) size_bytes: usize,
    /// Whether every mainstream consumer reads the codec's framing.
    pub(crate) portable: bool,
}

/// Checks one batch as a client sent it.
///
/// # Errors
/// The first rule that the batch breaks.
pub fn validate_client_batch(
    batch: &[u8],
    rules: &ProduceRules,
) -> Result<BatchHeader, InvalidBatch> {
    validate_and_walk(batch, rules, &mut Unpacked::default()).map(|(header, _)| header)
}

/// As [`validate_client_batch`], also telling what the records said.
pub(crate) fn validate_and_walk(
    batch: &[u8],
    rules: &ProduceRules,
    unpacked: &mut Unpacked,
) -> Result<(BatchHeader, Walked), InvalidBatch> {
    if batch.is_empty() {
        return Err(InvalidBatch::Invalid("no batch"));
    }
    let header = match BatchHeader::parse_unchecked_offsets(batch) {
        Ok(header) => header,
        // The formats before this one are against the rules; others are no format at all.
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
    check_head(&header, rules)?;
    let codec = codec.map_err(|_| InvalidBatch::Invalid("unknown compression codec"))?;
    let walked = check_records(batch, &header, codec, rules, unpacked)?;
    Ok((header, walked))
}

fn check_head(header: &BatchHeader, rules: &ProduceRules) -> Result<(), InvalidBatch> {
    let count = header.record_count;
    if count <= 0 || header.last_offset_delta.checked_add(1) != Some(count) {
        return Err(InvalidBatch::Invalid(
            "record count does not fit the offsets",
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

/// Walks the records where they lie, or as they are decompressed.
fn check_records(
    batch: &[u8],
    header: &BatchHeader,
    codec: Codec,
    rules: &ProduceRules,
    unpacked: &mut Unpacked,
) -> Result<Walked, InvalidBatch> {
    let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
    if codec == Codec::None {
        return walk(body, header, rules);
    }
    // An impossible count is rejected without decompressing anything.
    let records_max =
        unpacked_max(codec, body.len()).min(DECOMPRESSED_BYTES_MAX) / RECORD_BYTES_MIN;
    if usize::try_from(header.record_count).is_ok_and(|count| count > records_max) {
        return Err(InvalidBatch::Invalid(
            "record count is more than the batch can hold",
        ));
    }
    unpacked.begin_decoding(body.len())?;
    let portable = is_portable(codec, body).map_err(InvalidBatch::Invalid)?;
    let streamed = stream(codec, body, header, rules, None, unpacked);
    let mut walked = streamed.inspect_err(|_| unpacked.note_failure())?.walked;
    walked.portable &= portable;
    Ok(walked)
}

fn walk(
    records: &[u8],
    header: &BatchHeader,
    rules: &ProduceRules,
) -> Result<Walked, InvalidBatch> {
    let mut judge = Judge::new(header, rules);
    let mut iter = RecordIter::new(header, records);
    while let Some(next) = iter.next_raw() {
        let (index, record) = next.map_err(|error| match error {
            BatchError::Record { reason, .. } => InvalidBatch::Invalid(reason),
            other => InvalidBatch::Corrupt(other),
        })?;
        let index = i32::try_from(index).unwrap_or(i32::MAX);
        judge.see(index, record.summary());
    }
    judge.finish(records.len())
}

/// Holds each record of a batch against the rules of its topic.
pub(crate) struct Judge<'a> {
    header: &'a BatchHeader,
    rules: &'a ProduceRules,
    /// The oldest and the newest timestamp allowed.
    bounds: (i64, i64),
    walked: Walked,
    errors: Vec<RecordError>,
    /// Set if any error is about a timestamp. That decides the error code, as in Kafka.
    timestamp_error: Option<&'static str>,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(header: &'a BatchHeader, rules: &'a ProduceRules) -> Judge<'a> {
        Judge {
            header,
            rules,
            bounds: timestamp_bounds(rules),
            walked: Walked {
                max_timestamp: NO_TIMESTAMP,
                dense: true,
                size_bytes: 0,
                portable: true,
            },
            errors: Vec::new(),
            timestamp_error: None,
        }
    }

    /// Notes at most one error for each record.
    #[inline]
    pub(crate) fn see(&mut self, index: i32, record: Summary) {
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
        self.walked.max_timestamp = self.walked.max_timestamp.max(timestamp);
        self.walked.dense &= record.offset_delta == index;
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

    /// The verdict on records that took `size_bytes` when decompressed.
    pub(crate) fn finish(self, size_bytes: usize) -> Result<Walked, InvalidBatch> {
        let records = self.errors;
        match self.timestamp_error {
            Some(reason) => Err(InvalidBatch::InvalidTimestamp { reason, records }),
            None if !records.is_empty() => Err(InvalidBatch::InvalidRecords { records }),
            None => Ok(Walked {
                size_bytes,
                ..self.walked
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
