//! The record of a broker, or of one of its disks, that has lost its roles for lack of progress
//! (ADR 58).

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::DemotionCause;

/// The detector's verdict on a broker or a disk. Its replicas go on replicating, but lead and stay in
/// an ISR only where they are needed (guarantee `slow-nodes-demoted`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Demotion {
    /// The id of the affected log directory, if the broker has several. `None` is the whole broker.
    pub directory: Option<Uuid>,
    pub cause: DemotionCause,
    /// What was measured, as a lowercase clause that names the disk or the link.
    pub evidence: String,
    /// For how long it must be healthy before it returns.
    pub healthy_period_ms: u64,
}
