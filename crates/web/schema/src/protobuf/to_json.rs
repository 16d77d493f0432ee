//! Prints Protobuf's wire format in its JSON mapping. A value that the mapping cannot show gets a
//! form that `from_json` reads too.

use std::borrow::Cow;
use std::collections::BTreeMap;

use indexmap::IndexMap;
use prost::encoding::WireType;
use prost_reflect::Kind;

use super::messages::{Content, Field, Message, Messages, Shape};
use super::validate::validate;
use super::well_known::{Form, STRUCT_KEY, Seconds, VALUE_KEY, format_mask};
use super::{scalar, wire};
use crate::error::{PayloadResult, too_large};
use crate::input::{Input, Utf8};
use crate::json::{BYTES_KEY, TYPE_KEY};
use crate::limits::StepLimit;
use crate::output::Output;

/// The work of one conversion. Each field that a message declares is a step, and so are four of its
/// bytes, which the messages around it have read too.
const STEPS_MAX: usize = 1 << 26;
/// The steps for an [`Entry`]. This bounds the memory of the entries.
const ENTRY_STEPS: usize = 64;

pub(super) fn to_json(
    messages: &Messages,
    message: &Message,
    payload: &[u8],
) -> PayloadResult<String> {
    validate(messages, message, payload, 1, Utf8::Optional)?;
    let mut printer = Printer {
        messages,
        output: Output::default(),
        budget: StepLimit(STEPS_MAX),
    };
    if messages.is_first(message) {
        printer.message(message, payload, 1)?;
        // The `@type` of an `Any`, or such a key of a `Struct`, must not be taken for the message's.
        let has_type_key = |text| memchr::memmem::find(text, TYPE_KEY.as_bytes()).is_some();
        if message.form == Form::Plain || !has_type_key(&printer.output.0) {
            return printer.output.finish();
        }
        printer.output.0.clear();
    }
    let name = message.descriptor.full_name();
    printer.output.open_typed(name.as_bytes())?;
    printer.embedded(message, payload, 1)?;
    printer.output.finish()
}

struct Printer<'m> {
    messages: &'m Messages,
    output: Output,
    budget: StepLimit,
}

/// One occurrence of a known field.
struct Entry<'a> {
    field: &'a Field,
    wire_type: WireType,
    value: &'a [u8],
}

/// The values of a map by their keys, in the order of the payload.
type Pairs<'a> = IndexMap<Cow<'a, str>, Cow<'a, [u8]>>;

impl<'m> Printer<'m> {
    fn message(&mut self, message: &Message, bytes: &[u8], depth: usize) -> PayloadResult {
        let entries = self.scan(message, bytes)?;
        let seconds = || {
            let bits = |number| wire::bits(WireType::Varint, last(&entries, number));
            Seconds {
                whole: bits(1).cast_signed(),
                nanos: scalar::int32(bits(2)),
            }
        };
        let text = match message.form {
            Form::Plain | Form::Empty => None,
            Form::Timestamp => seconds().format_timestamp(),
            Form::Duration => seconds().format_duration(),
            Form::FieldMask => {
                let paths = occurrences(&entries, 1).iter().map(|entry| entry.value);
                format_mask(&Vec::from_iter(paths))
            }
            Form::Wrapper => return self.field(&message.fields[0], &entries, depth),
            Form::Struct => return self.structure(message, &entries, depth),
            Form::Value => return self.dynamic_value(message, &entries, depth),
            Form::Any => return self.any(last(&entries, 1), last(&entries, 2), depth),
        };
        if let Some(text) = text {
            return self.output.print(&text);
        }
        self.output.push(b'{');
        self.members(message, &entries, depth)
    }

    /// Returns the entries of a message, sorted by field number, without those that a later field
    /// of the same oneof replaces.
    fn scan<'a>(&mut self, message: &'a Message, bytes: &'a [u8]) -> PayloadResult<Vec<Entry<'a>>> {
        self.spend(message.fields.len() + bytes.len() / 4)?;
        let mut input = Input(bytes);
        let mut entries = Vec::new();
        // For each oneof, its current field and the position from which that has been current.
        let mut current = BTreeMap::new();
        while !input.0.is_empty() {
            let (number, wire_type) = wire::tag(&mut input)?;
            let value = wire::take(wire_type, &mut input)?;
            let Some(field) = message.field(number) else {
                continue;
            };
            if let Some(oneof) = field.oneof
                && current.get(&oneof).is_none_or(|&(set, _)| set != number)
            {
                current.insert(oneof, (number, entries.len()));
            }
            self.spend(ENTRY_STEPS)?;
            entries.push(Entry {
                field,
                wire_type,
                value,
            });
        }
        let mut position = 0;
        entries.retain(|entry| {
            position += 1;
            let oneof = entry.field.oneof;
            oneof.is_none_or(|oneof| position > current[&oneof].1)
        });
        entries.sort_by_key(|entry| entry.field.number);
        Ok(entries)
    }

    /// Prints the fields into an open object, and closes it.
    fn members(&mut self, message: &Message, entries: &[Entry<'_>], depth: usize) -> PayloadResult {
        for field in &message.fields {
            let is_always_shown = field.shape != Shape::Explicit && !field.is_extension();
            if is_always_shown || !occurrences(entries, field.number).is_empty() {
                self.output.key(&field.name)?;
                self.field(field, entries, depth)?;
                self.output.push(b',');
            }
        }
        self.output.close(b'}')
    }

    /// Prints a message into an object that has its `@type`, and closes that.
    fn embedded(&mut self, message: &Message, bytes: &[u8], depth: usize) -> PayloadResult {
        if message.form == Form::Plain {
            let entries = self.scan(message, bytes)?;
            return self.members(message, &entries, depth);
        }
        self.output.key("value")?;
        self.message(message, bytes, depth)?;
        self.output.close(b'}')
    }

    fn field(&mut self, field: &Field, entries: &[Entry<'_>], depth: usize) -> PayloadResult {
        if !field.is_repeated() {
            return self.value(field, &merged(field, entries), depth);
        }
        // A map that an object cannot show is printed as the list of its entries.
        if let Some((values, pairs)) = self.pairs(field, entries)? {
            return self.map(values, &pairs, depth);
        }
        self.output.push(b'[');
        for entry in occurrences(entries, field.number) {
            if entry.wire_type == field.wire_type {
                self.value(field, entry.value, depth)?;
                self.output.push(b',');
                continue;
            }
            let mut packed = Input(entry.value);
            while !packed.0.is_empty() {
                self.value(field, wire::take(field.wire_type, &mut packed)?, depth)?;
                self.output.push(b',');
            }
        }
        self.output.close(b']')
    }

    fn value(&mut self, field: &Field, value: &[u8], depth: usize) -> PayloadResult {
        match (field.content, &field.kind) {
            (Content::Message(id), _) => self.message(&self.messages.table[id], value, depth + 1),
            (_, Kind::String) => self.output.text(value),
            (_, Kind::Bytes) => self.output.base64(value),
            (_, kind) => scalar::print(kind, wire::bits(field.wire_type, value), &mut self.output),
        }
    }

    /// Returns the field of a map's values, and the last value of each key. `None` if `field` is no
    /// map, has a key that is not text, or lacks a value that has required fields.
    fn pairs<'a>(
        &mut self,
        field: &Field,
        entries: &[Entry<'a>],
    ) -> PayloadResult<Option<(&'m Field, Pairs<'a>)>>
    where
        'm: 'a,
    {
        let Some((pair, [keys, values])) = self.messages.map_entry(field) else {
            return Ok(None);
        };
        let mut pairs = Pairs::new();
        for entry in occurrences(entries, field.number) {
            let parts = self.scan(pair, entry.value)?;
            let key = match (&keys.kind, last(&parts, keys.number)) {
                (Kind::String, key) if let Ok(text) = str::from_utf8(key) => text.into(),
                (Kind::String, _) => return Ok(None),
                (kind, key) => {
                    let mut text = Output::default();
                    scalar::print(kind, wire::bits(keys.wire_type, key), &mut text)?;
                    text.finish()?.into()
                }
            };
            if let Content::Message(id) = values.content
                && self.messages.table[id].required_count > 0
                && occurrences(&parts, values.number).is_empty()
            {
                return Ok(None);
            }
            pairs.insert(key, merged(values, &parts));
        }
        Ok(Some((values, pairs)))
    }

    fn map(&mut self, values: &Field, pairs: &Pairs<'_>, depth: usize) -> PayloadResult {
        self.output.push(b'{');
        for (key, value) in pairs {
            self.output.key(key)?;
            self.value(values, value, depth + 1)?;
            self.output.push(b',');
        }
        self.output.close(b'}')
    }

    fn structure(
        &mut self,
        message: &Message,
        entries: &[Entry<'_>],
        depth: usize,
    ) -> PayloadResult {
        let looks_escaped = |pairs: &Pairs<'_>| {
            pairs.len() == 1 && (pairs.contains_key(STRUCT_KEY) || pairs.contains_key(VALUE_KEY))
        };
        match self.pairs(&message.fields[0], entries)? {
            Some((values, pairs)) if !looks_escaped(&pairs) => self.map(values, &pairs, depth),
            _ => self.escaped(STRUCT_KEY, message, entries, depth),
        }
    }

    fn dynamic_value(
        &mut self,
        message: &Message,
        entries: &[Entry<'_>],
        depth: usize,
    ) -> PayloadResult {
        let is_json = |entry: &&Entry<'_>| match entry.field.kind {
            Kind::Enum(_) => wire::bits(entry.wire_type, entry.value) == 0,
            Kind::Double => f64::from_bits(wire::bits(entry.wire_type, entry.value)).is_finite(),
            Kind::String => str::from_utf8(entry.value).is_ok(),
            _ => true,
        };
        match entries.last().filter(is_json) {
            Some(entry) => self.field(entry.field, entries, depth),
            None => self.escaped(VALUE_KEY, message, entries, depth),
        }
    }

    fn escaped(
        &mut self,
        key: &str,
        message: &Message,
        entries: &[Entry<'_>],
        depth: usize,
    ) -> PayloadResult {
        self.output.push(b'{');
        self.output.key(key)?;
        self.output.push(b'{');
        self.members(message, entries, depth)?;
        self.output.close(b'}')
    }

    /// Prints an `Any`. Its payload stays bytes if its type is unknown, or it is not valid.
    fn any(&mut self, url: &[u8], payload: &[u8], depth: usize) -> PayloadResult {
        if url.is_empty() && payload.is_empty() {
            self.output.push(b'{');
            return self.output.close(b'}');
        }
        self.output.open_typed(url)?;
        let messages = self.messages;
        if let Some(message) = str::from_utf8(url)
            .ok()
            .and_then(|url| messages.of_url(url))
            && validate(messages, message, payload, depth + 1, Utf8::Optional).is_ok()
        {
            return self.embedded(message, payload, depth + 1);
        }
        self.output.key(BYTES_KEY)?;
        self.output.base64(payload)?;
        self.output.close(b'}')
    }

    fn spend(&mut self, steps: usize) -> PayloadResult {
        self.budget.spend(steps).then_some(()).ok_or_else(too_large)
    }
}

fn occurrences<'e, 'a>(entries: &'e [Entry<'a>], number: usize) -> &'e [Entry<'a>] {
    let rest = &entries[entries.partition_point(|entry| entry.field.number < number)..];
    &rest[..rest.partition_point(|entry| entry.field.number == number)]
}

/// The value of a singular scalar. It is empty if the field is absent, which reads as its default.
fn last<'a>(entries: &[Entry<'a>], number: usize) -> &'a [u8] {
    let found = occurrences(entries, number).last();
    found.map_or(&[], |entry| entry.value)
}

/// The value of a singular field. The occurrences of a message are merged by concatenation.
fn merged<'a>(field: &Field, entries: &[Entry<'a>]) -> Cow<'a, [u8]> {
    match (field.content, occurrences(entries, field.number)) {
        (Content::Message(_), parts @ [_, _, ..]) => {
            parts.iter().flat_map(|part| part.value).copied().collect()
        }
        _ => last(entries, field.number).into(),
    }
}
