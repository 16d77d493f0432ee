//! The fixed 61-byte batch header, parsed without reading the records.
//!
//! The offsets of a successfully parsed header are non-negative and do not overflow.

use bytes::Buf;

use ottla_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

/// Size of the batch header in bytes, which is also the size of an empty batch.
pub const BATCH_OVERHEAD: usize = 61;

/// Size of the base offset and length fields, which the batch length does not include.
pub(crate) const LENGTH_PREFIX: usize = 12;
/// Byte position of the magic field, the same in all message formats.
pub(crate) const MAGIC_AT: usize = 16;
pub(crate) const CRC_AT: usize = 17;
/// Position of the first byte covered by the CRC.
pub(crate) const CRC_FROM: usize = 21;

/// The only message format version that is stored or accepted.
const MAGIC: i8 = 2;

/// An error from parsing or decoding a v2 record batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// A stored batch's leader epoch, which the CRC does not cover, does not fit its place in the log.
    #[error("leader epoch {0} does not fit the log")]
    LeaderEpoch(i32),
    /// The input ends in the middle of a batch.
    #[error("truncated batch: expected {needed} bytes, found {have}")]
    Short {
        /// The declared batch size, or the header size if the header itself is incomplete.
        needed: usize,
        /// The number of bytes available.
        have: usize,
    },
    /// The message format version is not 2.
    #[error("magic {0} instead of 2")]
    Magic(i8),
    /// The batch length is negative or too small for a header.
    #[error("batch length {0} is out of bounds")]
    Length(i32),
    /// The batch's offsets are negative, overflow, or are out of order in the log.
    #[error(
        "base offset {base_offset} with last offset delta {last_offset_delta} is invalid, or not the expected one"
    )]
    Offsets {
        base_offset: i64,
        last_offset_delta: i32,
    },
    #[error("crc does not match")]
    Crc,
    #[error("unknown compression codec {0}")]
    Codec(u8),
    #[error("decompress {codec}: {reason}")]
    Decompress { codec: Codec, reason: String },
    /// The decompressed records exceed the size limit (guarantee `bounded-resources`).
    #[error("records decompress to more than {max_bytes} bytes")]
    DecompressedTooLarge { max_bytes: usize },
    #[error("record {index}: {reason}")]
    Record { index: usize, reason: &'static str },
}

/// The compression of a batch's records, as stored in the lowest three bits of its attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Codec {
    None,
    Gzip,
    /// Snappy, as a raw block or in the Java library's framing.
    Snappy,
    /// LZ4 frames.
    Lz4,
    Zstd,
}

impl Codec {
    /// Returns the codec id used in the batch attributes.
    pub const fn id(self) -> u16 {
        match self {
            Codec::None => 0,
            Codec::Gzip => 1,
            Codec::Snappy => 2,
            Codec::Lz4 => 3,
            Codec::Zstd => 4,
        }
    }

    /// Returns the codec's name in `compression.type`.
    pub const fn name(self) -> &'static str {
        match self {
            Codec::None => "uncompressed",
            Codec::Gzip => "gzip",
            Codec::Snappy => "snappy",
            Codec::Lz4 => "lz4",
            Codec::Zstd => "zstd",
        }
    }
}

impl std::fmt::Display for Codec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The source of a batch's timestamps (KIP-32).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimestampType {
    #[default]
    CreateTime,
    /// The leader sets the time of the append. Every record takes the batch's `max_timestamp`.
    LogAppendTime,
}

/// The attribute bits of a batch: the codec (bits 0 to 2), the timestamp type (3), and whether the
/// batch is transactional (4), is a control batch (5) or has a delete horizon (6).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes(pub u16);

impl Attributes {
    const CODEC: u16 = 0b111;
    const LOG_APPEND_TIME: u16 = 1 << 3;
    const TRANSACTIONAL: u16 = 1 << 4;
    const CONTROL: u16 = 1 << 5;
    const DELETE_HORIZON: u16 = 1 << 6;

    /// Returns the compression codec.
    ///
    /// # Errors
    /// Fails if the codec id is 5, 6 or 7, which Kafka does not define.
    pub const fn codec(self) -> Result<Codec, BatchError> {
        match self.0 & Self::CODEC {
            0 => Ok(Codec::None),
            1 => Ok(Codec::Gzip),
            2 => Ok(Codec::Snappy),
            3 => Ok(Codec::Lz4),
            4 => Ok(Codec::Zstd),
            5 => Err(BatchError::Codec(5)),
            6 => Err(BatchError::Codec(6)),
            _ => Err(BatchError::Codec(7)),
        }
    }

    pub const fn timestamp_type(self) -> TimestampType {
        if self.0 & Self::LOG_APPEND_TIME == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        }
    }

    /// Returns whether the batch is part of a transaction (KIP-98).
    pub const fn is_transactional(self) -> bool {
        self.0 & Self::TRANSACTIONAL != 0
    }

    pub const fn is_control(self) -> bool {
        self.0 & Self::CONTROL != 0
    }

    /// Returns whether `base_timestamp` holds a delete horizon set by compaction (KIP-534).
    pub const fn has_delete_horizon(self) -> bool {
        self.0 & Self::DELETE_HORIZON != 0
    }

    /// Clears the bits that a producer may not set: the timestamp type, the delete horizon flag and
    /// all unused bits.
    pub(crate) const fn without_broker_bits(self) -> Attributes {
        Attributes(self.0 & (Self::CODEC | Self::TRANSACTIONAL | Self::CONTROL))
    }

    #[must_use]
    pub const fn with_codec(self, codec: Codec) -> Attributes {
        Attributes(self.0 & !Self::CODEC | codec.id())
    }

    #[must_use]
    pub const fn with_timestamp_type(self, timestamp_type: TimestampType) -> Attributes {
        match timestamp_type {
            TimestampType::CreateTime => Attributes(self.0 & !Self::LOG_APPEND_TIME),
            TimestampType::LogAppendTime => Attributes(self.0 | Self::LOG_APPEND_TIME),
        }
    }

    pub(crate) const fn with_delete_horizon(self, is_set: bool) -> Attributes {
        Attributes(self.0 & !Self::DELETE_HORIZON | if is_set { Self::DELETE_HORIZON } else { 0 })
    }

    #[must_use]
    pub const fn without_transactional(self) -> Attributes {
        Attributes(self.0 & !Self::TRANSACTIONAL)
    }

    #[must_use]
    pub const fn transactional(self) -> Attributes {
        Attributes(self.0 | Self::TRANSACTIONAL)
    }

    #[must_use]
    pub const fn control(self) -> Attributes {
        Attributes(self.0 | Self::CONTROL)
    }
}

/// The header of a v2 record batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// Offset of the first record (as produced; compaction may have removed it).
    pub base_offset: i64,
    /// Number of bytes in the batch after this field.
    pub batch_length: i32,
    /// Leader epoch of the append; -1 from producers.
    pub partition_leader_epoch: i32,
    /// Message format version, always 2.
    pub magic: i8,
    /// CRC-32C of everything after this field.
    pub crc: u32,
    pub attributes: Attributes,
    /// The last offset minus the base offset.
    pub last_offset_delta: i32,
    /// Base for the records' timestamp deltas. It is also the delete horizon if that flag is set.
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    /// Producer id; -1 if none.
    pub producer_id: i64,
    /// Producer epoch; -1 if none.
    pub producer_epoch: i16,
    /// Sequence of the first record; -1 if none.
    pub base_sequence: i32,
    /// Number of records; 0 is legal after compaction.
    pub record_count: i32,
}

impl BatchHeader {
    /// Parses the batch header at the start of `bytes`. Bytes after the header are ignored and may
    /// be absent.
    ///
    /// # Errors
    /// Fails if the header is truncated, or its magic, length or offsets are invalid.
    pub fn parse(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
        let header = BatchHeader::parse_unchecked_offsets(bytes)?;
        let last_offset = header
            .base_offset
            .checked_add(i64::from(header.last_offset_delta));
        // The offset after the batch must also fit in an `i64`.
        if header.base_offset < 0
            || header.last_offset_delta < 0
            || last_offset.is_none_or(|last| last == i64::MAX)
        {
            return Err(BatchError::Offsets {
                base_offset: header.base_offset,
                last_offset_delta: header.last_offset_delta,
            });
        }
        Ok(header)
    }

    /// Like [`BatchHeader::parse`], but does not validate the offsets.
    pub(crate) fn parse_unchecked_offsets(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
        if let Some(magic) = bytes.get(MAGIC_AT)
            && *magic != MAGIC.to_be_bytes()[0]
        {
            return Err(BatchError::Magic(i8::from_be_bytes([*magic])));
        }
        let mut fields = bytes.get(..BATCH_OVERHEAD).ok_or(BatchError::Short {
            needed: BATCH_OVERHEAD,
            have: bytes.len(),
        })?;
        let header = BatchHeader {
            base_offset: fields.get_i64(),
            batch_length: fields.get_i32(),
            partition_leader_epoch: fields.get_i32(),
            magic: fields.get_i8(),
            crc: fields.get_u32(),
            attributes: Attributes(fields.get_u16()),
            last_offset_delta: fields.get_i32(),
            base_timestamp: fields.get_i64(),
            max_timestamp: fields.get_i64(),
            producer_id: fields.get_i64(),
            producer_epoch: fields.get_i16(),
            base_sequence: fields.get_i32(),
            record_count: fields.get_i32(),
        };
        match usize::try_from(header.batch_length) {
            Ok(length) if length >= BATCH_OVERHEAD - LENGTH_PREFIX => Ok(header),
            Ok(_) | Err(_) => Err(BatchError::Length(header.batch_length)),
        }
    }

    /// Returns the size of the batch including its header.
    pub fn size_bytes(&self) -> usize {
        usize::try_from(self.batch_length).unwrap_or(0) + LENGTH_PREFIX
    }

    pub const fn first_offset(&self) -> Offset {
        Offset::saturating(self.base_offset)
    }

    pub const fn last_offset(&self) -> Offset {
        Offset::saturating(
            self.base_offset
                .saturating_add(self.last_offset_delta as i64),
        )
    }

    /// Returns the offset after the last record.
    pub const fn next_offset(&self) -> Offset {
        self.last_offset().next()
    }

    /// Returns whether the batch has fewer records than offsets, as after compaction. No producer's
    /// batch has.
    pub const fn lacks_records(&self) -> bool {
        self.record_count <= self.last_offset_delta
    }

    /// Returns the partition leader epoch, or `None` if it is not set.
    pub const fn leader_epoch(&self) -> Option<LeaderEpoch> {
        LeaderEpoch::new(self.partition_leader_epoch)
    }

    /// Returns the producer id and epoch, or `None` for a non-idempotent batch.
    pub const fn producer(&self) -> Option<(ProducerId, ProducerEpoch)> {
        match (
            ProducerId::new(self.producer_id),
            ProducerEpoch::new(self.producer_epoch),
        ) {
            (Some(id), Some(epoch)) => Some((id, epoch)),
            _ => None,
        }
    }

    /// Returns the sequence number of the last record, wrapping from `i32::MAX` to 0.
    pub const fn last_sequence(&self) -> i32 {
        if self.base_sequence < 0 {
            return self.base_sequence;
        }
        let last = self.base_sequence as i64 + self.last_offset_delta as i64;
        let wrapped = last.rem_euclid(i32::MAX as i64 + 1);
        #[allow(
            clippy::cast_possible_truncation,
            reason = "the remainder fits by construction"
        )]
        let sequence = wrapped as i32;
        sequence
    }
}

/// Returns the next sequence number, wrapping from `i32::MAX` to 0.
pub const fn next_sequence(sequence: i32) -> i32 {
    if sequence == i32::MAX {
        0
    } else {
        sequence + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, stamp};

    #[test]
    fn sequence_numbers_wrap_to_zero_after_the_maximum() {
        let mut builder =
            BatchBuilder::new(0).producer(ProducerId(1), ProducerEpoch::ZERO, i32::MAX - 1);
        for _ in 0..4 {
            builder.push(0, None, Some(b"v"), &[]);
        }
        let header = BatchHeader::parse(&builder.build()).unwrap();
        // The four records have the sequence numbers MAX-1, MAX, 0 and 1.
        assert_eq!(header.last_sequence(), 1);
        assert_eq!(next_sequence(i32::MAX), 0);
    }

    #[test]
    fn overflowing_offsets_are_rejected() {
        let mut builder = BatchBuilder::new(0);
        builder.push(0, None, None, &[]);
        builder.push(0, None, None, &[]);
        let mut batch = builder.build();
        stamp(
            &mut batch,
            Offset::saturating(i64::MAX - 1),
            LeaderEpoch::ZERO,
        );
        assert!(matches!(
            BatchHeader::parse(&batch),
            Err(BatchError::Offsets { .. })
        ));
        stamp(
            &mut batch,
            Offset::saturating(i64::MAX - 2),
            LeaderEpoch::ZERO,
        );
        assert!(BatchHeader::parse(&batch).is_ok());
    }

    #[test]
    fn invalid_headers_are_rejected() {
        let batch = BatchBuilder::new(0).build();
        assert!(matches!(
            BatchHeader::parse(&batch[..60]),
            Err(BatchError::Short { .. })
        ));
        let mut old = batch.clone();
        old[MAGIC_AT] = 1;
        assert_eq!(BatchHeader::parse(&old), Err(BatchError::Magic(1)));
        for length in [i32::MIN, -1, 0, 48] {
            let mut invalid = batch.clone();
            invalid[8..12].copy_from_slice(&length.to_be_bytes());
            assert_eq!(
                BatchHeader::parse(&invalid),
                Err(BatchError::Length(length))
            );
        }
    }
}
