//! What a broker does with the bucket: it uploads the logs that it leads
//! (docs/internals/copies.md#remote-logs), takes part in backup rounds, downloads what is being
//! restored (docs/internals/copies.md#restore-points), and reads older records for clients.
//!
//! Every task is a future that uses the broker's clock, so the simulator runs the same code.
//!
//! # Invariants
//! * Only the cluster that owns the bucket writes to it.
//! * No producer waits for the bucket, except after an unclean election or a quorum recovery
//!   (guarantee `upload-before-delete`).
//! * An object is deleted only if the oldest restore point, and therefore every later restore
//!   point, does not need it.
//!
//! Start with [`Remote`], then `tiering.rs` and `backup.rs`.

mod backup;
mod collector;
mod context;
mod ownership;
mod reader;
mod restore;
mod service;
mod source;
mod tiering;

pub use context::{BackupStatus, Peers, RemoteError};
pub use reader::reader;
pub use restore::{GroupPosition, Points, RestoredTopic, prepare_restoration, verify};
pub use service::{Remote, Status};
