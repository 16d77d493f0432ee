//! Partition logs in Apache Kafka's on-disk layout, built on a small [`Files`] trait.
//!
//! All calls are synchronous. A [`Log`] is owned by the shard thread that appends to it, a
//! [`FlushJob`] runs on a flush thread, and a [`LogReader`] can be used from any thread. The crate
//! knows nothing about leadership or the network, and callers pass in the time.
//!
//! # Terms
//! * *Log generation*: a number that changes whenever a log is opened or truncated. It identifies
//!   stale flushes, reads and compaction passes.
//! * *Flush mode*: a topic with fsync (`flush.messages=1`) acknowledges records once they are
//!   durable, and a topic without fsync once they are in the page cache.
//! * *Journal*: the write-ahead log of a log directory, through which small appends to many logs
//!   share one fsync (`journal.rs`).
//! * *Flushed*: durable, either in a synced segment or in the journal.
//! * *Recovery floor*: a per-partition file that caps the checkpointed offsets after a truncation,
//!   until the next checkpoint is written.
//!
//! # Invariants
//! * After a crash, the log is a prefix of the appended batches and includes every batch that was
//!   reported as flushed (guarantee `crash-recovery`).
//! * Recovery never silently truncates data that was durable. Indexes, producer snapshots and
//!   leader epoch checkpoints can be deleted and are rebuilt from the batches.
//! * A failed fsync takes the log directory offline until restart (guarantee
//!   `disk-failure-isolation`). A write to a full disk does not (guarantee `full-disk-tolerance`).
//! * An offset is reported as flushed only when its data and directory entries are durable, and
//!   only within the same log generation (guarantee `acked-means-replicated`).
//!
//! Start with [`LogDir`], then [`Log`]. `start.rs` says what a start believes, and what happens if a file is
//! missing. Tools that only read files use [`inspect`].

mod cleaner;
mod cleaner_marks;
mod config;
mod derived;
mod dir_state;
mod epoch_cache;
mod error;
mod files;
mod journal;
mod log;
mod log_dir;
mod partition_dir;
mod producers;
mod reader;
mod segment;
mod start;
mod upgrade;

pub mod inspect;
// The `testing` module is not behind a Cargo feature, which would compile every dependent crate
// twice for tests. The linker drops the unused code.
pub use files::testing;
#[cfg(test)]
mod tests;

pub use cleaner::{CleanLimits, CleanPass, CleanPlan, CleanStats, CleanStep, Compactor};
pub use cleaner_marks::CleanerMarks;
pub use config::{CompactionConfig, JournalConfig, LogConfig};
pub use epoch_cache::{EpochCache, EpochEntry};
pub use error::{
    AppendError, CleanError, DiskError, ForeignFile, LogDirError, LogError, MetaError, ReadError,
};
pub use files::nonblocking::without_waiting;
pub use files::{Access, DiskSpace, Entry, File, Files, IoCounts, Lock, OsFiles, RemovedFile};
pub use journal::{JournalStats, JournalStep, JournalVolume, JournalVolumeProblem};
pub use log::{
    Appended, DeletedSegment, FlushDone, FlushJob, JournalSyncDone, JournalSyncRequest, Log,
    OldPages, Recovery, Retention,
};
pub use log_dir::{
    DirOwner, Disposal, FinalState, JournalWrite, LogCopy, LogDir, LogTail, OpenedDir,
    PartitionDirs, PartitionOffsets, SetAsideError, SetAsideId, SoftDeletedLog, Stray,
    check_formats,
};
pub use producers::aborted::AbortedTransaction;
pub use producers::{ActiveProducer, PRODUCER_BYTES, SequenceVerdict};
pub use reader::{BATCH_BYTES_MAX, Damage, LogReader, LogScrub, LogSlice};
pub use start::judge::directory::MissingLog;
