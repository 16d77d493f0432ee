//! Request, response and error types of the broker's API, used by the gateway and the coordinators.
//!
//! The gateway maps these errors to Kafka error codes.

pub(crate) mod remote;

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;

use ottla_metadata::Image;
use ottla_partition::{AppendCondition, NotServed};
use ottla_records::{BatchHeader, EndTransaction, end_transaction_marker};
use ottla_storage::{AbortedTransaction, JournalVolumeProblem, LogSlice};
use ottla_types::{
    BrokerId, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, WallClockMs,
};

/// The phase of a broker's lifecycle, from startup to shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// The broker is opening its log directory and connecting to the controllers.
    Starting,
    /// The broker is recovering its logs and is still fenced.
    Recovering,
    /// The broker is unfenced and serves its partitions.
    Running,
    /// The broker is transferring its leaderships before shutdown and still serves requests.
    PendingControlledShutdown,
    /// The broker is closing its logs and no longer serves requests.
    ShuttingDown,
}

/// One record batch to append to one partition.
#[derive(Debug)]
pub struct ProduceEntry {
    pub id: PartitionId,
    /// The encoded batch. The append writes the base offset and leader epoch into it in place.
    pub batch: BytesMut,
    pub header: BatchHeader,
    pub condition: AppendCondition,
}

impl ProduceEntry {
    /// Builds the marker that ends a producer's transaction in partition `id`.
    pub fn marker(
        id: PartitionId,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        end: EndTransaction,
        now: WallClockMs,
        condition: AppendCondition,
    ) -> ProduceEntry {
        let batch = end_transaction_marker(
            now.0,
            producer_id,
            producer_epoch,
            end.commit,
            end.coordinator_epoch,
        );
        let header = BatchHeader::parse(&batch).expect("a batch that was just built has a header");
        ProduceEntry {
            id,
            batch,
            header,
            condition,
        }
    }
}

/// Returns the error for a request to a partition of which this broker has no replica.
pub(crate) fn not_hosted(image: &Image, id: PartitionId) -> NotServed {
    let Some(record) = image.partition(id) else {
        return NotServed::UnknownPartition;
    };
    let leader = record.leader();
    NotServed::NotLeader(leader.map(|leader| (leader, record.leader_epoch())))
}

/// The consumer's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Read records up to the high watermark.
    ReadUncommitted,
    /// Read records up to the last stable offset.
    ReadCommitted,
}

/// Who sends a fetch, which decides the replicas that may serve it and how far they read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reader {
    /// A consumer: reads committed records from the leader or an in-sync follower (KIP-392).
    Consumer {
        /// Set if the leader should redirect the consumer to a follower in this rack.
        rack: Option<ClientRack>,
    },
    /// A consumer that predates KIP-392: reads committed records from the leader only.
    LeaderConsumer,
    /// A debugging consumer (replica id -2): reads any replica up to its log end.
    Debug,
    /// A coordinator in this process: reads any replica up to that replica's high watermark.
    LocalReplica,
}

/// A consumer's rack and listener, for choosing a nearby follower (KIP-392).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientRack {
    /// The consumer's `client.rack`.
    pub name: String,
    /// The listener that the consumer connected to. A follower without it is unreachable.
    pub listener: String,
}

/// The position and the size limit of a fetch in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    pub id: PartitionId,
    /// The first offset to read.
    pub offset: Offset,
    pub max_bytes: usize,
    /// The leader epoch in the client's metadata, used for fencing (KIP-320).
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// Leader epoch of the last record that the client fetched, used to detect truncation
    /// (KIP-320).
    pub last_fetched_epoch: Option<LeaderEpoch>,
}

/// A read of several partitions, which may wait for records to arrive.
#[derive(Clone, Debug)]
pub struct FetchRequest {
    /// The partitions to read. Earlier partitions use up `max_bytes` first.
    pub partitions: Vec<FetchPartition>,
    /// Maximum total response size in bytes. The first partition with data may exceed it by one
    /// batch (KIP-74).
    pub max_bytes: usize,
    /// The fetch waits until this many bytes are available.
    pub min_bytes: usize,
    /// The time at which the fetch stops waiting for `min_bytes`.
    pub deadline: Instant,
    pub isolation: Isolation,
    pub reader: Reader,
    /// The tenant whose fair share of the disks this fetch uses, or `None` for the broker's own
    /// reads.
    pub tenant: Option<ottla_ledger::Tenant>,
}

/// The whole record batches fetched from one partition.
#[derive(Clone, Debug)]
pub enum FetchedRecords {
    Empty,
    Memory(Bytes),
    /// A range of a segment file, to be sent with `sendfile`.
    File(LogSlice),
}

impl FetchedRecords {
    pub fn len(&self) -> usize {
        match self {
            FetchedRecords::Empty => 0,
            FetchedRecords::Memory(bytes) => bytes.len(),
            FetchedRecords::File(slice) => slice.len,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The records that a fetch read from one partition, with the replica's offsets at that time.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    /// The first offset that is still readable.
    pub log_start_offset: Offset,
    pub records: FetchedRecords,
    /// Set if the client's position diverges from the log: the largest common epoch and its end
    /// offset.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// Aborted transactions among the records (`read_committed` only).
    pub aborted: Vec<AbortedTransaction>,
    pub source: FetchSource,
}

/// The replica that serves a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchSource {
    /// This broker, as the leader.
    Leader,
    /// This broker, as a follower.
    Follower,
    /// The preferred read replica, where the consumer should fetch instead. There are no records.
    Redirect(BrokerId),
}

/// The outcome of a fetch for one partition. Partitions succeed or fail independently.
#[derive(Clone, Debug)]
pub struct FetchResult {
    pub id: PartitionId,
    pub result: Result<FetchedPartition, FetchError>,
}

/// Why a partition could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    #[error(transparent)]
    NotServed(#[from] NotServed),
    /// The fetch offset is outside the log.
    #[error("offset is outside {log_start}..={end}")]
    OffsetOutOfRange {
        /// The first offset that is still readable.
        log_start: Offset,
        end: Offset,
    },
    /// The log directory failed, or the requested records are corrupt on this replica.
    #[error("storage failed")]
    Storage,
    /// The requested records are corrupt, and no other replica is known to have them.
    #[error("the records are damaged")]
    Lost,
    #[error("the broker is shutting down")]
    ShuttingDown,
}

/// The offset that a ListOffsets request looks up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The high watermark, or the last stable offset for `read_committed`.
    Latest,
    Earliest,
    /// The first offset that is on the broker (KIP-405).
    EarliestLocal,
    /// The last offset that is in the bucket (KIP-1005).
    LatestTiered,
    /// The first offset that waits for its upload (KIP-1023).
    EarliestPendingUpload,
    MaxTimestamp,
    /// The first record at or after this timestamp, in milliseconds since the Unix epoch.
    Timestamp(i64),
}

/// The answer to a ListOffsets query for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOffset {
    pub offset: Offset,
    /// The record's timestamp. Set only for timestamp queries.
    pub timestamp: Option<i64>,
    pub leader_epoch: Option<LeaderEpoch>,
}

/// Why an offset or the end of a leader epoch could not be looked up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListOffsetsError {
    #[error(transparent)]
    NotServed(#[from] NotServed),
    /// The new leader's high watermark has not reached the start of its epoch yet (guarantee
    /// `monotonic-offsets`), or a timestamp lookup could not start before the deadline.
    #[error("offset not available yet")]
    OffsetNotAvailable,
    #[error("storage failed")]
    Storage,
}

/// Why the producer state of a partition could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DescribeProducersError {
    #[error(transparent)]
    NotServed(#[from] NotServed),
    #[error("storage failed")]
    Storage,
}

/// The health and the disk space of one log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDirInfo {
    pub path: std::path::PathBuf,
    /// Whether the log directory is offline after an I/O error.
    pub failed: bool,
    /// Whether `cordoned.log.dirs` excludes the directory from new replicas and moves (KIP-1066).
    pub cordoned: bool,
    /// Whether the disk is too full to accept produce requests.
    pub full: bool,
    /// Whether a system call on the disk is hanging.
    pub stalled: bool,
    /// Whether the controller has demoted this disk alone, as opposed to the whole broker
    /// (guarantee `disk-failure-isolation`).
    pub demoted: bool,
    /// The number of strays of all kinds.
    pub strays: usize,
    /// The number of strays of kind [`ottla_types::StrayKind::PossibleLoss`].
    pub possible_losses: usize,
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    /// What keeps the directory's journal from using `ottla.journal.dir`, if that is set.
    pub journal_volume_problem: Option<JournalVolumeProblem>,
}

impl LogDirInfo {
    /// Returns whether the log directory is full, stalled or demoted.
    pub fn is_degraded(&self) -> bool {
        self.full || self.stalled || self.demoted
    }
}
