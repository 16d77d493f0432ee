//! Records that the metadata went back in time. Its configs may then be outdated, so brokers hold
//! retention and compaction until an operator releases them (guarantee `no-unrequested-deletion`).

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::History;

/// The latest event by which the metadata lost changes, or may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    pub cause: RollbackCause,
    /// The metadata from before this log index may be outdated.
    pub index: u64,
}

/// How the metadata went back in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RollbackCause {
    /// The cluster was restored from the bucket.
    Restore,
    Clone,
    QuorumRecovery,
    /// A majority of the controllers runs on older copies of their stores.
    RestoredControllers,
}

/// How far a broker has followed the metadata. The broker keeps this on its disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeenHistory {
    pub(crate) formation_id: Uuid,
    pub(crate) history: History,
}
