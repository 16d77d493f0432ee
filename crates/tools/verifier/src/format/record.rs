//! The nested objects of a history line: sent records, polled records and partition references.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, SeqAccess, Visitor},
    ser::SerializeTuple,
};

/// The value of a record: a string or an integer. An integer equals the string of its digits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value<'a>(pub Cow<'a, str>);

/// A produced record. A completion line adds its offset and leader epoch, if known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SendRecord<'a> {
    /// The topic that the record is sent to.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The record's partition; absent from the invocation if the client's partitioner chooses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    /// The record's value, which must be unique within the partition.
    #[serde(borrow)]
    pub value: Value<'a>,
    /// The record's key in a compacted topic. It is read only from the `invoke` line.
    #[serde(default, borrow, skip_serializing_if = "Option::is_none")]
    pub key: Option<Value<'a>>,
    /// Whether the record is a tombstone. `value` is then only an id, carried in a record header
    /// for example.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tombstone: bool,
    /// The offset at which the broker acknowledged the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The epoch of the leader that acknowledged the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u32>,
}

/// Successive records of one partition, as a poll delivered them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Polled<'a> {
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    pub partition: u32,
    /// The polled records, in delivery order.
    #[serde(borrow)]
    pub records: Vec<Record<'a>>,
}

/// A record that was read: `[offset, value]` or `[offset, value, leader epoch]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub offset: u64,
    pub value: Value<'a>,
    pub epoch: Option<u32>,
}

/// A topic partition, with an offset or an offset range if the operation has one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Place<'a> {
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    pub partition: u32,
    /// An offset in the partition, such as a committed offset or a consumer position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The offset at which the final read started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
    /// The exclusive end offset of the final read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<u64>,
}

impl<'a> Place<'a> {
    /// Creates a partition reference without offsets.
    pub fn new(topic: &'a str, partition: u32) -> Self {
        Self {
            topic: Cow::Borrowed(topic),
            partition,
            ..Self::default()
        }
    }

    /// Returns the partition reference with the given offset.
    #[must_use]
    pub fn at(self, offset: u64) -> Self {
        Self {
            offset: Some(offset),
            ..self
        }
    }

    /// Returns the partition reference with the offset range of a final read.
    #[must_use]
    pub fn between(self, start: u64, end: u64) -> Self {
        Self {
            start: Some(start),
            end: Some(end),
            ..self
        }
    }
}

impl Serialize for Value<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Value<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value: a string or an integer")
    }

    fn visit_borrowed_str<E: de::Error>(self, value: &'de str) -> Result<Self::Value, E> {
        Ok(Value(Cow::Borrowed(value)))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Self::Value, E> {
        Ok(Value(Cow::Owned(value.to_owned())))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Self::Value, E> {
        Ok(Value(Cow::Owned(value.to_string())))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Self::Value, E> {
        Ok(Value(Cow::Owned(value.to_string())))
    }
}

impl Serialize for Record<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut tuple = serializer.serialize_tuple(if self.epoch.is_some() { 3 } else { 2 })?;
        tuple.serialize_element(&self.offset)?;
        tuple.serialize_element(&self.value)?;
        if let Some(epoch) = self.epoch {
            tuple.serialize_element(&epoch)?;
        }
        tuple.end()
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Record<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(RecordVisitor)
    }
}

struct RecordVisitor;

impl<'de> Visitor<'de> for RecordVisitor {
    type Value = Record<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a record: [offset, value] or [offset, value, leader epoch]")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Self::Value, A::Error> {
        let offset = parts.next_element()?;
        let offset = offset.ok_or_else(|| de::Error::invalid_length(0, &self))?;
        let value = parts.next_element()?;
        let value = value.ok_or_else(|| de::Error::invalid_length(1, &self))?;
        let epoch = parts.next_element()?;
        if parts.next_element::<de::IgnoredAny>()?.is_some() {
            return Err(de::Error::invalid_length(4, &self));
        }
        Ok(Record {
            offset,
            value,
            epoch,
        })
    }
}
