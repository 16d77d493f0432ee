//! The types that every coordinator state machine shares with the coordinator runtime.

use std::convert::Infallible;

use ottla_types::{MonotonicMs, WallClockMs};

/// The time of an input to a state machine, on the monotonic clock and on the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time, used for all deadlines.
    pub monotonic: MonotonicMs,
    /// Wall-clock time, used only for timestamps in records (guarantee `no-early-expiry`).
    pub wall: WallClockMs,
    /// How far `wall` may be ahead of the true time. Expiry by timestamp waits that much longer
    /// (guarantee `no-early-expiry`).
    pub uncertainty_ms: u64,
}

impl Now {
    /// Returns the wall-clock time for a timestamp from which state expires. Returns zero (unknown)
    /// if no other node has ever confirmed this node's clock.
    pub(crate) fn confirmed_wall(self) -> WallClockMs {
        let is_confirmed = self.wall.0.saturating_sub_unsigned(self.uncertainty_ms) > 0;
        WallClockMs(if is_confirmed { self.wall.0 } else { 0 })
    }
}

/// The id of a request that waits for its response. The runtime assigns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyToken(pub u64);

/// The id of a write to the internal topic. The state machine assigns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersistToken(pub u64);

/// An action that a state machine requests from the coordinator runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<Record, Reply, Outbound = Infallible> {
    Reply(ReplyToken, Reply),
    /// Append these records and report the result. Records reach the log in the order of the
    /// effects. One effect's records may span batches, so the write is not atomic.
    Persist(PersistToken, Vec<Record>),
    /// Send a request to another component, such as another broker, and report its completion.
    Send(Outbound),
}

/// An error that the coordinator runtime can return for any call or write.
///
/// A write that fails with `NotAvailable` or `NotCoordinator` may still be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorError {
    /// The partition has no leader, the runtime is overloaded, or a write was not replicated in
    /// time.
    #[error("the coordinator is not available")]
    NotAvailable,
    /// This broker leads the partition but has not finished replaying its log.
    #[error("the coordinator is loading")]
    LoadInProgress,
    /// This broker does not lead the partition of the internal topic.
    #[error("this broker is not the coordinator")]
    NotCoordinator,
    #[error("the record is too large")]
    RecordTooLarge,
    /// A transactional write has an older producer epoch than the partition has seen.
    #[error("the producer epoch is fenced")]
    ProducerFenced,
    /// A transaction ended between the verification of its write and the append (KIP-890).
    #[error("the transaction has ended")]
    TransactionEnded,
}
