//! The reasons why a text is not a record.

use ottla_schema::{PayloadError, SchemaId};

/// Why a line, or one of its fields, cannot be read.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum TextError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the line is not a JSON object")]
    NotAnObject,
    #[error("missing value; use null for a tombstone")]
    NoValue,
    #[error("a header needs either key or key_base64")]
    NoHeaderName,
    #[error("a header's name is not UTF-8, which consumers cannot read")]
    BinaryHeaderName,
    #[error("{0}_base64: not base64: {1}")]
    Base64(&'static str, base64::DecodeError),
    #[error("{0} differs from {0}_base64, which holds the exact bytes: remove one of them")]
    Edited(&'static str),
    #[error("{0}_schema needs {0}")]
    SchemaWithoutJson(&'static str),
    #[error(transparent)]
    Payload(#[from] PayloadError),
    #[error("the header with the schema id names another schema or message")]
    OtherHeader,
    #[error("the line names {named}, but schema {id} of this registry gives {found}")]
    OtherSchema {
        id: SchemaId,
        named: String,
        found: String,
    },
}
