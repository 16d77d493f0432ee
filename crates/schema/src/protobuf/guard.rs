//! Limits on Protobuf sources and descriptors, checked before names and options are resolved.

use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DynamicMessage, ReflectMessage, Value};

use crate::error::{SchemaError, invalid};
use crate::limits::{ELEMENTS_MAX, NAME_BYTES_MAX, at_most};

/// The maximum nesting of brackets and imports, and the maximum number of dots in a name.
pub(super) const NESTING_MAX: usize = 32;
const PUBLIC_IMPORTS_MAX: usize = 32;
/// Reserved or extension ranges in one message or enum.
const RANGES_MAX: usize = 512;

/// Checks the nesting of a `.proto` text outside strings and comments.
pub(super) fn check_source(text: &str) -> Result<(), SchemaError> {
    let (mut depth, mut dots, mut statements) = (0_usize, 0, 0);
    let mut rest = text.chars();
    while let Some(next) = rest.next() {
        let after = rest.as_str();
        match next {
            '/' if after.starts_with('*') => rest = skip_past(&after[1..], "*/"),
            '/' if after.starts_with('/') => rest = skip_past(after, "\n"),
            '#' => rest = skip_past(after, "\n"),
            '"' | '\'' => {
                while let Some(inner) = rest.next().filter(|&inner| inner != next && inner != '\n')
                {
                    if inner == '\\' {
                        rest.next();
                    }
                }
            }
            '{' | '[' | '<' => depth += 1,
            '}' | ']' | '>' => depth = depth.saturating_sub(1),
            '.' => dots += 1,
            _ => {}
        }
        if matches!(next, ';' | ',' | ':' | '{') {
            (dots, statements) = (0, statements + 1);
        }
        at_most(depth.max(dots), NESTING_MAX, "levels of nesting")?;
    }
    at_most(statements, 2 * ELEMENTS_MAX, "statements")
}

fn skip_past<'a>(text: &'a str, end: &str) -> std::str::Chars<'a> {
    text.split_once(end).map_or("", |(_, rest)| rest).chars()
}

/// Totals over a file and its imports.
#[derive(Default)]
pub(super) struct Guard {
    elements: usize,
    public_imports: usize,
}

impl Guard {
    /// Checks a descriptor. `from_source` says that its text has passed [`check_source`].
    pub(super) fn check(
        &mut self,
        file: &FileDescriptorProto,
        from_source: bool,
    ) -> Result<(), SchemaError> {
        if !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3")) {
            return Err(invalid("the syntax must be proto2 or proto3"));
        }
        self.public_imports += file.public_dependency.len();
        at_most(self.public_imports, PUBLIC_IMPORTS_MAX, "public imports")?;
        at_most(
            file.weak_dependency.len(),
            file.dependency.len(),
            "weak imports",
        )?;
        file.message_type
            .iter()
            .try_for_each(|message| check_message(message, 1))?;
        self.element(
            &file.transcode_to_dynamic(),
            file.package().len(),
            from_source,
        )
    }

    fn element(
        &mut self,
        element: &DynamicMessage,
        mut name_bytes: usize,
        from_source: bool,
    ) -> Result<(), SchemaError> {
        self.elements += 1;
        at_most(self.elements, ELEMENTS_MAX, "declarations")?;
        for (field, value) in element.fields() {
            match (field.name(), value) {
                ("name", Value::String(name)) => name_bytes += name.len() + 1,
                ("type_name" | "extendee" | "json_name", Value::String(name)) => {
                    at_most(name.len(), NAME_BYTES_MAX, "bytes in a name")?;
                }
                ("reserved_range" | "extension_range", Value::List(ranges)) => {
                    check_ranges(ranges, element.descriptor().name() == "EnumDescriptorProto")?;
                }
                ("uninterpreted_option", _) if !from_source => {
                    return Err(invalid("the descriptor has uninterpreted options"));
                }
                _ => {}
            }
            at_most(name_bytes, NAME_BYTES_MAX, "bytes in a name")?;
            let values = value.as_list().unwrap_or(std::slice::from_ref(value));
            for child in values.iter().filter_map(Value::as_message) {
                self.element(child, name_bytes, from_source)?;
            }
        }
        Ok(())
    }
}

/// Ranges must not overlap, as in protoc. Those of enums include their end.
fn check_ranges(ranges: &[Value], inclusive: bool) -> Result<(), SchemaError> {
    at_most(ranges.len(), RANGES_MAX, "ranges in a message or enum")?;
    let bound = |range: &Value, name| range.as_message()?.get_field_by_name(name)?.as_i32();
    let mut bounds: Vec<_> = ranges
        .iter()
        .map(|range| (bound(range, "start"), bound(range, "end")))
        .collect();
    bounds.sort_unstable();
    if bounds.is_sorted_by(|(_, end), (start, _)| end < start || (end == start && !inclusive)) {
        return Ok(());
    }
    Err(invalid("two ranges of numbers overlap"))
}

fn check_message(message: &DescriptorProto, depth: usize) -> Result<(), SchemaError> {
    at_most(depth, NESTING_MAX, "levels of nesting")?;
    let is_map_entry = message.options.as_ref().is_some_and(|options| {
        let mut parts = options
            .uninterpreted_option
            .iter()
            .flat_map(|option| &option.name);
        options.map_entry() || parts.any(|part| part.name_part == "map_entry")
    });
    let fields = message
        .field
        .iter()
        .map(|field| (field.number(), field.label()));
    if is_map_entry && !fields.eq([(1, Label::Optional), (2, Label::Optional)]) {
        return Err(invalid(format!(
            "map entry {} must have a key and a value",
            message.name()
        )));
    }
    message
        .nested_type
        .iter()
        .try_for_each(|nested| check_message(nested, depth + 1))
}
