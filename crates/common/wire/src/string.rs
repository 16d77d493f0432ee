//! The string type of Kafka messages.

use std::{fmt, ops::Deref, str::Utf8Error};

use bytes::Bytes;
use bytestring::ByteString;

/// A string that shares the buffer it was decoded from. Cloning it does not copy the text.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StrBytes(ByteString);

impl StrBytes {
    pub const fn new() -> StrBytes {
        StrBytes(ByteString::new())
    }

    /// Wraps a constant without allocating.
    pub const fn from_static_str(text: &'static str) -> StrBytes {
        StrBytes(ByteString::from_static(text))
    }

    /// Takes over the buffer of `text`.
    pub fn from_string(text: String) -> StrBytes {
        StrBytes(text.into())
    }

    /// Wraps `bytes`, or fails if they are not UTF-8.
    pub fn from_utf8(bytes: Bytes) -> Result<StrBytes, Utf8Error> {
        bytes.try_into().map(StrBytes)
    }

    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for StrBytes {
    fn from(text: String) -> StrBytes {
        StrBytes::from_string(text)
    }
}

impl From<&'static str> for StrBytes {
    fn from(text: &'static str) -> StrBytes {
        StrBytes::from_static_str(text)
    }
}

impl Deref for StrBytes {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        &self.0
    }
}

impl PartialEq<str> for StrBytes {
    fn eq(&self, other: &str) -> bool {
        self.as_str() == other
    }
}

impl fmt::Debug for StrBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for StrBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}
