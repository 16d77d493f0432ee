//! Generates Protobuf schemas and payloads.

use std::fmt::Write;

use super::{Choices, PAYLOADS_PER_SCHEMA, varint, zigzag};

const MESSAGES: [&str; 3] = ["M0", "M1", "M2"];
/// The first twelve can be the keys of a map.
const SCALARS: [&str; 16] = [
    "int32", "int64", "uint32", "uint64", "sint32", "sint64", "fixed32", "fixed64", "sfixed32",
    "sfixed64", "bool", "string", "float", "double", "bytes", "E",
];
const WELL_KNOWN: [&str; 12] = [
    "Any",
    "Timestamp",
    "Duration",
    "FieldMask",
    "Struct",
    "Value",
    "ListValue",
    "Empty",
    "StringValue",
    "DoubleValue",
    "Int64Value",
    "NullValue",
];
const IMPORTS: [&str; 7] = [
    "any",
    "timestamp",
    "duration",
    "field_mask",
    "struct",
    "empty",
    "wrappers",
];
const TEXTS: [&[u8]; 12] = [
    b"",
    b"a_b.c",
    b"aB",
    b"a,b",
    b"a_1",
    b"NaN",
    b"@type",
    b"@Value",
    b"@Struct",
    b"@base64",
    b"\0\xc3\xa9\"",
    b"\xff",
];

#[derive(Clone, Copy, PartialEq)]
enum Label {
    Implicit,
    Optional,
    Required,
    Oneof,
    Group,
    Expanded,
    Packed,
    Map(&'static str),
}

#[derive(Clone, Copy)]
struct Field {
    number: u64,
    label: Label,
    kind: &'static str,
}

pub(super) fn generate(choices: &mut Choices) -> (String, Vec<Vec<u8>>) {
    let is_proto2 = choices.below(2) == 1;
    let messages = MESSAGES.map(|_| fields(choices, is_proto2));
    let text = print(&messages, is_proto2);
    let mut generator = Generator { choices, messages };
    let payloads = (0..PAYLOADS_PER_SCHEMA).map(|_| {
        let (indexes, name) =
            [(&[0][..], "M0"), (&[2, 2], "M1"), (&[2, 4], "M2")][generator.choices.below(3)];
        [indexes, &generator.message(name, 0)].concat()
    });
    (text, payloads.collect())
}

fn fields(choices: &mut Choices, is_proto2: bool) -> Vec<Field> {
    let numbers = [1, 2, 3, 16, 100, 5000].into_iter().take(choices.below(7));
    let field = |number| {
        let pool = choices.pick(&[
            &SCALARS[..],
            &SCALARS,
            &WELL_KNOWN,
            &WELL_KNOWN[..6],
            &MESSAGES,
        ]);
        let kind = choices.pick(pool);
        let map = Label::Map(choices.pick(&SCALARS[..12]));
        let singular = [
            Label::Implicit,
            Label::Implicit,
            Label::Optional,
            Label::Oneof,
        ];
        let label = choices.pick(&[&singular[..], &[Label::Expanded, Label::Packed, map]].concat());
        let label = match label {
            Label::Packed if wire_type(kind) == 2 => Label::Expanded,
            // In proto2, the last field is an extension.
            Label::Implicit | Label::Oneof | Label::Map(_) if is_proto2 && number == 5000 => {
                Label::Optional
            }
            Label::Implicit if is_proto2 && SCALARS.contains(&kind) => Label::Required,
            Label::Implicit if is_proto2 => Label::Group,
            label => label,
        };
        Field {
            number,
            label,
            kind,
        }
    };
    numbers.map(field).collect()
}

fn print(messages: &[Vec<Field>], is_proto2: bool) -> String {
    let syntax = if is_proto2 { "proto2" } else { "proto3" };
    let mut text = format!("syntax = '{syntax}'; package p; enum E {{ A = 0; B = 5; }}");
    text.extend(IMPORTS.map(|file| format!("import 'google/protobuf/{file}.proto';")));
    for (name, fields) in MESSAGES.iter().zip(messages) {
        let [mut body, mut oneof] = [String::new(), String::new()];
        for &Field {
            number,
            label,
            kind,
        } in fields
        {
            let kind = full_name(kind);
            let field = format!("{kind} f{number} = {number}");
            let declaration = match label {
                Label::Implicit | Label::Oneof => format!("{field};"),
                Label::Optional => format!("optional {field};"),
                Label::Required => format!("required {field};"),
                Label::Group => {
                    format!("optional group G{number} = {number} {{ optional {kind} g = 1; }}")
                }
                Label::Expanded => format!("repeated {field} [packed = false];"),
                Label::Packed => format!("repeated {field} [packed = true];"),
                Label::Map(key) => format!("map<{key}, {kind}> f{number} = {number};"),
            };
            if label == Label::Oneof {
                oneof += &declaration;
            } else if is_proto2 && number == 5000 {
                write!(body, "extensions 5000; extend {name} {{ {declaration} }}").unwrap();
            } else {
                body += &declaration;
            }
        }
        if !oneof.is_empty() {
            write!(body, "oneof choice {{ {oneof} }}").unwrap();
        }
        write!(text, "message {name} {{ {body} }}").unwrap();
    }
    text
}

fn full_name(kind: &str) -> String {
    match kind {
        _ if WELL_KNOWN.contains(&kind) => format!("google.protobuf.{kind}"),
        _ if MESSAGES.contains(&kind) => format!("p.{kind}"),
        _ => kind.to_owned(),
    }
}

struct Generator<'a> {
    choices: &'a mut Choices,
    messages: [Vec<Field>; 3],
}

impl Generator<'_> {
    fn message(&mut self, name: &str, depth: usize) -> Vec<u8> {
        let numbered = |label, kinds: &[&'static str]| {
            let fields = kinds.iter().zip(1..);
            Vec::from_iter(fields.map(|(kind, number)| Field {
                number,
                label,
                kind,
            }))
        };
        let fields = match name {
            "Any" => return self.any(depth),
            "Timestamp" | "Duration" => numbered(Label::Implicit, &["int64", "int32"]),
            "FieldMask" => numbered(Label::Expanded, &["string"]),
            "Struct" => numbered(Label::Map("string"), &["Value"]),
            "Value" => numbered(
                Label::Oneof,
                &[
                    "NullValue",
                    "double",
                    "string",
                    "bool",
                    "Struct",
                    "ListValue",
                ],
            ),
            "ListValue" => numbered(Label::Expanded, &["Value"]),
            "Empty" => Vec::new(),
            "StringValue" => numbered(Label::Implicit, &["string"]),
            "DoubleValue" => numbered(Label::Implicit, &["double"]),
            "Int64Value" => numbered(Label::Implicit, &["int64"]),
            _ => self.messages[name[1..].parse::<usize>().unwrap()].clone(),
        };
        let oneof = fields.iter().filter(|field| field.label == Label::Oneof);
        let chosen = self.choices.pick(&Vec::from_iter(
            [0].into_iter().chain(oneof.map(|field| field.number)),
        ));
        let is_set = |field: &&Field| match field.label {
            Label::Required => true,
            Label::Oneof => field.number == chosen && depth < 6,
            _ => depth < 6,
        };
        let set = fields.iter().filter(is_set);
        set.flat_map(|&field| self.field(field, depth + 1))
            .collect()
    }

    fn field(
        &mut self,
        Field {
            number,
            label,
            kind,
        }: Field,
        depth: usize,
    ) -> Vec<u8> {
        let has_default = wire_type(kind) != 2 || SCALARS.contains(&kind);
        let count = match label {
            Label::Required | Label::Oneof => 1,
            Label::Implicit if has_default => 1,
            Label::Implicit | Label::Optional | Label::Group => self.choices.pick(&[0, 1, 1]),
            Label::Expanded | Label::Packed | Label::Map(_) => self.choices.below(3),
        };
        let mut values = Vec::from_iter((0..count).map(|_| self.value(kind, depth)));
        let mut keys = Vec::new();
        if label == Label::Packed && count > 0 {
            return tagged(number, "bytes", &values.concat());
        }
        if label == Label::Implicit && has_default {
            let default = vec![0; [1, 8, 0, 0, 0, 4][wire_type(kind)]];
            values.retain(|value| *value != default);
        }
        let write = |value: &Vec<u8>| match label {
            Label::Group => [
                varint(number * 8 + 3),
                tagged(1, kind, value),
                varint(number * 8 + 4),
            ]
            .concat(),
            Label::Map(key_kind) => {
                let key = tagged(1, key_kind, &self.value(key_kind, depth));
                if keys.contains(&key) {
                    return Vec::new();
                }
                keys.push(key.clone());
                tagged(number, "bytes", &[key, tagged(2, kind, value)].concat())
            }
            _ => tagged(number, kind, value),
        };
        values.iter().flat_map(write).collect()
    }

    fn value(&mut self, kind: &str, depth: usize) -> Vec<u8> {
        let choices = &mut *self.choices;
        match kind {
            "int32" | "E" | "NullValue" => varint(i64::from(choices.int32()).cast_unsigned()),
            "uint32" => varint(choices.int32().cast_unsigned().into()),
            "int64" | "uint64" => varint(choices.integer().cast_unsigned()),
            "sint32" => zigzag(choices.int32().into()),
            "sint64" => zigzag(choices.integer()),
            "fixed32" | "sfixed32" => choices.int32().to_le_bytes().into(),
            "fixed64" | "sfixed64" => choices.integer().to_le_bytes().into(),
            "bool" => vec![choices.pick(&[0, 1])],
            "float" => choices.float().into(),
            "double" => choices.double().into(),
            "string" | "bytes" => choices.pick(&TEXTS).into(),
            message => self.message(message, depth),
        }
    }

    fn any(&mut self, depth: usize) -> Vec<u8> {
        let pool = self.choices.pick(&[&MESSAGES[..], &WELL_KNOWN[..11]]);
        let name = self.choices.pick(pool);
        let url = format!("type.googleapis.com/{}", full_name(name)).into_bytes();
        let (url, payload) = match self.choices.below(if depth < 6 { 5 } else { 3 }) {
            0 => (
                self.choices.pick(&TEXTS).into(),
                self.choices.pick(&TEXTS).into(),
            ),
            1 => (b"example.com/other.Type".into(), vec![8, 7]),
            2 => (url, vec![0xff]),
            _ => (url, self.message(name, depth + 1)),
        };
        let set = [(1, url), (2, payload)]
            .into_iter()
            .filter(|(_, value)| !value.is_empty());
        set.flat_map(|(number, value)| tagged(number, "bytes", &value))
            .collect()
    }
}

fn wire_type(kind: &str) -> usize {
    match kind {
        "int32" | "int64" | "uint32" | "uint64" | "sint32" | "sint64" | "bool" | "E"
        | "NullValue" => 0,
        "fixed64" | "sfixed64" | "double" => 1,
        "fixed32" | "sfixed32" | "float" => 5,
        _ => 2,
    }
}

fn tagged(number: u64, kind: &str, value: &[u8]) -> Vec<u8> {
    let mut bytes = varint(number * 8 + wire_type(kind) as u64);
    if wire_type(kind) == 2 {
        bytes.extend(varint(value.len() as u64));
    }
    [&bytes, value].concat()
}
