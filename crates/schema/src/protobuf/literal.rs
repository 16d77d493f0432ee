//! Option values and defaults in `.proto` syntax. Equal values always give the same text.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::{DynamicMessage, Kind, Value};

/// `name = value` for each option, standard options first.
pub(super) fn options(options: &DynamicMessage, with_custom: bool) -> Vec<String> {
    let mut all = assignments(options, ['(', ')'], " = ");
    all.retain(|option| with_custom || !option.starts_with('('));
    all
}

/// `default` and `json_name`, which look like options but are stored in the field's descriptor.
pub(super) fn pseudo_options(field: &FieldDescriptorProto) -> Vec<String> {
    let default = field
        .default_value
        .as_ref()
        .map(|text| match field.r#type() {
            Type::String => quote(text),
            Type::Bytes => format!("\"{text}\""), // Descriptors store bytes escaped.
            Type::Float | Type::Double => text.parse::<f64>().map_or_else(|_| text.clone(), float),
            _ => text.clone(),
        });
    let json_name = field
        .json_name
        .as_ref()
        .filter(|&name| *name != camel_case(field.name()));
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

/// One assignment for each value of each field. Extension names are enclosed in `open` and `close`.
fn assignments(message: &DynamicMessage, [open, close]: [char; 2], operator: &str) -> Vec<String> {
    let fields = message
        .fields()
        .map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let extensions = message.extensions().map(|(field, value)| {
        (
            format!("{open}{}{close}", field.full_name()),
            field.kind(),
            value,
        )
    });
    let mut all = Vec::new();
    for (name, kind, value) in fields.chain(extensions) {
        all.extend(
            literals(value, &kind)
                .iter()
                .map(|value| format!("{name}{operator}{value}")),
        );
    }
    all
}

/// One literal for a single value, or one for each element of a list or map.
fn literals(value: &Value, kind: &Kind) -> Vec<String> {
    vec![match (value, kind) {
        (Value::List(items), _) => {
            return items.iter().flat_map(|item| literals(item, kind)).collect();
        }
        (Value::Map(entries), Kind::Message(entry)) => {
            let kind = entry.map_entry_value_field().kind();
            let mut all = Vec::new();
            for (key, value) in entries {
                let [key, value] =
                    [&key.clone().into(), value].map(|part| literals(part, &kind).concat());
                all.push(format!("{{ key: {key}, value: {value} }}"));
            }
            all.sort();
            return all;
        }
        (Value::Message(message), _) => format!(
            "{{ {} }}",
            assignments(message, ['[', ']'], ": ").join(", ")
        ),
        (Value::EnumNumber(number), Kind::Enum(values)) => values
            .get_value(*number)
            .map_or_else(|| number.to_string(), |value| value.name().to_owned()),
        (Value::String(text), _) => quote(text),
        (Value::F32(number), _) => float(number),
        (Value::F64(number), _) => float(number),
        _ => value.to_string(),
    }]
}

fn float(number: impl std::fmt::Debug) -> String {
    format!("{number:?}").to_lowercase()
}

/// The default JSON name of a field.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for mut word in words.map(str::chars) {
        camel.extend(word.next().map(|first| first.to_ascii_uppercase()));
        camel.extend(word);
    }
    camel
}
