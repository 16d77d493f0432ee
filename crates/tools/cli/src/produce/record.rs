//! Parses input lines into producer records.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_client::ProducerRecord;
use serde::{Deserialize, Deserializer, de::IgnoredAny};
use serde_json::{Value, value::RawValue};

use super::{Input, ProduceArguments, encode::Encoders};
use crate::{
    failure::{Failure, Outcome},
    text::from_base64,
    time::parse_timestamp,
};

#[derive(Debug)]
pub(super) struct LineParser {
    topic: Arc<str>,
    partition: Option<i32>,
    key: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
    is_json: bool,
    key_separator: Option<String>,
    is_base64: bool,
    null: Option<String>,
    repartition: bool,
    encoders: Encoders,
}

impl LineParser {
    pub(super) fn new(arguments: &ProduceArguments, encoders: Encoders) -> Outcome<LineParser> {
        let is_json = arguments.input == Input::Json;
        let has_text_options =
            arguments.base64 || arguments.key_separator.is_some() || arguments.null.is_some();
        if is_json && has_text_options {
            return Err(Failure::usage(
                "--key-separator, --base64 and --null cannot be used with JSON input",
            )
            .hint("use the JSON fields key, value, key_base64 and value_base64"));
        }
        let headers = arguments.headers.iter();
        let headers = headers.map(|(key, value)| (key.clone(), Some(Bytes::from(value.clone()))));
        Ok(LineParser {
            topic: arguments.topic.as_str().into(),
            partition: arguments.partition,
            key: arguments.key.clone().map(Bytes::from),
            headers: headers.collect(),
            is_json,
            key_separator: arguments.key_separator.clone(),
            is_base64: arguments.base64,
            null: arguments.null.clone(),
            repartition: arguments.repartition,
            encoders,
        })
    }

    pub(super) fn record(&self, line: &Bytes) -> Result<ProducerRecord, String> {
        let mut record = ProducerRecord::to(Arc::clone(&self.topic));
        record.partition = self.partition;
        record.headers.clone_from(&self.headers);
        record.key.clone_from(&self.key);
        if self.is_json {
            self.read_json(line, &mut record)?;
        } else {
            self.read_line(line, &mut record)?;
        }
        self.encoders.apply(&mut record.key, &mut record.value)?;
        Ok(record)
    }

    fn read_line(&self, line: &Bytes, record: &mut ProducerRecord) -> Result<(), String> {
        let value = match &self.key_separator {
            None => line.clone(),
            Some(separator) => {
                let at = find(line, separator.as_bytes())
                    .ok_or_else(|| format!("missing key separator {separator:?}"))?;
                record.key = self.field(line.slice(..at), "key")?;
                line.slice(at + separator.len()..)
            }
        };
        record.value = self.field(value, "value")?;
        Ok(())
    }

    fn field(&self, bytes: Bytes, name: &str) -> Result<Option<Bytes>, String> {
        if self
            .null
            .as_ref()
            .is_some_and(|null| null.as_bytes() == bytes)
        {
            return Ok(None);
        }
        if self.is_base64 {
            let decoded = from_base64(&bytes).map_err(|reason| format!("{name}: {reason}"))?;
            return Ok(Some(decoded.into()));
        }
        Ok(Some(bytes))
    }

    fn read_json(&self, line: &Bytes, record: &mut ProducerRecord) -> Result<(), String> {
        let object: Object = serde_json::from_slice(line).map_err(|error| error.to_string())?;
        let key = object
            .key
            .map(|key| field_value(&key, self.encoders.key.is_some()))
            .transpose()?;
        let value = object
            .value
            .map(|value| field_value(&value, self.encoders.value.is_some()))
            .transpose()?;
        // A key in the JSON object overrides `--key`.
        if let Some(key) = decode_field(key, object.key_base64.as_deref(), "key")? {
            record.key = key;
        }
        let value = decode_field(value, object.value_base64.as_deref(), "value")?;
        record.value = value.ok_or("missing value; use null for a tombstone")?;
        for (key, value) in object
            .headers
            .map(Headers::into_pairs)
            .unwrap_or(Ok(Vec::new()))?
        {
            record.headers.push((key, value));
        }
        if let Some(partition) = object.partition
            && !self.repartition
            && self.partition.is_none()
        {
            record.partition = Some(partition);
        }
        record.timestamp = match object.timestamp {
            None => None,
            Some(Timestamp::Millis(millis)) => Some(millis),
            Some(Timestamp::Text(text)) => Some(parse_timestamp(&text)?),
        };
        Ok(())
    }
}

/// A record as printed by `consume -o json`. Its topic, offset and leader epoch are ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Object {
    #[serde(default, deserialize_with = "present")]
    key: Option<Box<RawValue>>,
    key_base64: Option<String>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Box<RawValue>>,
    value_base64: Option<String>,
    headers: Option<Headers>,
    partition: Option<i32>,
    timestamp: Option<Timestamp>,
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(rename = "leader_epoch")]
    _leader_epoch: Option<IgnoredAny>,
}

/// Deserializes an explicit JSON `null` as `Some`, to distinguish it from a missing
/// field.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// Parses the `key` or `value` of a JSON input line. If the field has a schema, returns its raw
/// JSON text instead, so that the encoder sees the quotes and every digit of a number.
fn field_value(json: &RawValue, has_schema: bool) -> Result<Value, String> {
    match json.get() {
        text if has_schema && text != "null" => Ok(text.into()),
        text => serde_json::from_str(text).map_err(|error| error.to_string()),
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Timestamp {
    Millis(i64),
    Text(String),
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Headers {
    List(Vec<Header>),
    Map(BTreeMap<String, Value>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    key: String,
    #[serde(default, deserialize_with = "present")]
    value: Option<Value>,
    value_base64: Option<String>,
}

impl Headers {
    fn into_pairs(self) -> Result<Vec<(String, Option<Bytes>)>, String> {
        match self {
            Headers::Map(map) => {
                let pairs = map.into_iter().map(|(key, value)| (key, json_bytes(value)));
                Ok(pairs.collect())
            }
            Headers::List(list) => list
                .into_iter()
                .map(|header| {
                    let encoded = header.value_base64.as_deref();
                    let value = decode_field(header.value, encoded, "header")?;
                    Ok((header.key, value.flatten()))
                })
                .collect(),
        }
    }
}

/// Decodes a field given either as JSON or as base64. Returns `None` if both are absent.
fn decode_field(
    text: Option<Value>,
    encoded: Option<&str>,
    name: &str,
) -> Result<Option<Option<Bytes>>, String> {
    match (text, encoded) {
        (Some(_), Some(_)) => Err(format!("{name} and {name}_base64 are mutually exclusive")),
        (Some(value), None) => Ok(Some(json_bytes(value))),
        (None, Some(encoded)) => {
            let decoded = from_base64(encoded.as_bytes());
            let decoded = decoded.map_err(|reason| format!("{name}_base64: {reason}"))?;
            Ok(Some(Some(decoded.into())))
        }
        (None, None) => Ok(None),
    }
}

/// Converts a JSON value to bytes: strings verbatim, null to `None`, anything else to compact JSON.
fn json_bytes(value: Value) -> Option<Bytes> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.into()),
        other => Some(other.to_string().into()),
    }
}

fn find(line: &[u8], separator: &[u8]) -> Option<usize> {
    line.windows(separator.len())
        .position(|window| window == separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parser() -> LineParser {
        LineParser {
            topic: "t".into(),
            partition: None,
            key: None,
            headers: Vec::new(),
            is_json: false,
            key_separator: None,
            is_base64: false,
            null: None,
            repartition: false,
            encoders: Encoders::default(),
        }
    }

    fn json() -> LineParser {
        LineParser {
            is_json: true,
            ..parser()
        }
    }

    fn read(parser: &LineParser, line: &'static str) -> Result<ProducerRecord, String> {
        parser.record(&Bytes::from_static(line.as_bytes()))
    }

    #[test]
    fn a_line_is_a_value_or_a_key_and_a_value() {
        let record = read(&parser(), "a:b").unwrap();
        assert_eq!((record.key, record.value), (None, Some("a:b".into())));
        let with_key = LineParser {
            key_separator: Some("::".to_owned()),
            null: Some("NULL".to_owned()),
            ..parser()
        };
        let record = read(&with_key, "a::b::c").unwrap();
        assert_eq!(record.key, Some("a".into()));
        assert_eq!(record.value, Some("b::c".into()));
        let record = read(&with_key, "NULL::NULL").unwrap();
        assert_eq!((record.key, record.value), (None, None));
        assert!(read(&with_key, "a:b").is_err());
    }

    #[test]
    fn base64_input_is_decoded_to_arbitrary_bytes() {
        let parser = LineParser {
            is_base64: true,
            ..parser()
        };
        let record = read(&parser, "AAr/").unwrap();
        assert_eq!(record.value.as_deref(), Some(&[0, 10, 255][..]));
        assert!(read(&parser, "?").is_err());
    }

    #[test]
    fn json_input_sets_every_field_of_a_record() {
        let line = r#"{"topic":"old","offset":7,"partition":2,"timestamp":1700000000000,
            "key":"k","value_base64":"AP8=","leader_epoch":1,
            "headers":[{"key":"a","value":"1"},{"key":"a","value":null}]}"#;
        let record = read(&json(), line).unwrap();
        assert_eq!(&*record.topic, "t");
        assert_eq!(record.partition, Some(2));
        assert_eq!(record.timestamp, Some(1_700_000_000_000));
        assert_eq!(record.key, Some("k".into()));
        assert_eq!(record.value.as_deref(), Some(&[0, 255][..]));
        let headers = [("a".to_owned(), Some("1".into())), ("a".to_owned(), None)];
        assert_eq!(record.headers, headers);
        let record = read(&json(), r#"{"value":{"b":[1, null]},"headers":{"h":"x"}}"#).unwrap();
        assert_eq!(record.value, Some(r#"{"b":[1,null]}"#.into()));
        assert_eq!(record.headers, [("h".to_owned(), Some("x".into()))]);
        let record = read(
            &json(),
            r#"{"value":null,"timestamp":"1970-01-01T00:00:01Z"}"#,
        )
        .unwrap();
        assert_eq!((record.value, record.timestamp), (None, Some(1000)));
    }

    #[test]
    fn malformed_json_records_are_rejected() {
        for invalid in [
            "",
            "[]",
            "{}",
            r#"{"key":"k"}"#,
            r#"{"vlaue":"v"}"#,
            r#"{"value":"v","value_base64":"AA=="}"#,
            r#"{"value":"v","timestamp":"soon"}"#,
            r#"{"value":"v","partition":"one"}"#,
        ] {
            assert!(read(&json(), invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn partition_options_override_the_partition_in_json_input() {
        let line = r#"{"value":"v","partition":2}"#;
        let fixed = LineParser {
            partition: Some(1),
            ..json()
        };
        assert_eq!(read(&fixed, line).unwrap().partition, Some(1));
        let spread = LineParser {
            repartition: true,
            ..json()
        };
        assert_eq!(read(&spread, line).unwrap().partition, None);
    }
}
