//! The results and errors of clients' requests to a replica. Each produce error states whether the write
//! may still take effect (guarantee `rejected-means-not-written`).

use ottla_types::{BrokerId, FlushMode, LeaderEpoch, Offset, WallClockMs};

/// How far a batch must be replicated before the producer gets its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// The request completes at the append, and promises nothing (acks=0).
    None,
    /// Respond once the leader has appended the batch (acks=1). See [`Acks::in_effect`].
    Leader,
    /// Respond once every in-sync replica stores the batch (acks=all).
    All,
}

impl Acks {
    /// Returns the level at which a partition with this many `replicas` answers the request.
    ///
    /// With fsync an acknowledgement has one meaning, because `acks=1` is the default of several
    /// clients (guarantee `acked-means-replicated`). A lone replica also waits for its high
    /// watermark, so that an acknowledged record can be read at once, as on Kafka.
    pub(crate) fn in_effect(self, flush_mode: FlushMode, replicas: usize) -> Acks {
        match self {
            Acks::Leader if flush_mode == FlushMode::Fsync || replicas == 1 => Acks::All,
            acks => acks,
        }
    }
}

/// The result of a successful produce to one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Produced {
    /// The level at which the batch was acknowledged, which may be above the requested one.
    pub acks: Acks,
    /// Offset of the batch's first record. For a duplicate, this is the offset of the original
    /// batch.
    pub base_offset: Offset,
    /// The epoch in which the leader accepted the request.
    pub leader_epoch: LeaderEpoch,
    /// The timestamp that the broker assigned, if the topic uses LogAppendTime.
    pub log_append_time: Option<WallClockMs>,
    /// The first offset that is still readable.
    pub log_start_offset: Offset,
}

/// A partition's leader and leader epoch, if this broker knows them.
pub type LeaderHint = Option<(BrokerId, LeaderEpoch)>;

/// Why this broker does not serve a request for a partition. The client should refresh its
/// metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotServed {
    /// This broker is not the leader, or could not confirm that it still is.
    #[error("this broker is not the leader of the partition")]
    NotLeader(LeaderHint),
    #[error("unknown partition")]
    UnknownPartition,
    /// The request's leader epoch is older than the broker's (KIP-320).
    #[error("fenced leader epoch")]
    FencedLeaderEpoch(LeaderHint),
    /// The request's leader epoch is newer than the broker's (KIP-320).
    #[error("unknown leader epoch")]
    UnknownLeaderEpoch,
}

impl NotServed {
    /// Returns the leader that the client should try next, if known (KIP-951).
    pub fn leader(self) -> LeaderHint {
        match self {
            NotServed::NotLeader(leader) | NotServed::FencedLeaderEpoch(leader) => leader,
            NotServed::UnknownPartition | NotServed::UnknownLeaderEpoch => None,
        }
    }
}

/// Why a batch was not acknowledged. Each variant says whether the batch may be in the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProduceError {
    /// Nothing was written: this broker does not serve the partition.
    #[error(transparent)]
    NotServed(#[from] NotServed),
    /// Nothing was written: the ISR is below `min.insync.replicas`.
    #[error("{in_sync} replicas in sync, {required} required")]
    NotEnoughReplicas {
        in_sync: usize,
        /// The effective `min.insync.replicas`.
        required: usize,
    },
    /// The batch was appended, but the ISR then shrank below `min.insync.replicas`.
    #[error("fewer replicas in sync than required after the append")]
    NotEnoughReplicasAfterAppend,
    /// The request timed out. The batch may or may not have been written.
    #[error("timed out")]
    TimedOut,
    /// Nothing was written: the producer's sequence number has a gap.
    #[error("sequence out of order")]
    OutOfOrderSequence,
    /// Nothing was written now, but an earlier attempt may have been: the partition has dropped the
    /// producer's state before it expired (guarantee `idempotent-writes`).
    #[error(
        "the partition has forgotten this producer, and cannot tell whether it has stored the batch"
    )]
    ProducerForgotten,
    /// Nothing was written: the producer must first resend an earlier batch that was rejected
    /// (guarantee `idempotent-writes`).
    #[error("an earlier batch from this producer was rejected and must be resent first")]
    EarlierBatchRejected,
    /// Nothing was written: the producer id has a newer epoch.
    #[error("producer epoch is fenced")]
    InvalidProducerEpoch,
    /// Nothing was written: the producer already has a marker from a newer coordinator epoch
    /// (guarantee `transaction-fencing`).
    #[error("transaction coordinator epoch is fenced")]
    CoordinatorFenced,
    /// Nothing was written: the batch is transactional but its transaction has ended or was not
    /// verified, or the batch is not transactional but its producer has an open transaction.
    #[error("transaction state does not allow this batch")]
    InvalidTxnState,
    /// Nothing was written: only an importer may append to the partition.
    #[error("the topic is read-only")]
    ReadOnly,
    /// Nothing was written: the disk is full.
    #[error("no space on the log directory")]
    NoSpace,
    /// The log directory failed. The batch may or may not have been written.
    #[error("the log directory failed")]
    Storage,
    /// Leadership ended after the local append. The next leader may or may not commit the batch.
    #[error("leadership ended before the append was replicated")]
    OutcomeUnknown,
    /// The topic was deleted after the local append. The batch may have been committed before that.
    #[error("the topic was deleted before the append was acknowledged")]
    DeletedAfterAppend,
    /// Nothing was written: the shard's queue is full, its disk hangs, or too many files are open.
    #[error("the broker is overloaded")]
    Throttled,
    /// Nothing was written: the batch is larger than `segment.bytes`.
    #[error("the batch is larger than a segment")]
    BatchTooLargeForSegment,
    /// Nothing was written: the condition of [`crate::AppendCondition::AtOffset`] does not hold.
    #[error("the log does not end at the expected offset")]
    UnexpectedOffset,
    /// Nothing was written: the batch does not match its header.
    #[error("the batch is not valid")]
    Corrupt,
    /// Nothing was written: the broker is shutting down.
    #[error("the broker is shutting down")]
    ShuttingDown,
}

/// Why a DeleteRecords request failed. The records may still have been deleted on some replicas.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeleteRecordsError {
    #[error(transparent)]
    NotServed(#[from] NotServed),
    /// Nothing was deleted: the offset is above the high watermark.
    #[error("the offset is above the high watermark {high_watermark}")]
    OffsetOutOfRange { high_watermark: Offset },
    #[error("the topic is read-only")]
    ReadOnly,
    /// Not every live replica confirmed the deletion before the deadline.
    #[error("timed out")]
    TimedOut,
    #[error("storage failed")]
    Storage,
}

/// What a local replica currently does for its partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicaRole {
    Leader,
    Follower,
    /// The replica's log has failed, or the replica has not received metadata yet.
    #[default]
    Offline,
}

/// The role, offsets and size of a local replica at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub role: ReplicaRole,
    pub leader_epoch: LeaderEpoch,
    /// The first offset of the current leader epoch. Set only on the leader.
    pub epoch_start_offset: Option<Offset>,
    /// The first offset that is still readable.
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    pub log_end_offset: Offset,
    pub flushed_offset: Offset,
    /// Compaction may have removed tombstones and transaction markers below this offset.
    pub purged_offset: Offset,
    pub size_bytes: u64,
    /// The committed ISR. Empty unless this replica is the leader.
    pub isr: Vec<BrokerId>,
}
