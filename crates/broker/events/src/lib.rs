//! A broker's history of failures, elections, rebalances and administrative changes (ADR 40).
//!
//! Components add to [`Events`]. `metadata.rs` derives events from metadata records, and `file.rs`
//! keeps the history across restarts. Clients merge the histories of all brokers.
//!
//! # Invariants
//! * Nothing in the cluster depends on the history, and recording an event does no file I/O.
//! * Memory and disk are bounded, and no tenant evicts failures or a smaller tenant's events
//!   (guarantee `tenant-fairness`).

mod event;
mod file;
mod history;
mod metadata;
mod pool;

pub use event::{Event, Subject};
pub use file::{EventFile, FILE_NAME};
pub use history::Events;
pub use metadata::Update;
pub use ottla_types::{EventKind as Kind, Severity};
