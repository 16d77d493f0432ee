//! A broker's history of failures, elections, rebalances and administrative changes.
//!
//! Components add to [`Events`]. `metadata.rs` derives events from metadata records, and `file.rs`
//! keeps the history across restarts. Clients merge the histories of all brokers.
//!
//! Operators most need the history when nodes are dead or the quorum is lost, and then neither a
//! topic nor the metadata log can be written. So each broker keeps its own, as plain text that can
//! be read on a dead node. An event that only one broker knows is missing while that broker is
//! down.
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
