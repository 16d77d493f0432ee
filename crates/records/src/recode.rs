//! The records of a compressed batch, walked as a stream: judged by the topic's rules, written anew
//! where the topic wants them otherwise, or searched for a timestamp.
//!
//! # Invariants
//! * What is held in memory is what the codec needs, one buffer, and the output, which stops
//!   growing at the largest batch that would be stored.
//! * Whatever the walk passes holds exactly the records that its head says, as
//!   [`crate::RecordIter`] finds them in plain bytes.

use std::io::{self, Write};

use crate::compression::{Decoded, Encoder, with_source};
use crate::decode::body_of;
use crate::header::{BATCH_OVERHEAD, BatchError, BatchHeader, Codec};
use crate::record::{RawRecord, Summary, check_attributes, place_of};
use crate::unpacked::Unpacked;
use crate::validate::{InvalidBatch, Judge, ProduceRules, Walked};
use crate::varint;

const VARINT_BYTES_MAX: usize = 10;

/// Most bytes that are copied at a time: a Snappy block may be hundreds of megabytes.
const PIECE_BYTES: usize = 64 << 10;

/// What a walk found.
pub(crate) struct Streamed {
    pub(crate) walked: Walked,
    /// What was written, if that was asked for.
    pub(crate) output: Option<Vec<u8>>,
}

/// Walks the records of `body` and judges them; with an `encoder` they are written to it, with
/// dense offset deltas.
pub(crate) fn stream(
    codec: Codec,
    body: &[u8],
    header: &BatchHeader,
    rules: &ProduceRules,
    encoder: Option<Encoder>,
    unpacked: &mut Unpacked,
) -> Result<Streamed, InvalidBatch> {
    let undecodable = |error: io::Error| InvalidBatch::undecodable(codec, &error);
    let is_shared = unpacked.is_shared();
    let refuse = |fault: Fault| match fault {
        Fault::Bad(reason) => InvalidBatch::Invalid(reason),
        Fault::TooLarge if is_shared => InvalidBatch::Crowded,
        Fault::TooLarge => InvalidBatch::Invalid("records decompress to more than is allowed"),
        Fault::Codec(error) => undecodable(error),
    };
    let output = Output {
        encoder,
        bytes_max: rules.max_message_bytes.saturating_sub(BATCH_OVERHEAD),
        overflow: None,
    };
    let max_bytes = unpacked.left_bytes();
    with_source(codec, body, max_bytes, |source| {
        let mut walk = Walk::new(source, max_bytes, output);
        let mut judge = Judge::new(header, rules);
        let end = walk.judge_all(&mut judge, header.record_count);
        unpacked.note(walk.taken);
        end.map_err(refuse)?;
        let mut walked = judge.finish(walk.taken)?;
        walked.portable = walk.source.is_single_stream();
        let output = walk.output.finish(rules).map_err(|error| match error {
            Unwritten::TooLarge(error) => error,
            Unwritten::Codec(error) => undecodable(error),
        })?;
        Ok(Streamed { walked, output })
    })
    .map_err(undecodable)?
}

/// Offset and timestamp of the first record of one whole batch that stands at `from` or behind and
/// is of `timestamp` or later. Records are not kept, and no more than `max_bytes` of them are looked
/// at: a small batch may hold millions.
///
/// # Errors
/// The batch is malformed, or too large, before such a record comes. The CRC is not checked.
pub fn first_record_since(
    batch: &[u8],
    timestamp: i64,
    from: i64,
    max_bytes: usize,
) -> Result<Option<(i64, i64)>, BatchError> {
    let header = BatchHeader::parse(batch)?;
    let codec = header.attributes.codec()?;
    let refuse = |index: i32, fault| match fault {
        Fault::Bad(reason) => BatchError::Record {
            index: usize::try_from(index).unwrap_or(0),
            reason,
        },
        Fault::TooLarge => BatchError::DecompressedTooLarge { max_bytes },
        Fault::Codec(error) => BatchError::Decompress {
            codec,
            reason: error.to_string(),
        },
    };
    with_source(codec, body_of(batch, &header)?, max_bytes, |source| {
        let mut walk = Walk::new(source, max_bytes, Output::none());
        for index in 0..header.record_count {
            let seen = walk.record(index).map_err(|fault| refuse(index, fault))?;
            let place = place_of(&header, seen.offset_delta, seen.timestamp_delta);
            let place = place.map_err(|reason| refuse(index, Fault::Bad(reason)))?;
            if place.0 >= from && place.1 >= timestamp {
                return Ok(Some(place));
            }
        }
        Ok(None)
    })
    .map_err(|error| refuse(0, error.into()))?
}

/// Why a walk ended early.
enum Fault {
    /// Not what a batch may hold.
    Bad(&'static str),
    /// More than any batch may hold.
    TooLarge,
    /// The codec's library failed.
    Codec(io::Error),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        match error.kind() {
            io::ErrorKind::FileTooLarge => Fault::TooLarge,
            _ => Fault::Codec(error),
        }
    }
}

/// Where the records go.
struct Output {
    encoder: Option<Encoder>,
    bytes_max: usize,
    /// It became too large, at this size: the rest is judged, and not written.
    overflow: Option<usize>,
}

enum Unwritten {
    TooLarge(InvalidBatch),
    Codec(io::Error),
}

impl Output {
    /// Nothing is written.
    fn none() -> Output {
        Output {
            encoder: None,
            bytes_max: 0,
            overflow: None,
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(encoder) = &mut self.encoder else {
            return Ok(());
        };
        encoder.write_all(bytes)?;
        let written = encoder.written();
        if written > self.bytes_max {
            self.overflow = Some(written);
            self.encoder = None;
        }
        Ok(())
    }

    fn finish(self, rules: &ProduceRules) -> Result<Option<Vec<u8>>, Unwritten> {
        let output = match self.encoder {
            Some(encoder) => Some(encoder.finish().map_err(Unwritten::Codec)?),
            None => None,
        };
        let size = self.overflow.or(output.as_ref().map(Vec::len));
        if let Some(size) = size.filter(|size| *size > self.bytes_max) {
            return Err(Unwritten::TooLarge(InvalidBatch::TooLarge {
                size_bytes: size.saturating_add(BATCH_OVERHEAD),
                max_bytes: rules.max_message_bytes,
            }));
        }
        Ok(output)
    }
}

struct Walk<'a> {
    source: &'a mut dyn Decoded,
    /// Bytes that came out of the codec, and how many may.
    taken: usize,
    max_bytes: usize,
    /// Bytes left of the record at hand.
    left: Option<usize>,
    output: Output,
    /// Bytes of the record that were read and are not written yet.
    pending: Vec<u8>,
}

impl<'a> Walk<'a> {
    fn new(source: &'a mut dyn Decoded, max_bytes: usize, output: Output) -> Walk<'a> {
        Walk {
            source,
            taken: 0,
            max_bytes,
            left: None,
            output,
            pending: Vec::new(),
        }
    }

    /// Takes all records, so many, and the end behind them.
    fn judge_all(&mut self, judge: &mut Judge<'_>, record_count: i32) -> Result<(), Fault> {
        for index in 0..record_count {
            judge.see(index, self.record(index)?);
        }
        self.end()
    }

    /// Takes one record, which becomes number `index` of the batch.
    #[inline]
    fn record(&mut self, index: i32) -> Result<Summary, Fault> {
        self.left = None;
        let buffered = self.source.fill_buf()?;
        let buffered = buffered.get(..PIECE_BYTES).unwrap_or(buffered);
        let mut rest = buffered;
        let summary = match RawRecord::read(&mut rest) {
            Ok(record) if record.offset_delta == index => record.summary(),
            Ok(_) | Err(_) => return self.record_in_pieces(index),
        };
        let size = buffered.len() - rest.len();
        self.output
            .write(buffered.get(..size).unwrap_or_default())?;
        self.source.consume(size);
        self.count(size)?;
        Ok(summary)
    }

    /// Takes a record that is not whole in the buffer, needs a new offset delta, or is malformed.
    fn record_in_pieces(&mut self, index: i32) -> Result<Summary, Fault> {
        let length = self.int("length is not a number")?;
        let length = usize::try_from(length).map_err(|_| Fault::Bad("length is negative"))?;
        self.left = Some(length);
        check_attributes(self.byte("no attributes")?).map_err(Fault::Bad)?;
        let timestamp_delta = self.number(varint::read_i64, "timestamp is not a number")?;
        let offset_delta = self.int("offset is not a number")?;
        if offset_delta != index {
            self.replace_head(timestamp_delta, index);
        }
        let has_key = self.nullable("key is out of bounds", |_| {})?;
        self.nullable("value is out of bounds", |_| {})?;
        let headers = self.int("header count is not a number")?;
        if headers < 0 {
            return Err(Fault::Bad("header count is negative"));
        }
        let mut keys = Utf8Check::default();
        for _ in 0..headers {
            let why = "a header is out of bounds";
            if !self.nullable(why, |piece| keys.push(piece))? {
                return Err(Fault::Bad(why));
            }
            keys.end_string();
            self.nullable(why, |_| {})?;
        }
        self.write_pending()?;
        match self.left {
            Some(0) => Ok(Summary {
                timestamp_delta,
                offset_delta,
                has_key,
                header_keys_are_utf8: !keys.failed,
            }),
            _ => Err(Fault::Bad("bytes are left over")),
        }
    }

    /// Encodes length, attributes, timestamp and offset anew; the rest follows as it is.
    fn replace_head(&mut self, timestamp_delta: i64, index: i32) {
        let fields = 1 + varint::size_i64(timestamp_delta) + varint::size_i64(i64::from(index));
        let length = fields.saturating_add(self.left.unwrap_or(0));
        self.pending.clear();
        varint::write_i64(&mut self.pending, i64::try_from(length).unwrap_or(i64::MAX));
        self.pending.push(0);
        varint::write_i64(&mut self.pending, timestamp_delta);
        varint::write_i32(&mut self.pending, index);
    }

    fn write_pending(&mut self) -> io::Result<()> {
        self.output.write(&self.pending)?;
        self.pending.clear();
        Ok(())
    }

    /// Copies a field behind its length and shows its pieces to `inspect`; false if it is null.
    fn nullable(
        &mut self,
        why: &'static str,
        mut inspect: impl FnMut(&[u8]),
    ) -> Result<bool, Fault> {
        let length = self.int(why)?;
        self.write_pending()?;
        if length == -1 {
            return Ok(false);
        }
        let mut rest = usize::try_from(length).map_err(|_| Fault::Bad(why))?;
        self.take(rest, why)?;
        while rest > 0 {
            let bytes = self.source.fill_buf()?;
            let bytes = bytes.get(..rest.min(PIECE_BYTES)).unwrap_or(bytes);
            if bytes.is_empty() {
                return Err(Fault::Bad("length is beyond the end of the batch"));
            }
            inspect(bytes);
            self.output.write(bytes)?;
            let count = bytes.len();
            self.source.consume(count);
            rest -= count;
        }
        Ok(true)
    }

    fn int(&mut self, why: &'static str) -> Result<i32, Fault> {
        self.number(varint::read_i32, why)
    }

    /// Takes a varint. Its bytes are copied unchanged, because the record's length counts them.
    fn number<T>(
        &mut self,
        parse: fn(&mut &[u8]) -> Option<T>,
        why: &'static str,
    ) -> Result<T, Fault> {
        let start = self.pending.len();
        while self.byte(why)? & 0x80 != 0 && self.pending.len() - start < VARINT_BYTES_MAX {}
        parse(&mut self.pending.get(start..).unwrap_or_default()).ok_or(Fault::Bad(why))
    }

    fn byte(&mut self, why: &'static str) -> Result<u8, Fault> {
        self.take(1, why)?;
        let byte = self.source.fill_buf()?.first().copied();
        let byte = byte.ok_or(Fault::Bad("length is beyond the end of the batch"))?;
        self.source.consume(1);
        self.pending.push(byte);
        Ok(byte)
    }

    /// Counts bytes that are about to be read, before anything is done with them.
    fn take(&mut self, count: usize, why: &'static str) -> Result<(), Fault> {
        if let Some(left) = &mut self.left {
            *left = left.checked_sub(count).ok_or(Fault::Bad(why))?;
        }
        self.count(count)
    }

    fn count(&mut self, count: usize) -> Result<(), Fault> {
        self.taken = self.taken.saturating_add(count);
        if self.taken > self.max_bytes {
            return Err(Fault::TooLarge);
        }
        Ok(())
    }

    /// The stream ends with the last record; its checksums are looked at on the way.
    fn end(&mut self) -> Result<(), Fault> {
        if self.source.fill_buf()?.is_empty() {
            Ok(())
        } else {
            Err(Fault::Bad("bytes are left over after the last record"))
        }
    }
}

/// Checks strings that arrive in pieces.
#[derive(Default)]
struct Utf8Check {
    /// The start of a character that continues in the next piece.
    partial: Vec<u8>,
    failed: bool,
}

impl Utf8Check {
    fn push(&mut self, piece: &[u8]) {
        self.partial.extend_from_slice(piece);
        let checked = match str::from_utf8(&self.partial) {
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            result => {
                self.failed |= result.is_err();
                self.partial.len()
            }
        };
        self.partial.drain(..checked);
    }

    fn end_string(&mut self) {
        self.failed |= !self.partial.is_empty();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, decode_records};

    const CODECS: [Codec; 5] = [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ];

    #[test]
    fn the_first_record_since_is_the_one_that_decoding_all_finds() {
        for codec in CODECS {
            let mut builder = BatchBuilder::new(100).codec(codec);
            for timestamp in [100, 130, 110, 150, 90] {
                builder.push(timestamp, None, Some(b"value"), &[("h", None)]);
            }
            let batch = builder.build();
            let all = decode_records(&batch, 1 << 20).unwrap();
            for timestamp in 80..160 {
                for from in 0..6 {
                    let expected = all
                        .iter()
                        .find(|record| record.timestamp >= timestamp && record.offset >= from)
                        .map(|record| (record.offset, record.timestamp));
                    let found = first_record_since(&batch, timestamp, from, 1 << 20);
                    assert_eq!(found, Ok(expected), "{codec}, {timestamp} from {from}");
                }
            }
        }
    }

    #[test]
    fn x5_a_search_ends_at_its_record_or_at_its_limit() {
        for codec in CODECS {
            let mut builder = BatchBuilder::new(100).codec(codec);
            for _ in 0..50_000 {
                builder.push(100, None, None, &[]);
            }
            builder.push(200, None, None, &[]);
            let batch = builder.build();
            // Snappy has no smaller pieces than its blocks.
            let max_bytes = 40_000;
            let found = first_record_since(&batch, 100, 3, max_bytes);
            assert_eq!(found, Ok(Some((3, 100))), "{codec}");
            let found = first_record_since(&batch, 200, 0, max_bytes);
            let too_large = Err(BatchError::DecompressedTooLarge { max_bytes });
            assert_eq!(found, too_large, "{codec}");
        }
    }
}
