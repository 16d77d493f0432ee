//! The messages of a Protobuf schema as a flat table, and the message indexes that select one.

use std::collections::{BTreeMap, BTreeSet};

use prost::encoding::WireType;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::compile::Compiled;
use super::well_known::Form;
use crate::error::{PayloadResult, SchemaError, mismatch};
use crate::framing::Frame;
use crate::input::{Input, put_size, put_zigzag};
use crate::limits::at_most;

/// Validation tracks required fields in a bit set of this size, on the stack.
pub(super) const REQUIRED_FIELDS_MAX: usize = 512;

type MessageId = usize;

#[derive(Debug)]
pub(super) struct Messages {
    pub(super) table: Vec<Message>,
    top_level: Vec<MessageId>,
    ids: BTreeMap<String, MessageId>,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) descriptor: MessageDescriptor,
    /// Fields and extensions, sorted by number.
    pub(super) fields: Vec<Field>,
    pub(super) required_count: usize,
    pub(super) form: Form,
    is_map_entry: bool,
    nested: Vec<MessageId>,
}

#[derive(Debug)]
pub(super) struct Field {
    /// The key in JSON: a field's name, or an extension's full name in brackets.
    pub(super) name: Box<str>,
    pub(super) kind: Kind,
    pub(super) shape: Shape,
    pub(super) number: usize,
    pub(super) wire_type: WireType,
    pub(super) content: Content,
    /// Whether the field is a repeated number, which may be packed or not.
    pub(super) packable: bool,
    /// The field's index among the message's required fields, or `None` if it is not required.
    pub(super) required: Option<usize>,
    /// The index of the field's oneof.
    pub(super) oneof: Option<i32>,
}

/// How many values a field has, and how they are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// One value. The default is not written.
    Implicit,
    /// One value or none.
    Explicit,
    List,
    Packed,
    Map,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    Opaque,
    Text,
    Message(MessageId),
}

impl Messages {
    pub(super) fn new(compiled: &Compiled) -> Result<Self, SchemaError> {
        let file = &compiled.lowered;
        let all: Vec<_> = file.parent_pool().all_messages().collect();
        let ids: BTreeMap<_, _> = all
            .iter()
            .map(|message| message.full_name().to_owned())
            .zip(0..)
            .collect();
        let id = |message: MessageDescriptor| ids[message.full_name()];
        let table = all
            .iter()
            .map(|message| Message::new(message, &compiled.texts.unverified, &id))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            table,
            top_level: file.messages().map(id).collect(),
            ids,
        })
    }

    /// Returns the message of the schema's own file that has this name, with or without its package.
    /// The default is the first message.
    pub(super) fn declared(&self, name: Option<&str>) -> PayloadResult<&Message> {
        let first = self.top_level.first().map(|&id| &self.table[id]);
        let found = match (first, name) {
            (Some(first), Some(name)) => {
                let file = first.descriptor.parent_file();
                [name, &format!("{}.{name}", file.package_name())]
                    .into_iter()
                    .filter_map(|name| self.named(name))
                    .find(|each| each.descriptor.parent_file() == file && !each.is_map_entry)
            }
            _ => first,
        };
        let name = name.unwrap_or("type");
        found.ok_or_else(|| mismatch(format!("the schema has no message {name}")))
    }

    pub(super) fn is_first(&self, message: &Message) -> bool {
        let first = self.top_level.first();
        first.is_some_and(|&id| self.table[id].descriptor == message.descriptor)
    }

    /// Returns the message that the type URL of an `Any` names.
    pub(super) fn of_url(&self, url: &str) -> Option<&Message> {
        self.named(url.rsplit_once('/')?.1)
    }

    fn named(&self, full_name: &str) -> Option<&Message> {
        self.ids.get(full_name).map(|&id| &self.table[id])
    }

    /// Returns the message of a map's entries, and its fields for the key and the value.
    pub(super) fn map_entry(&self, field: &Field) -> Option<(&Message, &[Field; 2])> {
        let (Shape::Map, Content::Message(id)) = (field.shape, field.content) else {
            return None;
        };
        let entry = &self.table[id];
        Some((entry, entry.fields.first_chunk()?))
    }

    /// Returns the message that the frame's message indexes select, and the payload after them. The
    /// indexes are zigzag varints: a count, then a position for each level of nesting. A count of 0
    /// selects the first message.
    #[inline]
    pub(super) fn select<'a>(&self, frame: &Frame<'a>) -> PayloadResult<(&Message, &'a [u8])> {
        let mut input = Input(frame.header_rest.unwrap_or(frame.body));
        let count = input.size()?;
        let first = if count == 0 { 0 } else { input.size()? };
        let mut message = self.child(&self.top_level, first)?;
        for _ in 1..count {
            message = self.child(&message.nested, input.size()?)?;
        }
        Ok((message, frame.header_rest.map_or(input.0, |_| frame.body)))
    }

    fn child(&self, scope: &[MessageId], index: usize) -> PayloadResult<&Message> {
        let declared = |&id: &MessageId| Some(&self.table[id]).filter(|each| !each.is_map_entry);
        // If the index names a map entry or is out of range, count again without map entries, as a
        // client does that derives the indexes from `.proto` text.
        let found = scope
            .get(index)
            .and_then(declared)
            .or_else(|| scope.iter().filter_map(declared).nth(index));
        found.ok_or_else(|| mismatch(format!("the schema has no message at index {index}")))
    }
}

impl Message {
    fn new(
        message: &MessageDescriptor,
        unverified: &BTreeSet<String>,
        id: &dyn Fn(MessageDescriptor) -> MessageId,
    ) -> Result<Self, SchemaError> {
        let describe = |full_name: &str, number: u32, kind: Kind, shape, is_group| Field {
            name: full_name.rsplit('.').next().unwrap_or(full_name).into(),
            number: number as usize,
            shape,
            wire_type: if is_group {
                WireType::StartGroup
            } else {
                kind.wire_type()
            },
            packable: matches!(shape, Shape::List | Shape::Packed)
                && kind.wire_type() != WireType::LengthDelimited,
            content: match &kind {
                Kind::String if !unverified.contains(full_name) => Content::Text,
                Kind::Message(message) => Content::Message(id(message.clone())),
                _ => Content::Opaque,
            },
            kind,
            required: None,
            oneof: None,
        };
        let mut required = 0;
        let mut fields = Vec::new();
        for each in message.fields() {
            fields.push(Field {
                required: each.is_required().then_some(required),
                oneof: each.field_descriptor_proto().oneof_index,
                ..describe(
                    each.full_name(),
                    each.number(),
                    each.kind(),
                    Shape::of(&each),
                    each.is_group(),
                )
            });
            required += usize::from(each.is_required());
        }
        for each in message.extensions() {
            let shape = match (each.is_packed(), each.supports_presence()) {
                (true, _) => Shape::Packed,
                (_, true) => Shape::Explicit,
                _ => Shape::List,
            };
            let name = each.full_name();
            fields.push(Field {
                name: format!("[{name}]").into(),
                ..describe(name, each.number(), each.kind(), shape, each.is_group())
            });
        }
        at_most(
            required,
            REQUIRED_FIELDS_MAX,
            "required fields in a message",
        )?;
        fields.sort_by_key(|field| field.number);
        Ok(Self {
            descriptor: message.clone(),
            fields,
            required_count: required,
            form: Form::of(message),
            is_map_entry: message.is_map_entry(),
            nested: message.child_messages().map(id).collect(),
        })
    }

    /// Returns the field of a JSON key. A field's own name, which is what gets printed, takes
    /// precedence over the JSON name of another.
    pub(super) fn field_of_key(&self, key: &str) -> Option<&Field> {
        let own = &self.descriptor;
        let number = match own
            .get_field_by_name(key)
            .or_else(|| own.get_field_by_json_name(key))
        {
            Some(field) => field.number(),
            None => {
                let name = key.strip_prefix('[')?.strip_suffix(']')?;
                let extension = own.parent_pool().get_extension_by_name(name)?;
                (extension.containing_message() == *own).then(|| extension.number())?
            }
        };
        self.field(number as usize)
    }

    #[inline]
    pub(super) fn field(&self, number: usize) -> Option<&Field> {
        // Most messages number their fields consecutively from 1.
        let direct = self
            .fields
            .get(number.wrapping_sub(1))
            .filter(|field| field.number == number);
        direct.or_else(|| {
            let index = self
                .fields
                .binary_search_by_key(&number, |field| field.number)
                .ok()?;
            self.fields.get(index)
        })
    }
}

impl Field {
    pub(super) fn is_repeated(&self) -> bool {
        !matches!(self.shape, Shape::Implicit | Shape::Explicit)
    }

    pub(super) fn is_extension(&self) -> bool {
        self.name.starts_with('[')
    }
}

impl Shape {
    fn of(field: &FieldDescriptor) -> Self {
        if field.is_map() {
            Self::Map
        } else if field.is_packed() {
            Self::Packed
        } else if field.is_list() {
            Self::List
        } else if field.supports_presence() || field.parent_message().is_map_entry() {
            Self::Explicit
        } else {
            Self::Implicit
        }
    }
}

/// A scalar's keyword, or a fully qualified name.
pub(super) fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(definition) => format!(".{}", definition.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

/// Writes the message indexes that [`Messages::select`] reads.
pub(super) fn put_indexes(message: &MessageDescriptor, out: &mut Vec<u8>) {
    // A descriptor path alternates between field numbers and positions.
    match message.path() {
        [_, 0] => put_size(0, out),
        path => {
            put_size(path.len() / 2, out);
            for &index in path.iter().skip(1).step_by(2) {
                put_zigzag(index.into(), out);
            }
        }
    }
}
