//! Reads Kafka's primitive types, in the classic and flexible (KIP-482) encodings. Requests and the
//! records of internal topics are built from these types.

use bytes::{Buf, TryGetError};

/// Maximum length of a protocol string, in either encoding.
const STRING_BYTES_MAX: usize = 0x7fff;

/// A violation of Kafka's wire format, or of a limit on the memory that decoding may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// A field extends past the end of the message.
    #[error("the message ends inside a field")]
    Truncated,
    /// A varint does not fit in 32 bits.
    #[error("a varint exceeds 32 bits")]
    VarintTooLong,
    /// A length prefix is below -1, the value for null.
    #[error("a length is negative")]
    NegativeLength,
    #[error("a string is longer than 32767 bytes")]
    StringTooLong,
    /// A string is invalid UTF-8, or a non-nullable string is null.
    #[error("a string is null or not utf-8")]
    InvalidString,
    #[error("a required field is null")]
    UnexpectedNull,
    /// The declared size of a tagged field differs from the size of its value.
    #[error("the size of a tagged field does not match its content")]
    TagLength,
    /// A tag number does not fit the `i32` in which decoded messages store tags.
    #[error("a tag number exceeds 2147483647")]
    TagNumber,
    #[error("too many tagged fields")]
    TooManyTags,
    /// The message has more array elements than are allowed for its size.
    #[error("too many array elements")]
    TooManyElements,
    /// Copying the request's topic and group names once per partition would take too much memory.
    #[error("names are too long for the number of array elements")]
    NamesTooLong,
}

impl From<TryGetError> for FormatError {
    #[inline]
    fn from(_: TryGetError) -> FormatError {
        FormatError::Truncated
    }
}

/// Reads lengths and tagged fields. Every returned length fits in the remaining input.
pub struct Reader<B> {
    /// The unread input. Callers read fixed-size values from it directly.
    pub buf: B,
    pub flexible: bool,
}

impl<B: Buf> Reader<B> {
    pub const fn new(buf: B, flexible: bool) -> Reader<B> {
        Reader { buf, flexible }
    }

    /// Discards the next `len` bytes.
    ///
    /// # Errors
    /// Fails if fewer bytes remain. Nothing is consumed then.
    pub fn skip(&mut self, len: usize) -> Result<(), FormatError> {
        self.buf.advance(self.available(len)?);
        Ok(())
    }

    /// Reads the length prefix of a string; `None` means null.
    ///
    /// # Errors
    /// Fails if the prefix is truncated or malformed, or the length exceeds the remaining input or
    /// 32,767 bytes.
    #[inline(always)]
    pub fn string_length(&mut self) -> Result<Option<usize>, FormatError> {
        if !self.flexible {
            let len = self.buf.try_get_i16()?;
            return self.nullable_length(len.into());
        }
        match self.length()? {
            Some(len) if len > STRING_BYTES_MAX => Err(FormatError::StringTooLong),
            len => Ok(len),
        }
    }

    /// Reads the length prefix of an array or a bytes field; `None` means null.
    ///
    /// # Errors
    /// Fails if the prefix is truncated or malformed, or the length exceeds the number of remaining
    /// bytes.
    #[inline(always)]
    pub fn length(&mut self) -> Result<Option<usize>, FormatError> {
        let len = if self.flexible {
            i64::from(self.varint()?) - 1
        } else {
            self.buf.try_get_i32()?.into()
        };
        self.nullable_length(len)
    }

    /// Reads the number of tagged fields that end a struct; always 0 in classic versions.
    ///
    /// # Errors
    /// Fails if the varint is truncated or exceeds 32 bits.
    #[inline(always)]
    pub fn tag_count(&mut self) -> Result<u32, FormatError> {
        if self.flexible { self.varint() } else { Ok(0) }
    }

    /// Reads the tag number and the value size of one tagged field.
    ///
    /// # Errors
    /// Fails if a varint is truncated or exceeds 32 bits, or the size exceeds the remaining input.
    pub fn tag(&mut self) -> Result<(u32, usize), FormatError> {
        let tag = self.varint()?;
        let size = self.varint()?;
        Ok((tag, self.available(size)?))
    }

    /// Discards the tagged fields that end a struct. It reads nothing in classic versions.
    ///
    /// # Errors
    /// Fails if a field is truncated, or a varint exceeds 32 bits.
    #[inline(always)]
    pub fn skip_tags(&mut self) -> Result<(), FormatError> {
        for _ in 0..self.tag_count()? {
            let (_, size) = self.tag()?;
            self.buf.advance(size);
        }
        Ok(())
    }

    #[inline(always)]
    fn nullable_length(&self, len: i64) -> Result<Option<usize>, FormatError> {
        match len {
            0.. => self.available(len).map(Some),
            -1 => Ok(None),
            _ => Err(FormatError::NegativeLength),
        }
    }

    #[inline(always)]
    fn available(&self, len: impl TryInto<usize>) -> Result<usize, FormatError> {
        match len.try_into() {
            Ok(len) if len <= self.buf.remaining() => Ok(len),
            _ => Err(FormatError::Truncated),
        }
    }

    /// Reads an unsigned varint of at most five bytes.
    ///
    /// # Errors
    /// Fails if the input ends inside the varint, or the value exceeds 32 bits.
    #[inline(always)]
    pub fn varint(&mut self) -> Result<u32, FormatError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.buf.try_get_u8()?;
            if shift == 28 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(FormatError::VarintTooLong)
    }
}
