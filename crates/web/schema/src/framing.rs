//! Confluent's wire format: how a record identifies its schema.
//!
//! A schema identifier is the magic byte 0 followed by a big-endian id, or the magic byte 1
//! followed by a GUID. For Protobuf, message indexes follow. The identifier precedes the payload,
//! or is the value of a record header.

use std::fmt;

use crate::error::{PayloadError, PayloadResult, mismatch};
use crate::input::Input;

pub const KEY_SCHEMA_ID_HEADER: &str = "__key_schema_id";
pub const VALUE_SCHEMA_ID_HEADER: &str = "__value_schema_id";

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// How a record identifies the schema with which it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// A numeric id, which is unique within a registry context.
    Id(i32),
    /// A GUID, which is derived from the schema's content. Displayed as a hyphenated UUID.
    Guid([u8; 16]),
}

/// A record's key or value, split into a schema identifier and a payload.
#[derive(Debug, Clone, Copy)]
pub struct Frame<'a> {
    /// The schema that the payload was written with.
    pub id: SchemaId,
    /// The key or value without the identifier.
    pub(crate) body: &'a [u8],
    /// The header value after the identifier, if the identifier came from a header.
    pub(crate) header_rest: Option<&'a [u8]>,
}

impl<'a> Frame<'a> {
    /// Reads the identifier from `header` if there is one, and otherwise from the start of `data`.
    ///
    /// `header` is the value of the record's last [`KEY_SCHEMA_ID_HEADER`] or
    /// [`VALUE_SCHEMA_ID_HEADER`].
    ///
    /// # Errors
    /// The magic byte is unknown, or the identifier is truncated.
    #[inline]
    pub fn parse(data: &'a [u8], header: Option<&'a [u8]>) -> Result<Self, PayloadError> {
        let mut input = Input(header.unwrap_or(data));
        let id = read_id(&mut input).map_err(|error| *error)?;
        let (body, header_rest) = match header {
            Some(_) => (data, Some(input.0)),
            None => (input.0, None),
        };
        Ok(Self {
            id,
            body,
            header_rest,
        })
    }
}

#[inline]
fn read_id(input: &mut Input<'_>) -> PayloadResult<SchemaId> {
    match input.array()? {
        [MAGIC_ID] => Ok(SchemaId::Id(i32::from_be_bytes(input.array()?))),
        [MAGIC_GUID] => Ok(SchemaId::Guid(input.array()?)),
        [magic] => Err(mismatch(format!(
            "no schema id: unknown magic byte {magic:#04x}"
        ))),
    }
}

/// The bytes that precede a payload of schema `id`.
pub(crate) fn prefix(id: i32) -> Vec<u8> {
    [&[MAGIC_ID][..], &id.to_be_bytes()].concat()
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(formatter),
            Self::Guid(guid) => uuid::Uuid::from_bytes(*guid).fmt(formatter),
        }
    }
}
