//! The record of a broker, or of one of its disks, that was demoted for being slow or hung
//! (docs/internals/replication.md#slow-nodes).

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::DemotionCause;

/// The detector's finding that a broker or a disk is slow or hung. Its replicas keep replicating,
/// but lead and stay in an ISR only where no other replica can (guarantee `slow-nodes-demoted`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Demotion {
    /// The id of the affected log directory, if the broker has several. `None` is the whole broker.
    pub directory: Option<Uuid>,
    pub cause: DemotionCause,
    /// What was measured, as a lowercase clause that names the disk or the link.
    pub evidence: String,
    /// For how long the broker or disk must be healthy before the demotion ends.
    pub healthy_period_ms: u64,
}
