//! Restores a cluster or a topic from a restore point (docs/internals/copies.md#restore-points).

mod choice;
mod coordinators;
pub(crate) mod download;
mod incomplete;
mod metadata;
mod records;
pub(crate) mod topic;

pub use choice::Points;
pub use metadata::prepare_restoration;
pub use records::verify;
pub use topic::{GroupPosition, RestoredTopic};
