//! Cluster invariants as functions over plain snapshots.
//!
//! The invariants are the guarantees listed in `docs/reference/guarantees.md`, and each
//! [`Violation`] names the guarantee that it breaks. The simulator checks them after every event,
//! and `ottla cluster debug-check` checks them on a live cluster.
//!
//! * [`check_replica`]: a single replica (guarantees `log-matching`, `idempotent-writes`,
//!   `monotonic-offsets`, `crash-recovery`).
//! * [`check_pair`]: two replicas of one partition (guarantee `log-matching`).
//! * [`check_compacted_batches`], [`check_compacted_pair`]: the same for compacted logs (guarantees
//!   `compaction-keeps-latest`, `deleted-keys-stay-deleted`).
//! * [`Committed`]: the leader and the ISR hold all committed batches (guarantees
//!   `isr-completeness`, `leader-completeness`).
//! * [`Watch`]: legal state transitions of a replica (guarantees `epoch-fencing`,
//!   `monotonic-offsets`, `safe-truncation`).
//!
//! This crate does no I/O and reads no clock.

mod batch;
mod committed;
mod compacted;
mod replica;
mod watch;

use std::fmt;

pub use batch::{BatchFacts, batch_facts};
pub use committed::Committed;
pub use compacted::{
    CommittedRecords, RecordFacts, check_compacted_batches, check_compacted_pair, record_facts,
};
pub use replica::{ReplicaFacts, check_batches, check_marks, check_pair, check_replica};
pub use watch::Watch;

/// An observed state that breaks an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the broken guarantee in `docs/reference/guarantees.md`, such as `log-matching`.
    pub id: &'static str,
    /// A description of the violation, with the values involved.
    pub what: String,
}

impl Violation {
    pub fn new(id: &'static str, what: impl Into<String>) -> Violation {
        let what = what.into();
        Violation { id, what }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.id, self.what)
    }
}
