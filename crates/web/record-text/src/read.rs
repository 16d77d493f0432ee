//! Reads a record from JSON.
//!
//! A key, value or header is never parsed and written again, so it keeps its bytes.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use ottla_schema::{Frame, Schema, SchemaId};
use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Value, value::RawValue};

use crate::{
    error::TextError,
    framing::{SchemaName, encode},
    part::Part,
    write::on_one_line,
};

/// A record as a line gives it. Its topic and leader epoch are ignored.
#[derive(Debug)]
pub struct InputRecord<'a> {
    /// `None` if the line does not mention the key.
    pub key: Option<Field<'a>>,
    /// The value, which may be null.
    pub value: Field<'a>,
    /// The headers, in the order of the line.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// The partition, if the line names one.
    pub partition: Option<i32>,
    /// The offset that the record had, if the line names one.
    pub offset: Option<i64>,
    /// The timestamp, if the line names one.
    pub timestamp: Option<Timestamp>,
}

/// The timestamp of a line.
#[derive(Debug, PartialEq, Eq)]
pub enum Timestamp {
    /// The milliseconds of a stored record, whose line has an offset. They are kept, however
    /// unlikely they are.
    Stored(i64),
    /// A number or a date that the caller has yet to check and parse.
    Typed(String),
}

/// A key or value as a line gives it: as JSON, as bytes, or as both.
#[derive(Debug)]
pub struct Field<'a> {
    name: &'static str,
    json: Option<&'a str>,
    /// The line that `json` is a part of, if the field's bytes can share its memory.
    line: Option<&'a Bytes>,
    bytes: Option<Bytes>,
    schema: Option<SchemaName>,
}

impl InputRecord<'_> {
    /// Like [`InputRecord::parse`], but a key or value without escapes shares the line's memory.
    ///
    /// # Errors
    /// The line is not a JSON object with the fields of a record.
    pub fn parse_shared(line: &Bytes) -> Result<InputRecord<'_>, TextError> {
        let mut record = InputRecord::parse(line)?;
        for field in record.key.iter_mut().chain([&mut record.value]) {
            field.line = Some(line);
        }
        Ok(record)
    }

    /// Parses one line.
    ///
    /// # Errors
    /// The line is not a JSON object with the fields of a record.
    pub fn parse(line: &[u8]) -> Result<InputRecord<'_>, TextError> {
        // serde would take an array for the fields in their order.
        if !line.trim_ascii_start().starts_with(b"{") {
            return Err(TextError::NotAnObject);
        }
        let object: Object<'_> = serde_json::from_slice(line)?;
        let offset = object.offset.and_then(|json| json.get().parse().ok());
        let timestamp = match object.timestamp.map(RawValue::get) {
            None => None,
            Some(text) if text.starts_with('"') => {
                Some(Timestamp::Typed(serde_json::from_str(text)?))
            }
            Some(number) => Some(match (number.parse(), offset) {
                (Ok(millis), Some(_)) => Timestamp::Stored(millis),
                _ => Timestamp::Typed(number.to_owned()),
            }),
        };
        let key = Field::new("key", object.key, object.key_base64, object.key_schema)?;
        let value = Field::new(
            "value",
            object.value,
            object.value_base64,
            object.value_schema,
        )?;
        Ok(InputRecord {
            key,
            value: value.ok_or(TextError::NoValue)?,
            headers: object.headers.unwrap_or_default().0,
            partition: object.partition,
            offset,
            timestamp,
        })
    }
}

/// Parses a header in the form of [`write_header`](crate::write_header).
///
/// # Errors
/// The text is not a JSON object with the fields of a header.
pub fn read_header(json: &str) -> Result<(String, Option<Bytes>), TextError> {
    serde_json::from_str::<Header<'_>>(json)?.read()
}

impl<'a> Field<'a> {
    fn new(
        name: &'static str,
        json: Option<&'a RawValue>,
        base64: Option<String>,
        schema: Option<SchemaName>,
    ) -> Result<Option<Field<'a>>, TextError> {
        if schema.is_some() && json.is_none() && base64.is_none() {
            return Err(TextError::SchemaWithoutJson(name));
        }
        let bytes = base64.map(|text| STANDARD.decode(text.trim_ascii()));
        let bytes = bytes
            .transpose()
            .map_err(|error| TextError::Base64(name, error))?;
        Ok((json.is_some() || bytes.is_some()).then(|| Field {
            name,
            json: json.map(RawValue::get),
            line: None,
            bytes: bytes.map(Bytes::from),
            schema,
        }))
    }

    /// Returns the schema that [`Field::encode`] needs. `None` if [`Field::into_bytes`] applies.
    #[must_use]
    pub fn schema_id(&self) -> Option<SchemaId> {
        self.json
            .and(self.schema.as_ref())
            .map(|schema| schema.id.into())
    }

    /// Returns `None` for null, the contents of a string, and any other JSON as it was written.
    ///
    /// # Errors
    /// The JSON and the bytes disagree.
    pub fn into_bytes(self) -> Result<Option<Bytes>, TextError> {
        let line = self.line;
        match (self.json, self.bytes) {
            (None, bytes) => Ok(bytes),
            (Some(json), Some(bytes)) => {
                let is_nested = json.starts_with(['{', '[']);
                if is_nested && str::from_utf8(&bytes).is_ok_and(|exact| is_same(exact, json)) {
                    return Ok(Some(bytes));
                }
                Err(TextError::Edited(self.name))
            }
            (Some("null"), None) => Ok(None),
            (Some(json), None) if !json.starts_with('"') => Ok(Some(part_of(line, json))),
            (Some(json), None) if json.contains('\\') => {
                Ok(Some(serde_json::from_str::<String>(json)?.into()))
            }
            (Some(json), None) => Ok(Some(part_of(line, &json[1..json.len() - 1]))),
        }
    }

    /// Returns the field as JSON, for a schema that the user has chosen. `None` for a null field,
    /// but not for a null that a schema has decoded.
    #[must_use]
    pub fn into_json(self) -> Option<Bytes> {
        match self.json {
            Some("null") if self.schema.is_none() => None,
            Some(json) => Some(part_of(self.line, json)),
            None => self.bytes,
        }
    }

    /// Encodes the field with the schema of [`Field::schema_id`]. `headers` are the record's.
    ///
    /// # Errors
    /// The JSON does not match the schema or the bytes, or the schema has another name.
    pub fn encode(
        self,
        schema: &Schema,
        part: Part,
        headers: &[(String, Option<Bytes>)],
    ) -> Result<Option<Bytes>, TextError> {
        let (Some(json), Some(SchemaName { id, name })) = (self.json, &self.schema) else {
            return self.into_bytes();
        };
        let id = SchemaId::from(*id);
        let id_header = headers.iter().rfind(|(key, _)| key == part.id_header());
        let id_header = id_header.and_then(|(_, value)| value.as_deref());
        let bytes = match &self.bytes {
            Some(bytes) => bytes.clone(),
            None => encode(schema, id, json, id_header)?.into(),
        };
        let frame = Frame::parse(&bytes, id_header)?;
        let found = schema.record_name(&frame);
        if let Some(named) = name
            && found.as_ref() != Some(named)
        {
            return Err(TextError::OtherSchema {
                id,
                named: named.clone(),
                found: found.unwrap_or_else(|| "another type".to_owned()),
            });
        }
        if self.bytes.is_some() && !(frame.id == id && is_same(&schema.decode(&frame)?, json)) {
            return Err(TextError::Edited(self.name));
        }
        Ok(Some(bytes))
    }
}

fn part_of(line: Option<&Bytes>, text: &str) -> Bytes {
    match line {
        Some(line) => line.slice_ref(text.as_bytes()),
        None => Bytes::copy_from_slice(text.as_bytes()),
    }
}

/// Returns whether `given` is the JSON `exact`, although a program such as jq may have printed it.
fn is_same(exact: &str, given: &str) -> bool {
    let parse = |json| serde_json::from_str::<Value>(json).ok();
    on_one_line(exact) == given || parse(exact).is_some_and(|exact| Some(exact) == parse(given))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Object<'a> {
    #[serde(default, borrow, deserialize_with = "present")]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    key_schema: Option<SchemaName>,
    #[serde(default, borrow, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    value_schema: Option<SchemaName>,
    headers: Option<Headers>,
    partition: Option<i32>,
    #[serde(borrow)]
    timestamp: Option<&'a RawValue>,
    #[serde(borrow)]
    offset: Option<&'a RawValue>,
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "leader_epoch")]
    _leader_epoch: Option<IgnoredAny>,
}

/// Deserializes an explicit JSON `null` as `Some`, to distinguish it from a missing field.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// The headers in the order of the input: a list of [`Header`]s, or an object of names and values.
#[derive(Default)]
struct Headers(Vec<(String, Option<Bytes>)>);

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header<'a> {
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(default, borrow, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
}

impl Header<'_> {
    fn read(self) -> Result<(String, Option<Bytes>), TextError> {
        let name = match (self.key, self.key_base64) {
            (Some(name), None) => name,
            (None, Some(encoded)) => {
                let bytes = STANDARD.decode(encoded);
                let bytes = bytes.map_err(|error| TextError::Base64("key", error))?;
                String::from_utf8(bytes).map_err(|_| TextError::BinaryHeaderName)?
            }
            (Some(_), Some(_)) | (None, None) => return Err(TextError::NoHeaderName),
        };
        let value = Field::new("value", self.value, self.value_base64, None)?;
        Ok((name, value.map_or(Ok(None), Field::into_bytes)?))
    }
}

// An untagged enum cannot hold a `RawValue`, and a map would sort the names and drop repeated ones.
impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Headers, D::Error> {
        deserializer.deserialize_any(Headers::default())
    }
}

impl<'de> Visitor<'de> for Headers {
    type Value = Headers;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or an object of headers")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Headers, A::Error> {
        while let Some(header) = list.next_element::<Header<'_>>()? {
            self.0
                .push(header.read().map_err(serde::de::Error::custom)?);
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Headers, A::Error> {
        while let Some((key, value)) = object.next_entry()? {
            let header = Header {
                key: Some(key),
                value: Some(value),
                ..Header::default()
            };
            self.0
                .push(header.read().map_err(serde::de::Error::custom)?);
        }
        Ok(self)
    }
}
