//! Converts Protobuf's JSON mapping to the wire format, as Google's libraries write it: fields in
//! the order of their numbers, and every map entry with its key and its value. Map entries keep the
//! order of the text.

use std::collections::{BTreeMap, BTreeSet};

use prost::encoding::WireType;
use prost_reflect::Kind;

use super::messages::{Content, Field, Message, Messages, Shape, put_indexes, type_name};
use super::validate::validate;
use super::well_known::{Form, STRUCT_KEY, Seconds, VALUE_KEY, is_null_value, parse_mask};
use super::{scalar, wire};
use crate::error::{PayloadResult, mismatch, too_deep};
use crate::input::Utf8;
use crate::json::{BYTES_KEY, Json, Object, TYPE_KEY};
use crate::limits::DEPTH_MAX;
use crate::time::Notation;

/// Writes the message indexes and the payload. The message is the one that `@type` or `name` names,
/// or else the schema's first.
pub(super) fn from_json(
    messages: &Messages,
    json: &Json,
    name: Option<&str>,
    out: &mut Vec<u8>,
) -> PayloadResult {
    let default = messages.declared(name)?;
    let typed = match json.member(TYPE_KEY) {
        None => None,
        Some(label) => match label.as_str().map(|label| messages.declared(Some(label))) {
            Some(Ok(message)) => Some(message),
            // In an `Any` or a `Struct`, this member is data.
            _ if default.form != Form::Plain => None,
            Some(Err(error)) => return Err(error.within(TYPE_KEY)),
            None => return Err(label.expected("a message name").within(TYPE_KEY)),
        },
    };
    let message = typed.unwrap_or(default);
    if name.is_some() && message.descriptor != default.descriptor {
        let [found, wanted] = [message, default].map(|each| each.descriptor.full_name());
        let reason = format!("the value is a {found}, but the message {wanted} was requested");
        return Err(mismatch(reason).within(TYPE_KEY));
    }
    put_indexes(&message.descriptor, out);
    let start = out.len();
    let mut encoder = Encoder { messages, out };
    match (typed, json) {
        (Some(_), Json::Object(object)) => encoder.embedded(message, object, 1)?,
        _ => encoder.message(message, json, 1)?,
    }
    validate(messages, message, &out[start..], 1, Utf8::Optional)
}

struct Encoder<'a> {
    messages: &'a Messages,
    out: &'a mut Vec<u8>,
}

impl Encoder<'_> {
    fn message(&mut self, message: &Message, json: &Json, depth: usize) -> PayloadResult {
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let such_as = |example: &str| {
            let name = message.descriptor.full_name();
            mismatch(format!("expected a {name} such as {example}"))
        };
        match (message.form, json) {
            (Form::Timestamp, Json::String(text)) => Seconds::parse_timestamp(text)
                .map(|seconds| self.seconds(&seconds))
                .ok_or_else(|| such_as(Notation::Instant.example())),
            (Form::Duration, Json::String(text)) => Seconds::parse_duration(text)
                .map(|seconds| self.seconds(&seconds))
                .ok_or_else(|| such_as("1.5s")),
            (Form::FieldMask, Json::String(text)) => {
                let paths = parse_mask(text).ok_or_else(|| such_as("user.displayName,photo"))?;
                let paths = Json::Array(paths.into_iter().map(Json::String).collect());
                self.field(&message.fields[0], &paths, depth)
            }
            (Form::Struct, _) if let Some((STRUCT_KEY, Json::Object(own))) = json.sole_member() => {
                self.members(message, own.iter(), depth)
            }
            (Form::Value, _) if let Some((VALUE_KEY, Json::Object(own))) = json.sole_member() => {
                self.members(message, own.iter(), depth)
            }
            (Form::Wrapper, _) | (Form::Struct, Json::Object(_)) => {
                self.field(&message.fields[0], json, depth)
            }
            (Form::Value, _) => {
                let position = match json {
                    Json::Null => 0,
                    Json::Number(_) => 1,
                    Json::String(_) => 2,
                    Json::Bool(_) => 3,
                    Json::Object(_) => 4,
                    Json::Array(_) => 5,
                };
                self.field(&message.fields[position], json, depth)
            }
            (Form::Any, Json::Object(object)) => self.any(message, object, depth),
            (_, Json::Object(object)) => self.members(message, object.iter(), depth),
            _ => Err(json.expected(message.descriptor.full_name())),
        }
    }

    /// Writes the message of an object that also has its `@type`.
    fn embedded(&mut self, message: &Message, object: &Object, depth: usize) -> PayloadResult {
        if message.form == Form::Plain {
            let members = object.iter().filter(|(key, _)| *key != TYPE_KEY);
            return self.members(message, members, depth);
        }
        let value = object.get("value").filter(|_| object.len() == 2);
        let value = value.ok_or_else(|| mismatch("expected only \"@type\" and \"value\""))?;
        let result = self.message(message, value, depth);
        result.map_err(|error| error.within("value"))
    }

    fn members<'j>(
        &mut self,
        message: &Message,
        members: impl Iterator<Item = (&'j String, &'j Json)>,
        depth: usize,
    ) -> PayloadResult {
        let mut given = BTreeMap::new();
        let mut oneofs = BTreeMap::new();
        for (key, json) in members {
            let refuse = |reason: &str| Err(mismatch(reason).within(key));
            let Some(field) = message.field_of_key(key) else {
                return refuse("the schema has no such field");
            };
            if matches!(json, Json::Null) && !self.holds_null(field) {
                continue;
            }
            if let Some((other, ..)) = given.insert(field.number, (key, field, json)) {
                return refuse(&format!("{other} is the same field"));
            }
            if let Some(other) = field.oneof.and_then(|oneof| oneofs.insert(oneof, key)) {
                return refuse(&format!("{other} is in the same oneof"));
            }
        }
        given.into_values().try_for_each(|(key, field, json)| {
            self.field(field, json, depth)
                .map_err(|error| error.within(key))
        })
    }

    /// Whether `null` is a value of the field. Otherwise it stands for an absent field.
    fn holds_null(&self, field: &Field) -> bool {
        match field.content {
            _ if field.is_repeated() => false,
            Content::Message(id) => self.messages.table[id].form == Form::Value,
            Content::Opaque | Content::Text => is_null_value(&field.kind),
        }
    }

    fn field(&mut self, field: &Field, json: &Json, depth: usize) -> PayloadResult {
        match (field.shape, json) {
            (Shape::Explicit | Shape::Implicit, _) => self.tagged(field, json, depth),
            (Shape::Packed, Json::Array(items)) if !items.is_empty() => {
                wire::put_tag(field.number, WireType::LengthDelimited, self.out);
                let start = self.out.len();
                each_item(items, |item| self.value(field, item, depth))?;
                wire::prefix_length(start, self.out);
                Ok(())
            }
            (_, Json::Array(items)) => each_item(items, |item| self.tagged(field, item, depth)),
            (_, Json::Object(object)) if let Some((_, pair)) = self.messages.map_entry(field) => {
                self.map(field, pair, object, depth)
            }
            (Shape::Map, _) => Err(json.expected("an object")),
            _ => Err(json.expected("an array")),
        }
    }

    fn map(
        &mut self,
        field: &Field,
        [keys, values]: &[Field; 2],
        object: &Object,
        depth: usize,
    ) -> PayloadResult {
        let mut seen = BTreeSet::new();
        for (text, json) in object {
            let key = match (&keys.kind, text.parse()) {
                (Kind::Bool, Ok(key)) => Json::Bool(key),
                _ => text.as_str().into(),
            };
            let result = self.framed(field, |encoder| {
                let start = encoder.out.len();
                encoder.tagged(keys, &key, depth + 1)?;
                // Different texts may be the same number, such as 1 and 01.
                if keys.kind != Kind::String && !seen.insert(encoder.out[start..].to_vec()) {
                    return Err(mismatch("the key is repeated"));
                }
                encoder.tagged(values, json, depth + 1)
            });
            result.map_err(|error| error.within(text))?;
        }
        Ok(())
    }

    fn any(&mut self, any: &Message, object: &Object, depth: usize) -> PayloadResult {
        let url = match object.get(TYPE_KEY) {
            None if object.is_empty() => return Ok(()),
            None => return Err(mismatch("an Any needs \"@type\"")),
            Some(url) => url,
        };
        self.tagged(&any.fields[0], url, depth)?;
        if let (2, Some(bytes)) = (object.len(), object.get(BYTES_KEY)) {
            return self.tagged(&any.fields[1], bytes, depth);
        }
        let messages = self.messages;
        let Some(message) = url.as_str().and_then(|url| messages.of_url(url)) else {
            return Err(mismatch(format!(
                "the schema does not define {url}, so give the message as \"{BYTES_KEY}\""
            )));
        };
        self.framed(&any.fields[1], |encoder| {
            let start = encoder.out.len();
            encoder.embedded(message, object, depth + 1)?;
            validate(
                messages,
                message,
                &encoder.out[start..],
                depth + 1,
                Utf8::Optional,
            )
        })
    }

    fn seconds(&mut self, seconds: &Seconds) {
        for (number, value) in [(1, seconds.whole), (2, seconds.nanos.into())] {
            if value != 0 {
                wire::put_tag(number, WireType::Varint, self.out);
                wire::put_bits(WireType::Varint, value.cast_unsigned(), self.out);
            }
        }
    }

    fn tagged(&mut self, field: &Field, json: &Json, depth: usize) -> PayloadResult {
        self.framed(field, |encoder| encoder.value(field, json, depth))
    }

    /// Writes a value with its tag, and its length or end tag. A field without presence is left out
    /// if all its bits are zero, which those of -0.0 are not.
    fn framed(
        &mut self,
        field: &Field,
        write: impl FnOnce(&mut Self) -> PayloadResult,
    ) -> PayloadResult {
        let before = self.out.len();
        wire::put_tag(field.number, field.wire_type, self.out);
        let start = self.out.len();
        write(self)?;
        match field.wire_type {
            WireType::LengthDelimited => wire::prefix_length(start, self.out),
            WireType::StartGroup => wire::put_tag(field.number, WireType::EndGroup, self.out),
            _ => {}
        }
        if field.shape == Shape::Implicit && self.out[start..].iter().all(|&byte| byte == 0) {
            self.out.truncate(before);
        }
        Ok(())
    }

    fn value(&mut self, field: &Field, json: &Json, depth: usize) -> PayloadResult {
        match (field.content, &field.kind, json) {
            (Content::Message(id), ..) => {
                self.message(&self.messages.table[id], json, depth + 1)?
            }
            (_, Kind::String, Json::String(text)) => self.out.extend_from_slice(text.as_bytes()),
            (_, Kind::String, _) => match json.escaped_bytes() {
                Some(bytes) => self.out.extend(bytes?),
                None => return Err(json.expected(type_name(&field.kind))),
            },
            (_, Kind::Bytes, _) => self.out.extend(json.base64()?),
            (_, kind, _) => wire::put_bits(field.wire_type, scalar::parse(kind, json)?, self.out),
        }
        Ok(())
    }
}

fn each_item(items: &[Json], mut write: impl FnMut(&Json) -> PayloadResult) -> PayloadResult {
    let mut items = items.iter().enumerate();
    items.try_for_each(|(index, item)| {
        write(item).map_err(|error| error.within(format!("[{index}]")))
    })
}
