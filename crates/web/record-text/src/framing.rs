//! Schema ids in JSON and in records.

use ottla_schema::{Schema, SchemaId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::TextError;

/// The length of the magic byte and a numeric id.
const NUMBER_BYTES: usize = 5;

/// A [`SchemaId`] in JSON: a number, or a string with a GUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a schema id or a GUID")]
#[expect(missing_docs, reason = "the names describe the variants")]
pub enum Id {
    Number(i32),
    Guid(Uuid),
}

impl From<SchemaId> for Id {
    fn from(id: SchemaId) -> Id {
        match id {
            SchemaId::Id(number) => Id::Number(number),
            SchemaId::Guid(guid) => Id::Guid(Uuid::from_bytes(guid)),
        }
    }
}

impl From<Id> for SchemaId {
    fn from(id: Id) -> SchemaId {
        match id {
            Id::Number(number) => SchemaId::Id(number),
            Id::Guid(guid) => SchemaId::Guid(guid.into_bytes()),
        }
    }
}

/// The field `key_schema` or `value_schema`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SchemaName {
    pub(crate) id: Id,
    /// The record's type. It reveals an id that means another schema in another registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
}

/// Returns the bytes with which a key, a value or a header names a schema.
#[must_use]
pub fn identifier(id: SchemaId) -> Vec<u8> {
    match id {
        SchemaId::Id(number) => [&[0][..], &number.to_be_bytes()].concat(),
        SchemaId::Guid(guid) => [&[1][..], &guid].concat(),
    }
}

/// Converts `json` to a key or value of the schema `id`. If the record names that schema in a
/// header, `id_header` is its value, and the result does not repeat it.
///
/// # Errors
/// `json` does not match the schema, or `id_header` names another one.
pub fn encode(
    schema: &Schema,
    id: SchemaId,
    json: &str,
    id_header: Option<&[u8]>,
) -> Result<Vec<u8>, TextError> {
    let mut framed = schema.encode(0, json, None)?;
    framed.splice(..NUMBER_BYTES, identifier(id));
    match id_header {
        None => Ok(framed),
        Some(header) if header.len() >= NUMBER_BYTES && framed.starts_with(header) => {
            Ok(framed.split_off(header.len()))
        }
        Some(_) => Err(TextError::OtherHeader),
    }
}
