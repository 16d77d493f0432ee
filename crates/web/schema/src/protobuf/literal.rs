//! Option values and defaults in `.proto` syntax. Equal values always give the same text.

use std::collections::BTreeSet;

use prost_reflect::{DynamicMessage, Kind, Value};

use super::descriptor::{Field, Type, camel_case};
use crate::error::SchemaError;
use crate::limits::{SCHEMA_BYTES_MAX, at_most};

type Texts = Result<Vec<String>, SchemaError>;

/// Prints the options of one element.
pub(super) struct Literals<'a> {
    /// The options whose names need a leading dot.
    shadowed: &'a BTreeSet<String>,
    with_extensions: bool,
    /// The size of the text printed so far. A list repeats its name for each value, so the text can
    /// be far larger than the encoded options.
    bytes: usize,
}

impl<'a> Literals<'a> {
    pub(super) fn new(shadowed: &'a BTreeSet<String>, with_extensions: bool) -> Self {
        Self {
            shadowed,
            with_extensions,
            bytes: 0,
        }
    }

    /// Returns `name = value` for each option, standard options first. Each edition feature gets
    /// its own line.
    pub(super) fn options(mut self, options: &DynamicMessage) -> Texts {
        let mut options = options.clone();
        let features = options.take_field_by_name("features");
        let mut all = self.assignments(&options, false)?;
        if let Some(Value::Message(features)) = features {
            let features = self.assignments(&features, false)?;
            all.splice(..0, features.iter().map(|each| format!("features.{each}")));
        }
        Ok(all)
    }

    /// One assignment for each value of each field.
    fn assignments(&mut self, message: &DynamicMessage, in_braces: bool) -> Texts {
        let fields = message
            .fields()
            .map(|(field, value)| (field.name().to_owned(), field.kind(), value));
        let shadowed = self.shadowed;
        let with_extensions = self.with_extensions;
        let extensions = message
            .extensions()
            .filter(|_| with_extensions)
            .map(|(field, value)| {
                let name = match field.full_name() {
                    name if in_braces => format!("[{name}]"),
                    name if shadowed.contains(name) => format!("(.{name})"),
                    name => format!("({name})"),
                };
                (name, field.kind(), value)
            });
        let operator = if in_braces { ": " } else { " = " };
        let mut all = Vec::new();
        for (name, kind, value) in fields.chain(extensions) {
            for value in self.literals(value, &kind)? {
                self.count(&name)?;
                all.push(format!("{name}{operator}{value}"));
            }
        }
        Ok(all)
    }

    /// One literal for a single value, or one for each element of a list or map.
    fn literals(&mut self, value: &Value, kind: &Kind) -> Texts {
        let mut all = Vec::new();
        match (value, kind) {
            (Value::List(items), _) => {
                for item in items {
                    all.append(&mut self.literals(item, kind)?);
                }
            }
            (Value::Map(entries), Kind::Message(entry)) => {
                let kind = entry.map_entry_value_field().kind();
                for (key, value) in entries {
                    let key = self.literals(&key.clone().into(), &kind)?.concat();
                    let value = self.literals(value, &kind)?.concat();
                    all.push(format!("{{ key: {key}, value: {value} }}"));
                }
                all.sort();
            }
            (Value::Message(message), _) => {
                all.push(format!(
                    "{{ {} }}",
                    self.assignments(message, true)?.join(", ")
                ));
            }
            _ => {
                all.push(scalar(value, kind));
                self.count(&all[0])?;
            }
        }
        Ok(all)
    }

    fn count(&mut self, text: &str) -> Result<(), SchemaError> {
        self.bytes += text.len();
        at_most(self.bytes, SCHEMA_BYTES_MAX, "bytes in canonical form")
    }
}

fn scalar(value: &Value, kind: &Kind) -> String {
    match (value, kind) {
        (Value::EnumNumber(number), Kind::Enum(values)) => values
            .get_value(*number)
            .map_or_else(|| number.to_string(), |value| value.name().to_owned()),
        (Value::String(text), _) => quote(text),
        (Value::F32(number), _) => float(number),
        (Value::F64(number), _) => float(number),
        _ => value.to_string(),
    }
}

/// `default` and `json_name`, which look like options but are stored in the field's descriptor.
pub(super) fn pseudo_options(field: &Field) -> Vec<String> {
    let default =
        field
            .default_value
            .as_ref()
            .map(|bytes| match (field.kind(), str::from_utf8(bytes)) {
                (_, Err(_)) => format!("\"{}\"", escape(bytes)),
                (Type::String, Ok(text)) => quote(text),
                (Type::Bytes, Ok(text)) => format!("\"{text}\""), // Descriptors store bytes escaped.
                (Type::Float | Type::Double, Ok(text)) => {
                    text.parse::<f64>().map_or_else(|_| text.to_owned(), float)
                }
                (_, Ok(text)) => text.to_owned(),
            });
    let json_name = field
        .json_name
        .as_ref()
        .filter(|&name| *name != camel_case(&field.name));
    let default = default.map(|value| format!("default = {value}"));
    default
        .into_iter()
        .chain(json_name.map(|name| format!("json_name = {}", quote(name))))
        .collect()
}

pub(super) fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for next in text.chars() {
        match u8::try_from(next) {
            Ok(byte) if byte.is_ascii() && byte != b'\'' => {
                quoted.extend(byte.escape_ascii().map(char::from))
            }
            _ => quoted.push(next),
        }
    }
    quoted + "\""
}

/// Escapes bytes as protoc does, with octal digits.
pub(super) fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for &byte in bytes {
        match byte {
            b'\t' | b'\n' | b'\r' | b' '..=b'~' => text.extend(byte.escape_ascii().map(char::from)),
            _ => text += &format!("\\{byte:03o}"),
        }
    }
    text
}

fn float(number: impl std::fmt::Debug) -> String {
    format!("{number:?}").to_lowercase()
}
