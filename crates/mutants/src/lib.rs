//! Bugs planted on purpose, to prove that the simulator and the history checker would notice them.
//!
//! Each [`Mutant`] takes away one guard that the product's code keeps, in one line where the guard
//! stands. Without the feature `mutants` [`active`] is a constant `false` and nothing of it is
//! compiled; a binary that has the feature contains the name of the variable that chooses one
//! (`OTTLA_` and `MUTANT`), which is how tests and image builds recognize it.
//!
//! `just mutants` runs them all; `docs/internals/mutants.md` says what finds each.

#[cfg(feature = "mutants")]
mod planted;

use std::borrow::Cow;

#[cfg(feature = "mutants")]
pub use planted::{active, choose};

/// A guard that is taken away, by its number in `docs/internals/mutants.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// MU-1: acks=all is answered before followers have the record.
    AckBeforeReplication,
    /// MU-2: the high watermark moves as if a proposed removal from the ISR were committed.
    PendingRemovalCounts,
    /// MU-3: in mode `ack` a follower reports what it has not flushed yet.
    ReportBeforeFlush,
    /// MU-4: a follower cuts its log to its own high watermark when the epoch changes.
    TruncateToOwnHighWatermark,
    /// MU-5: a follower whose last epoch the leader does not know is taken for a prefix.
    UnknownEpochMatches,
    /// MU-6: a deposed leader takes appends, and frames and reports of another leader epoch count.
    EpochNotChecked,
    /// MU-7: any live replica may be elected.
    AnyReplicaElected,
    /// MU-8: a replica joins the ISR for what an earlier life of its broker stored.
    IncarnationNotChecked,
    /// MU-9: a replica that may have lost its tail stays eligible.
    UncleanStaysEligible,
    /// MU-10: consumers are given records that are not committed.
    FetchBeyondHighWatermark,
    /// MU-11: a new leader knows nothing of the producers of its log.
    ProducersForgotten,
    /// MU-12: a coordinator answers before it has applied its whole log.
    AnswerBeforeLoaded,
    /// MU-15: raft's log and vote are not synced before they are claimed to be.
    RaftNotSynced,
    /// MU-16: who is elected depends on the order of a hash map.
    HashOrder,
    /// MU-17: recovery keeps batches whose checksum is wrong.
    TornBatchKept,
    /// MU-18: an offset commit is answered before it is replicated.
    CommitBeforeReplication,
    /// MU-19: a sync that failed is tried again and believed.
    FailedSyncBelieved,
    /// MU-20: a member that does not give up its partitions in time keeps them.
    RevokedKept,
    /// MU-21: the cleaner removes a tombstone in the first pass that meets it.
    TombstoneRemovedEarly,
    /// MU-22: the cleaner sets the old segments aside before it commits their replacement.
    SwapNotAtomic,
    /// MU-23: a broker that starts from an older copy of its directory stays eligible.
    StaleDirectoryStaysEligible,
    /// MU-24: a follower truncates committed records that a cleanly elected leader lacks.
    CommittedRecordsTruncated,
}

/// Whether this guard is taken away.
#[cfg(not(feature = "mutants"))]
#[inline]
#[must_use]
pub const fn active(_: Mutant) -> bool {
    false
}

/// `members` in their order; under [`Mutant::HashOrder`] in that of a hash map.
#[inline]
#[must_use]
pub fn in_order<T: Clone + Eq + std::hash::Hash>(members: &[T]) -> Cow<'_, [T]> {
    #[cfg(feature = "mutants")]
    if active(Mutant::HashOrder) {
        return Cow::Owned(planted::in_hash_order(members));
    }
    Cow::Borrowed(members)
}
