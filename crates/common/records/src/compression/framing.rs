//! Which framings of each codec a producer may use (crates/common/records/src/admit.rs).
//!
//! The codecs' formats allow more than Kafka's consumers can read. These checks look at frame and
//! block headers only; the decoder checks the rest.

use super::{XERIAL_HEADER, XERIAL_MAGIC, ZSTD_WINDOW_LOG_MAX, xerial_block};
use crate::header::Codec;

const LZ4_MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
const LZ4_INDEPENDENT_BLOCKS: u8 = 1 << 5;
const LZ4_BLOCK_CHECKSUMS: u8 = 1 << 4;
const LZ4_CONTENT_SIZE: u8 = 1 << 3;
const LZ4_CONTENT_CHECKSUM: u8 = 1 << 2;
const LZ4_DICTIONARY: u8 = 1;
const LZ4_UNCOMPRESSED_BLOCK: u32 = 1 << 31;

const ZSTD_SINGLE_SEGMENT: u8 = 1 << 5;

/// Why the codec framing of a batch is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FramingError {
    NotLz4,
    Lz4DependentBlocks,
    Lz4Truncated,
    Lz4WrongEnd,
    Lz4EmptyBlock,
    NotZstd,
    ZstdWindowTooLarge,
    ZstdMalformed,
}

impl FramingError {
    /// Returns the text for the error with which the batch is rejected.
    pub(crate) const fn reason(self) -> &'static str {
        match self {
            Self::NotLz4 => "the records are not a standard lz4 frame",
            Self::Lz4DependentBlocks => "lz4 blocks must be independent and use no dictionary",
            Self::Lz4Truncated => "the lz4 frame is truncated",
            Self::Lz4WrongEnd => "the lz4 frame does not end where the batch ends",
            Self::Lz4EmptyBlock => "an lz4 block is empty",
            Self::NotZstd => "the records are not standard zstd frames",
            Self::ZstdWindowTooLarge => "the zstd window is larger than 128 MiB",
            Self::ZstdMalformed => "a zstd frame is truncated or malformed",
        }
    }
}

/// Returns whether every mainstream consumer can read the codec framing of `body`. If not, the
/// batch must be recompressed.
///
/// # Errors
/// Fails if the framing is invalid. The batch must then be rejected.
pub(crate) fn is_portable(codec: Codec, body: &[u8]) -> Result<bool, FramingError> {
    match codec {
        // Only the decoder can find the end of a gzip member: see `Decoded::is_single_stream`.
        Codec::None | Codec::Gzip => Ok(true),
        Codec::Snappy => Ok(snappy(body)),
        Codec::Lz4 => lz4(body).map(|()| true),
        Codec::Zstd => zstd(body),
    }
}

/// Returns whether `body` is a raw Snappy block, or snappy-java framing version 1 without empty
/// blocks.
fn snappy(body: &[u8]) -> bool {
    let Some(mut rest) = body.strip_prefix(XERIAL_HEADER) else {
        return !body.starts_with(XERIAL_MAGIC);
    };
    while let Ok((block, after)) = xerial_block(rest) {
        if matches!(snap::raw::decompress_len(block), Ok(0)) {
            return false;
        }
        rest = after;
    }
    true
}

/// Requires exactly one complete LZ4 frame of independent blocks, the only form that the Java
/// client reads.
fn lz4(body: &[u8]) -> Result<(), FramingError> {
    let Some([flags, _block_size, rest @ ..]) = body.strip_prefix(&LZ4_MAGIC) else {
        return Err(FramingError::NotLz4);
    };
    if flags & LZ4_INDEPENDENT_BLOCKS == 0 || flags & LZ4_DICTIONARY != 0 {
        return Err(FramingError::Lz4DependentBlocks);
    }
    let optional = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    // The frame descriptor ends with one byte of checksum.
    let mut rest = rest.get(optional(LZ4_CONTENT_SIZE, 8) + 1..);
    loop {
        let (size, after) = rest
            .and_then(<[u8]>::split_first_chunk)
            .ok_or(FramingError::Lz4Truncated)?;
        let size = match u32::from_le_bytes(*size) {
            0 if after.len() == optional(LZ4_CONTENT_CHECKSUM, 4) => return Ok(()),
            0 => return Err(FramingError::Lz4WrongEnd),
            LZ4_UNCOMPRESSED_BLOCK => return Err(FramingError::Lz4EmptyBlock),
            size => (size & !LZ4_UNCOMPRESSED_BLOCK) as usize,
        };
        rest = after.get(size + optional(LZ4_BLOCK_CHECKSUMS, 4)..);
    }
}

/// Requires standard zstd frames (RFC 8878), although our decoder also accepts legacy formats.
/// Returns whether there is exactly one frame, the only portable form.
fn zstd(mut rest: &[u8]) -> Result<bool, FramingError> {
    let mut frames = 0;
    while !rest.is_empty() {
        match *rest {
            [0x28, 0xb5, 0x2f, 0xfd, flags, window, ..] => {
                // The zstd window descriptor holds log2 of the size minus 10, then three bits of
                // mantissa.
                let window_max = (ZSTD_WINDOW_LOG_MAX - 10) << 3;
                if flags & ZSTD_SINGLE_SEGMENT == 0 && u32::from(window) > window_max {
                    return Err(FramingError::ZstdWindowTooLarge);
                }
            }
            // A skippable frame.
            [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {}
            _ => return Err(FramingError::NotZstd),
        }
        let size = zstd::zstd_safe::find_frame_compressed_size(rest).ok();
        let after = size.and_then(|size| rest.get(size..));
        rest = after.ok_or(FramingError::ZstdMalformed)?;
        frames += 1;
    }
    Ok(frames == 1)
}
