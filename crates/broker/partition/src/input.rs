//! What a replica receives from clients, from its peers and from background jobs.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::channel::oneshot;

use ottla_records::BatchHeader;
use ottla_replication::{FollowerReport, FrameHeader};
use ottla_storage::{CleanerMarks, Log, ReadError, Recovery};
use ottla_types::{
    BrokerId, ConfirmationRound, LeaderEpoch, LogGeneration, Offset, PartitionId, SubscriptionId,
};

use crate::{
    api::DeleteRecordsError,
    append_condition::AppendCondition,
    completion::Ticket,
    rejected::{BatchSequence, BatchTarget},
    stream::Stream,
};

/// A batch to append, with the slot for its result.
pub struct ProduceInput {
    pub id: PartitionId,
    pub batch: BytesMut,
    pub header: BatchHeader,
    pub condition: AppendCondition,
    pub ticket: Ticket,
}

impl ProduceInput {
    /// Returns the entry to track if this batch is rejected, or `None` if it is not idempotent
    /// (guarantee `idempotent-writes`).
    pub fn rejection(&self) -> Option<(BatchTarget, BatchSequence)> {
        Some((BatchTarget::Id(self.id), BatchSequence::new(&self.header)?))
    }
}

/// A follower's acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct AckInput {
    pub id: PartitionId,
    pub subscription: SubscriptionId,
    pub report: FollowerReport,
    /// The latest leadership confirmation round that the follower has received.
    pub confirm: ConfirmationRound,
    /// The first offset that the follower serves to consumers, if it does.
    pub serves_from: Option<Offset>,
}

/// A follower's request to stream a partition from its log end offset.
#[derive(Clone)]
pub struct SubscribeInput {
    pub id: PartitionId,
    pub subscription: SubscriptionId,
    pub report: FollowerReport,
    /// Leader epoch of the follower's last record, or `None` if its log is empty.
    pub last_epoch: Option<LeaderEpoch>,
    /// See [`ottla_storage::Log::needs_producers`].
    pub needs_producers: bool,
    pub stream: Arc<dyn Stream>,
}

/// A message from the leader.
pub struct Frame {
    pub leader: BrokerId,
    pub header: FrameHeader,
    pub records: FrameRecords,
    /// The leader's compaction offsets if the records are from its compacted range, otherwise zero.
    pub cleaner_marks: CleanerMarks,
    /// The leader's latest leadership confirmation round.
    pub confirm: ConfirmationRound,
    /// See [`ottla_storage::Log::producers_below_start`]; empty in most frames.
    pub producers: Bytes,
    /// Set if the frame reports a divergence.
    pub leader_log: Option<ottla_replication::tail::LeaderLog>,
}

/// Buffers of one or more whole batches each.
pub type FrameRecords = smallvec::SmallVec<Bytes, 2>;

/// A replica's log as its recovery has left it.
pub struct RecoveredLog {
    pub id: PartitionId,
    pub topic: Arc<str>,
    /// The open log, or `None` if the replica never had a record and has no files.
    pub log: Option<Box<Log>>,
    pub high_watermark: Offset,
    /// Whether recovery found corruption in records that had been flushed.
    pub damaged: bool,
    /// See [`Recovery::lost_files`].
    pub lost_files: Vec<String>,
}

impl RecoveredLog {
    /// Wraps an opened log. `opened` is `None` if the replica never had a record and has no files.
    pub fn new(id: PartitionId, topic: Arc<str>, opened: OpenedLog) -> RecoveredLog {
        let (log, recovery) = opened.unzip();
        let recovery = recovery.unwrap_or_default();
        RecoveredLog {
            id,
            topic,
            log,
            high_watermark: recovery.high_watermark,
            damaged: recovery.damaged_below_durable,
            lost_files: recovery.lost_files,
        }
    }
}

/// A log with the result of its recovery, or `None` if it is unwritten and was left closed.
pub type OpenedLog = Option<(Box<Log>, Recovery)>;

/// The result of a disk read for a follower that is catching up.
pub struct ChunkRead {
    pub id: PartitionId,
    pub follower: BrokerId,
    pub subscription: SubscriptionId,
    /// The log generation when the read started, used to detect a concurrent truncation.
    pub generation: LogGeneration,
    /// The log's compaction offsets when the read started, used to detect concurrent compaction.
    pub cleaner_marks: CleanerMarks,
    pub from: Offset,
    pub result: Result<(Bytes, Offset), ReadError>,
}

/// A DeleteRecords request for one partition.
pub struct DeleteRecordsInput {
    pub id: PartitionId,
    /// Records below this offset are deleted. `None` means the high watermark.
    pub before: Option<Offset>,
    /// Receives the partition's new low watermark.
    pub reply: oneshot::Sender<Result<Offset, DeleteRecordsError>>,
}

/// The end of a write of the log start offset checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct LogStartPersisted {
    pub id: PartitionId,
    /// The log generation for which the checkpoint was requested.
    pub generation: LogGeneration,
    /// The persisted log start offset, or `None` if the write failed.
    pub persisted: Option<Offset>,
}

/// The result of confirming leadership through the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// This replica was still the leader at some point after the request arrived.
    Leads,
    /// This replica is not the leader in the requested epoch.
    NotLeader,
    /// The ISR cannot confirm leadership, so the caller must query the controller.
    AskController,
}
