//! Checks Protobuf's wire format against a message, without decoding it.
//!
//! Unknown fields and enum numbers are valid, because applications preserve and forward them.

use prost::encoding::WireType;

use super::messages::{Content, Field, Message, Messages, REQUIRED_FIELDS_MAX, Shape, type_name};
use super::wire::{delimited, tag};
use crate::error::{PayloadError, PayloadResult, mismatch, too_deep};
use crate::input::{Input, Utf8};
use crate::limits::DEPTH_MAX;

/// Checks a message that is at the nesting level `depth`, which is 1 for a whole payload.
pub(super) fn validate(
    messages: &Messages,
    message: &Message,
    payload: &[u8],
    depth: usize,
    utf8: Utf8,
) -> PayloadResult {
    let top = Level {
        messages,
        depth,
        utf8,
    };
    top.fields(Some(message), &mut Input(payload), None)
}

#[derive(Clone, Copy)]
struct Level<'a> {
    messages: &'a Messages,
    depth: usize,
    utf8: Utf8,
}

impl Level<'_> {
    /// Reads fields up to the end of `input`, or up to the end tag of the field numbered `group`.
    fn fields(
        self,
        message: Option<&Message>,
        input: &mut Input<'_>,
        group: Option<usize>,
    ) -> PayloadResult {
        if self.depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let start = *input;
        let mut present = [0_u64; REQUIRED_FIELDS_MAX / 64];
        while !input.0.is_empty() || group.is_some() {
            let preceding = start.0.len() - input.0.len();
            let (number, wire_type) = tag(input)?;
            if wire_type == WireType::EndGroup && group == Some(number) {
                break;
            }
            let Some(field) = message.and_then(|message| message.field(number)) else {
                self.value(Content::Opaque, number, wire_type, input)?;
                continue;
            };
            let result = if wire_type == field.wire_type {
                self.value(field.content, number, wire_type, input)
            } else {
                self.packed(field, wire_type, input)
            };
            result.map_err(|error| self.locate(error, field, Input(&start.0[..preceding])))?;
            if let Some(bit) = field.required {
                present[bit / 64] |= 1 << (bit % 64);
            }
        }
        let absent = |bit: usize| present[bit / 64] & (1 << (bit % 64)) == 0;
        if let Some(message) = message
            && let Some(bit) = (0..message.required_count).find(|&bit| absent(bit))
            && let Some(field) = message
                .fields
                .iter()
                .find(|field| field.required == Some(bit))
        {
            return Err(mismatch("the required field is missing").within(&field.name));
        }
        Ok(())
    }

    /// Checks one value. The function is inlined, so that scalar fields cost no call.
    #[inline(always)]
    fn value(
        self,
        content: Content,
        number: usize,
        wire_type: WireType,
        input: &mut Input<'_>,
    ) -> PayloadResult {
        let nested = Self {
            depth: self.depth + 1,
            ..self
        };
        let table = &self.messages.table;
        match (wire_type, content) {
            (WireType::Varint, _) => input.varint().map(drop),
            (WireType::ThirtyTwoBit, _) => input.take(4).map(drop),
            (WireType::SixtyFourBit, _) => input.take(8).map(drop),
            (WireType::LengthDelimited, Content::Opaque) => delimited(input).map(drop),
            (WireType::LengthDelimited, Content::Text) => self.utf8.check(delimited(input)?.0),
            (WireType::LengthDelimited, Content::Message(id)) => {
                nested.fields(table.get(id), &mut delimited(input)?, None)
            }
            (WireType::StartGroup, Content::Message(id)) => {
                nested.fields(table.get(id), input, Some(number))
            }
            (WireType::StartGroup, _) => nested.fields(None, input, Some(number)),
            (WireType::EndGroup, _) => Err(mismatch("an end-group tag has no matching start")),
        }
    }

    fn packed(self, field: &Field, wire_type: WireType, input: &mut Input<'_>) -> PayloadResult {
        if !field.packable || wire_type != WireType::LengthDelimited {
            let expected = type_name(&field.kind);
            return Err(mismatch(format!(
                "expected {expected}, found wire type {wire_type:?}"
            )));
        }
        let mut items = delimited(input)?;
        while !items.0.is_empty() {
            self.value(Content::Opaque, 0, field.wire_type, &mut items)?;
        }
        Ok(())
    }

    /// Adds `field` to the error's path. For a repeated field, the element's index is found by
    /// counting that field's occurrences in `preceding`.
    #[cold]
    fn locate(
        self,
        mut error: Box<PayloadError>,
        field: &Field,
        mut preceding: Input<'_>,
    ) -> Box<PayloadError> {
        if field.shape == Shape::List && !field.packable {
            let mut index = 0;
            while let Ok((number, wire_type)) = tag(&mut preceding)
                && self
                    .value(Content::Opaque, number, wire_type, &mut preceding)
                    .is_ok()
            {
                index += usize::from(number == field.number);
            }
            error = error.within(format!("[{index}]"));
        }
        error.within(&field.name)
    }
}
