//! The primitives of Protobuf's wire format.

use prost::encoding::WireType;

use crate::error::{PayloadResult, mismatch};
use crate::input::Input;

#[inline]
pub(super) fn tag(input: &mut Input<'_>) -> PayloadResult<(usize, WireType)> {
    let tag = input.varint()?;
    match (u32::try_from(tag), WireType::try_from(tag & 7)) {
        (Ok(tag @ 8..), Ok(wire_type)) => Ok((tag as usize >> 3, wire_type)),
        _ => Err(mismatch("a field tag is invalid")),
    }
}

#[inline]
pub(super) fn delimited<'a>(input: &mut Input<'a>) -> PayloadResult<Input<'a>> {
    let length = usize::try_from(input.varint()?).unwrap_or(usize::MAX);
    input.take(length).map(Input)
}

/// Reads the value after a tag, and returns it without its length or end tag. The input must have
/// been validated, which bounds the nesting of groups.
pub(super) fn take<'a>(wire_type: WireType, input: &mut Input<'a>) -> PayloadResult<&'a [u8]> {
    let start = input.0;
    let consumed = |input: &Input<'_>| &start[..start.len() - input.0.len()];
    match wire_type {
        WireType::Varint => input.varint().map(|_| consumed(input)),
        WireType::ThirtyTwoBit => input.take(4),
        WireType::SixtyFourBit => input.take(8),
        WireType::LengthDelimited => Ok(delimited(input)?.0),
        WireType::StartGroup => loop {
            let fields = consumed(input);
            match tag(input)?.1 {
                WireType::EndGroup => return Ok(fields),
                inner => take(inner, input)?,
            };
        },
        WireType::EndGroup => Err(mismatch("an end-group tag has no matching start")),
    }
}

/// The bits of a number that [`take`] has returned. The empty value of an absent field is zero.
pub(super) fn bits(wire_type: WireType, value: &[u8]) -> u64 {
    let (width, mask) = match wire_type {
        WireType::Varint => (7, 0x7f),
        _ => (8, 0xff),
    };
    let bytes = value.iter().rev();
    bytes.fold(0, |bits, byte| bits << width | u64::from(byte & mask))
}

pub(super) fn put_tag(number: usize, wire_type: WireType, out: &mut Vec<u8>) {
    prost::encoding::encode_varint((number as u64) << 3 | wire_type as u64, out);
}

/// The inverse of [`bits`].
pub(super) fn put_bits(wire_type: WireType, bits: u64, out: &mut Vec<u8>) {
    match wire_type {
        WireType::ThirtyTwoBit => out.extend_from_slice(&bits.to_le_bytes()[..4]),
        WireType::SixtyFourBit => out.extend_from_slice(&bits.to_le_bytes()),
        _ => prost::encoding::encode_varint(bits, out),
    }
}

/// Puts the length of `out[start..]` before those bytes.
pub(super) fn prefix_length(start: usize, out: &mut Vec<u8>) {
    let length = out.len() - start;
    prost::encoding::encode_varint(length as u64, out);
    let prefix = out.len() - start - length;
    out[start..].rotate_right(prefix);
}
