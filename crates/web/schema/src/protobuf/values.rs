//! Finds the changes of a Protobuf field that still parse, but give the reader another value than
//! was written ("Binary Wire-compatible Changes" in the language guide).

use std::ops::RangeInclusive;

use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, Value};

use super::compile::Compiled;
use super::messages::type_name;
use crate::compatibility::Incompatibility;

type Change = Option<Incompatibility>;

/// Compares two scalar or enum types that have the same wire encoding.
pub(super) fn changed_scalar(reader: &Kind, writer: &Kind) -> Change {
    let limit = match (reader, writer) {
        (Kind::Enum(read), Kind::Enum(written)) => return changed_enum(read, written),
        (Kind::String, Kind::Bytes) => "UTF-8".to_owned(),
        _ => {
            let read = range(reader)?;
            let is_readable = |number: i128| read.contains(&number);
            let fits = match writer {
                Kind::Enum(written) => written
                    .values()
                    .all(|value| is_readable(value.number().into())),
                _ => range(writer)
                    .is_some_and(|all| is_readable(*all.start()) && is_readable(*all.end())),
            };
            if fits {
                return None;
            }
            format!("{} to {}", read.start(), read.end())
        }
    };
    let read = format!("{}, which holds only {limit}", type_name(reader));
    Some(Incompatibility::value_changed(type_name(writer), read))
}

/// Returns the numbers that a field of an integer type can hold.
pub(super) fn range(kind: &Kind) -> Option<RangeInclusive<i128>> {
    Some(match kind {
        Kind::Bool => 0..=1,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Enum(_) => {
            i32::MIN.into()..=i32::MAX.into()
        }
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => i64::MIN.into()..=i64::MAX.into(),
        Kind::Uint32 | Kind::Fixed32 => 0..=u32::MAX.into(),
        Kind::Uint64 | Kind::Fixed64 => 0..=u64::MAX.into(),
        Kind::Float | Kind::Double | Kind::String | Kind::Bytes | Kind::Message(_) => return None,
    })
}

/// Finds a value whose number stands for something else in the reader's enum. A value may be
/// renamed, but it may neither get another number nor be read as a value of an unrelated enum.
fn changed_enum(reader: &EnumDescriptor, writer: &EnumDescriptor) -> Change {
    let is_unrelated = reader.full_name() != writer.full_name() && !is_renamed(reader, writer);
    writer.values().find_map(|written| {
        let read = reader.get_value(written.number());
        let is_changed = match (reader.get_value_by_name(written.name()), &read) {
            (Some(namesake), _) => namesake.number() != written.number(),
            (None, Some(read)) => {
                let namesake = writer.get_value_by_name(read.name());
                is_unrelated || namesake.is_some_and(|other| other.number() != read.number())
            }
            (None, None) => false,
        };
        is_changed.then(|| {
            let unknown = || format!("the unknown number {}", written.number());
            let read = read.map_or_else(unknown, |read| read.full_name().to_owned());
            Incompatibility::value_changed(written.full_name(), read)
        })
    })
}

/// Returns whether one enum has replaced the other in the same file.
fn is_renamed(reader: &EnumDescriptor, writer: &EnumDescriptor) -> bool {
    let lacks = |own: &EnumDescriptor, other: &EnumDescriptor| {
        let found = own.parent_pool().get_enum_by_name(other.full_name());
        found.is_none()
    };
    reader.parent_file().name() == writer.parent_file().name()
        && lacks(reader, writer)
        && lacks(writer, reader)
}

/// Finds a field that has another number in the reader, which then misses its value or takes it for
/// another field's. A schema that reserves the old number has replaced the field on purpose.
pub(super) fn moved_field(reader: &MessageDescriptor, written: &FieldDescriptor) -> Change {
    let read = reader.get_field_by_name(written.name())?;
    let reserves = |message: &MessageDescriptor, field: &FieldDescriptor| {
        let mut ranges = message.reserved_ranges();
        ranges.any(|range| range.contains(&field.number()))
    };
    let is_moved = read.number() != written.number()
        && !reserves(reader, written)
        && !reserves(written.parent_message(), &read);
    is_moved.then(|| {
        let [written, read] = [written, &read].map(|field| format!("field {}", field.number()));
        Incompatibility::value_changed(written, read)
    })
}

/// Finds a repeated field of which the reader does not keep every element.
pub(super) fn lost_elements(reader: &FieldDescriptor, writer: &FieldDescriptor) -> Change {
    let read = match reader.kind() {
        _ if reader.is_list() || !is_repeated(writer) || (reader.is_map() && writer.is_map()) => {
            return None;
        }
        _ if reader.is_map() => "a map, which keeps one element for each key",
        Kind::Message(_) => "one message, into which the elements are merged",
        _ => "a singular field, which keeps only the last element",
    };
    Some(Incompatibility::value_changed("a repeated field", read))
}

/// Finds a changed default. A payload has no value for a field that was left at the writer's
/// default, so the reader takes its own.
pub(super) fn changed_default(
    (reading, reader): (&Compiled, &FieldDescriptor),
    (writing, writer): (&Compiled, &FieldDescriptor),
) -> Change {
    if writer.is_required() || is_repeated(reader) || is_repeated(writer) {
        return None;
    }
    let read = default_of(reading, reader)?;
    let written = default_of(writing, writer)?;
    (read != written).then(|| {
        let [written, read] = [written, read].map(|value| format!("the default {value}"));
        Incompatibility::value_changed(written, read)
    })
}

/// Returns a scalar field's default, as a text that is the same for all types that can hold it.
fn default_of(file: &Compiled, field: &FieldDescriptor) -> Option<String> {
    if field.kind().as_message().is_some() {
        return None;
    }
    Some(match field.default_value() {
        Value::Bool(value) => u8::from(value).to_string(),
        Value::I32(value) | Value::EnumNumber(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => value.to_string(),
        Value::F64(value) => value.to_string(),
        Value::String(_) | Value::Bytes(_) => {
            let text = file.texts.defaults.get(field.full_name());
            let text = text.map_or(&[][..], Vec::as_slice);
            format!("\"{}\"", String::from_utf8_lossy(text))
        }
        Value::Message(_) | Value::List(_) | Value::Map(_) => return None,
    })
}

fn is_repeated(field: &FieldDescriptor) -> bool {
    field.is_list() || field.is_map()
}
