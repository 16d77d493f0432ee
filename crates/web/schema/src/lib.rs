//! Avro, Protobuf and JSON Schema: parsing, compatibility and payloads.
//!
//! Start at [`Schema`]. [`Frame`] splits a record's key or value into a schema id and a payload.
//! The rules are in `docs/guide/schemas.md`, and the limits are in
//! `docs/reference/limits.md`.
//!
//! A stack overflow or a panic on a client's schema would end the node, so libraries run behind
//! `guard` modules. Review those when upgrading jsonschema or prost-reflect.
//!
//! We parse `.proto` files ourselves, because protox and prost-reflect reject files that protoc
//! accepts, and protoc's own failed checks abort the process. We parse Avro ourselves, because
//! apache-avro drops the properties of primitive types, in which Kafka Connect stores its types,
//! and rejects the invalid defaults that older registries have stored.
//!
//! # Invariants
//! * No I/O: imports and `$ref`s resolve to the given [`Reference`]s or to built-in files.
//! * Size and nesting limits are checked before a library parses the input.
//! * Parsing a canonical text yields the same canonical text.
//! * Encoding the JSON of a payload gives the same value, apart from unknown Protobuf fields. It
//!   gives the same bytes if the payload was in the usual encoding. Both steps are deterministic.

mod avro;
mod compatibility;
mod error;
mod footprint;
mod framing;
mod input;
mod json;
mod json_schema;
mod limits;
mod logical;
mod number;
mod output;
mod protobuf;
mod schema;
mod source;
#[cfg(test)]
mod tests;
mod time;

pub use compatibility::{Incompatibility, Policy};
pub use error::{PayloadError, SchemaError};
pub use framing::{Frame, KEY_SCHEMA_ID_HEADER, SchemaId, VALUE_SCHEMA_ID_HEADER};
pub use limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
pub use schema::Schema;
pub use source::{Format, Reference};
