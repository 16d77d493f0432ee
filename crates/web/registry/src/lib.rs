//! A schema registry with Confluent's REST API, stored in a compacted topic.
//!
//! Every broker keeps a copy of the state (`state.rs`), which it brings up to date on demand
//! (`store/reader.rs`). A request handler (`api/routes.rs`) is a function from a [`Snapshot`] to a
//! response and records. The records are appended only if the topic has not grown since the
//! snapshot (`store.rs`). So there is no registry leader, and nothing runs while the registry is
//! idle (docs/internals/coordinators.md#schema-registry).
//!
//! # Invariants
//! * Within a context, an id never stands for two schemas.
//! * A request sees every registration that was answered before it began, on any node.
//! * Schemas are parsed on blocking threads, and never while a lock on the state is held.
//! * Every record counts against the quota of the tenant that its header names. The quota can
//!   refuse a new write, but never the loading of a stored record.

mod api;
mod cache;
mod candidate;
mod compact;
mod content;
mod error;
mod host;
mod limits;
mod record;
mod references;
mod settings;
mod snapshot;
mod state;
mod store;
mod subject;
mod timeline;
mod validator;

pub use api::router;
pub use content::{Content, SchemaReference, Version};
pub use error::Error;
pub use host::{Caller, Host, MetadataUnavailable};
pub use ottla_schema::{KEY_SCHEMA_ID_HEADER, VALUE_SCHEMA_ID_HEADER};
pub use settings::Level;
pub use snapshot::Snapshot;
pub use store::{Registry, RegistryMetrics};
pub use subject::topic_of;
pub use validator::{SubjectName, ValidationError, Validator};
