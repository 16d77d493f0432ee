//! The Produce request, decoded by hand so that no record byte is copied or counted twice.
//!
//! Each partition's records are split off the frame as a `BytesMut` of their own: the broker stamps
//! offsets into them in place and writes them to the log as they lie in the socket's buffer.

use bytes::{Buf, BufMut, BytesMut};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::{
    api::Api,
    bounds::{Limits, charge},
    codec::{FormatError, Reader, Writer},
};

/// A Produce request of versions 3 to 13.
#[derive(Debug)]
pub struct ProduceRequest {
    /// Set by transactional producers.
    pub transactional_id: Option<StrBytes>,
    /// 0, 1 or -1; anything else is refused by the handler.
    pub acks: i16,
    /// How long the client waits for the replicas.
    pub timeout_ms: i32,
    /// The topics, in the order of the request.
    pub topics: Vec<ProduceTopic>,
}

/// One topic of a Produce request.
#[derive(Debug)]
pub struct ProduceTopic {
    /// By name up to version 12, by id from 13.
    pub topic: TopicKey,
    /// Its partitions, in the order of the request.
    pub partitions: Vec<ProducePartition>,
}

/// How a request names a topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopicKey {
    /// By name.
    Name(StrBytes),
    /// By id; may be zero.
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

/// One partition of a Produce request.
#[derive(Debug)]
pub struct ProducePartition {
    /// The partition.
    pub index: i32,
    /// Its records, still to be validated; `None` if null.
    pub records: Option<BytesMut>,
}

impl ProduceRequest {
    /// Decodes the body of a Produce request without copying its records.
    pub fn decode(body: BytesMut, version: i16) -> Result<ProduceRequest, FormatError> {
        let mut decoder = Decoder {
            reader: Reader::new(body, Api::Produce.is_flexible(version)),
            elements_left: Limits::REQUEST.base_elements,
        };
        let request = ProduceRequest {
            transactional_id: decoder.string()?,
            acks: decoder.reader.buf.try_get_i16()?,
            timeout_ms: decoder.reader.buf.try_get_i32()?,
            topics: decoder.array(16, |decoder| decoder.topic(version))?,
        };
        decoder.reader.skip_tags()?;
        Ok(request)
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
