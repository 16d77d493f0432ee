//! Formats consumed records for output.

use std::io::Write as _;

use bytes::Bytes;
use ottla_client::ConsumerRecord;
use serde::Serialize;
use serde_json::value::RawValue;

use super::{ConsumeArguments, Output, decode::Decoded, template::Template};
use crate::{
    failure::{Failure, Outcome},
    text::to_base64,
};

#[derive(Debug)]
pub(super) struct RecordFormat {
    output: Output,
    template: Option<Template>,
    key_separator: String,
    record_separator: String,
    null: String,
    is_base64: bool,
}

/// A record in the JSON format that `produce --input json` also reads.
#[derive(Serialize)]
struct JsonRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_epoch: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Field<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Field<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<JsonHeader<'a>>,
}

#[derive(Serialize)]
struct JsonHeader<'a> {
    key: std::borrow::Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Field<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Field<'a> {
    Null,
    Text(&'a str),
    Json(Box<RawValue>),
}

impl RecordFormat {
    pub(super) fn new(arguments: &ConsumeArguments) -> RecordFormat {
        RecordFormat {
            output: arguments.output,
            template: arguments.format.clone(),
            key_separator: arguments
                .key_separator
                .as_deref()
                .unwrap_or("\t")
                .to_owned(),
            record_separator: arguments.record_separator.clone(),
            null: arguments.null.clone(),
            is_base64: arguments.base64,
        }
    }

    pub(super) fn write(
        &self,
        record: &ConsumerRecord,
        decoded: Decoded,
        out: &mut Vec<u8>,
    ) -> Outcome {
        if let Some(template) = &self.template {
            template.write(record, &|field, out| self.field(field, out), out);
            return Ok(());
        }
        match self.output {
            Output::Value => self.field(record.value.as_ref(), out),
            Output::KeyValue => {
                self.field(record.key.as_ref(), out);
                out.extend_from_slice(self.key_separator.as_bytes());
                self.field(record.value.as_ref(), out);
            }
            Output::Json | Output::EmbeddedJson => self.json(record, decoded, out)?,
        }
        out.extend_from_slice(self.record_separator.as_bytes());
        Ok(())
    }

    fn field(&self, field: Option<&Bytes>, out: &mut Vec<u8>) {
        match field {
            None => out.extend_from_slice(self.null.as_bytes()),
            Some(bytes) if self.is_base64 => out.extend_from_slice(to_base64(bytes).as_bytes()),
            Some(bytes) => out.extend_from_slice(bytes),
        }
    }

    fn json(&self, record: &ConsumerRecord, decoded: Decoded, out: &mut Vec<u8>) -> Outcome {
        let (key, key_base64) = self.key_or_value(record.key.as_ref(), decoded.key);
        let (value, value_base64) = self.key_or_value(record.value.as_ref(), decoded.value);
        let headers = record.headers.iter().map(|(key, value)| {
            let (value, value_base64) = self.text_or_base64(value.as_ref());
            JsonHeader {
                key: String::from_utf8_lossy(key),
                value,
                value_base64,
            }
        });
        let record = JsonRecord {
            topic: &record.partition.topic,
            partition: record.partition.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            leader_epoch: record.leader_epoch,
            key,
            key_base64,
            value,
            value_base64,
            headers: headers.collect(),
        };
        serde_json::to_writer(out.by_ref(), &record)
            .map_err(|error| Failure::failed(format!("write JSON: {error}")))
    }

    /// Like [`RecordFormat::text_or_base64`], but embeds the field if it is to be shown as JSON.
    fn key_or_value<'a>(
        &self,
        field: Option<&'a Bytes>,
        is_decoded: bool,
    ) -> (Option<Field<'a>>, Option<String>) {
        let embeds = self.output == Output::EmbeddedJson && !self.is_base64;
        // An embedded string or null could not be told from text or from a null field.
        let is_nested = |bytes: &[u8]| matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..]);
        let json = field.filter(|bytes| is_decoded || (embeds && is_nested(bytes)));
        match json.and_then(|bytes| json_on_one_line(bytes)) {
            Some(json) => (Some(Field::Json(json)), None),
            None => self.text_or_base64(field),
        }
    }

    /// Returns `(text, base64)` with exactly one set: base64 if it was requested or the field is
    /// not valid UTF-8.
    fn text_or_base64<'a>(&self, field: Option<&'a Bytes>) -> (Option<Field<'a>>, Option<String>) {
        let Some(bytes) = field else {
            return (Some(Field::Null), None);
        };
        match std::str::from_utf8(bytes) {
            Ok(text) if !self.is_base64 => (Some(Field::Text(text)), None),
            _ => (None, Some(to_base64(bytes))),
        }
    }
}

/// Returns `None` unless `bytes` is valid JSON, which has line breaks only between tokens.
fn json_on_one_line(bytes: &[u8]) -> Option<Box<RawValue>> {
    let json: &RawValue = serde_json::from_slice(bytes).ok()?;
    RawValue::from_string(json.get().replace(['\r', '\n'], " ")).ok()
}

#[cfg(test)]
mod tests {
    use ottla_client::TopicPartition;

    use super::*;

    fn record(key: Option<&'static [u8]>, value: Option<&'static [u8]>) -> ConsumerRecord {
        ConsumerRecord {
            partition: TopicPartition::new("t", 3),
            offset: 7,
            timestamp: 1000,
            timestamp_type: ottla_client::TimestampType::CreateTime,
            leader_epoch: None,
            key: key.map(Bytes::from_static),
            value: value.map(Bytes::from_static),
            headers: Vec::new(),
        }
    }

    fn format(output: Output) -> RecordFormat {
        RecordFormat {
            output,
            template: None,
            key_separator: "=".to_owned(),
            record_separator: "\n".to_owned(),
            null: "NULL".to_owned(),
            is_base64: false,
        }
    }

    fn text(format: &RecordFormat, record: &ConsumerRecord) -> String {
        let mut out = Vec::new();
        format.write(record, Decoded::default(), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn text_is_printed_verbatim_and_null_as_a_placeholder() {
        assert_eq!(
            text(&format(Output::Value), &record(None, Some(b"v"))),
            "v\n"
        );
        let pairs = format(Output::KeyValue);
        assert_eq!(text(&pairs, &record(Some(b"k"), None)), "k=NULL\n");
        let encoded = RecordFormat {
            is_base64: true,
            ..format(Output::KeyValue)
        };
        assert_eq!(
            text(&encoded, &record(Some(b"\xff\0"), Some(b""))),
            "/wA==\n"
        );
    }

    #[test]
    fn a_template_prints_the_fields_that_it_names() {
        let format = RecordFormat {
            template: Some("%t/%p@%o %T %D %k(%K)=%s(%S) 5%%\\n".parse().unwrap()),
            ..format(Output::Value)
        };
        assert_eq!(
            text(&format, &record(None, Some(b"v"))),
            "t/3@7 1000 1970-01-01T00:00:01.000Z NULL(-1)=v(1) 5%\n"
        );
        for invalid in ["json", "%", "%x", "%v{hex}"] {
            assert!(invalid.parse::<Template>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn only_valid_objects_and_arrays_are_embedded_and_numbers_keep_their_digits() {
        for (value, expected) in [
            ("{\"z\":10.10,\n\"a\":1E400}\n", r#"{"z":10.10, "a":1E400}"#),
            ("[\"a\nb\"]", r#""[\"a\nb\"]""#),
            ("null", r#""null""#),
            ("17", r#""17""#),
        ] {
            let record = record(None, Some(value.as_bytes()));
            let line = text(&format(Output::EmbeddedJson), &record);
            assert!(
                line.ends_with(&format!("\"value\":{expected}}}\n")),
                "{line}"
            );
        }
    }

    #[test]
    fn json_distinguishes_null_text_and_binary() {
        let json = format(Output::Json);
        assert_eq!(
            text(&json, &record(None, Some(b"\xff"))),
            "{\"topic\":\"t\",\"partition\":3,\"offset\":7,\"timestamp\":1000,\"key\":null,\
             \"value_base64\":\"/w==\"}\n"
        );
        let mut with_headers = record(Some(b"k"), Some(b"a\nb"));
        with_headers.headers = vec![
            (Bytes::from_static(b"h"), Some(Bytes::from_static(b"x"))),
            (Bytes::from_static(b"n"), None),
        ];
        assert!(text(&json, &with_headers).contains(
            "\"key\":\"k\",\"value\":\"a\\nb\",\
             \"headers\":[{\"key\":\"h\",\"value\":\"x\"},{\"key\":\"n\",\"value\":null}]"
        ));
    }
}
