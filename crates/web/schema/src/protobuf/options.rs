//! Encodes the options of a `.proto` file. Values in braces are in Protobuf's text format.

use std::collections::BTreeSet;

use prost::encoding::{self as wire, WireType};
use prost_reflect::{Cardinality, Kind, MessageDescriptor};

use super::symbols::{Symbol, Visible};
use super::tokens::{Tokens, is_identifier};
use crate::error::{SchemaError, ensure, invalid};
use crate::limits::{DEPTH_MAX, ELEMENTS_MAX, at_most};

type Result<T = ()> = std::result::Result<T, SchemaError>;

/// The maximum number of option values in a schema and its imports.
const VALUES_MAX: usize = 5 * ELEMENTS_MAX;

pub(super) struct Encoder<'a> {
    /// The symbols by which custom options are resolved. If `None`, custom options are skipped.
    pub(super) symbols: Option<&'a Visible<'a>>,
    pub(super) scope: &'a str,
    /// The number of option values that have been encoded so far.
    pub(super) values: &'a mut usize,
}

/// The field or extension that an option value is assigned to.
struct Slot {
    number: u32,
    kind: Kind,
    repeated: bool,
    group: bool,
}

impl Encoder<'_> {
    /// Encodes `name = value` texts as a `message`.
    pub(super) fn encode(
        &mut self,
        message: &MessageDescriptor,
        source: &[String],
    ) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        let mut assigned = BTreeSet::new();
        for text in source {
            let name = text.split('=').next().unwrap_or_default().trim();
            self.option(message, &mut Tokens::new(text)?, &mut assigned, &mut out)
                .map_err(|error| error.within(format_args!("option {name}")))?;
        }
        Ok(out)
    }

    fn option(
        &mut self,
        options: &MessageDescriptor,
        tokens: &mut Tokens<'_>,
        assigned: &mut BTreeSet<Vec<u32>>,
        out: &mut Vec<u8>,
    ) -> Result {
        let mut message = options.clone();
        let mut parents = Vec::new();
        let slot = loop {
            let slot = if tokens.eat("(")? {
                let Some(slot) = self.extension(&message, self.scope, tokens, ")")? else {
                    return Ok(());
                };
                slot
            } else {
                field(&message, tokens.identifier()?)?
            };
            if !tokens.eat(".")? {
                break slot;
            }
            let inner = slot.kind.as_message().filter(|_| !slot.repeated);
            message = inner
                .ok_or_else(|| invalid("only a single message has parts"))?
                .clone();
            parents.push(slot);
            self.count(parents.len())?;
        };
        let path = parents.iter().chain([&slot]).map(|slot| slot.number);
        ensure(
            slot.repeated || assigned.insert(path.collect()),
            "the option is already set",
        )?;
        tokens.expect("=")?;
        let mut encoded = Vec::new();
        self.values_of(&slot, tokens, parents.len(), false, &mut encoded)?;
        for parent in parents.iter().rev() {
            put_message(parent, &std::mem::take(&mut encoded), &mut encoded);
        }
        out.append(&mut encoded);
        Ok(())
    }

    /// Parses the name of an extension of `message`, followed by the closing bracket `close`.
    fn extension(
        &mut self,
        message: &MessageDescriptor,
        scope: &str,
        tokens: &mut Tokens<'_>,
        close: &str,
    ) -> Result<Option<Slot>> {
        let name = tokens.dotted_name()?;
        tokens.expect(close)?;
        let Some(symbols) = self.symbols else {
            return Ok(None);
        };
        // Inside `[...]`, also try the name as a full name: that is how it is printed, and the text
        // format has no leading dot to mark a full name.
        let (name, _) = symbols
            .resolve(scope, &name, &[Symbol::Extension])
            .or_else(|error| {
                let scope = if close == "]" { "" } else { scope };
                symbols
                    .resolve(scope, &name, &[Symbol::Extension])
                    .map_err(|_| error)
            })?;
        let found = message.parent_pool().get_extension_by_name(&name);
        let found = found.filter(|extension| extension.containing_message() == *message);
        let found = found
            .ok_or_else(|| invalid(format!("{name} does not extend {}", message.full_name())))?;
        Ok(Some(Slot {
            number: found.number(),
            kind: found.kind(),
            repeated: found.cardinality() == Cardinality::Repeated,
            group: found.is_group(),
        }))
    }

    /// Parses and encodes one value, or a list of values. Lists are also accepted outside braces,
    /// because Confluent's Java library prints them there.
    fn values_of(
        &mut self,
        slot: &Slot,
        tokens: &mut Tokens<'_>,
        depth: usize,
        in_braces: bool,
        out: &mut Vec<u8>,
    ) -> Result {
        if !slot.repeated || !tokens.eat("[")? {
            return self.value(slot, tokens, depth, in_braces, out);
        }
        let mut more = tokens.token != "]";
        while more {
            self.value(slot, tokens, depth, in_braces, out)?;
            more = tokens.eat(",")?;
        }
        tokens.expect("]")
    }

    /// Parses and encodes one value. With `in_braces`, Protobuf's text format applies, which has
    /// more spellings of booleans and enums.
    fn value(
        &mut self,
        slot: &Slot,
        tokens: &mut Tokens<'_>,
        depth: usize,
        in_braces: bool,
        out: &mut Vec<u8>,
    ) -> Result {
        self.count(depth)?;
        let number = slot.number;
        match &slot.kind {
            Kind::Double => wire::double::encode(number, &tokens.float()?, out),
            Kind::Float => wire::float::encode(number, &tokens.float()?, out),
            Kind::Int32 => wire::int32::encode(number, &tokens.integer()?, out),
            Kind::Int64 => wire::int64::encode(number, &tokens.integer()?, out),
            Kind::Uint32 => wire::uint32::encode(number, &tokens.integer()?, out),
            Kind::Uint64 => wire::uint64::encode(number, &tokens.integer()?, out),
            Kind::Sint32 => wire::sint32::encode(number, &tokens.integer()?, out),
            Kind::Sint64 => wire::sint64::encode(number, &tokens.integer()?, out),
            Kind::Fixed32 => wire::fixed32::encode(number, &tokens.integer()?, out),
            Kind::Fixed64 => wire::fixed64::encode(number, &tokens.integer()?, out),
            Kind::Sfixed32 => wire::sfixed32::encode(number, &tokens.integer()?, out),
            Kind::Sfixed64 => wire::sfixed64::encode(number, &tokens.integer()?, out),
            Kind::String => wire::string::encode(number, &tokens.string()?, out),
            Kind::Bytes => wire::bytes::encode(number, &tokens.bytes()?, out),
            Kind::Bool => {
                let value = match (tokens.token, in_braces) {
                    ("true", _) | ("True" | "t" | "1", true) => true,
                    ("false", _) | ("False" | "f" | "0", true) => false,
                    _ => return Err(tokens.expected("true or false")),
                };
                tokens.advance()?;
                wire::bool::encode(number, &value, out);
            }
            Kind::Enum(_) if in_braces && !is_identifier(tokens.token) => {
                wire::int32::encode(number, &tokens.integer()?, out);
            }
            Kind::Enum(values) => {
                let value = values.get_value_by_name(tokens.token);
                let value = value
                    .ok_or_else(|| tokens.expected(format_args!("a value of {}", values.name())))?;
                tokens.advance()?;
                wire::int32::encode(number, &value.number(), out);
            }
            Kind::Message(message) => {
                put_message(slot, &self.message(message, tokens, depth + 1)?, out)
            }
        }
        Ok(())
    }

    fn message(
        &mut self,
        message: &MessageDescriptor,
        tokens: &mut Tokens<'_>,
        depth: usize,
    ) -> Result<Vec<u8>> {
        let close = if tokens.eat("<")? {
            ">"
        } else {
            tokens.expect("{").map(|()| "}")?
        };
        let mut out = Vec::new();
        let mut assigned = BTreeSet::new();
        while !tokens.eat(close)? {
            self.count(depth)?;
            if !tokens.eat("[")? {
                let slot = field(message, tokens.identifier()?)?;
                self.assignment(&slot, tokens, depth, &mut assigned, &mut out)?;
            } else if message.full_name() == "google.protobuf.Any" {
                self.any(message, tokens, depth, &mut out)?;
            } else if let Some(slot) = self.extension(message, message.full_name(), tokens, "]")? {
                self.assignment(&slot, tokens, depth, &mut assigned, &mut out)?;
            } else {
                tokens.eat(":")?;
                tokens.skip_value()?;
            }
            if !tokens.eat(";")? {
                tokens.eat(",")?;
            }
        }
        Ok(out)
    }

    fn assignment(
        &mut self,
        slot: &Slot,
        tokens: &mut Tokens<'_>,
        depth: usize,
        assigned: &mut BTreeSet<u32>,
        out: &mut Vec<u8>,
    ) -> Result {
        ensure(
            slot.repeated || assigned.insert(slot.number),
            "a field is set twice",
        )?;
        if !tokens.eat(":")? && slot.kind.as_message().is_none() {
            return Err(tokens.expected("':'"));
        }
        self.values_of(slot, tokens, depth, true, out)
    }

    /// Parses and encodes the remainder of an `Any` value, whose syntax is
    /// `[type.googleapis.com/pkg.Name] { ... }`.
    fn any(
        &mut self,
        any: &MessageDescriptor,
        tokens: &mut Tokens<'_>,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result {
        let host = tokens.dotted_name()?;
        tokens.expect("/")?;
        let name = tokens.dotted_name()?;
        tokens.expect("]")?;
        tokens.eat(":")?;
        let message = any.parent_pool().get_message_by_name(&name);
        let message = message.ok_or_else(|| invalid(format!("{name} is not defined")))?;
        wire::string::encode(1, &format!("{host}/{name}"), out);
        wire::bytes::encode(2, &self.message(&message, tokens, depth + 1)?, out);
        Ok(())
    }

    fn count(&mut self, depth: usize) -> Result {
        *self.values += 1;
        at_most(*self.values, VALUES_MAX, "names and values in options")?;
        at_most(depth, DEPTH_MAX, "levels of nesting in an option")
    }
}

/// Looks up a field by name. A group can also be named by its message type.
fn field(message: &MessageDescriptor, name: &str) -> Result<Slot> {
    let group = || {
        message
            .get_field_by_name(&name.to_ascii_lowercase())
            .filter(|field| field.is_group())
    };
    let found = message.get_field_by_name(name).or_else(group);
    let found = found.filter(|field| field.name() != "uninterpreted_option");
    let found =
        found.ok_or_else(|| invalid(format!("{} has no field {name}", message.full_name())))?;
    Ok(Slot {
        number: found.number(),
        kind: found.kind(),
        repeated: found.cardinality() == Cardinality::Repeated,
        group: found.is_group(),
    })
}

fn put_message(slot: &Slot, encoded: &[u8], out: &mut Vec<u8>) {
    if slot.group {
        wire::encode_key(slot.number, WireType::StartGroup, out);
        out.extend_from_slice(encoded);
        wire::encode_key(slot.number, WireType::EndGroup, out);
    } else {
        wire::encode_key(slot.number, WireType::LengthDelimited, out);
        wire::encode_varint(encoded.len() as u64, out);
        out.extend_from_slice(encoded);
    }
}
