//! Validates a produced batch and rewrites it for storage only when necessary.
//!
//! A typical batch is stored without a copy. A wrong max timestamp or attribute bit is fixed in
//! place, with a new CRC. Sparse offset deltas, non-portable codec framing or a different
//! `compression.type` require re-encoding the batch.
//!
//! The leader decodes every record. Trusting the header would be cheaper, but some producers send a
//! wrong max timestamp, which breaks retention, and one batch that consumers cannot decode blocks
//! its partition. Kafka checks only with Java's decoders, so it stores a few batches that other
//! clients cannot read. Those are rewritten or rejected here.
//!
//! An undecodable batch with a correct CRC gets INVALID_RECORD, because producers would retry the
//! same bytes after CORRUPT_MESSAGE.

use bytes::{BufMut, BytesMut};

use crate::budget::DecompressionBudget;
use crate::compression::Encoder;
use crate::header::{BATCH_OVERHEAD, BatchHeader, CRC_FROM, Codec};
use crate::recode::stream;
use crate::rules::{BatchSummary, InvalidBatch, ProduceRules};
use crate::stamp::{put, stamp_max_timestamp};
use crate::validate::validate_and_summarize;

/// With its default `receive.message.max.bytes`, librdkafka decompresses zstd to at most this size.
const ZSTD_BYTES_MAX: usize = 100_000_000;

/// librdkafka's limit for a zstd frame without a content size. It is lower because librdkafka
/// triples its buffer on each attempt and gives up once the buffer exceeds the maximum.
const ZSTD_UNSIZED_BYTES_MAX: usize = ZSTD_BYTES_MAX / 3;

/// A topic's `compression.type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    #[default]
    Producer,
    /// Store every batch with a fixed codec ([`Codec::None`] is `uncompressed`).
    Topic {
        codec: Codec,
        /// `compression.gzip.level` or `compression.zstd.level`; `None` selects the codec's
        /// default.
        level: Option<i32>,
    },
}

/// Validates `batch` like [`crate::validate_client_batch`] and returns the bytes to store, with
/// their parsed header.
///
/// # Errors
/// Fails if the batch is invalid, or too large after recompression.
pub fn admit_client_batch(
    mut batch: BytesMut,
    rules: &ProduceRules,
    compression: Compression,
) -> Result<(BytesMut, BatchHeader), InvalidBatch> {
    let mut budget = DecompressionBudget::default();
    let header = admit_client_batch_in_place(&mut batch, rules, compression, &mut budget)?;
    Ok((batch, header))
}

/// Like [`admit_client_batch`], but updates `batch` in place and shares a decompression budget with
/// the other batches of the request. A rejected batch is left unchanged.
///
/// # Errors
/// Fails if the batch is invalid, too large after recompression, or exceeds the remaining budget.
pub fn admit_client_batch_in_place(
    batch: &mut BytesMut,
    rules: &ProduceRules,
    compression: Compression,
    budget: &mut DecompressionBudget,
) -> Result<BatchHeader, InvalidBatch> {
    budget.begin_batch();
    let (header, mut batch_summary) = validate_and_summarize(batch, rules, budget)?;
    let stored = header.attributes.codec().map_err(InvalidBatch::Corrupt)?;
    let (wanted, level) = match compression {
        Compression::Topic { codec, level } if !header.attributes.is_control() => (codec, level),
        Compression::Topic { .. } | Compression::Producer => (stored, None),
    };
    if wanted == Codec::Zstd && batch_summary.size_bytes > ZSTD_UNSIZED_BYTES_MAX {
        // Re-encoding can write the zstd content size only if the offset deltas do not change.
        if batch_summary.size_bytes > ZSTD_BYTES_MAX || !batch_summary.dense {
            return Err(InvalidBatch::Invalid(
                "records are too large for consumers to decompress with zstd",
            ));
        }
        let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
        batch_summary.portable &=
            matches!(zstd::zstd_safe::get_frame_content_size(body), Ok(Some(_)));
    }
    let attributes = header.attributes.without_broker_bits().with_codec(wanted);
    if wanted != stored || !batch_summary.dense || !batch_summary.portable {
        if budget.is_inline() {
            return Err(InvalidBatch::BudgetExceeded);
        }
        *batch = rebuild(batch, &header, rules, wanted, level, batch_summary, budget)?;
    } else if attributes == header.attributes && batch_summary.max_timestamp == header.max_timestamp
    {
        return Ok(header);
    }
    put(batch, CRC_FROM, attributes.0.to_be_bytes());
    stamp_max_timestamp(batch, batch_summary.max_timestamp);
    BatchHeader::parse(batch).map_err(InvalidBatch::Corrupt)
}

/// Re-encodes the records with the target codec and consecutive offset deltas, within
/// `max.message.bytes`. The caller sets the attributes and the CRC.
fn rebuild(
    batch: &[u8],
    header: &BatchHeader,
    rules: &ProduceRules,
    wanted: Codec,
    level: Option<i32>,
    batch_summary: BatchSummary,
    budget: &mut DecompressionBudget,
) -> Result<BytesMut, InvalidBatch> {
    let codec = header.attributes.codec().map_err(InvalidBatch::Corrupt)?;
    let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
    // Renumbering offset deltas changes their varint lengths, so the size is then unknown.
    let size_bytes = batch_summary.dense.then_some(batch_summary.size_bytes);
    let encoder = Encoder::new(wanted, level, size_bytes)
        .map_err(|error| InvalidBatch::undecodable(wanted, &error))?;
    let streamed = stream(codec, body, header, rules, Some(encoder), budget)?;
    let body = streamed.output.unwrap_or_default();
    let length = i32::try_from(body.len() + BATCH_OVERHEAD - crate::header::LENGTH_PREFIX)
        .map_err(|_| InvalidBatch::Invalid("records are larger than a batch can be"))?;
    let mut out = BytesMut::with_capacity(BATCH_OVERHEAD + body.len());
    out.extend_from_slice(batch.get(..BATCH_OVERHEAD).unwrap_or_default());
    out.put_slice(&body);
    put(&mut out, 8, length.to_be_bytes());
    Ok(out)
}
