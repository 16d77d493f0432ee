//! Formats consumed records for output.
//!
//! A pipe gets a record's exact bytes. A terminal gets control characters as escapes.

use std::{
    cell::Cell,
    io::{self, IsTerminal as _},
};

use ottla_client::ConsumerRecord;
use ottla_record_text::{Form, Line, Part};
use ottla_records::Record;

use super::{
    ConsumeArguments, Output,
    template::{Piece, Template},
};
use crate::{filter::Selected, terminal, text::to_base64};

#[derive(Debug)]
pub(super) struct RecordFormat {
    output: Output,
    template: Option<Template>,
    key_separator: String,
    record_separator: String,
    null: String,
    is_base64: bool,
    is_terminal: bool,
    /// Whether the next value with a schema id is a reason to mention `--decode`.
    suggests_decoding: Cell<bool>,
}

impl RecordFormat {
    pub(super) fn new(arguments: &ConsumeArguments) -> RecordFormat {
        let is_terminal = io::stdout().is_terminal();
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
            is_terminal,
            suggests_decoding: Cell::new(is_terminal && !arguments.decode && !arguments.base64),
        }
    }

    /// Appends a record to `out`. `record` borrows from `consumed`.
    pub(super) fn write(
        &self,
        consumed: &ConsumerRecord,
        record: &Record<'_>,
        selected: &Selected<'_>,
        out: &mut Vec<u8>,
    ) {
        if self.suggests_decoding.get() && Part::Value.frame(record).is_some() {
            self.suggests_decoding.set(false);
            eprintln!("ottla: these values seem to have a schema: --decode prints them as JSON");
        }
        let decoded = |part: Part| selected[part as usize].as_ref()?.decoded().ok();
        let [key, value] = Part::BOTH.map(|part| match decoded(part) {
            Some((_, json)) => Some(json.as_bytes()),
            None => part.of(record),
        });
        if let Some(template) = &self.template {
            let piece = |piece: Piece<'_>, out: &mut Vec<u8>| match piece {
                Piece::Data(data) => self.field(data, out),
                Piece::Name(name) => self.text(name, out),
            };
            return template.write(consumed, key, value, &piece, out);
        }
        let form = |part| match decoded(part) {
            Some((schema, json)) => Form::Decoded(schema, json),
            None if self.is_base64 => Form::Base64,
            None if self.output == Output::EmbeddedJson => Form::Embedded,
            None => Form::Text,
        };
        match self.output {
            Output::Value => self.field(value, out),
            Output::KeyValue => {
                self.field(key, out);
                out.extend_from_slice(self.key_separator.as_bytes());
                self.field(value, out);
            }
            Output::Json | Output::EmbeddedJson => {
                let line = Line {
                    topic: Some(&consumed.partition.topic),
                    partition: consumed.partition.partition,
                    leader_epoch: consumed.leader_epoch,
                    record,
                    key: form(Part::Key),
                    value: form(Part::Value),
                };
                let start = out.len();
                line.write(out);
                if self.is_terminal {
                    let json = out.split_off(start);
                    out.extend_from_slice(&terminal::escape_json(&json));
                }
            }
        }
        out.extend_from_slice(self.record_separator.as_bytes());
    }

    fn field(&self, field: Option<&[u8]>, out: &mut Vec<u8>) {
        match field {
            None => out.extend_from_slice(self.null.as_bytes()),
            Some(bytes) if self.is_base64 => out.extend_from_slice(to_base64(bytes).as_bytes()),
            Some(bytes) => self.text(bytes, out),
        }
    }

    fn text(&self, bytes: &[u8], out: &mut Vec<u8>) {
        if self.is_terminal {
            out.extend_from_slice(&terminal::escape(bytes));
        } else {
            out.extend_from_slice(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_client::TopicPartition;

    use super::*;
    use crate::filter::borrowed;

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
            is_terminal: false,
            suggests_decoding: Cell::new(false),
        }
    }

    fn text(format: &RecordFormat, record: &ConsumerRecord) -> String {
        let mut out = Vec::new();
        format.write(record, &borrowed(record), &[None, None], &mut out);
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
    fn only_a_pipe_gets_a_record_s_control_characters() {
        let marked = "a\u{1b}b\u{9b}c".as_bytes();
        let mut record = record(Some(marked), Some(marked));
        record.headers = vec![(marked.into(), Some(marked.into()))];
        for (output, template) in [
            (Output::KeyValue, None),
            (Output::Json, None),
            (Output::Value, Some("%k %s %h")),
        ] {
            for is_terminal in [false, true] {
                let format = RecordFormat {
                    template: template.map(|text| text.parse().unwrap()),
                    is_terminal,
                    ..format(output)
                };
                let text = text(&format, &record);
                assert_eq!(text.contains(['\u{1b}', '\u{9b}']), !is_terminal, "{text}");
            }
        }
    }
}
