//! Builds record batches for the coordinators, the client and tests.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use ottla_types::{ProducerEpoch, ProducerId};

use crate::compression::compress;
use crate::header::{Attributes, BATCH_OVERHEAD, Codec, LENGTH_PREFIX, TimestampType};
use crate::stamp::stamp_max_timestamp;
use crate::varint;

/// Maximum total size of a batch's records, so that the batch length fits its `i32` field.
const RECORDS_BYTES_MAX: usize = 1 << 30;

/// Collects records and builds one batch with base offset 0, no leader epoch and a valid CRC.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    attributes: Attributes,
    codec: Codec,
    base_timestamp: i64,
    max_timestamp: i64,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    record_count: i32,
    /// Space for the header, followed by the uncompressed records.
    bytes: Vec<u8>,
}

impl BatchBuilder {
    /// Creates an empty batch. `base_timestamp` is the first record's timestamp in milliseconds.
    pub fn new(base_timestamp: i64) -> BatchBuilder {
        BatchBuilder::with_capacity(base_timestamp, 0)
    }

    /// Like [`BatchBuilder::new`], with memory for an uncompressed batch of `size_bytes`.
    pub fn with_capacity(base_timestamp: i64, size_bytes: usize) -> BatchBuilder {
        let mut bytes = Vec::with_capacity(size_bytes.max(2 * BATCH_OVERHEAD));
        bytes.resize(BATCH_OVERHEAD, 0);
        BatchBuilder {
            attributes: Attributes::default(),
            codec: Codec::None,
            base_timestamp,
            max_timestamp: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
            bytes,
        }
    }

    #[must_use]
    pub fn codec(mut self, codec: Codec) -> BatchBuilder {
        self.codec = codec;
        self
    }

    /// Sets the producer id, producer epoch and base sequence of an idempotent batch.
    #[must_use]
    pub fn producer(
        mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        base_sequence: i32,
    ) -> BatchBuilder {
        self.producer_id = id.get();
        self.producer_epoch = epoch.get();
        self.base_sequence = base_sequence;
        self
    }

    #[must_use]
    pub fn transactional(mut self) -> BatchBuilder {
        self.attributes = self.attributes.transactional();
        self
    }

    #[must_use]
    pub fn control(mut self) -> BatchBuilder {
        self.attributes = self.attributes.control();
        self
    }

    #[must_use]
    pub fn timestamp_type(mut self, timestamp_type: TimestampType) -> BatchBuilder {
        self.attributes = self.attributes.with_timestamp_type(timestamp_type);
        self
    }

    /// Appends a record. Returns `false` without appending if the batch would exceed the maximum
    /// size or record count.
    pub fn push(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&str, Option<&[u8]>)],
    ) -> bool {
        let mut size =
            field_size(key) + field_size(value) + varint::size_i64(signed(headers.len()));
        for (key, value) in headers {
            size += field_size(Some(key.as_bytes())) + field_size(*value);
        }
        if !self.begin_record(timestamp, size) {
            return false;
        }
        let out = &mut self.bytes;
        write_field(out, key);
        write_field(out, value);
        varint::write_i64(out, signed(headers.len()));
        for (key, value) in headers {
            write_field(out, Some(key.as_bytes()));
            write_field(out, *value);
        }
        true
    }

    /// Appends the records of `other` that have these indexes. Returns `false` as
    /// [`BatchBuilder::push`] does.
    pub fn copy_from(&mut self, other: &BatchBuilder, indexes: Range<usize>) -> bool {
        let mut rest = other.records();
        let records = std::iter::from_fn(|| next_record(&mut rest));
        let mut wanted = records.take(indexes.end).skip(indexes.start);
        wanted.all(|(timestamp_delta, fields)| {
            let timestamp = other.base_timestamp.saturating_add(timestamp_delta);
            let fits = self.begin_record(timestamp, fields.len());
            if fits {
                self.bytes.extend_from_slice(fields);
            }
            fits
        })
    }

    /// Writes a record up to its key, if it fits. The caller appends the other `fields_bytes`.
    fn begin_record(&mut self, timestamp: i64, fields_bytes: usize) -> bool {
        let timestamp_delta = timestamp.saturating_sub(self.base_timestamp);
        let size = 1
            + varint::size_i64(timestamp_delta)
            + varint::size_i64(i64::from(self.record_count))
            + fields_bytes;
        if self.records().len().saturating_add(size) > RECORDS_BYTES_MAX
            || self.record_count == i32::MAX
        {
            return false;
        }
        let out = &mut self.bytes;
        varint::write_i64(out, signed(size));
        out.push(0);
        varint::write_i64(out, timestamp_delta);
        varint::write_i32(out, self.record_count);
        self.record_count += 1;
        self.max_timestamp = self.max_timestamp.max(timestamp);
        true
    }

    fn records(&self) -> &[u8] {
        self.bytes.get(BATCH_OVERHEAD..).unwrap_or_default()
    }

    /// Returns the timestamp of the first record that was appended.
    pub fn first_timestamp(&self) -> Option<i64> {
        let (delta, _) = next_record(&mut self.records())?;
        Some(self.base_timestamp.saturating_add(delta))
    }

    /// Returns the number of records appended so far.
    pub fn record_count(&self) -> i32 {
        self.record_count
    }

    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Encodes the batch. Without records, the result is an empty batch like those left by
    /// compaction.
    #[must_use]
    pub fn build(mut self) -> BytesMut {
        let mut codec = Codec::None;
        // In-memory compression should never fail. If it does, store the records uncompressed.
        if self.codec != Codec::None
            && let Ok(body) = compress(self.codec, self.records())
        {
            codec = self.codec;
            self.bytes = [&[0; BATCH_OVERHEAD], &*body].concat();
        }
        let length = i32::try_from(self.bytes.len() - LENGTH_PREFIX);
        let mut out = &mut self.bytes[..];
        out.put_i64(0);
        out.put_i32(length.unwrap_or(i32::MAX));
        out.put_i32(-1);
        out.put_i8(2);
        out.put_u32(0);
        out.put_u16(self.attributes.with_codec(codec).0);
        out.put_i32(self.record_count.saturating_sub(1).max(0));
        out.put_i64(self.base_timestamp);
        out.put_i64(self.max_timestamp);
        out.put_i64(self.producer_id);
        out.put_i16(self.producer_epoch);
        out.put_i32(self.base_sequence);
        out.put_i32(self.record_count);
        stamp_max_timestamp(&mut self.bytes, self.max_timestamp);
        Bytes::from(self.bytes).into()
    }
}

/// Reads a record that a builder has written. Returns its timestamp delta, and its encoded key,
/// value and headers.
fn next_record<'a>(bytes: &mut &'a [u8]) -> Option<(i64, &'a [u8])> {
    let length = usize::try_from(varint::read_i32(bytes)?).ok()?;
    let (_attributes, mut record) = bytes.split_off(..length)?.split_first()?;
    let timestamp_delta = varint::read_i64(&mut record)?;
    varint::read_i32(&mut record)?;
    Some((timestamp_delta, record))
}

fn signed(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

fn field_size(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| {
        varint::size_i64(signed(bytes.len())).saturating_add(bytes.len())
    })
}

fn write_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        None => varint::write_i32(out, -1),
        Some(bytes) => {
            varint::write_i64(out, signed(bytes.len()));
            out.extend_from_slice(bytes);
        }
    }
}
