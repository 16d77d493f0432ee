//! The binary primitives that Avro, Protobuf and the framing share.

use crate::error::{PayloadResult, mismatch};

const TRUNCATED: &str = "the payload is truncated";

/// The unread part of a payload.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Input<'a>(pub(crate) &'a [u8]);

impl<'a> Input<'a> {
    #[inline]
    pub(crate) fn varint(&mut self) -> PayloadResult<u64> {
        let mut value = 0;
        for shift in (0..10).map(|index| index * 7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 && (shift < 63 || byte < 2) {
                return Ok(value);
            }
        }
        Err(mismatch("a varint exceeds 64 bits"))
    }

    #[inline]
    pub(crate) fn zigzag(&mut self) -> PayloadResult<i64> {
        self.varint().map(unzigzag)
    }

    /// Reads a zigzag varint that must not be negative.
    #[inline]
    pub(crate) fn size(&mut self) -> PayloadResult<usize> {
        usize::try_from(self.zigzag()?).map_err(|_| mismatch("a length or index is negative"))
    }

    #[inline]
    pub(crate) fn take(&mut self, length: usize) -> PayloadResult<&'a [u8]> {
        self.0
            .split_off(..length)
            .ok_or_else(|| mismatch(TRUNCATED))
    }

    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> PayloadResult<[u8; N]> {
        let (bytes, rest) = self
            .0
            .split_first_chunk()
            .ok_or_else(|| mismatch(TRUNCATED))?;
        self.0 = rest;
        Ok(*bytes)
    }
}

/// Whether strings must be UTF-8. Validation requires it. The JSON form does not, so that one such
/// string does not hide the other fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Utf8 {
    Required,
    Optional,
}

impl Utf8 {
    #[inline]
    pub(crate) fn check(self, bytes: &[u8]) -> PayloadResult {
        if self == Self::Optional || bytes.is_ascii() || str::from_utf8(bytes).is_ok() {
            return Ok(());
        }
        Err(mismatch("the string is not valid UTF-8"))
    }
}

#[inline]
pub(crate) fn unzigzag(bits: u64) -> i64 {
    (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()
}

pub(crate) fn put_zigzag(value: i64, out: &mut Vec<u8>) {
    prost::encoding::encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), out);
}

pub(crate) fn put_size(size: usize, out: &mut Vec<u8>) {
    prost::encoding::encode_varint((size as u64) << 1, out);
}
