//! A key, a value or headers as the text of a form, and back.
//!
//! # Invariants
//! * The draft of a record gives that record's bytes, although a browser sends every line break as
//!   CRLF.

use bytes::Bytes;
use ottla_access::{Operation, Resource};
use ottla_client::ProducerRecord;
use ottla_record_text::{Form, Id, Part, encode, header, read_header, write_header};
use ottla_records::{Header, Record};
use ottla_schema::{Frame, SchemaId};
use serde::Deserialize;

use super::{
    decode::{Decoder, printable, registry_snapshot},
    search::TopicRequest,
};
use crate::{error::PageError, format::indent};

/// Starts a line that has a header in JSON, because `name=value` cannot hold it.
const JSON_HEADER_START: &str = "{\"key";

/// How the text of a form field becomes bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Input {
    #[default]
    Text,
    /// A JSON string, whose escapes can write carriage returns.
    Quoted,
    /// JSON, encoded with the latest schema of the topic's subject.
    Schema,
    /// JSON, encoded with the schema of the record that was copied.
    Original,
    Hex,
    Null,
}

/// A key or value in the form.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) text: String,
    pub(super) input: Input,
    /// For [`Input::Original`]: the schema's id in JSON.
    pub(super) schema: String,
    /// For [`Input::Original`]: the copied bytes in hex, if encoding the text would give others.
    pub(super) exact: String,
}

impl Draft {
    pub(super) fn of(record: &Record<'_>, part: Part, decoder: &mut Decoder) -> Draft {
        let plain = |text, input| Draft {
            text,
            input,
            ..Draft::default()
        };
        let Some(bytes) = part.of(record) else {
            return plain(String::new(), Input::Null);
        };
        if let Some((schema, json)) = decoder.decode_with_schema(record, part)
            && let Some(Frame { id, .. }) = part.frame(record)
        {
            let text = indent(&json);
            let encoded = encode(&schema, id, &text, header(record, part.id_header()));
            let is_exact = encoded.is_ok_and(|encoded| encoded == bytes);
            return Draft {
                text,
                input: Input::Original,
                schema: serde_json::json!(Id::from(id)).to_string(),
                exact: if is_exact {
                    String::new()
                } else {
                    hex::encode(bytes)
                },
            };
        }
        match printable(bytes) {
            Some(text) if text.is_empty() || text.contains('\r') => {
                plain(serde_json::json!(text).to_string(), Input::Quoted)
            }
            Some(text) => plain(text.to_owned(), Input::Text),
            None => plain(hex::encode(bytes), Input::Hex),
        }
    }

    /// Returns the bytes of this part of `record`, whose headers may name its schema.
    pub(super) fn encode(
        &self,
        request: &TopicRequest,
        part: Part,
        record: &mut ProducerRecord,
    ) -> Result<Option<Bytes>, PageError> {
        let text = self.text.replace("\r\n", "\n");
        let bytes = match self.input {
            Input::Null if text.is_empty() => return Ok(None),
            Input::Null => {
                let name = part.name();
                return Err(PageError::bad_request(format!(
                    "The {name} has text, but its format is Null."
                )));
            }
            Input::Text | Input::Schema if text.is_empty() && part == Part::Key => return Ok(None),
            Input::Text => text.into_bytes(),
            Input::Quoted => serde_json::from_str::<String>(&text)
                .map_err(|error| PageError::bad_request(format!("Invalid JSON string: {error}.")))?
                .into_bytes(),
            Input::Hex => from_hex(&text)?,
            Input::Schema => {
                // A deserializer would prefer this header, which names the copied record's schema.
                record.headers.retain(|(name, _)| name != part.id_header());
                with_latest_schema(request, part, &text)?
            }
            Input::Original => self.with_original_schema(request, part, &text, record)?,
        };
        Ok(Some(bytes.into()))
    }

    fn with_original_schema(
        &self,
        request: &TopicRequest,
        part: Part,
        json: &str,
        record: &ProducerRecord,
    ) -> Result<Vec<u8>, PageError> {
        let id = serde_json::from_str::<Id>(&self.schema).map_err(PageError::bad_request)?;
        let id = SchemaId::from(id);
        let schema = Decoder::new(request.clone()).schema(id, part);
        let schema = schema.map_err(PageError::bad_request)?;
        let id_header = record
            .headers
            .iter()
            .rfind(|(name, _)| name == part.id_header());
        let id_header = id_header.and_then(|(_, value)| value.as_deref());
        let exact = from_hex(&self.exact)?;
        if let Ok(frame) = Frame::parse(&exact, id_header)
            && !exact.is_empty()
            && schema
                .decode(&frame)
                .is_ok_and(|copied| indent(&copied) == json)
        {
            return Ok(exact);
        }
        encode(&schema, id, json, id_header).map_err(|error| {
            PageError::bad_request(format!("The data does not match schema {id}: {error}"))
        })
    }
}

fn with_latest_schema(
    request: &TopicRequest,
    part: Part,
    json: &str,
) -> Result<Vec<u8>, PageError> {
    let TopicRequest { cx, topic, .. } = request;
    let snapshot = registry_snapshot(cx)?;
    let subject = part.subject(topic);
    cx.require(Operation::Describe, Resource::topic(topic))?;
    let latest = snapshot.versions(&subject).next_back();
    let latest = latest
        .ok_or_else(|| PageError::bad_request(format!("The subject {subject} has no schema.")))?;
    let schema = snapshot.parse(latest).map_err(PageError::bad_request)?;
    schema.encode(latest.id, json, None).map_err(|error| {
        PageError::bad_request(format!("The data does not match {subject}: {error}"))
    })
}

fn from_hex(text: &str) -> Result<Vec<u8>, PageError> {
    hex::decode(text.replace(char::is_whitespace, ""))
        .map_err(|error| PageError::bad_request(format!("Invalid hex: {error}.")))
}

/// Returns one line for each header.
pub(super) fn header_lines(headers: &[Header<'_>]) -> String {
    let lines = headers.iter().map(|header| {
        let name = printable(header.key).filter(|name| !name.contains('='));
        let plain = name.zip(header.value.and_then(printable));
        let plain = plain.map(|(name, value)| format!("{name}={value}"));
        let plain = plain
            .filter(|line| !line.contains(['\r', '\n']) && !line.starts_with(JSON_HEADER_START));
        plain.unwrap_or_else(|| {
            let mut json = Vec::new();
            write_header(header, Form::Text, &mut json);
            String::from_utf8_lossy(&json).into_owned()
        })
    });
    Vec::from_iter(lines).join("\n")
}

pub(super) fn parse_headers(lines: &str) -> Result<Vec<(String, Option<Bytes>)>, PageError> {
    let lines = lines.lines().filter(|line| !line.trim().is_empty());
    let headers = lines.map(|line| match line.split_once('=') {
        _ if line.starts_with(JSON_HEADER_START) => read_header(line)
            .map_err(|error| PageError::bad_request(format!("A header is invalid: {error}."))),
        Some((name, value)) => Ok((name.to_owned(), Some(value.to_owned().into()))),
        None => Err(PageError::bad_request("Write each header as name=value.")),
    });
    headers.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_header_survives_the_form() {
        let pairs: [(&str, Option<&[u8]>); 7] = [
            ("a", Some(b" x=y ")),
            ("", Some(b"")),
            ("null", None),
            ("a=b", Some(b"c")),
            ("lines", Some(b"a\r\nb")),
            ("binary", Some(b"\0\xff")),
            ("{\"key", Some(b"v")),
        ];
        let headers = pairs.map(|(key, value)| Header {
            key: key.as_bytes(),
            value,
        });
        let sent = header_lines(&headers).replace('\n', "\r\n");
        assert!(sent.starts_with("a= x=y \r\n"), "{sent}");
        let expected = pairs.map(|(key, value)| (key.to_owned(), value.map(Bytes::from)));
        assert_eq!(parse_headers(&sent).ok().unwrap(), expected);
    }
}
