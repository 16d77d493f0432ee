//! Removing records from a stored batch, as log compaction does.
//!
//! The offset range, leader epoch, producer fields and codec of the batch stay as they are, and so
//! do the offset and timestamp of every retained record.

use std::borrow::Cow;

use bytes::BufMut;

use crate::compression::{compress, decompress};
use crate::decode::batch_body;
use crate::header::{
    BATCH_OVERHEAD, BatchError, BatchHeader, CRC_FROM, Codec, LENGTH_PREFIX, TimestampType,
};
use crate::record::{RecordIter, offset_and_timestamp};
use crate::rules::DECOMPRESSED_BYTES_MAX;
use crate::stamp::{put, stamp_max_timestamp};
use crate::varint;

/// A stored batch with its records decompressed.
#[derive(Debug)]
pub struct OpenBatch<'a> {
    header: BatchHeader,
    records: Cow<'a, [u8]>,
}

/// The fields of a record that compaction uses.
#[derive(Clone, Copy, Debug)]
pub struct KeyedRecord<'a> {
    pub offset: i64,
    /// The key; an empty key is an ordinary key.
    pub key: Option<&'a [u8]>,
    pub is_tombstone: bool,
    create_time: i64,
    /// The encoded record, including its length prefix.
    encoded: &'a [u8],
}

impl<'a> OpenBatch<'a> {
    /// Decompresses one whole batch; an uncompressed one is borrowed. The CRC is not checked.
    ///
    /// # Errors
    /// Fails if the records cannot be decompressed, or exceed what a producer may send.
    pub fn new(header: &BatchHeader, batch: &'a [u8]) -> Result<OpenBatch<'a>, BatchError> {
        let body = batch_body(batch, header)?;
        let records = match header.attributes.codec()? {
            Codec::None => Cow::Borrowed(body),
            codec => Cow::Owned(decompress(codec, body, DECOMPRESSED_BYTES_MAX)?),
        };
        Ok(OpenBatch {
            header: *header,
            records,
        })
    }

    /// Iterates over the records in order. A malformed record yields an error.
    pub fn records(&self) -> impl Iterator<Item = Result<KeyedRecord<'_>, BatchError>> {
        let mut records = RecordIter::new(&self.header, &self.records);
        std::iter::from_fn(move || {
            let before = records.remaining();
            Some(records.next_raw()?.and_then(|(index, raw)| {
                let (offset, _) =
                    offset_and_timestamp(&self.header, raw.offset_delta, raw.timestamp_delta)
                        .map_err(|fault| BatchError::Record {
                            index,
                            reason: fault.reason(),
                        })?;
                Ok(KeyedRecord {
                    offset,
                    key: raw.key,
                    is_tombstone: raw.value.is_none(),
                    create_time: self.header.base_timestamp.wrapping_add(raw.timestamp_delta),
                    encoded: before.split_at(before.len() - records.remaining().len()).0,
                })
            }))
        })
    }

    /// Encodes the batch with the records whose entry in `retained` is true. A `delete_horizon`, in
    /// milliseconds since 1970, becomes the base timestamp (KIP-534), unless the longer timestamp
    /// deltas would make the batch too large to be opened again.
    ///
    /// # Errors
    /// Fails if a record is malformed, or the codec fails.
    pub fn retain(
        &self,
        retained: &[bool],
        delete_horizon: Option<i64>,
    ) -> Result<Vec<u8>, BatchError> {
        let is_horizon = delete_horizon.is_some();
        self.encode(retained, delete_horizon, is_horizon, DECOMPRESSED_BYTES_MAX)
    }

    /// Encodes the batch with the `retained` records. If `base_timestamp` is `None`, the first
    /// retained record's timestamp becomes the base.
    fn encode(
        &self,
        retained: &[bool],
        mut base_timestamp: Option<i64>,
        is_horizon: bool,
        bytes_max: usize,
    ) -> Result<Vec<u8>, BatchError> {
        let mut header = self.header;
        let mut records = Vec::with_capacity(self.records.len());
        let mut max_timestamp = i64::MIN;
        header.record_count = 0;
        for (record, _) in self.records().zip(retained).filter(|(_, keep)| **keep) {
            let record = record?;
            record.encode(
                *base_timestamp.get_or_insert(record.create_time),
                &mut records,
            );
            max_timestamp = max_timestamp.max(record.create_time);
            header.record_count += 1;
            if records.len() > bytes_max {
                drop(records);
                let is_horizon = header.attributes.has_delete_horizon();
                return self.encode(
                    retained,
                    Some(header.base_timestamp),
                    is_horizon,
                    usize::MAX,
                );
            }
        }
        let Some(base_timestamp) = base_timestamp.filter(|_| header.record_count > 0) else {
            return Ok(emptied_batch(&header));
        };
        header.base_timestamp = base_timestamp;
        header.attributes = header.attributes.with_delete_horizon(is_horizon);
        if header.attributes.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = max_timestamp;
        }
        Ok(match header.attributes.codec()? {
            Codec::None => encode_batch(&header, &records),
            codec => encode_batch(&header, &compress(codec, &records)?),
        })
    }
}

impl KeyedRecord<'_> {
    /// Appends the record with its timestamp delta relative to `base_timestamp`.
    fn encode(&self, base_timestamp: i64, out: &mut Vec<u8>) {
        // Skip the length, the attributes byte and the old delta, which were parsed before.
        let mut rest = self.encoded;
        varint::read_i32(&mut rest);
        rest = rest.get(1..).unwrap_or_default();
        varint::read_i64(&mut rest);
        let delta = self.create_time.wrapping_sub(base_timestamp);
        let length = 1 + varint::size_i64(delta) + rest.len();
        varint::write_i64(out, i64::try_from(length).unwrap_or(i64::MAX));
        out.push(0);
        varint::write_i64(out, delta);
        out.extend_from_slice(rest);
    }
}

/// Encodes the batch without its records, as Kafka's cleaner does: no codec and base timestamp -1.
pub fn emptied_batch(header: &BatchHeader) -> Vec<u8> {
    let header = BatchHeader {
        attributes: header
            .attributes
            .with_codec(Codec::None)
            .with_delete_horizon(false),
        base_timestamp: -1,
        record_count: 0,
        ..*header
    };
    encode_batch(&header, &[])
}

/// Clears the transactional flag of a data batch, so that its records no longer depend on a marker.
///
/// # Errors
/// Fails if the batch header is malformed.
pub fn clear_transactional(batch: &mut [u8]) -> Result<(), BatchError> {
    let header = BatchHeader::parse(batch)?;
    put(
        batch,
        CRC_FROM,
        header.attributes.without_transactional().0.to_be_bytes(),
    );
    stamp_max_timestamp(batch, header.max_timestamp);
    Ok(())
}

/// Joins a header and a body, computing the length and the CRC.
fn encode_batch(header: &BatchHeader, body: &[u8]) -> Vec<u8> {
    let size = BATCH_OVERHEAD + body.len();
    let mut out = Vec::with_capacity(size);
    out.put_i64(header.base_offset);
    out.put_i32(i32::try_from(size - LENGTH_PREFIX).unwrap_or(i32::MAX));
    out.put_i32(header.partition_leader_epoch);
    out.put_i8(header.magic);
    out.put_u32(0);
    out.put_u16(header.attributes.0);
    out.put_i32(header.last_offset_delta);
    out.put_i64(header.base_timestamp);
    out.put_i64(header.max_timestamp);
    out.put_i64(header.producer_id);
    out.put_i16(header.producer_epoch);
    out.put_i32(header.base_sequence);
    out.put_i32(header.record_count);
    out.put_slice(body);
    stamp_max_timestamp(&mut out, header.max_timestamp);
    out
}

#[cfg(test)]
mod tests {
    use ottla_types::{ProducerEpoch, ProducerId};

    use super::*;
    use crate::{BatchBuilder, check_crc, decode_records};

    #[test]
    fn a_batch_gets_no_delete_horizon_that_would_make_it_too_large() {
        let mut builder = BatchBuilder::new(100);
        builder.push(100, Some(b"key"), None, &[]);
        let batch = builder.build();
        let open = OpenBatch::new(&BatchHeader::parse(&batch).unwrap(), &batch).unwrap();
        let encoded = open.encode(&[true], Some(i64::MAX), true, open.records.len());
        assert_eq!(encoded.unwrap(), batch);
    }

    /// The expected header values match those of Apache Kafka 4.3.1 after compaction.
    #[test]
    fn compacted_batch_keeps_its_offset_range_producer_and_codec() {
        for codec in [
            Codec::None,
            Codec::Gzip,
            Codec::Snappy,
            Codec::Lz4,
            Codec::Zstd,
        ] {
            let mut builder = BatchBuilder::new(100).codec(codec).producer(
                ProducerId(7),
                ProducerEpoch::saturating(1),
                40,
            );
            for time in [100, 105, 110] {
                builder.push(time, Some(b"key"), None, &[("header", Some(b"value"))]);
            }
            let batch = builder.build();
            let before = BatchHeader::parse(&batch).unwrap();
            let records = decode_records(&batch, 1000).unwrap();
            let open = OpenBatch::new(&before, &batch).unwrap();
            for horizon in [None, Some(9_000_000), Some(i64::MAX)] {
                let compacted = open.retain(&[false, true, false], horizon).unwrap();
                assert!(check_crc(&compacted));
                assert_eq!(decode_records(&compacted, 1000).unwrap(), records[1..2]);
                let after = BatchHeader::parse(&compacted).unwrap();
                assert_eq!(after.attributes.codec(), Ok(codec));
                assert_eq!(after.attributes.has_delete_horizon(), horizon.is_some());
                assert_eq!(
                    (after.base_timestamp, after.max_timestamp),
                    (horizon.unwrap_or(105), 105)
                );
                assert_eq!(
                    (after.producer(), after.last_sequence()),
                    (before.producer(), 42)
                );
            }
            let empty = BatchHeader::parse(&open.retain(&[false; 3], Some(5)).unwrap()).unwrap();
            assert_eq!(
                (empty.size_bytes(), empty.attributes.0),
                (BATCH_OVERHEAD, 0)
            );
            assert_eq!(
                (
                    empty.base_timestamp,
                    empty.max_timestamp,
                    empty.last_sequence()
                ),
                (-1, 110, 42)
            );
        }
    }
}
