//! What a shard is told. Everything names its partition; nothing needs an order across partitions.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

use ottla_metadata::{Changed, Image};
use ottla_records::BatchHeader;
use ottla_replication::{FollowerReport, FrameFacts, IsrAnswer, IsrProposal};
use ottla_storage::{
    ActiveProducer, CleanError, CleanPass, CleanStep, CleanerMarks, FlushDone, Log, PartitionMarks,
    ReadError,
};
use ottla_types::{BrokerId, LeaderEpoch, MonotonicMs, Offset, PartitionId};

use crate::{
    api::DeleteRecordsError,
    completion::Ticket,
    lane::{CreditGuard, Lane},
    rejected::{BatchSequence, BatchTarget},
};

/// One batch of a producer.
pub(crate) struct ProduceInput {
    pub(crate) id: PartitionId,
    pub(crate) batch: BytesMut,
    pub(crate) header: BatchHeader,
    pub(crate) ticket: Ticket,
}

impl ProduceInput {
    /// Returns the entry to track if this batch is rejected, or `None` if it is not idempotent (P-8).
    pub(crate) fn rejection(&self) -> Option<(BatchTarget, BatchSequence)> {
        Some((BatchTarget::Id(self.id), BatchSequence::new(&self.header)?))
    }
}

/// A follower's acknowledgement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AckInput {
    pub(crate) id: PartitionId,
    pub(crate) subscription: u64,
    pub(crate) report: FollowerReport,
    /// Newest round of confirmation that reached it.
    pub(crate) confirm: u64,
}

/// A follower asks for a partition from its log end on.
#[derive(Clone)]
pub(crate) struct SubscribeInput {
    pub(crate) id: PartitionId,
    pub(crate) subscription: u64,
    pub(crate) report: FollowerReport,
    /// Leader epoch of the follower's last record, or `None` if its log is empty.
    pub(crate) last_epoch: Option<LeaderEpoch>,
    pub(crate) lane: Arc<Lane>,
}

/// A frame from a leader.
pub(crate) struct FrameInput {
    pub(crate) id: PartitionId,
    pub(crate) leader: BrokerId,
    pub(crate) facts: FrameFacts,
    pub(crate) records: Vec<Bytes>,
    /// The leader's marks if the records are from its compacted range, else zero.
    pub(crate) cleaner_marks: CleanerMarks,
    /// Newest round of confirmation that its leader has begun.
    pub(crate) confirm: u64,
    /// Returns the frame's credit when the frame is done with, used or refused.
    #[allow(dead_code, reason = "held for its drop")]
    pub(crate) credit: CreditGuard,
}

/// A log found and recovered at start.
pub(crate) struct RecoveredLog {
    pub(crate) id: PartitionId,
    pub(crate) topic: Arc<str>,
    pub(crate) log: Log,
    pub(crate) high_watermark: Offset,
    /// Recovery found damage below what was durable.
    pub(crate) damaged: bool,
}

/// A read for a follower that is behind.
pub(crate) struct ChunkRead {
    pub(crate) id: PartitionId,
    pub(crate) follower: BrokerId,
    pub(crate) subscription: u64,
    /// The log that was read.
    pub(crate) generation: u64,
    /// Its marks before the read.
    pub(crate) cleaner_marks: CleanerMarks,
    pub(crate) from: Offset,
    pub(crate) result: Result<(Bytes, Offset), ReadError>,
}

/// A client deletes records.
pub(crate) struct DeleteRecordsInput {
    pub(crate) id: PartitionId,
    /// All below goes; `None` is the high watermark.
    pub(crate) before: Option<Offset>,
    /// Answered with the low watermark.
    pub(crate) reply: oneshot::Sender<Result<Offset, DeleteRecordsError>>,
}

/// What became of a log start on its way to the disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogStartKept {
    pub(crate) id: PartitionId,
    /// In which life of its log it was asked for.
    pub(crate) life: u64,
    /// It is there; `None` if it could not be written.
    pub(crate) kept: Option<Offset>,
}

/// A compaction pass on its way between a shard and the cleaner pool.
pub(crate) struct RunningPass {
    pub(crate) id: PartitionId,
    pub(crate) pass: CleanPass,
    pub(crate) started: MonotonicMs,
    /// When the I/O limit allows the next step.
    pub(crate) resume_micros: u64,
}

/// What is known about the leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    /// It held at some instant after the question.
    Leads,
    /// It is over, or was never ours.
    NotLeader,
    /// Only the controllers know.
    AskController,
}

/// Anything but a client's request or an acknowledgement.
pub(crate) enum Input {
    /// Logs recovered at start.
    Adopt(Vec<RecoveredLog>),
    /// A log found at start that could not be opened.
    Unopened { id: PartitionId, topic: Arc<str> },
    /// Metadata moved.
    Image {
        image: Arc<Image>,
        changed: Arc<Changed>,
    },
    /// Frames from a leader.
    Frames(Vec<FrameInput>),
    /// A follower subscribes.
    Subscribe(SubscribeInput),
    /// A follower wants no more of it.
    Unsubscribe {
        id: PartitionId,
        follower: BrokerId,
        subscription: u64,
    },
    /// A follower's live lane closed.
    StreamClosed { follower: BrokerId, lane: u64 },
    /// A lane has credit again for a session that waits.
    Credit { id: PartitionId, follower: BrokerId },
    /// A read for a follower is done.
    ChunkRead(ChunkRead),
    /// A stream to a leader is up.
    LinkUp { leader: BrokerId },
    /// It broke.
    LinkDown { leader: BrokerId },
    /// A flush is done.
    Flushed {
        id: PartitionId,
        done: FlushDone,
        micros: u64,
    },
    /// The controller has answered a proposal, or nobody knows.
    IsrAnswered {
        id: PartitionId,
        proposal: IsrProposal,
        answer: IsrAnswer,
    },
    /// Somebody must know whether this replica still leads in this epoch.
    Confirm {
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        reply: oneshot::Sender<Confirmation>,
    },
    /// A client deletes records.
    DeleteRecords(DeleteRecordsInput),
    /// Log starts are on disk as they were asked to be, or are not.
    LogStartsKept(Vec<LogStartKept>),
    /// Which producers the log knows.
    DescribeProducers {
        id: PartitionId,
        reply: oneshot::Sender<Option<Vec<ActiveProducer>>>,
    },
    /// The partition may start a compaction pass.
    CleanAdmitted(PartitionId),
    /// A compaction pass is back from the cleaner pool.
    CleanStep(Box<RunningPass>, Result<CleanStep, CleanError>),
    /// The disk has room again, or none.
    SpaceChanged,
    /// The log directory failed: so has every log in it.
    DirectoryFailed,
    /// Answer everybody, close the logs, end the thread.
    Close {
        done: oneshot::Sender<Vec<PartitionMarks>>,
    },
    /// End the thread as a killed process would.
    Kill,
}
