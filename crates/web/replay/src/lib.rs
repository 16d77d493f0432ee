//! Sends records again, each exactly once: for `ottla topic replay`, the console's Re-send and
//! `ottla topic import`.
//!
//! A [`Route`] says where a record goes and which headers it keeps. A [`Writer`] sends the copies,
//! and moves the job's [`Place`] in the same transaction. The callers read the records.
//!
//! # Invariants
//! * A place moves only together with the records that it passes.
//! * A writer reads its place only after it has fenced every earlier writer of that place.

mod dead_letter;
mod place;
mod route;
mod writer;

pub use place::{Job, Offsets, Place};
pub use route::{CopyError, Route};
pub use writer::{SourcedRecord, TRANSACTION_BYTES_MAX, WriteError, Writer};
