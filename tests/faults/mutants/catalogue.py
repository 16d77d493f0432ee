"""Lists each mutant and the verifier rules expected to detect it. `crates/common/mutants` has the same list."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Mutant:
    """A deliberately injected bug."""

    name: str
    what: str
    #: Names of scenarios in `live.py` to run on real processes, in order, until one detects the bug.
    live: tuple[str, ...] = ()
    #: Ids of the verifier rules or broker checks that count as detecting this bug.
    rules: tuple[str, ...] = ()
    #: Whether only `just scenario --features mutants` runs it.
    is_scripted: bool = False


_LOST = ("inconsistent-offset", "lost-write", "missing-from-final-read")

MUTANTS = (
    Mutant(
        "AckBeforeReplication", "the leader acknowledges acks=all before followers have the record", ("lag",), _LOST,
    ),
    Mutant(
        "PendingRemovalCounts",
        "the high watermark advances as if a pending ISR shrink were committed",
        ("lag",), _LOST,
    ),
    Mutant("ReportBeforeFlush", "with fsync enabled, a follower acknowledges records before syncing them"),
    Mutant(
        "TruncateToOwnHighWatermark",
        "a follower truncates to its own high watermark on a new leader epoch",
        ("lag",), _LOST,
    ),
    Mutant("UnknownEpochMatches", "a follower does not truncate if the leader does not know its last epoch"),
    Mutant("EpochNotChecked", "a deposed leader keeps accepting appends, and replication ignores leader epochs"),
    Mutant("AnyReplicaElected", "any live replica may be elected leader"),
    Mutant("IncarnationNotChecked", "a replica joins the ISR based on its progress in an earlier broker epoch"),
    Mutant("UncleanStaysEligible", "a replica that may have lost its log tail stays eligible for leadership"),
    Mutant("FetchBeyondHighWatermark", "consumers can fetch above the high watermark"),
    Mutant("ProducersForgotten", "a new leader loses the producer state of its log", ("lag",), ("duplicate-record",)),
    Mutant("AnswerBeforeLoaded", "a group coordinator responds before it has loaded its whole log"),
    Mutant("EndTxnEpochNotChecked", "EndTxn is accepted from any producer epoch"),
    Mutant("AbortedIndexNotRebuilt", "recovery does not index the aborted transactions that it replays"),
    Mutant(
        "RaftNotSynced",
        "the Raft log and vote are not fsynced",
        ("power",), ("admin-not-linearizable", "unique-node-identity"),
    ),
    Mutant("HashOrder", "leader election depends on hash map iteration order"),
    Mutant("TornBatchKept", "log recovery keeps batches with an invalid CRC"),
    Mutant(
        "CommitBeforeReplication",
        "an offset commit is acknowledged before it is replicated",
        ("commits",), ("committed-offset-went-back",),
    ),
    Mutant("FailedSyncBelieved", "a failed fsync is retried and the retry is trusted"),
    Mutant(
        "RevokedKept", "a member that misses the rebalance timeout keeps its partitions", ("owners",), ("two-owners",),
    ),
    Mutant(
        "TombstoneRemovedEarly", "the cleaner removes a tombstone in its first pass, ignoring `delete.retention.ms`",
    ),
    Mutant("SwapNotAtomic", "the cleaner removes the old segments before their compacted replacement is in place"),
    Mutant(
        "StaleDirectoryStaysEligible",
        "a broker restored from an old copy of its log directory stays eligible for leadership",
    ),
    Mutant("CommittedRecordsTruncated", "a follower truncates committed records that a cleanly elected leader lacks"),
    Mutant("MarkerBeforeDecision", "a transaction's markers are sent before its decision is durable"),
    Mutant("JournalNotSynced", "a flush completes although the journal was not synced"),
    Mutant("InPlaceNotSynced", "a round leaves a backlog out of the journal, and does not sync its segment either"),
    Mutant("JournalReusedEarly", "a journal file is reused although its segments were not synced"),
    Mutant("TruncatedBatchesReplayed", "a truncation leaves the journal entries of the removed batches valid"),
    Mutant("TailNotCompared", "after an outage, followers truncate without comparing logs or keeping a copy"),
    Mutant(
        "EvictedProducerAccepted", "a producer whose state was evicted is treated as new, so its retry is stored twice",
    ),
    Mutant(
        "UnsavedProducersNotRecorded",
        "on a full disk, segments are deleted without recording that their producer state is lost",
    ),
    Mutant(
        "MissingProducersSnapshotted",
        "a follower whose log was reset saves its empty producer state as if it were complete",
    ),
    Mutant("FileMinIsrIgnored", "`min.insync.replicas` in a node's configuration file is not enforced"),
    Mutant("DeletedBatchesCountAsImported", "an imported partition ignores the producers of all deleted batches"),
    Mutant(
        "RecoveryTrustsIsr",
        "a quorum recovery elects leaders from the surviving controller's ISR without comparing logs",
    ),
    Mutant("UndeleteTrustsAnyLog", "an undelete puts replicas that were out of sync into the ISR"),
    Mutant("ImportKeepsFullIsr", "the empty replicas of an imported partition start in the ISR"),
    Mutant("OutdatedDiskTrusted", "an older copy of one of several log directories counts as current"),
    Mutant(
        "ReplacedBatchAcknowledged",
        "a deposed leader acknowledges a pending batch although its successor has replaced it",
    ),
    Mutant("DemotionIgnoresMinIsr", "demoted followers leave the ISR even if too few members remain"),
    Mutant("SlowWithoutComparison", "a slow broker is demoted although the other brokers are just as slow"),
    Mutant("ControllerNeverResigns", "a controller that cannot reach most brokers fences them instead of resigning"),
    Mutant(
        "StuckLeaderYieldsToAny",
        "a leader that makes no progress is replaced by a replica outside the ISR and the ELR",
    ),
    Mutant("EpochsOnlyLocal", "a leader does not know the leader epochs whose records are only in the bucket"),
    Mutant("NewerManifestIgnored", "after a quorum recovery, a leader does not look for newer uploads"),
    Mutant(
        "LastBatchNotCompared",
        "a mirror resumes copying without comparing its last batch and leader epoch with the source",
    ),
    Mutant(
        "CompactedCopyTrusted",
        "a mirror's consistent cut advances over records that the source has compacted, without comparing "
        "them with the source",
    ),
    Mutant("ObjectsNotAudited", "a segment that is damaged in the bucket is not uploaded again"),
    Mutant(
        "HeldOffsetsForgotten",
        "a mirror does not retry importing a group whose offsets were ahead of the copied records",
    ),
    Mutant(
        "OnePartitionHoldsAll",
        "one stuck partition keeps all others at the last consistent cut or complete restore point",
    ),
    Mutant(
        "TransactionsTieNothing", "a consistent cut includes a transaction on some of its partitions but not on others",
    ),
    Mutant(
        "ShareGroupNotMovedBack", "a forced promotion does not rewind a share group that is past the truncated log end",
    ),
    Mutant("RetentionNotHeld", "a restored cluster applies retention at once, ignoring `ottla.restore.retention.hold`"),
    Mutant("RestoreDropsCut", "a mirror cluster that is restored from a backup loses its consistent cut"),
    Mutant(
        "CommitsCountOutOfOrder",
        "a journal sync counts as complete while an earlier sync for the same log is still running",
    ),
    Mutant(
        "RolledSegmentNotReplayed",
        "the journal replay does not recreate a new segment whose file a power loss has removed",
    ),
    Mutant(
        "DirectoryChangesAssumedInOrder",
        "a roll records its segment as durable too early, and a replay skips it if it is missing",
    ),
    Mutant(
        "AbsentLeaderKeepsIsr",
        "followers leave the ISR and lose their eligibility although the only other member is a leader that "
        "is down and not yet fenced",
    ),
    Mutant("DamagedBlockSkipped", "the journal replay takes a damaged block for a torn one", is_scripted=True),
    Mutant("ChangedPartitionSkipped", "a fetch session keeps skipping a partition that has changed", is_scripted=True),
    Mutant(
        "AckCallsDisk", "a network thread calls the disk when it handles a follower's acknowledgement", is_scripted=True
    ),
)


def chosen(names: list[str]) -> list[Mutant]:
    """Returns the named mutants, or all of them if `names` is empty."""
    return [mutant for mutant in MUTANTS if not names or mutant.name in names]
