//! Writes a record as JSON.

use std::borrow::Cow;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ottla_records::{Header, Record};
use ottla_schema::{Format, Schema};
use serde::{Serialize, de::IgnoredAny};

use crate::{
    framing::{SchemaName, encode, identifier},
    part::{Part, header},
};

/// How a key or value is written.
#[derive(Clone, Copy, Debug)]
pub enum Form<'a> {
    /// As a string if it is UTF-8, and otherwise in base64.
    Text,
    /// Always in base64.
    Base64,
    /// Like `Text`, but a JSON object or array is not quoted.
    Embedded,
    /// As the JSON that its schema has decoded.
    Decoded(&'a Schema, &'a str),
}

/// A record, with its position and the forms in which it is written.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the names describe the fields")]
pub struct Line<'a> {
    pub topic: Option<&'a str>,
    pub partition: i32,
    pub leader_epoch: Option<i32>,
    pub record: &'a Record<'a>,
    pub key: Form<'a>,
    /// With [`Form::Base64`], the values of headers are in base64 too.
    pub value: Form<'a>,
}

impl Line<'_> {
    /// Appends one JSON object without a line break to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let mut object = Object::open(out);
        if let Some(topic) = self.topic {
            object.put("topic", "", topic);
        }
        object.put("partition", "", &self.partition);
        object.put("offset", "", &self.record.offset);
        object.put("timestamp", "", &self.record.timestamp);
        if let Some(epoch) = self.leader_epoch {
            object.put("leader_epoch", "", &epoch);
        }
        for (part, form) in [(Part::Key, self.key), (Part::Value, self.value)] {
            match form {
                Form::Decoded(schema, json) => object.decoded(self.record, part, schema, json),
                plain => object.bytes(part.name(), part.of(self.record), plain),
            }
        }
        if !self.record.headers.is_empty() {
            let form = match self.value {
                Form::Base64 => Form::Base64,
                Form::Text | Form::Embedded | Form::Decoded(..) => Form::Text,
            };
            object.name("headers", "");
            let mut separator = b'[';
            for header in &self.record.headers {
                object.0.push(separator);
                write_header(header, form, object.0);
                separator = b',';
            }
            object.0.push(b']');
        }
        object.close();
    }
}

/// Appends a header as a JSON object to `out`.
pub fn write_header(header: &Header<'_>, form: Form<'_>, out: &mut Vec<u8>) {
    let mut object = Object::open(out);
    object.bytes("key", Some(header.key), Form::Text);
    object.bytes("value", header.value, form);
    object.close();
}

/// A JSON object that is being written.
struct Object<'a>(&'a mut Vec<u8>);

impl Object<'_> {
    fn open(out: &mut Vec<u8>) -> Object<'_> {
        out.push(b'{');
        Object(out)
    }

    fn close(self) {
        self.0.push(b'}');
    }

    fn name(&mut self, name: &str, suffix: &str) {
        if self.0.last() != Some(&b'{') {
            self.0.push(b',');
        }
        for text in ["\"", name, suffix, "\":"] {
            self.0.extend_from_slice(text.as_bytes());
        }
    }

    fn put(&mut self, name: &str, suffix: &str, value: &(impl Serialize + ?Sized)) {
        self.name(name, suffix);
        serde_json::to_writer(&mut *self.0, value).expect("strings and numbers fit into a Vec");
    }

    fn raw(&mut self, name: &str, json: &str) {
        self.name(name, "");
        self.0.extend_from_slice(json.as_bytes());
    }

    fn base64(&mut self, name: &str, bytes: &[u8]) {
        self.name(name, "_base64");
        for text in ["\"", &STANDARD.encode(bytes), "\""] {
            self.0.extend_from_slice(text.as_bytes());
        }
    }

    fn bytes(&mut self, name: &str, bytes: Option<&[u8]>, form: Form<'_>) {
        let Some(bytes) = bytes else {
            return self.raw(name, "null");
        };
        match (str::from_utf8(bytes), form) {
            (Err(_), _) | (_, Form::Base64) => self.base64(name, bytes),
            (Ok(text), Form::Embedded) if is_nested_json(text) => {
                let line = on_one_line(text);
                self.raw(name, &line);
                if line != text {
                    self.base64(name, bytes);
                }
            }
            (Ok(text), _) => self.put(name, "", text),
        }
    }

    fn decoded(&mut self, record: &Record<'_>, part: Part, schema: &Schema, json: &str) {
        let name = part.name();
        let (Some(data), Some(frame)) = (part.of(record), part.frame(record)) else {
            return self.bytes(name, part.of(record), Form::Text);
        };
        let id_header = header(record, part.id_header());
        // A JSON Schema payload keeps its own spaces, which usually makes the line exact.
        let own = (schema.format() == Format::Json).then(|| {
            let prefix = id_header.map_or_else(|| identifier(frame.id).len(), |_| 0);
            on_one_line(&String::from_utf8_lossy(&data[prefix..])).into_owned()
        });
        let json = own.as_deref().unwrap_or(json);
        self.raw(name, json);
        let schema_name = SchemaName {
            id: frame.id.into(),
            name: schema.record_name(&frame),
        };
        self.put(name, "_schema", &schema_name);
        if !encode(schema, frame.id, json, id_header).is_ok_and(|bytes| bytes == data) {
            self.base64(name, data);
        }
    }
}

/// An embedded string or null could not be told from text or from a null field, so only objects and
/// arrays count.
fn is_nested_json(text: &str) -> bool {
    text.trim_ascii_start().starts_with(['{', '['])
        && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Valid JSON has line breaks only between tokens, so they can become spaces.
pub(crate) fn on_one_line(json: &str) -> Cow<'_, str> {
    let json = json.trim_ascii();
    match memchr::memchr2(b'\r', b'\n', json.as_bytes()) {
        Some(_) => json.replace(['\r', '\n'], " ").into(),
        None => json.into(),
    }
}
