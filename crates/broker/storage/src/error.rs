//! Storage errors, one type per operation.

use std::io;
use std::path::PathBuf;

use ottla_records::BatchError;
use ottla_types::{LeaderEpoch, Offset, PartitionIndex, TopicId, UnsupportedLevel};

/// A failed file operation in a log directory, classified by whether a retry can succeed.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The disk is full. Nothing changed, and the operation can be retried once there is space
    /// (guarantee `full-disk-tolerance`).
    #[error("no space is left in the log directory")]
    NoSpace,
    /// The process is out of file descriptors or memory. Nothing changed, and the operation can be
    /// retried.
    #[error("temporarily unable to open files")]
    TooManyFiles,
    /// Another operation on the same partition directory has to finish first. Nothing changed, and
    /// the operation can be retried.
    #[error("another operation on the partition directory has not finished")]
    Busy,
    /// An earlier error made the whole directory unusable in this process (guarantee
    /// `disk-failure-isolation`).
    #[error("the log directory failed earlier")]
    DirectoryFailed,
    /// Any other I/O error. After a failed write or fsync, the log directory is offline (guarantee
    /// `disk-failure-isolation`).
    #[error("{operation} {}", path.display())]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl DiskError {
    /// Returns whether the error is temporary, so that a later retry may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            DiskError::NoSpace | DiskError::TooManyFiles | DiskError::Busy => true,
            DiskError::DirectoryFailed | DiskError::Io { .. } => false,
        }
    }

    /// Returns whether a permission is missing, which says nothing about the data.
    pub(crate) fn is_permission_denied(&self) -> bool {
        matches!(self, DiskError::Io { source, .. } if source.kind() == io::ErrorKind::PermissionDenied)
    }
}

/// A file that is intact, but needs another version of Ottla. It is never deleted or rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum ForeignFile {
    #[error("{file} shows that {1}", file = .0.display())]
    Level(PathBuf, UnsupportedLevel),
    #[error(
        "{} was written by Ottla 0.1.0, whose metadata this version cannot read: keep that cluster \
         running, and copy it to a new one with `ottla mirror` (\"From 0.1.0\" in \
         docs/operations/maintenance.md)",
        .0.display()
    )]
    FirstRelease(PathBuf),
}

/// A failed append. None of the batches were added to the log.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The disk is full. The log is intact and ends at its last complete batch (guarantee
    /// `full-disk-tolerance`).
    #[error("no space is left in the log directory")]
    NoSpace,
    /// The process is out of file descriptors. The log is intact.
    #[error("temporarily unable to open files")]
    TooManyFiles,
    /// Another operation on the partition directory must finish first. The log is intact.
    #[error("another operation on the partition directory has not finished")]
    Busy,
    /// The log directory is offline, because of this or an earlier I/O error (guarantee
    /// `disk-failure-isolation`).
    #[error("the log directory is offline")]
    Io(#[source] DiskError),
    /// A batch is truncated, malformed or fails its CRC check.
    #[error("corrupt batch: {0}")]
    Corrupt(#[source] BatchError),
    /// A batch is larger than `segment.bytes`.
    #[error("batch of {size_bytes} bytes exceeds segment.bytes ({segment_bytes})")]
    BatchTooLarge {
        size_bytes: usize,
        /// `segment.bytes`.
        segment_bytes: u64,
    },
    /// A replicated batch does not start at the log end offset.
    #[error("batch starts at offset {found}, expected {expected}")]
    OutOfOrder {
        /// The log end offset.
        expected: Offset,
        /// The batch's base offset.
        found: Offset,
    },
    /// A batch has an older leader epoch than the log's latest epoch (guarantee `log-matching`).
    #[error("batch has leader epoch {found}, older than the latest epoch {latest}")]
    EpochRegressed {
        /// The newest epoch of the log.
        latest: LeaderEpoch,
        found: LeaderEpoch,
    },
    /// The batch's offsets would overflow an `i64`.
    #[error("the log has reached the maximum offset")]
    OffsetsExhausted,
}

impl From<DiskError> for AppendError {
    fn from(error: DiskError) -> AppendError {
        match error {
            DiskError::NoSpace => AppendError::NoSpace,
            DiskError::TooManyFiles => AppendError::TooManyFiles,
            DiskError::Busy => AppendError::Busy,
            error @ (DiskError::DirectoryFailed | DiskError::Io { .. }) => AppendError::Io(error),
        }
    }
}

/// Why a log could not be opened, or changed other than by an append.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Foreign(#[from] ForeignFile),
    /// The directory belongs to another topic of the same name (guarantee `epoch-fencing`).
    #[error("the directory belongs to topic id {found:?}, not to {expected}")]
    TopicIdMismatch {
        expected: TopicId,
        /// The topic id on disk, if it is readable.
        found: Option<TopicId>,
    },
    /// The topic name is invalid and unsafe to use in a path (guarantee
    /// `malformed-input-rejected`).
    #[error("{0:?} is not a valid topic name")]
    TopicName(String),
    #[error("offset {offset} is outside the log, which ends at {log_end_offset}")]
    OffsetOutOfRange {
        offset: Offset,
        log_end_offset: Offset,
    },
    /// Stored data is corrupt (guarantee `corruption-detected`).
    #[error("the log is damaged at offset {offset}")]
    Corrupt { offset: Offset },
}

impl LogError {
    /// Returns whether the error is temporary, so that a later retry may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            LogError::Disk(error) => error.is_transient(),
            LogError::Foreign(_)
            | LogError::TopicIdMismatch { .. }
            | LogError::TopicName(_)
            | LogError::OffsetOutOfRange { .. }
            | LogError::Corrupt { .. } => false,
        }
    }
}

/// Why a read or a lookup in a log failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("offset {offset} is outside {log_start_offset}..{log_end_offset}")]
    OutOfRange {
        offset: Offset,
        /// The first readable offset.
        log_start_offset: Offset,
        log_end_offset: Offset,
    },
    /// The batch at this offset is corrupt and must not be served (guarantee
    /// `corruption-detected`).
    #[error("the log is damaged at offset {offset}")]
    Corrupt {
        /// The first offset that cannot be read.
        offset: Offset,
    },
    /// Concurrent truncation invalidated the read. It can be retried.
    #[error("the log was truncated during the read")]
    Truncated,
    #[error("read the log")]
    Io(#[source] io::Error),
}

/// Why a compaction pass ended early.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    /// During the pass, the log was truncated, reconfigured, found damaged or deleted, or retention
    /// removed the pass's segments.
    #[error("the log changed during compaction")]
    Interrupted,
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A batch has the right CRC, but malformed records.
    #[error("the batch at offset {offset} cannot be decoded: {source}")]
    Undecodable { offset: Offset, source: BatchError },

    /// Delete horizons or recompression made a segment grow beyond what its index can address.
    #[error("the compacted segment would exceed 2 GiB")]
    SegmentTooLarge,
}

/// Why the content of `meta.properties` is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum MetaError {
    #[error("not valid UTF-8")]
    Encoding,
    #[error("{0}")]
    Syntax(java_properties::PropertiesError),
    #[error("written by Apache Kafka with ZooKeeper: use an empty directory")]
    ZooKeeper,
    #[error("version {0:?} instead of 1")]
    Version(String),
    #[error("node.id is missing")]
    NoNodeId,
    #[error("node.id {0:?} is not a number")]
    NodeId(String),
    /// The value of `key` is not a UUID in the notation that the key uses.
    #[error("{key}: {error}")]
    Id {
        key: &'static str,
        error: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// Why an operation on a log directory as a whole failed.
#[derive(Debug, thiserror::Error)]
pub enum LogDirError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A log that is being moved cannot be synced or opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Another process holds the directory's lock (guarantee `unique-node-identity`).
    #[error("{} is locked by another process", path.display())]
    Locked { path: PathBuf },
    /// `meta.properties` cannot be read.
    #[error("{}: {reason}", path.display())]
    Meta {
        /// The path of `meta.properties`.
        path: PathBuf,
        reason: MetaError,
    },
    /// The directory belongs to another node (guarantee `unique-node-identity`).
    #[error("the log directory belongs to node {found}, this is node {expected}")]
    NodeId {
        /// The configured `node.id`.
        expected: i32,
        /// The id stored in `meta.properties`.
        found: i32,
    },
    /// The directory belongs to another cluster (guarantee `unique-node-identity`).
    #[error("the log directory belongs to cluster {found:?}, this is {expected:?}")]
    ClusterId {
        /// The id of the cluster that this node is joining.
        expected: String,
        /// The id stored in `meta.properties`.
        found: String,
    },
    /// The controller quorum was bootstrapped again after it assigned this directory's partitions
    /// (guarantee `unique-node-identity`).
    #[error("the log directory belongs to an earlier formation of the controllers")]
    Formation,
    #[error("the journal volume (ottla.journal.dir) cannot be used")]
    JournalVolume(#[source] DiskError),
    /// The last process had its journal on a volume and did not stop cleanly, and none of that
    /// journal's files was found (guarantee `crash-recovery`).
    #[error(
        "the node was not stopped cleanly, and the newest records of {dir} may be only in its journal, \
         whose files {files} are in no subdirectory of ottla.journal.dir: start with the journal \
         volume that was used last. Only if no volume has these files any more, rename {control} to \
         end without \".volume\": that gives up their records, and each log is repaired from its \
         other replicas (docs/operations/hardware.md#a-volume-for-the-journal)",
        dir = .control.parent().unwrap_or(control).display(),
        control = .control.display()
    )]
    JournalAbsent {
        /// The path of the journal's control file.
        control: PathBuf,
        /// A shell pattern for the names of the journal's files.
        files: String,
    },
    /// The topic name is invalid and unsafe to use in a path (guarantee
    /// `malformed-input-rejected`).
    #[error("{0:?} is not a valid topic name")]
    TopicName(String),
    /// A log was not closed, so the shutdown cannot be marked clean (guarantee `crash-recovery`).
    #[error("the log of {topic}-{partition} was not closed")]
    NotClosed {
        topic: String,
        partition: PartitionIndex,
    },
}

impl LogDirError {
    /// Returns whether the error is temporary, so that a later retry may succeed.
    pub fn is_transient(&self) -> bool {
        matches!(self, LogDirError::Disk(error) if error.is_transient())
    }
}
