//! The messages of a Protobuf schema as a flat table, and the message indexes that select one.

use std::collections::{BTreeMap, BTreeSet};

use prost::encoding::WireType;
use prost_reflect::{Kind, MessageDescriptor};

use super::compile::Compiled;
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
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) descriptor: MessageDescriptor,
    /// Fields and extensions, sorted by number.
    pub(super) fields: Vec<Field>,
    pub(super) required_count: usize,
    is_map_entry: bool,
    nested: Vec<MessageId>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: Box<str>,
    pub(super) kind: Kind,
    pub(super) is_list: bool,
    pub(super) number: usize,
    pub(super) wire_type: WireType,
    pub(super) content: Content,
    /// Whether the field is a repeated number, which may be packed or not.
    pub(super) packable: bool,
    /// The field's index among the message's required fields, or `None` if it is not required.
    pub(super) required: Option<usize>,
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
            .map(MessageDescriptor::full_name)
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
        })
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
        let describe = |full_name: &str, number: u32, kind: Kind, is_list, is_group| Field {
            name: full_name.rsplit('.').next().unwrap_or(full_name).into(),
            number: number as usize,
            is_list,
            wire_type: if is_group {
                WireType::StartGroup
            } else {
                kind.wire_type()
            },
            packable: is_list && kind.wire_type() != WireType::LengthDelimited,
            content: match &kind {
                Kind::String if !unverified.contains(full_name) => Content::Text,
                Kind::Message(message) => Content::Message(id(message.clone())),
                _ => Content::Opaque,
            },
            kind,
            required: None,
        };
        let mut required = 0;
        let mut fields = Vec::new();
        for each in message.fields() {
            fields.push(Field {
                required: each.is_required().then_some(required),
                ..describe(
                    each.full_name(),
                    each.number(),
                    each.kind(),
                    each.is_list(),
                    each.is_group(),
                )
            });
            required += usize::from(each.is_required());
        }
        fields.extend(message.extensions().map(|each| {
            describe(
                each.full_name(),
                each.number(),
                each.kind(),
                each.is_list(),
                each.is_group(),
            )
        }));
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
            is_map_entry: message.is_map_entry(),
            nested: message.child_messages().map(id).collect(),
        })
    }

    /// Returns the relative cost of converting one such message to JSON, which also visits absent
    /// fields.
    #[inline]
    pub(super) fn weight(&self) -> usize {
        1 + self.fields.len() / 256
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
