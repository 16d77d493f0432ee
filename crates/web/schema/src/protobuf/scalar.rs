//! Converts numbers, booleans and enums between JSON and the bits that the wire format holds.

use prost_reflect::Kind;

use super::messages::type_name;
use super::values::range;
use super::well_known::is_null_value;
use crate::error::{PayloadResult, mismatch};
use crate::input::unzigzag;
use crate::json::Json;
use crate::number::Number;
use crate::output::Output;

/// The digits of the largest 64-bit integer.
const DIGITS_MAX: usize = 20;

pub(super) fn print(kind: &Kind, bits: u64, output: &mut Output) -> PayloadResult {
    match kind {
        Kind::Bool => output.print(&(bits != 0)),
        Kind::Float => output.float(f32::from_bits(low_half(bits))),
        Kind::Double => output.float(f64::from_bits(bits)),
        Kind::Uint32 | Kind::Fixed32 => output.print(&low_half(bits)),
        Kind::Uint64 | Kind::Fixed64 => output.print(&bits),
        Kind::Int32 | Kind::Sfixed32 => output.print(&int32(bits)),
        Kind::Int64 | Kind::Sfixed64 => output.print(&bits.cast_signed()),
        Kind::Sint32 => output.print(&unzigzag(low_half(bits).into())),
        Kind::Sint64 => output.print(&unzigzag(bits)),
        Kind::Enum(definition) => match definition.get_value(int32(bits)) {
            Some(value) if value.number() == 0 && is_null_value(kind) => output.print(&()),
            Some(value) => output.print(value.name()),
            None => output.print(&int32(bits)),
        },
        Kind::String | Kind::Bytes | Kind::Message(_) => Err(mismatch("expected a scalar type")),
    }
}

/// The inverse of [`print`]. It also reads a number from a string.
pub(super) fn parse(kind: &Kind, json: &Json) -> PayloadResult<u64> {
    let bits = match (kind, json) {
        (Kind::Bool, Json::Bool(value)) => Some(u64::from(*value)),
        (Kind::Bool, _) => None,
        (Kind::Float, _) => json.float().map(|value: f32| value.to_bits().into()),
        (Kind::Double, _) => json.float().map(f64::to_bits),
        (Kind::Enum(_), Json::Null) if is_null_value(kind) => Some(0),
        (Kind::Enum(definition), Json::String(name)) => {
            let unknown = || mismatch(format!("{} has no value {name}", definition.full_name()));
            let value = definition.get_value_by_name(name).ok_or_else(unknown)?;
            Some(i64::from(value.number()).cast_unsigned())
        }
        _ => json.text().and_then(|text| integer(kind, text)),
    };
    bits.ok_or_else(|| json.expected(type_name(kind)))
}

fn integer(kind: &Kind, text: &str) -> Option<u64> {
    let exact = || Number::parse(text)?.unscaled(0, DIGITS_MAX)?.parse().ok();
    let value: i128 = text.parse().ok().or_else(exact)?;
    if !range(kind)?.contains(&value) {
        return None;
    }
    let bits = match kind {
        Kind::Sint32 | Kind::Sint64 => (value << 1) ^ (value >> 127),
        _ => value,
    };
    u64::try_from(bits & i128::from(u64::MAX)).ok()
}

/// A 32-bit field ignores the upper half of a varint.
pub(super) fn int32(bits: u64) -> i32 {
    low_half(bits).cast_signed()
}

fn low_half(bits: u64) -> u32 {
    (bits & 0xffff_ffff) as u32
}
