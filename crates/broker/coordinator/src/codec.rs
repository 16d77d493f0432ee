//! The strings, byte arrays and tagged fields in the records of the internal topics.

use bytes::{Buf, BufMut, Bytes, TryGetError};

use ottla_records::FormatError;

/// Why a record of a coordinator's internal topic cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The named field has an invalid value.
    #[error("malformed {0}")]
    Malformed(&'static str),
    #[error("{0} bytes after the last field")]
    Trailing(usize),
    /// The value's schema version is not supported.
    #[error("version {version} of {value} is newer than {newest}")]
    UnsupportedVersion {
        value: &'static str,
        version: i16,
        newest: i16,
    },
}

impl From<TryGetError> for DecodeError {
    fn from(error: TryGetError) -> DecodeError {
        DecodeError::Format(error.into())
    }
}

/// An encoding error: a string or byte array exceeds the schema's length limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a field of {bytes} bytes does not fit the record's schema")]
pub struct EncodeError {
    /// The length of the oversized field.
    pub bytes: usize,
}

pub(crate) type Reader<'a> = ottla_records::Reader<&'a [u8]>;

/// Reads values that outlive the record, and are therefore copied.
pub(crate) trait ReadOwned {
    fn nullable_string(&mut self) -> Result<Option<String>, DecodeError>;
    fn string(&mut self) -> Result<String, DecodeError>;
    fn bytes(&mut self) -> Result<Bytes, DecodeError>;
    fn array_length(&mut self) -> Result<usize, DecodeError>;
}

impl ReadOwned for Reader<'_> {
    fn nullable_string(&mut self) -> Result<Option<String>, DecodeError> {
        let Some(len) = self.string_length()? else {
            return Ok(None);
        };
        let text = str::from_utf8(take(self, len)).map_err(|_| FormatError::InvalidString)?;
        Ok(Some(text.to_owned()))
    }

    fn string(&mut self) -> Result<String, DecodeError> {
        Ok(self.nullable_string()?.ok_or(FormatError::InvalidString)?)
    }

    fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let len = self.array_length()?;
        Ok(self.buf.copy_to_bytes(len))
    }

    fn array_length(&mut self) -> Result<usize, DecodeError> {
        Ok(self.length()?.ok_or(FormatError::UnexpectedNull)?)
    }
}

/// Passes each tag and its value to `field`, which should ignore unknown tags (KIP-482).
pub(crate) fn read_tags(
    reader: &mut Reader<'_>,
    mut field: impl FnMut(u32, &[u8]) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    for _ in 0..reader.tag_count()? {
        let (tag, len) = reader.tag()?;
        field(tag, take(reader, len))?;
    }
    Ok(())
}

/// Takes the next `len` bytes. `len` must have been read by this reader, which checks lengths
/// against the remaining input.
fn take<'a>(reader: &mut Reader<'a>, len: usize) -> &'a [u8] {
    let (value, rest) = reader.buf.split_at(len);
    reader.buf = rest;
    value
}

pub(crate) fn put_string(out: &mut Vec<u8>, text: &str) -> Result<(), EncodeError> {
    let length = i16::try_from(text.len()).map_err(|_| EncodeError { bytes: text.len() })?;
    out.put_i16(length);
    out.put_slice(text.as_bytes());
    Ok(())
}

pub(crate) fn put_nullable_string(
    out: &mut Vec<u8>,
    text: Option<&str>,
) -> Result<(), EncodeError> {
    match text {
        Some(text) => put_string(out, text),
        None => {
            out.put_i16(-1);
            Ok(())
        }
    }
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) -> Result<(), EncodeError> {
    let length = i32::try_from(bytes.len()).map_err(|_| EncodeError { bytes: bytes.len() })?;
    out.put_i32(length);
    out.put_slice(bytes);
    Ok(())
}

pub(crate) fn put_uvarint(out: &mut Vec<u8>, mut value: u32) {
    while value >= 0x80 {
        out.put_u8(u8::try_from(value & 0x7f).unwrap_or(0) | 0x80);
        value >>= 7;
    }
    out.put_u8(u8::try_from(value).unwrap_or(0));
}

pub(crate) fn put_compact_string(out: &mut Vec<u8>, text: &str) -> Result<(), EncodeError> {
    // As in Kafka, compact strings have the same 32,767-byte limit as ordinary strings.
    i16::try_from(text.len()).map_err(|_| EncodeError { bytes: text.len() })?;
    let length = u32::try_from(text.len()).map_err(|_| EncodeError { bytes: text.len() })?;
    put_uvarint(out, length + 1);
    out.put_slice(text.as_bytes());
    Ok(())
}
