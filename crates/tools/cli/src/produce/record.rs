//! Parses input lines into producer records.
//!
//! A key, value or header in JSON input is never parsed and written again, so it keeps its bytes.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use ottla_client::ProducerRecord;
use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    Input, ProduceArguments,
    encode::{Encoder, Encoders},
};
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
        let object: Object = serde_json::from_slice(line).map_err(|error| {
            format!(
                "{error}. `--input json` takes one object with \"key\" and \"value\" per line. To send \
                 JSON as the value, omit it, or use `--input file` for a whole file"
            )
        })?;
        let key = decode_field(
            object.key.as_deref(),
            object.key_base64.as_deref(),
            "key",
            self.encoders.key.as_ref(),
        )?;
        // A key in the JSON object overrides `--key`.
        if let Some(key) = key {
            record.key = key;
        }
        let value = decode_field(
            object.value.as_deref(),
            object.value_base64.as_deref(),
            "value",
            self.encoders.value.as_ref(),
        )?;
        record.value = value.ok_or("missing value; use null for a tombstone")?;
        for header in object.headers.unwrap_or_default().0 {
            let encoded = header.value_base64.as_deref();
            let value = decode_field(header.value.as_deref(), encoded, "header", None)?;
            record.headers.push((header.key, value.flatten()));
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

#[derive(Deserialize)]
#[serde(untagged)]
enum Timestamp {
    Millis(i64),
    Text(String),
}

/// The headers in the order of the input: a list of [`Header`]s, or an object of names and values.
#[derive(Default)]
struct Headers(Vec<Header>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    key: String,
    #[serde(default, deserialize_with = "present")]
    value: Option<Box<RawValue>>,
    value_base64: Option<String>,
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
        while let Some(header) = list.next_element()? {
            self.0.push(header);
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Headers, A::Error> {
        while let Some((key, value)) = object.next_entry()? {
            self.0.push(Header {
                key,
                value: Some(value),
                value_base64: None,
            });
        }
        Ok(self)
    }
}

/// Decodes a field given either as JSON or as base64. Returns `None` if both are absent.
fn decode_field(
    json: Option<&RawValue>,
    encoded: Option<&str>,
    name: &str,
    encoder: Option<&Encoder>,
) -> Result<Option<Option<Bytes>>, String> {
    match (json, encoded) {
        (Some(_), Some(_)) => Err(format!("{name} and {name}_base64 are mutually exclusive")),
        (Some(json), None) => json_bytes(json, encoder)
            .map(Some)
            .map_err(|error| format!("{name}: {error}")),
        (None, Some(encoded)) => {
            let decoded = from_base64(encoded.as_bytes());
            let decoded = decoded.map_err(|reason| format!("{name}_base64: {reason}"))?;
            Ok(Some(Some(decoded.into())))
        }
        (None, None) => Ok(None),
    }
}

/// Returns `None` for null, the contents of a string, and any other JSON as it was written. A
/// string keeps its quotes for an `encoder`, which reads JSON.
fn json_bytes(json: &RawValue, encoder: Option<&Encoder>) -> serde_json::Result<Option<Bytes>> {
    Ok(match json.get() {
        "null" => None,
        text if text.starts_with('"') && encoder.is_none() => {
            Some(serde_json::from_str::<String>(text)?.into())
        }
        text => Some(Bytes::copy_from_slice(text.as_bytes())),
    })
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
        assert_eq!(record.value, Some(r#"{"b":[1, null]}"#.into()));
        assert_eq!(record.headers, [("h".to_owned(), Some("x".into()))]);
        let record = read(
            &json(),
            r#"{"value":null,"timestamp":"1970-01-01T00:00:01Z"}"#,
        )
        .unwrap();
        assert_eq!((record.value, record.timestamp), (None, Some(1000)));
    }

    #[test]
    fn json_input_keeps_the_bytes_of_keys_values_and_headers() {
        for text in [
            r#"{"z":1, "price":10.10,"wei":123456789012345678901,"z":"\u00f6"}"#,
            "1E400",
            "-0.0",
        ] {
            let object = format!(r#"{{"z":{text},"a":{text},"z":{text}}}"#);
            let list = ["z", "a", "z"].map(|key| format!(r#"{{"key":"{key}","value":{text}}}"#));
            for headers in [object, format!("[{}]", list.join(","))] {
                let line = format!(r#"{{"key": {text} ,"value":{text},"headers":{headers}}}"#);
                let record = json().record(&line.into()).unwrap();
                let bytes = Some(Bytes::from(text));
                assert_eq!(record.key, bytes);
                assert_eq!(record.value, bytes);
                let expected = ["z", "a", "z"].map(|key| (key.to_owned(), bytes.clone()));
                assert_eq!(record.headers, expected);
            }
        }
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
