//! What must be true of a cluster at every moment, as functions over plain snapshots.
//!
//! The statements are those of `docs/reference/reliability.md`; each [`Violation`] carries the id of the one
//! that is broken. Whoever can look at a cluster can ask: the simulator after every event, a tool
//! on a live cluster.
//!
//! * [`check_replica`]: one replica by itself (R-9, R-16, R-17, S-1).
//! * [`check_pair`]: two replicas of one partition.
//! * [`check_compacted_batches`], [`check_compacted_pair`]: the same for compacted logs (L-1 to L-3).
//! * [`Committed`]: what has been committed, against every replica that must hold it.
//! * [`Watch`]: what may not happen from one moment to the next.
//! * [`Promises`]: what clients were told, against what is read (P-2, P-3, P-6, P-8, P-40 to P-42).
//! * [`Groups`]: what members of groups were told, against the internal topic (G-1 to G-4, G-6, G-8,
//!   P-44).
//!
//! Nothing here reads a clock, a file or a socket.

mod batch;
mod committed;
mod compacted;
mod groups;
mod promises;
mod replica;
mod watch;

use std::fmt;

pub use batch::{BatchFacts, batch_facts};
pub use committed::Committed;
pub use compacted::{RecordFacts, check_compacted_batches, check_compacted_pair, record_facts};
pub use groups::{Assignment, Groups, Moment, Patience};
pub use promises::{Promises, Value};
pub use replica::{ReplicaFacts, check_batches, check_marks, check_pair, check_replica};
pub use watch::Watch;

/// A statement that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Its id in `docs/reference/reliability.md`.
    pub id: &'static str,
    /// What is wrong, with the numbers.
    pub what: String,
}

impl Violation {
    /// A violation of the statement with this id.
    #[must_use]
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
