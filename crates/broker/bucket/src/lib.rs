//! The object store of tiered storage and backups: its client, its formats and its read cache.
//!
//! `docs/reference/bucket.md` describes the objects. The crate knows no broker, and reads no clock.
//!
//! # Invariants
//! * An object is never changed, and no name is used twice.
//! * A write succeeds only once the object was read back (guarantee `upload-before-delete`).
//! * Everything that is read is checked against a checksum, and an error names the object.
//!
//! Start with [`Bucket`], then [`Manifest`] and [`Point`].

mod bucket;
mod cache;
mod data;
mod http;
mod manifest;
pub mod names;
mod open;
mod owner;
mod point;
mod reader;
mod store;
pub mod testing;
#[cfg(test)]
mod tests;

pub use bucket::{Bucket, Operation, Traffic};
pub use data::{Aborted, CHUNK_BYTES, Chunk, DataRef, DataWriter, Index, OBJECT_BYTES};
pub use manifest::{LaterMarker, Manifest, Segment};
pub use open::{OpenError, open, runtime};
pub use owner::Owner;
pub use point::{Part, PartitionPoint, Point};
pub use reader::RemoteChunk;
pub use store::{BucketError, ObjectSizes, Store};
