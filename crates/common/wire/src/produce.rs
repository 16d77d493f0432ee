//! A zero-copy decoder for the Produce request.
//!
//! Each partition's records are split off the frame as a separate `BytesMut`, so the broker can
//! assign offsets in place and append straight from the read buffer.

use bytes::{Buf, BufMut, BytesMut};
use uuid::Uuid;

use crate::{
    api::Api,
    bounds::{Limits, charge},
    codec::{FormatError, Reader, Writer},
    string::StrBytes,
};

/// Ottla's tagged field (KIP-482) for a conditional append: an int64 at the top level of a
/// non-transactional Produce request. If the log end offset differs from this value, the append
/// fails with OFFSET_OUT_OF_RANGE.
pub const EXPECTED_OFFSET_TAG: u16 = 20_328;

/// A Produce request of versions 3 to 13.
#[derive(Debug)]
pub struct ProduceRequest {
    /// The producer's `transactional.id`, or `None` for a non-transactional producer.
    pub transactional_id: Option<StrBytes>,
    /// The required acknowledgements. The handler rejects values other than 0, 1 and -1.
    pub acks: i16,
    /// Maximum time in milliseconds that the leader waits for replication.
    pub timeout_ms: i32,
    /// The topics to produce to, in request order.
    pub topics: Vec<ProduceTopic>,
    /// The offset at which the log must end for the append to succeed. See [`EXPECTED_OFFSET_TAG`].
    pub expected_offset: Option<i64>,
}

/// The records for one topic in a decoded Produce request.
#[derive(Debug)]
pub struct ProduceTopic {
    /// The topic name (up to version 12) or topic id (version 13+).
    pub topic: TopicKey,
    /// The partitions to produce to, in request order.
    pub partitions: Vec<ProducePartition>,
}

/// A topic as identified in a request: by name or by topic id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopicKey {
    /// A topic name, used by older API versions.
    Name(StrBytes),
    /// A topic id (KIP-516). It is unvalidated and may be the zero UUID.
    Id(Uuid),
}

impl TopicKey {
    pub(crate) fn write<F>(&self, out: &mut Writer<F>) {
        match self {
            TopicKey::Name(name) => out.string(Some(name)),
            TopicKey::Id(id) => out.buf.put_slice(id.as_bytes()),
        }
    }
}

/// The records for one partition in a decoded Produce request.
#[derive(Debug)]
pub struct ProducePartition {
    pub index: i32,
    /// The unvalidated record bytes, or `None` if the field was null.
    pub records: Option<BytesMut>,
}

impl ProduceRequest {
    /// Decodes the body of a Produce request without copying its records.
    ///
    /// # Errors
    /// The body is truncated or malformed, or has more topics and partitions than a request may
    /// have.
    pub fn decode(body: BytesMut, version: i16) -> Result<ProduceRequest, FormatError> {
        let mut decoder = Decoder {
            reader: Reader::new(body, Api::Produce.is_flexible(version)),
            elements_left: Limits::REQUEST.base_elements,
        };
        Ok(ProduceRequest {
            transactional_id: decoder.string()?,
            acks: decoder.reader.buf.try_get_i16()?,
            timeout_ms: decoder.reader.buf.try_get_i32()?,
            topics: decoder.array(16, |decoder| decoder.topic(version))?,
            expected_offset: decoder.expected_offset()?,
        })
    }
}

struct Decoder {
    reader: Reader<BytesMut>,
    elements_left: usize,
}

impl Decoder {
    fn topic(&mut self, version: i16) -> Result<ProduceTopic, FormatError> {
        let topic = if version >= 13 {
            TopicKey::Id(Uuid::from_u128(self.reader.buf.try_get_u128()?))
        } else {
            TopicKey::Name(self.string()?.ok_or(FormatError::InvalidString)?)
        };
        let partitions = self.array(64, |Decoder { reader, .. }| {
            let index = reader.buf.try_get_i32()?;
            let records = reader.length()?.map(|len| reader.buf.split_to(len));
            Ok(ProducePartition { index, records })
        })?;
        Ok(ProduceTopic { topic, partitions })
    }

    fn expected_offset(&mut self) -> Result<Option<i64>, FormatError> {
        let mut expected = None;
        for _ in 0..self.reader.tag_count()? {
            let (tag, size) = self.reader.tag()?;
            let mut value = self.reader.buf.split_to(size);
            if tag == u32::from(EXPECTED_OFFSET_TAG) {
                expected = Some(value.try_get_i64()?);
            }
        }
        Ok(expected)
    }

    /// Decodes an array of structs, preallocating at most `capacity_max` elements.
    fn array<T>(
        &mut self,
        capacity_max: usize,
        decode: impl Fn(&mut Decoder) -> Result<T, FormatError>,
    ) -> Result<Vec<T>, FormatError> {
        let count = self.reader.length()?.unwrap_or(0);
        charge(&mut self.elements_left, count, FormatError::TooManyElements)?;
        let mut elements = Vec::with_capacity(count.min(capacity_max));
        for _ in 0..count {
            elements.push(decode(self)?);
            self.reader.skip_tags()?;
        }
        Ok(elements)
    }

    fn string(&mut self) -> Result<Option<StrBytes>, FormatError> {
        let len = self.reader.string_length()?;
        let text = len.map(|len| StrBytes::from_utf8(self.reader.buf.split_to(len).freeze()));
        text.transpose().map_err(|_| FormatError::InvalidString)
    }
}
