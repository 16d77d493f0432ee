//! The messages of `descriptor.proto` that describe a file. They are defined here because prost's
//! versions predate Protobuf editions.

use prost::DecodeError;
use prost::bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType};
use prost_reflect::UnknownField;
pub(super) use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use crate::error::SchemaError;

pub(super) const EDITION_2023: i32 = 1000;
pub(super) const EDITION_2024: i32 = 1001;
pub(super) const VISIBILITY_LOCAL: i32 = 1;
pub(super) const VISIBILITY_EXPORT: i32 = 2;
pub(super) const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
    Edition2023,
    Edition2024,
}

#[derive(Clone, prost::Message)]
pub(super) struct File {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) package: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) imports: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    pub(super) messages: Vec<Message>,
    #[prost(message, repeated, tag = "5")]
    pub(super) enums: Vec<Enum>,
    #[prost(message, repeated, tag = "6")]
    pub(super) services: Vec<Service>,
    #[prost(message, repeated, tag = "7")]
    pub(super) extensions: Vec<Field>,
    #[prost(message, optional, tag = "8")]
    pub(super) options: Option<Options>,
    /// The public imports, as indexes into `imports`.
    #[prost(uint32, repeated, packed = "false", tag = "10")]
    pub(super) public_imports: Vec<u32>,
    #[prost(uint32, repeated, packed = "false", tag = "11")]
    pub(super) weak_imports: Vec<u32>,
    #[prost(string, tag = "12")]
    pub(super) syntax: String,
    #[prost(int32, tag = "14")]
    pub(super) edition: i32,
    #[prost(string, repeated, tag = "15")]
    pub(super) option_imports: Vec<String>,
}

#[derive(Clone, prost::Message)]
pub(super) struct Message {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) fields: Vec<Field>,
    #[prost(message, repeated, tag = "3")]
    pub(super) messages: Vec<Message>,
    #[prost(message, repeated, tag = "4")]
    pub(super) enums: Vec<Enum>,
    #[prost(message, repeated, tag = "5")]
    pub(super) extension_ranges: Vec<Range>,
    #[prost(message, repeated, tag = "6")]
    pub(super) extensions: Vec<Field>,
    #[prost(message, optional, tag = "7")]
    pub(super) options: Option<Options>,
    #[prost(message, repeated, tag = "8")]
    pub(super) oneofs: Vec<Oneof>,
    #[prost(message, repeated, tag = "9")]
    pub(super) reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "10")]
    pub(super) reserved_names: Vec<String>,
    #[prost(int32, tag = "11")]
    pub(super) visibility: i32,
}

/// A range of reserved or extension numbers. The end is inclusive in an enum, and exclusive in a
/// message.
#[derive(Clone, prost::Message)]
pub(super) struct Range {
    #[prost(int32, required, tag = "1")]
    pub(super) start: i32,
    #[prost(int32, required, tag = "2")]
    pub(super) end: i32,
    #[prost(message, optional, tag = "3")]
    pub(super) options: Option<Options>,
}

#[derive(Clone, prost::Message)]
pub(super) struct Field {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) extendee: String,
    #[prost(int32, tag = "3")]
    pub(super) number: i32,
    #[prost(enumeration = "Label", optional, tag = "4")]
    pub(super) label: Option<i32>,
    #[prost(enumeration = "Type", optional, tag = "5")]
    pub(super) kind: Option<i32>,
    #[prost(string, tag = "6")]
    pub(super) type_name: String,
    #[prost(bytes = "vec", optional, tag = "7")]
    pub(super) default_value: Option<Vec<u8>>,
    #[prost(message, optional, tag = "8")]
    pub(super) options: Option<Options>,
    #[prost(uint32, optional, tag = "9")]
    pub(super) oneof: Option<u32>,
    #[prost(string, optional, tag = "10")]
    pub(super) json_name: Option<String>,
    #[prost(bool, tag = "17")]
    pub(super) proto3_optional: bool,
}

#[derive(Clone, prost::Message)]
pub(super) struct Oneof {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, optional, tag = "2")]
    pub(super) options: Option<Options>,
}

#[derive(Clone, prost::Message)]
pub(super) struct Enum {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) values: Vec<EnumValue>,
    #[prost(message, optional, tag = "3")]
    pub(super) options: Option<Options>,
    #[prost(message, repeated, tag = "4")]
    pub(super) reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "5")]
    pub(super) reserved_names: Vec<String>,
    #[prost(int32, tag = "6")]
    pub(super) visibility: i32,
}

#[derive(Clone, prost::Message)]
pub(super) struct EnumValue {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(int32, required, tag = "2")]
    pub(super) number: i32,
    #[prost(message, optional, tag = "3")]
    pub(super) options: Option<Options>,
}

#[derive(Clone, prost::Message)]
pub(super) struct Service {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) methods: Vec<Method>,
    #[prost(message, optional, tag = "3")]
    pub(super) options: Option<Options>,
}

#[derive(Clone, prost::Message)]
pub(super) struct Method {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) input: String,
    #[prost(string, tag = "3")]
    pub(super) output: String,
    #[prost(message, optional, tag = "4")]
    pub(super) options: Option<Options>,
    #[prost(bool, tag = "5")]
    pub(super) streams_input: bool,
    #[prost(bool, tag = "6")]
    pub(super) streams_output: bool,
}

/// An options message. It is kept in encoded form, because imported files may add extensions to it.
#[derive(Debug, Clone, Default)]
pub(super) struct Options {
    pub(super) encoded: Vec<u8>,
    /// The `name = value` texts of a `.proto` file, until they are encoded.
    pub(super) source: Vec<String>,
}

/// Anything that can have options.
pub(super) enum Element<'a> {
    File(&'a mut Option<Options>),
    Message(&'a mut Message),
    ExtensionRange(&'a mut Range),
    Field(&'a mut Field),
    Oneof(&'a mut Oneof),
    Enum(&'a mut Enum),
    EnumValue(&'a mut EnumValue),
    Service(&'a mut Service),
    Method(&'a mut Method),
}

/// A callback for [`File::walk`]. It gets the scope in which an element's names are looked up, and
/// the element.
type Visitor<'a> = dyn FnMut(&str, Element<'_>) -> Result<(), SchemaError> + 'a;

impl File {
    /// Returns the file's syntax or edition, or `None` if it is unknown.
    pub(super) fn known_syntax(&self) -> Option<Syntax> {
        match (self.syntax.as_str(), self.edition) {
            ("" | "proto2", _) => Some(Syntax::Proto2),
            ("proto3", _) => Some(Syntax::Proto3),
            ("editions", EDITION_2023) => Some(Syntax::Edition2023),
            ("editions", EDITION_2024) => Some(Syntax::Edition2024),
            _ => None,
        }
    }

    /// Visits each element before its children. An error is prefixed with the name of its element.
    pub(super) fn walk(&mut self, visitor: &mut Visitor<'_>) -> Result<(), SchemaError> {
        let scope = &self.package;
        visitor(scope, Element::File(&mut self.options))?;
        for message in &mut self.messages {
            message.walk(scope, visitor)?;
        }
        walk_enums(&mut self.enums, scope, visitor)?;
        for extension in &mut self.extensions {
            visit(scope, Element::Field(extension), visitor)?;
        }
        for service in &mut self.services {
            visit(scope, Element::Service(service), visitor)?;
            let scope = qualify(scope, &service.name);
            for method in &mut service.methods {
                visit(&scope, Element::Method(method), visitor)?;
            }
        }
        Ok(())
    }
}

impl Message {
    pub(super) fn is_map_entry(&self) -> bool {
        flag(&self.options, 7) == Some(true)
    }

    /// Returns the field number that the keyword `max` stands for in this message. It is higher
    /// with `message_set_wire_format`.
    pub(super) fn number_max(&self) -> i32 {
        match flag(&self.options, 1) {
            Some(true) => i32::MAX - 1,
            _ => FIELD_NUMBER_MAX,
        }
    }

    fn walk(&mut self, outer: &str, visitor: &mut Visitor<'_>) -> Result<(), SchemaError> {
        visit(outer, Element::Message(self), visitor)?;
        for range in &mut self.extension_ranges {
            visitor(outer, Element::ExtensionRange(range))?;
        }
        let scope = &qualify(outer, &self.name);
        for field in self.fields.iter_mut().chain(&mut self.extensions) {
            visit(scope, Element::Field(field), visitor)?;
        }
        for oneof in &mut self.oneofs {
            visit(scope, Element::Oneof(oneof), visitor)?;
        }
        for message in &mut self.messages {
            message.walk(scope, visitor)?;
        }
        walk_enums(&mut self.enums, scope, visitor)
    }
}

fn walk_enums(
    enums: &mut [Enum],
    scope: &str,
    visitor: &mut Visitor<'_>,
) -> Result<(), SchemaError> {
    for definition in enums {
        visit(scope, Element::Enum(definition), visitor)?;
        for value in &mut definition.values {
            visit(scope, Element::EnumValue(value), visitor)?;
        }
    }
    Ok(())
}

fn visit(scope: &str, element: Element<'_>, visitor: &mut Visitor<'_>) -> Result<(), SchemaError> {
    let name = element.name().unwrap_or_default().to_owned();
    visitor(scope, element).map_err(|error| error.within(qualify(scope, &name)))
}

impl<'a> Element<'a> {
    pub(super) fn name(&self) -> Option<&str> {
        Some(match self {
            Self::File(_) | Self::ExtensionRange(_) => return None,
            Self::Message(each) => &each.name,
            Self::Field(each) => &each.name,
            Self::Oneof(each) => &each.name,
            Self::Enum(each) => &each.name,
            Self::EnumValue(each) => &each.name,
            Self::Service(each) => &each.name,
            Self::Method(each) => &each.name,
        })
    }

    /// Returns the element's options, and the name of their message type without the suffix
    /// `Options`, such as `Field`.
    pub(super) fn into_options(self) -> (&'a mut Option<Options>, &'static str) {
        match self {
            Self::File(options) => (options, "File"),
            Self::Message(each) => (&mut each.options, "Message"),
            Self::ExtensionRange(each) => (&mut each.options, "ExtensionRange"),
            Self::Field(each) => (&mut each.options, "Field"),
            Self::Oneof(each) => (&mut each.options, "Oneof"),
            Self::Enum(each) => (&mut each.options, "Enum"),
            Self::EnumValue(each) => (&mut each.options, "EnumValue"),
            Self::Service(each) => (&mut each.options, "Service"),
            Self::Method(each) => (&mut each.options, "Method"),
        }
    }
}

impl Options {
    /// Returns the encoded values of the option whose field number is `number`.
    pub(super) fn values(&self, number: u32) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.encoded.as_slice();
        let fields = std::iter::from_fn(move || {
            let (number, wire_type) = prost::encoding::decode_key(&mut rest).ok()?;
            let value = rest;
            prost::encoding::skip_field(wire_type, number, &mut rest, DecodeContext::default())
                .ok()?;
            Some((number, &value[..value.len() - rest.len()]))
        });
        fields.filter_map(move |(found, value)| (found == number).then_some(value))
    }
}

pub(super) fn flag(options: &Option<Options>, number: u32) -> Option<bool> {
    let mut value = options.as_ref()?.values(number).last()?;
    Some(prost::encoding::decode_varint(&mut value).ok()? != 0)
}

impl prost::Message for Options {
    fn encode_raw(&self, out: &mut impl BufMut) {
        out.put_slice(&self.encoded);
    }

    fn merge_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        UnknownField::decode_value(number, wire_type, input, context)?.encode(&mut self.encoded);
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        self.encoded.len()
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

pub(super) fn qualify(scope: &str, name: &str) -> String {
    match scope {
        "" => name.to_owned(),
        _ => format!("{scope}.{name}"),
    }
}

pub(super) fn keyword(kind: Type) -> String {
    kind.as_str_name()["TYPE_".len()..].to_ascii_lowercase()
}

/// The default JSON name of a field.
pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for mut word in words.map(str::chars) {
        camel.extend(word.next().map(|first| first.to_ascii_uppercase()));
        camel.extend(word);
    }
    camel
}
