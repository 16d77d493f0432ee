//! Everything that a replica needs from its broker, apart from the [`Stream`] to a follower. No method
//! waits for a disk or a peer.

use std::{fmt::Display, ops::Range, sync::Arc};

use bytes::Bytes;

use ottla_ledger::Tenant;
use ottla_replication::{IsrProposal, reset::Stray};
use ottla_stats::BrokerMetrics;
use ottla_storage::{
    DeletedSegment, FlushJob, LogConfig, LogDir, LogReader, ReadError, SetAsideError,
};
use ottla_types::{
    BrokerEpoch, BrokerId, ClusterTime, ConfirmationRound, FlushMode, LeaderEpoch, LogGeneration,
    MonotonicMs, Offset, PartitionId, StrayKind,
};

use crate::{
    handle::PartitionHandle,
    input::ChunkRead,
    role_log::RoleLog,
    stream::{Grant, Progress, Stream},
};

/// The services of the shard that owns a replica. Jobs post their results to that shard.
pub trait Env {
    fn config(&self) -> &Config;
    fn metrics(&self) -> &BrokerMetrics;
    fn role_log(&self) -> &RoleLog;
    fn now(&self) -> MonotonicMs;

    /// Returns the wall-clock time, with the bounds that the other nodes' clocks confirm.
    fn time(&self) -> ClusterTime;

    /// Opens an empty charge against the limit that all shards share for the batches that wait for
    /// their log's flush window.
    fn charge_held_batches(&self, owner: &Tenant) -> Box<dyn Charge>;

    fn report(&self, replica: &PartitionHandle, report: Report);
    fn notify(&self, replica: &PartitionHandle, notice: Notice<'_>);

    /// Records for health checks why a replica whose log ends at `log_end` makes no progress.
    fn record_error(&self, id: PartitionId, log_end: Offset, reason: &dyn Display);

    /// Keeps the stream to `leader` connected until the matching [`Env::release_stream`].
    fn acquire_stream(&self, leader: BrokerId);
    fn release_stream(&self, leader: BrokerId);
    fn is_stream_up(&self, leader: BrokerId) -> bool;

    /// Asks `leader` for the records after a log whose last record has `last_epoch`.
    fn subscribe(
        &self,
        leader: BrokerId,
        progress: Progress,
        last_epoch: Option<LeaderEpoch>,
        needs_producers: bool,
    );

    /// Acknowledges at the end of this round. `confirm` is the last confirmation round received, and
    /// `serves_from` the first offset that the follower serves to consumers.
    fn acknowledge(
        &self,
        leader: BrokerId,
        progress: Progress,
        confirm: ConfirmationRound,
        serves_from: Option<Offset>,
    );

    /// Calls [`Stream::wake`] once, after the appends of this round.
    fn wake_later(&self, stream: &Arc<dyn Stream>);

    /// Returns the stream for older records to a follower in this broker epoch, if it is open.
    fn catch_up_stream(
        &self,
        follower: BrokerId,
        incarnation: BrokerEpoch,
    ) -> Option<Arc<dyn Stream>>;

    /// Asks the replication throttle for `bytes` of a log of `log_bytes`.
    fn reserve_throttle(
        &self,
        id: PartitionId,
        follower: BrokerId,
        log_bytes: usize,
        bytes: usize,
    ) -> Grant;

    /// Replaces a reservation with the number of bytes that were read.
    fn settle_throttle(&self, id: PartitionId, follower: BrokerId, reserved: usize, read: usize);

    /// Runs `read` for a follower, first on the page cache alone, and passes the result of `finish` to
    /// [`crate::Partition::on_chunk_read`].
    fn read_chunk(
        &self,
        disk: usize,
        follower: BrokerId,
        read: Box<ReadChunk>,
        finish: Box<FinishChunk>,
    );

    /// Starts a flush for which `bytes` of appends wait, and later calls
    /// [`crate::Partition::on_flushed`]. Returns whether it has to queue behind other large flushes.
    fn flush(&self, flush: Flush, bytes: usize) -> bool;

    /// Like [`Env::flush`], when the disk has time.
    fn defer_flush(&self, flush: Flush) -> DeferredFlush;

    fn cleaner(&self) -> CleanerShare;
}

/// Reads batches, and returns them with the offset after the last.
pub type ReadChunk = dyn Fn() -> Result<(Bytes, Offset), ReadError> + Send;
/// Adds to the result of a [`ReadChunk`] what identifies that read.
pub type FinishChunk = dyn FnOnce(Result<(Bytes, Offset), ReadError>) -> ChunkRead + Send;
/// Calling this makes a deferred flush run at once. Dropping it cancels a flush that has not begun.
pub type DeferredFlush = Box<dyn FnOnce() + Send>;

/// Memory that is charged to a tenant until this is dropped.
pub trait Charge: Send {
    /// Changes the charged bytes, even beyond the tenant's share.
    fn resize(&mut self, bytes: usize);
    fn is_within_share(&self) -> bool;
}

/// The log directory of a replica, and the state that its replicas share.
pub trait Disk: Send + Sync {
    /// Returns the disk's index among those of the broker.
    fn number(&self) -> usize;
    fn log_dir(&self) -> &Arc<LogDir>;
    fn reserves(&self) -> Reserves;

    /// Returns the reader of all logs that never had a record.
    fn empty_reader(&self) -> LogReader;

    /// Returns whether a call to the disk hangs right now, so that a shard must not make another.
    fn is_stalled(&self) -> bool;

    /// Returns whether the controller has demoted this disk, as opposed to the whole broker.
    fn is_demoted(&self) -> bool;

    /// Returns whether the last check found too little free space for producers.
    fn is_low(&self) -> bool;
    fn is_blocked(&self, writer: Writer) -> bool;

    /// Returns whether an importer may append. It stops earlier than producers do.
    fn has_space_for_import(&self) -> bool;

    /// Blocks all appends until the next check finds space.
    fn mark_full(&self);
    fn on_appended(&self, bytes: usize);

    /// Counts appended bytes that a flush or a journal sync covers.
    fn on_flushed(&self, bytes: usize);

    /// Signals that the log directory has failed.
    fn on_failed(&self);

    /// Signals that a log with files has a new view to checkpoint.
    fn on_view_published(&self);

    /// Saves the replica's published high watermark soon
    /// (docs/internals/replication.md#crash-or-loss).
    fn save_high_watermark(&self, replica: &Arc<PartitionHandle>);

    /// Checkpoints a log start offset, and later calls [`crate::Partition::on_log_start_persisted`].
    fn persist_log_start(&self, id: PartitionId, generation: LogGeneration, start: Offset);

    /// Removes the files of deleted segments at `due`.
    fn remove_later(&self, deleted: Vec<DeletedSegment>, due: MonotonicMs);
    fn run_in_background(&self, job: Box<dyn FnOnce() + Send>);

    /// Runs `work`, whose hang then counts as a stall of this disk.
    fn watch(&self, now: MonotonicMs, work: &mut dyn FnMut());
}

/// The broker's static settings that replicas use.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    pub broker_id: BrokerId,
    pub replica_lag_time_max_ms: u64,
    pub log_retention_check_interval_ms: u64,
    /// The smallest size of a [`crate::Window`].
    pub flush_window_bytes_min: usize,
    /// Whether leaders redirect consumers to followers (KIP-392).
    pub is_rack_aware: bool,
}

/// The settings of a topic that its replicas share.
#[derive(Debug)]
pub struct LogSettings {
    pub log: LogConfig,
    pub flush_mode: FlushMode,
}

/// What one compaction pass may use, and `log.cleaner.backoff.ms`.
#[derive(Clone, Copy, Debug)]
pub struct CleanerShare {
    pub key_map_bytes: usize,
    pub io_buffer_bytes: usize,
    pub backoff_ms: u64,
}

/// A flush of one log's own files.
pub struct Flush {
    pub disk: usize,
    pub id: PartitionId,
    /// The tenant whose fair share of the disk this flush uses.
    pub tenant: Option<Tenant>,
    pub job: FlushJob,
}

/// The kinds of appends, in the order in which a shrinking disk blocks them (guarantee
/// `full-disk-tolerance`).
#[derive(Clone, Copy, Debug)]
pub enum Writer {
    Producer,
    Follower,
    /// A coordinator, or a follower of an internal topic.
    Internal,
}

/// The free bytes below which one disk stops producers, and then followers (guarantee
/// `full-disk-tolerance`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserves {
    pub produce_bytes: u64,
    pub replication_bytes: u64,
}

/// What a replica tells the controller.
#[derive(Clone, Debug)]
pub enum Report {
    /// The result arrives at [`crate::Partition::on_isr_response`].
    Isr(IsrProposal),
    /// The log has a corrupt batch.
    Damage,
    /// The leader of this epoch lacks committed records.
    StaleLeader(LeaderEpoch),
    /// This follower's log contains the leader's, which has these offsets, and is longer.
    LongerLog {
        leader_epoch: LeaderEpoch,
        leader_log: Range<Offset>,
    },
    /// The log is offline, and nothing shows that it is damaged
    /// (docs/internals/replication.md#unknown-logs).
    Unopened,
    /// The log is offline, and may lack records.
    Failed,
}

/// What operators must learn about a replica's records.
#[derive(Debug)]
pub enum Notice<'a> {
    /// Records are removed that `directory` keeps.
    Kept {
        stray: &'a Stray,
        directory: &'a str,
    },
    /// The records from `from` on are removed for a cut, and could not be kept.
    NotKept {
        from: Offset,
        error: &'a SetAsideError,
    },
    /// Records are removed after an outage that could not be compared with the leader's, because it
    /// has deleted their offsets. If it has also reused them, these records are lost.
    Uncompared(Range<Offset>),
    /// A new leader's log is emptied, and continues at [`ottla_replication::LogBounds::new_leader_end`].
    Skipped(Offset),
    /// Corrupt segments are kept as strays of this kind.
    CorruptSegmentsKept(StrayKind),
}
