//! What all Kafka messages have in common: versions, a schema, and encoding and decoding.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};

use crate::{
    bounds::{Layout, Limits},
    codec::{FormatError, Reader, TooLarge, Writer},
    schema::Schema,
    value::{Decoder, Encoder, Value},
};

/// The body of a request or response, or a message inside a bytes field.
pub trait Message: Value + Default + Debug {
    #[doc(hidden)]
    const SPEC: &'static MessageSpec;

    /// Appends the message to `buf`, whose content is unspecified after an error.
    fn encode(&self, buf: &mut BytesMut, version: i16) -> Result<(), InvalidMessage> {
        Self::SPEC.encode(self, buf, version)
    }

    /// Calls `visit` with each non-zero error code, at all levels of the message.
    fn visit_errors(&mut self, visit: &mut dyn FnMut(ErrorSite<'_>));
}

/// An error code in a message, with the fields beside and above it that explain it.
#[derive(Debug)]
pub struct ErrorSite<'a> {
    pub code: &'a mut i16,
    /// Empty if there is none.
    pub message: &'a str,
    /// The name of the topic that the error is about; empty if there is none.
    pub topic: &'a str,
    /// The id of that topic; nil if there is none.
    pub topic_id: uuid::Uuid,
}

/// Why a message cannot be encoded in the requested version.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMessage {
    /// The message has no such version.
    #[error("version {0} is not supported")]
    Version(i16),
    /// A field differs from its default, and the version can neither express nor ignore it.
    #[error("the field {0} is set, but this version lacks it")]
    Field(&'static str),
    /// A string overflows its length prefix.
    #[error("a string of {0} bytes is too long")]
    StringTooLong(usize),
}

/// Why bytes cannot be decoded as a message of the requested version.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// A value, a length or an element count is invalid or exceeds a limit.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The message has no such version.
    #[error("version {0} is not supported")]
    Version(i16),
}

/// A message's schema, its supported versions and its first flexible version (KIP-482).
pub struct MessageSpec {
    pub(crate) versions: Versions,
    pub(crate) first_flexible: i16,
    pub(crate) schema: Schema,
}

impl MessageSpec {
    pub(crate) fn layout(&self, version: i16, limits: Limits) -> Layout {
        Layout {
            schema: self.schema,
            version,
            flexible: version >= self.first_flexible,
            limits,
        }
    }

    fn encode(
        &self,
        message: &dyn Value,
        buf: &mut BytesMut,
        version: i16,
    ) -> Result<(), InvalidMessage> {
        if !self.versions.contains(version) {
            return Err(InvalidMessage::Version(version));
        }
        let writer = Writer::appending(std::mem::take(buf), version >= self.first_flexible);
        let mut out = Encoder {
            writer,
            version,
            rejected_field: None,
        };
        message.write(&mut out);
        *buf = out.writer.buf;
        match (out.rejected_field, out.writer.overflow) {
            (Some(name), _) => Err(InvalidMessage::Field(name)),
            (None, Some(TooLarge(bytes))) => Err(InvalidMessage::StringTooLong(bytes)),
            (None, None) => Ok(()),
        }
    }

    fn decode(
        &self,
        message: &mut dyn Value,
        layout: Layout,
        body: Bytes,
    ) -> Result<(), DecodeError> {
        let version = layout.version;
        if !self.versions.contains(version) {
            return Err(DecodeError::Version(version));
        }
        layout.check(&body)?;
        let reader = Reader::new(body, layout.flexible);
        let mut input = Decoder {
            reader,
            version,
            error: None,
        };
        message.read(&mut input);
        debug_assert_ne!(
            input.error,
            Some(FormatError::Truncated),
            "the bounds check missed a length"
        );
        input.error.map_or(Ok(()), |error| Err(error.into()))
    }
}

/// Checks the lengths and counts in `body` against `layout`, then decodes it.
pub(crate) fn decode<M: Message>(layout: Layout, body: Bytes) -> Result<M, DecodeError> {
    let mut message = M::default();
    M::SPEC.decode(&mut message, layout, body)?;
    Ok(message)
}

/// An inclusive range of API versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    pub min: i16,
    pub max: i16,
}

impl Versions {
    pub const fn contains(self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }
}

/// Returns the versions of message type `M` that this crate can encode and decode.
pub const fn supported_versions<M: Message>() -> Versions {
    M::SPEC.versions
}
