//! Limits on Protobuf descriptors, checked before names are resolved. They bound the work of each
//! later step, and reject malformed descriptors that prost-reflect would assume to be valid.

use prost_reflect::DescriptorPool;

use super::descriptor::{Element, File, Label, Message, Range};
use super::tokens::is_identifier;
use crate::error::{SchemaError, ensure, invalid};
use crate::limits::{ELEMENTS_MAX, NAME_BYTES_MAX, at_most};

/// The maximum nesting of messages, and the maximum number of parts in a package name.
pub(super) const NESTING_MAX: usize = 32;
/// The maximum number of reserved or extension ranges in one message or enum.
pub(super) const RANGES_MAX: usize = 512;
/// The limit on a message's number of extensions times the number of bytes that are decoded.
const EXTENSION_SEARCH_MAX: usize = 1 << 25;

/// Counts the declarations of a file and its imports, to enforce the limits on their total.
#[derive(Default)]
pub(super) struct Guard {
    elements: usize,
}

impl Guard {
    pub(super) fn check(&mut self, file: &mut File) -> Result<(), SchemaError> {
        let imports = file.imports.len();
        self.elements += imports + file.option_imports.len();
        at_most(self.elements, ELEMENTS_MAX, "declarations")?;
        for positions in [&file.public_imports, &file.weak_imports] {
            let valid =
                positions.len() <= imports && positions.iter().all(|&at| (at as usize) < imports);
            ensure(valid, "a public or weak import is not among the imports")?;
        }
        at_most(file.package.len(), NAME_BYTES_MAX, "bytes in a name")?;
        let parts = file.package.split('.').filter(|_| !file.package.is_empty());
        ensure(
            parts.clone().all(is_identifier),
            "the package name is invalid",
        )?;
        at_most(parts.count(), NESTING_MAX + 1, "parts in the package name")?;
        file.messages
            .iter()
            .try_for_each(|message| check_nesting(message, 1))?;
        file.walk(&mut |scope, element| self.element(scope, &element))
    }

    fn element(&mut self, scope: &str, element: &Element<'_>) -> Result<(), SchemaError> {
        self.elements += 1;
        at_most(self.elements, ELEMENTS_MAX, "declarations")?;
        let check_length = |bytes| at_most(bytes, NAME_BYTES_MAX + 1, "bytes in a name");
        if let Some(name) = element.name() {
            at_most(scope.len() + name.len(), NAME_BYTES_MAX, "bytes in a name")?;
            ensure(is_identifier(name), "the name is invalid")?;
        }
        match element {
            Element::Field(field) => [&field.type_name, &field.extendee, field.json_name()]
                .iter()
                .try_for_each(|name| check_length(name.len())),
            Element::Method(method) => check_length(method.input.len().max(method.output.len())),
            _ => Ok(()),
        }
    }
}

/// Returns the most bytes of options that prost-reflect may decode. It searches all of a message's
/// extensions for each field, so more extensions mean a lower limit.
pub(super) fn decodable_bytes(pool: &DescriptorPool) -> usize {
    let extensions = pool
        .all_messages()
        .map(|message| message.extensions().len());
    EXTENSION_SEARCH_MAX / extensions.max().unwrap_or(0).max(1)
}

fn check_nesting(message: &Message, depth: usize) -> Result<(), SchemaError> {
    at_most(depth, NESTING_MAX, "levels of nesting")?;
    message
        .messages
        .iter()
        .try_for_each(|nested| check_nesting(nested, depth + 1))
}

/// Runs the checks that depend on standard options. Call this after those options are encoded.
pub(super) fn check_shape(element: &Element<'_>) -> Result<(), SchemaError> {
    match element {
        Element::Message(message) => {
            let fields = message
                .fields
                .iter()
                .map(|field| (field.number, field.label()));
            let is_pair = fields.eq([(1, Label::Optional), (2, Label::Optional)]);
            ensure(
                is_pair || !message.is_map_entry(),
                "a map entry must have a key and a value",
            )?;
            check_ranges(&message.reserved_ranges, false)?;
            check_ranges(&message.extension_ranges, false)
        }
        Element::Enum(definition) => check_ranges(&definition.reserved_ranges, true),
        _ => Ok(()),
    }
}

/// Fails if ranges overlap, as protoc does. `inclusive` is set for enums, whose ranges include
/// their end.
fn check_ranges(ranges: &[Range], inclusive: bool) -> Result<(), SchemaError> {
    at_most(ranges.len(), RANGES_MAX, "ranges in a message or enum")?;
    let mut bounds: Vec<_> = ranges
        .iter()
        .map(|range| (range.start, range.end))
        .collect();
    bounds.sort_unstable();
    if bounds.is_sorted_by(|(_, end), (start, _)| end < start || (end == start && !inclusive)) {
        return Ok(());
    }
    Err(invalid("two ranges of numbers overlap"))
}
