//! Parses input lines into producer records.

use std::{cell::Cell, sync::Arc};

use bytes::Bytes;
use ottla_client::ProducerRecord;
use ottla_record_text::{InputRecord, Part, TextError, Timestamp};

use super::{Input, ProduceArguments, encode::Encoders};
use crate::{
    failure::{Failure, Outcome},
    text::from_base64,
    time::parse_timestamp,
};

pub(super) struct LineParser {
    topic: Arc<str>,
    partition: Option<i32>,
    key: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
    input: Input,
    /// Whether a carriage return at the end of a line is data.
    is_raw: bool,
    /// Whether the user has been told that a carriage return was kept.
    has_kept_return: Cell<bool>,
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
            input: arguments.input,
            is_raw: arguments.raw,
            has_kept_return: Cell::new(false),
            key_separator: arguments.key_separator.clone(),
            is_base64: arguments.base64,
            null: arguments.null.clone(),
            repartition: arguments.repartition,
            encoders,
        })
    }

    /// Returns whether `line` is an empty row among lines of JSON.
    pub(super) fn skips(&self, line: &[u8]) -> bool {
        let is_json = match self.input {
            Input::Json => true,
            // With `--null ''`, an empty line is a tombstone.
            Input::Value => {
                self.encoders.chosen[Part::Value as usize].is_some()
                    && self.null.as_deref() != Some("")
            }
            Input::File => false,
        };
        is_json && line.trim_ascii().is_empty()
    }

    pub(super) async fn record(&mut self, line: &Bytes) -> Result<ProducerRecord, String> {
        let mut record = ProducerRecord::to(Arc::clone(&self.topic));
        record.partition = self.partition;
        record.headers.clone_from(&self.headers);
        record.key.clone_from(&self.key);
        if self.input == Input::Json {
            self.read_json(line, &mut record).await?;
        } else {
            self.read_line(line, &mut record)?;
        }
        self.encoders.apply(&mut record)?;
        Ok(record)
    }

    fn read_line(&self, line: &Bytes, record: &mut ProducerRecord) -> Result<(), String> {
        let mut value = match &self.key_separator {
            None => line.clone(),
            Some(separator) => {
                let at = find(line, separator.as_bytes())
                    .ok_or_else(|| format!("missing key separator {separator:?}"))?;
                record.key = self.field(line.slice(..at), "key")?;
                line.slice(at + separator.len()..)
            }
        };
        if self.input == Input::Value && !self.is_raw && value.ends_with(b"\r") {
            if is_text(&value) {
                value.truncate(value.len() - 1);
            } else if !self.has_kept_return.replace(true) {
                eprintln!(
                    "ottla: lines that are not UTF-8 text keep their carriage return; if they are \
                     text, save the file as UTF-8"
                );
            }
        }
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

    async fn read_json(&mut self, line: &Bytes, record: &mut ProducerRecord) -> Result<(), String> {
        let input = InputRecord::parse_shared(line).map_err(|error| explain(&error, line))?;
        record.headers.extend(input.headers);
        // A key in the JSON object overrides `--key`.
        if let Some(key) = input.key {
            record.key = self.encoders.field(key, Part::Key, record).await?;
        }
        record.value = self
            .encoders
            .field(input.value, Part::Value, record)
            .await?;
        if !self.repartition {
            record.partition = self.partition.or(input.partition);
        }
        record.timestamp = match input.timestamp {
            None => None,
            Some(Timestamp::Stored(millis)) => Some(millis),
            Some(Timestamp::Typed(text)) => Some(parse_timestamp(&text)?),
        };
        Ok(())
    }
}

fn explain(error: &TextError, line: &[u8]) -> String {
    match error {
        TextError::Json(_) if str::from_utf8(line).is_err() => {
            "it is not UTF-8, which JSON must be. Convert the input with `iconv`".to_owned()
        }
        TextError::Json(error) if error.to_string().contains("`ottla_export`") => {
            "this is an exported topic, which `ottla topic import` reads".to_owned()
        }
        TextError::Json(_) | TextError::NotAnObject => format!(
            "{error}. `--input json` takes one object with \"key\" and \"value\" per line. To send \
             JSON as the value, omit it, or use `--input file` for a whole file"
        ),
        other => other.to_string(),
    }
}

/// Only text has a CRLF line ending. In binary data, that byte is a byte like any other.
fn is_text(bytes: &[u8]) -> bool {
    !bytes.contains(&0) && str::from_utf8(bytes).is_ok()
}

fn find(line: &[u8], separator: &[u8]) -> Option<usize> {
    memchr::memmem::find(line, separator)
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
            input: Input::Value,
            is_raw: false,
            has_kept_return: Cell::new(false),
            key_separator: None,
            is_base64: false,
            null: None,
            repartition: false,
            encoders: Encoders {
                chosen: [None, None],
                named: Err(Failure::failed("no registry")),
            },
        }
    }

    fn json() -> LineParser {
        LineParser {
            input: Input::Json,
            ..parser()
        }
    }

    fn read(parser: &mut LineParser, line: &'static str) -> Result<ProducerRecord, String> {
        futures::executor::block_on(parser.record(&Bytes::from_static(line.as_bytes())))
    }

    #[test]
    fn a_line_is_a_value_or_a_key_and_a_value() {
        let record = read(&mut parser(), "a:b").unwrap();
        assert_eq!((record.key, record.value), (None, Some("a:b".into())));
        let mut with_key = LineParser {
            key_separator: Some("::".to_owned()),
            null: Some("NULL".to_owned()),
            ..parser()
        };
        let record = read(&mut with_key, "a::b::c").unwrap();
        assert_eq!(record.key, Some("a".into()));
        assert_eq!(record.value, Some("b::c".into()));
        let record = read(&mut with_key, "NULL::NULL").unwrap();
        assert_eq!((record.key, record.value), (None, None));
        assert!(read(&mut with_key, "a:b").is_err());
    }

    #[test]
    fn a_carriage_return_ends_a_line_of_text_unless_the_input_is_raw() {
        for (is_raw, line, expected) in [
            (false, &b"\xf6:NULL\r"[..], None),
            (false, b"k:a\r\r", Some(&b"a\r"[..])),
            (false, b"k:\xff\r", Some(b"\xff\r")),
            (false, b"k:\0\r", Some(b"\0\r")),
            (true, b"k:NULL\r", Some(b"NULL\r")),
        ] {
            let mut parser = LineParser {
                key_separator: Some(":".to_owned()),
                null: Some("NULL".to_owned()),
                is_raw,
                ..parser()
            };
            let record = futures::executor::block_on(parser.record(&line.into())).unwrap();
            assert_eq!(record.value.as_deref(), expected, "{line:?}");
        }
    }

    #[test]
    fn base64_input_is_decoded_to_arbitrary_bytes() {
        let mut parser = LineParser {
            is_base64: true,
            ..parser()
        };
        let record = read(&mut parser, "AAr/").unwrap();
        assert_eq!(record.value.as_deref(), Some(&[0, 10, 255][..]));
        assert!(read(&mut parser, "?").is_err());
    }

    #[test]
    fn json_input_sets_every_field_of_a_record() {
        let line = r#"{"topic":"old","offset":7,"partition":2,"timestamp":1700000000000,
            "key":"k","value_base64":"AP8=","leader_epoch":1,
            "headers":[{"key":"a","value":"1"},{"key":"a","value":null}]}"#;
        let record = read(&mut json(), line).unwrap();
        assert_eq!(&*record.topic, "t");
        assert_eq!(record.partition, Some(2));
        assert_eq!(record.timestamp, Some(1_700_000_000_000));
        assert_eq!(record.key, Some("k".into()));
        assert_eq!(record.value.as_deref(), Some(&[0, 255][..]));
        let headers = [("a".to_owned(), Some("1".into())), ("a".to_owned(), None)];
        assert_eq!(record.headers, headers);
        let record = read(
            &mut json(),
            r#"{"value":{"b":[1, null]},"headers":{"h":"x"}}"#,
        )
        .unwrap();
        assert_eq!(record.value, Some(r#"{"b":[1, null]}"#.into()));
        assert_eq!(record.headers, [("h".to_owned(), Some("x".into()))]);
        let record = read(
            &mut json(),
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
            assert!(read(&mut json(), invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn partition_options_override_the_partition_in_json_input() {
        let line = r#"{"value":"v","partition":2}"#;
        let mut fixed = LineParser {
            partition: Some(1),
            ..json()
        };
        assert_eq!(read(&mut fixed, line).unwrap().partition, Some(1));
        let mut spread = LineParser {
            repartition: true,
            ..json()
        };
        assert_eq!(read(&mut spread, line).unwrap().partition, None);
    }
}
