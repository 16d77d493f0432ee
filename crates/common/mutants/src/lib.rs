//! Deliberately injected bugs, which show that the simulator and the history verifier detect such
//! bugs.
//!
//! Each [`Mutant`] disables one safeguard in production code. Without the `mutants` feature,
//! [`active`] is a constant `false` and the bugs are compiled out. A binary with the feature
//! contains the name of the selecting environment variable (`OTTLA_` followed by `MUTANT`), which
//! tests and image builds check for.
//!
//! `just mutants` runs them all. `tests/faults/mutants/README.md` lists the check that detects
//! each.

#[cfg(feature = "mutants")]
mod planted;

use std::borrow::Cow;

#[cfg(feature = "mutants")]
pub use planted::{active, choose};

/// An injected bug. Commands and `tests/faults/mutants/README.md` use the names of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The leader acknowledges acks=all before followers have the record.
    AckBeforeReplication,
    /// The high watermark advances as if a pending ISR shrink were committed.
    PendingRemovalCounts,
    /// With fsync enabled, a follower acknowledges records before syncing them.
    ReportBeforeFlush,
    /// A follower truncates to its own high watermark on a new leader epoch.
    TruncateToOwnHighWatermark,
    /// A follower does not truncate if the leader does not know its last epoch.
    UnknownEpochMatches,
    /// A deposed leader keeps accepting appends, and replication ignores leader epochs.
    EpochNotChecked,
    /// Any live replica may be elected leader.
    AnyReplicaElected,
    /// A replica joins the ISR based on its progress in an earlier broker epoch.
    IncarnationNotChecked,
    /// A replica that may have lost its log tail stays eligible for leadership.
    UncleanStaysEligible,
    /// Consumers can fetch above the high watermark.
    FetchBeyondHighWatermark,
    /// A new leader loses the producer state of its log.
    ProducersForgotten,
    /// A group coordinator responds before it has loaded its whole log.
    AnswerBeforeLoaded,
    /// EndTxn is accepted from any producer epoch.
    EndTxnEpochNotChecked,
    /// Recovery does not index the aborted transactions that it replays.
    AbortedIndexNotRebuilt,
    /// The Raft log and vote are not fsynced.
    RaftNotSynced,
    /// Leader election depends on hash map iteration order.
    HashOrder,
    /// Log recovery keeps batches with an invalid CRC.
    TornBatchKept,
    /// An offset commit is acknowledged before it is replicated.
    CommitBeforeReplication,
    /// A failed fsync is retried and the retry is trusted.
    FailedSyncBelieved,
    /// A member that misses the rebalance timeout keeps its partitions.
    RevokedKept,
    /// The cleaner removes a tombstone in its first pass, ignoring `delete.retention.ms`.
    TombstoneRemovedEarly,
    /// The cleaner removes the old segments before their compacted replacement is in place.
    SwapNotAtomic,
    /// A broker restored from an old copy of its log directory stays eligible for
    /// leadership.
    StaleDirectoryStaysEligible,
    /// A follower truncates committed records that a cleanly elected leader lacks.
    CommittedRecordsTruncated,
    /// A transaction's markers are sent before its decision is durable.
    MarkerBeforeDecision,
    /// A flush completes although the journal was not synced.
    JournalNotSynced,
    /// A round leaves a backlog out of the journal, and does not sync its segment either.
    InPlaceNotSynced,
    /// A journal file is reused although its segments were not synced.
    JournalReusedEarly,
    /// A truncation leaves the journal entries of the removed batches valid.
    TruncatedBatchesReplayed,
    /// After an outage, followers truncate without comparing logs or keeping a copy.
    TailNotCompared,
    /// A producer whose state was evicted is treated as new, so its retry is stored twice.
    EvictedProducerAccepted,
    /// On a full disk, segments are deleted without recording that their producer state is lost.
    UnsavedProducersNotRecorded,
    /// A follower whose log was reset saves its empty producer state as if it were complete.
    MissingProducersSnapshotted,
    /// `min.insync.replicas` in a node's configuration file is not enforced.
    FileMinIsrIgnored,
    /// An imported partition ignores the producers of all deleted batches.
    DeletedBatchesCountAsImported,
    /// A quorum recovery elects leaders from the surviving controller's ISR without comparing logs.
    RecoveryTrustsIsr,
    /// An undelete puts replicas that were out of sync into the ISR.
    UndeleteTrustsAnyLog,
    /// The empty replicas of an imported partition start in the ISR.
    ImportKeepsFullIsr,
    /// An older copy of one of several log directories counts as current.
    OutdatedDiskTrusted,
    /// A deposed leader acknowledges a pending batch although its successor has replaced it.
    ReplacedBatchAcknowledged,
    /// Demoted followers leave the ISR even if too few members remain.
    DemotionIgnoresMinIsr,
    /// A slow broker is demoted although the other brokers are just as slow.
    SlowWithoutComparison,
    /// A controller that cannot reach most brokers fences them instead of resigning.
    ControllerNeverResigns,
    /// A leader that makes no progress is replaced by a replica outside the ISR and the ELR.
    StuckLeaderYieldsToAny,
    /// A leader does not know the leader epochs whose records are only in the bucket.
    EpochsOnlyLocal,
    /// After a quorum recovery, a leader does not look for newer uploads.
    NewerManifestIgnored,
    /// A mirror resumes copying without comparing its last batch and leader epoch with the source.
    LastBatchNotCompared,
    /// A mirror's consistent cut advances over records that the source has compacted, without
    /// comparing them with the source.
    CompactedCopyTrusted,
    /// A segment that is damaged in the bucket is not uploaded again.
    ObjectsNotAudited,
    /// A mirror does not retry importing a group whose offsets were ahead of the copied records.
    HeldOffsetsForgotten,
    /// One stuck partition keeps all others at the last consistent cut or complete restore point.
    OnePartitionHoldsAll,
    /// A consistent cut includes a transaction on some of its partitions but not on others.
    TransactionsTieNothing,
    /// A forced promotion does not rewind a share group that is past the truncated log end.
    ShareGroupNotMovedBack,
    /// A restored cluster applies retention at once, ignoring `ottla.restore.retention.hold`.
    RetentionNotHeld,
    /// A mirror cluster that is restored from a backup loses its consistent cut.
    RestoreDropsCut,
    /// A journal sync counts as complete while an earlier sync for the same log is still running.
    CommitsCountOutOfOrder,
    /// The journal replay does not recreate a new segment whose file a power loss has removed.
    RolledSegmentNotReplayed,
    /// A roll records its new segment as durable before the directory is synced.
    DirectoryChangesAssumedInOrder,
    /// Followers leave the ISR and lose their eligibility although the only other member is a
    /// leader that is down and not yet fenced.
    AbsentLeaderKeepsIsr,
    /// The journal replay takes a damaged block for a torn one.
    DamagedBlockSkipped,
    /// A fetch session keeps skipping a quiet partition that has changed.
    ChangedPartitionSkipped,
    /// A network thread calls the disk when it handles a follower's acknowledgement.
    AckCallsDisk,
    /// A full disk takes a replica offline that must truncate its log before it takes a role.
    FullDiskEndsPreparation,
    /// Corruption takes such a replica offline, although another replica could repair it.
    CorruptionEndsPreparation,
    /// An elected leader whose corrupt log cannot be truncated stays elected.
    CorruptLeaderWaitsForever,
    /// An elected leader that waits for space to truncate its log goes offline.
    FullDiskCountsAsCorruption,
    /// Every retry of a truncation reports its stray again.
    StrayReportedAgain,
    /// After one truncation without a stray, the next at that offset neither saves nor reports.
    GivenUpStrayRemembered,
    /// `ottla chaos` counts a fault whose recovery it never saw as survived.
    UnseenRecoveryPasses,
    /// `ottla chaos` looks for stalled probe writes only in the first fault.
    OnlyFirstProbeCounts,
    /// `ottla chaos` counts replicas that it could not read as equal.
    UnreadReplicasAgree,
    /// `ottla chaos` ignores that the verifier had too little evidence.
    UnprovenWorkloadPasses,
    /// `ottla chaos` counts an acknowledged batch as stored if retention may have removed it.
    RemovedBatchCountsAsStored,
    /// `ottla chaos` misses a duplicate that a producer has sent in a new epoch.
    NewEpochIsNoRetry,
    /// `ottla chaos` does not say that it cannot order a retry and a batch of a third connection.
    OtherConnectionIgnored,
    /// `ottla chaos` does not say that a commit without a generation can hide skipped records.
    ResetHidesSkips,
    /// `ottla chaos` counts the delivered records of an open transaction as committed.
    OpenTransactionCountsAsCommitted,
    /// `ottla chaos` takes a hanging transaction for one that its coordinator will abort.
    HangingCountsAsOpen,
    /// `ottla chaos` accepts a group that is one record behind.
    LastRecordNeedNotBeRead,
    /// `ottla chaos` does not report an exit that it excuses.
    RestartNotReported,
    /// `ottla chaos` excuses a missing output if the input arrived after the faults.
    LateInputNeverLost,
    /// `ottla chaos` counts outputs although several inputs have the same id.
    AmbiguousInputsCompared,
    /// `ottla chaos` accepts a key that goes back to an old record without a replay.
    RepeatedOutputNeverLate,
    /// `ottla chaos` says that a key has its newest value if a zombie has overwritten it.
    ZombieWriteNotReported,
    /// `ottla chaos` ignores outputs that lack the id by which they are matched.
    UnidentifiedOutputsIgnored,
    /// `ottla chaos` accepts outputs that the run without faults lacks.
    BaselineAllowsMore,
    /// `ottla chaos` counts a check command that has not run as a success.
    SkippedCheckPasses,
}

/// Returns whether the injected bug is enabled: never, without the `mutants` feature.
#[cfg(not(feature = "mutants"))]
#[inline]
pub const fn active(_: Mutant) -> bool {
    false
}

/// Returns `members` unchanged, or in hash order if [`Mutant::HashOrder`] is enabled.
#[inline]
#[must_use]
pub fn in_order<T: Clone + Eq + std::hash::Hash>(members: &[T]) -> Cow<'_, [T]> {
    #[cfg(feature = "mutants")]
    if active(Mutant::HashOrder) {
        return Cow::Owned(planted::in_hash_order(members));
    }
    Cow::Borrowed(members)
}
