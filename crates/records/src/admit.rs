//! From a client's batch to the bytes that will be stored: validated, and rewritten only where
//! that is needed (ADR 10).
//!
//! The common batch comes back as the very same memory. A wrong greatest timestamp or attribute bit
//! costs a CRC; sparse offset deltas, an unusual framing or another `compression.type` cost a rebuild.

use bytes::{BufMut, BytesMut};

use crate::compression::Encoder;
use crate::header::{BATCH_OVERHEAD, BatchHeader, CRC_FROM, Codec};
use crate::recode::stream;
use crate::stamp::{put, stamp_max_timestamp};
use crate::unpacked::Unpacked;
use crate::validate::{InvalidBatch, ProduceRules, Walked, validate_and_walk};

/// With its default `receive.message.max.bytes`, librdkafka decompresses zstd to at most this size.
const ZSTD_BYTES_MAX: usize = 100_000_000;

/// The same for a frame without a content size, where it triples its buffer until the limit is passed.
const ZSTD_UNSIZED_BYTES_MAX: usize = ZSTD_BYTES_MAX / 3;

/// A topic's `compression.type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// Whatever the producer chose.
    #[default]
    Producer,
    /// This codec ([`Codec::None`] is `uncompressed`).
    Topic {
        /// The codec.
        codec: Codec,
        /// `compression.gzip.level` or `compression.zstd.level`; `None` is the codec's own.
        level: Option<i32>,
    },
}

/// Validates `batch` as [`crate::validate_client_batch`] does and returns what is to be stored,
/// with its head.
///
/// # Errors
/// The first rule that the batch breaks, or its size after recompression.
pub fn admit_client_batch(
    mut batch: BytesMut,
    rules: &ProduceRules,
    compression: Compression,
) -> Result<(BytesMut, BatchHeader), InvalidBatch> {
    let mut unpacked = Unpacked::default();
    let header = admit_client_batch_of_many(&mut batch, rules, compression, &mut unpacked)?;
    Ok((batch, header))
}

/// As [`admit_client_batch`], for one of several batches that came together: makes `batch` what is to
/// be stored. One that is refused stays as it was sent.
///
/// # Errors
/// As there, or it decompresses to more than those before it have left.
pub fn admit_client_batch_of_many(
    batch: &mut BytesMut,
    rules: &ProduceRules,
    compression: Compression,
    unpacked: &mut Unpacked,
) -> Result<BatchHeader, InvalidBatch> {
    unpacked.begin_batch();
    let (header, mut walked) = validate_and_walk(batch, rules, unpacked)?;
    let stored = header.attributes.codec().map_err(InvalidBatch::Corrupt)?;
    let (wanted, level) = match compression {
        Compression::Topic { codec, level } if !header.attributes.is_control() => (codec, level),
        Compression::Topic { .. } | Compression::Producer => (stored, None),
    };
    if wanted == Codec::Zstd && walked.size_bytes > ZSTD_UNSIZED_BYTES_MAX {
        // A rebuild writes the content size only if the offset deltas stay as they are.
        if walked.size_bytes > ZSTD_BYTES_MAX || !walked.dense {
            return Err(InvalidBatch::Invalid(
                "records are too large for consumers to decompress with zstd",
            ));
        }
        let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
        walked.portable &= matches!(zstd::zstd_safe::get_frame_content_size(body), Ok(Some(_)));
    }
    let attributes = header.attributes.without_broker_bits().with_codec(wanted);
    if wanted != stored || !walked.dense || !walked.portable {
        if unpacked.is_inline() {
            return Err(InvalidBatch::Crowded);
        }
        *batch = rebuild(batch, &header, rules, (wanted, level), walked, unpacked)?;
    } else if attributes == header.attributes && walked.max_timestamp == header.max_timestamp {
        return Ok(header);
    }
    put(batch, CRC_FROM, attributes.0.to_be_bytes());
    stamp_max_timestamp(batch, walked.max_timestamp);
    BatchHeader::parse(batch).map_err(InvalidBatch::Corrupt)
}

/// The same records under another codec, with dense offset deltas; no larger than is allowed.
/// The caller sets the attributes and the CRC.
fn rebuild(
    batch: &[u8],
    header: &BatchHeader,
    rules: &ProduceRules,
    (wanted, level): (Codec, Option<i32>),
    walked: Walked,
    unpacked: &mut Unpacked,
) -> Result<BytesMut, InvalidBatch> {
    let codec = header.attributes.codec().map_err(InvalidBatch::Corrupt)?;
    let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
    // Other offset deltas may take more bytes, or fewer.
    let size_bytes = walked.dense.then_some(walked.size_bytes);
    let encoder = Encoder::new(wanted, level, size_bytes)
        .map_err(|error| InvalidBatch::undecodable(wanted, &error))?;
    let streamed = stream(codec, body, header, rules, Some(encoder), unpacked)?;
    let body = streamed.output.unwrap_or_default();
    let length = i32::try_from(body.len() + BATCH_OVERHEAD - crate::header::LENGTH_PREFIX)
        .map_err(|_| InvalidBatch::Invalid("records are larger than a batch can be"))?;
    let mut out = BytesMut::with_capacity(BATCH_OVERHEAD + body.len());
    out.extend_from_slice(batch.get(..BATCH_OVERHEAD).unwrap_or_default());
    out.put_slice(&body);
    put(&mut out, 8, length.to_be_bytes());
    Ok(out)
}
