//! The evidence that lets a partition leader accept a transactional batch or marker (KIP-890).

use ottla_types::{LeaderEpoch, Offset};

/// States what the transaction coordinator has confirmed about a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AppendCondition {
    /// The coordinator was not involved. A transactional batch must continue an open transaction.
    /// A marker is an operator's abort.
    #[default]
    None,
    /// Transaction version 1: the partition was in the transaction after the guard was taken. The
    /// batch may open a transaction unless its producer has received a marker since.
    Verified(VerificationGuard),
    /// Transaction version 2: the coordinator added the partition. The batch may open a
    /// transaction, because the marker that ends it will fence this producer epoch.
    Added,
    /// A coordinator's own records, decided in this leader epoch of its partition. In a later epoch
    /// they could overwrite the decisions of another coordinator.
    CoordinatorState(LeaderEpoch),
    /// A conditional append: the writer has read the log up to this offset, and the batch is valid
    /// only if it starts there.
    AtOffset(Offset),
    /// A marker from the coordinator. A retry is acknowledged without being appended, so that a
    /// delayed copy cannot end the producer's next transaction.
    Marker {
        /// The partition's leader epoch in the coordinator's metadata. Retries can only be detected
        /// within one leader epoch.
        leader_epoch: LeaderEpoch,
        /// Increases with each transaction of the producer, within one coordinator epoch.
        sequence: u64,
    },
}

/// The position of a partition's log before a write was verified with the coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerificationGuard {
    /// `None` if this broker was not the leader.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) log_end_offset: Offset,
}
