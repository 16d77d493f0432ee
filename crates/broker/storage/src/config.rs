//! The topic configuration that applies to a partition log.

use ottla_records::TimestampType;

/// Positions within a segment are 31 bits wide in Kafka's index files.
pub(crate) const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// The settings of one log. Fields are named after Kafka's topic config keys.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// Maximum segment size. A larger batch is rejected.
    pub segment_bytes: u64,
    /// A segment rolls when its first batch is older than this.
    pub segment_ms: u64,
    /// Maximum jitter subtracted from `segment_ms`, so that logs do not all roll at the same time.
    pub segment_jitter_ms: u64,
    pub index_interval_bytes: u32,
    /// Maximum index size. The segment rolls when an index is full.
    pub segment_index_bytes: u32,
    /// Whether `cleanup.policy` contains `delete`: only then does retention apply.
    pub cleanup_delete: bool,
    /// Set if `cleanup.policy` contains `compact`.
    pub compaction: Option<CompactionConfig>,
    /// Segments older than this are deleted; `None` keeps them.
    pub retention_ms: Option<u64>,
    /// The oldest segments beyond this total are deleted; `None` keeps them.
    pub retention_bytes: Option<u64>,
    /// `flush.messages`. With 1, records are acknowledged only after an fsync. With larger values,
    /// they are acknowledged from the page cache.
    pub flush_messages: u64,
    /// `flush.ms`: how long data may stay in the page cache without an fsync.
    pub flush_ms: u64,
    /// The largest batch that may be produced.
    pub max_message_bytes: u32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// Idle time after which an idempotent producer's state expires.
    pub producer_id_expiration_ms: u64,
    /// Maximum number of idempotent producers tracked. The least recently active are evicted first.
    pub producer_ids_max: usize,
    /// Bytes appended between producer state snapshots, which bounds the replay at startup
    /// (guarantee `crash-recovery`).
    pub producer_snapshot_bytes: u64,
    /// Whether to preallocate disk space for a whole segment on its first append.
    pub preallocate: bool,
    /// How long files of deleted segments stay on disk, for readers that still hold them.
    pub file_delete_delay_ms: u64,
}

/// The topic configs that decide when a log is compacted and how long tombstones stay.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactionConfig {
    /// `min.cleanable.dirty.ratio`, from 0 to 1: a pass starts when the dirty share exceeds it.
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`.
    pub min_lag_ms: u64,
    /// `max.compaction.lag.ms`; `None` is no limit.
    pub max_lag_ms: Option<u64>,
    /// `delete.retention.ms`.
    pub delete_retention_ms: u64,
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        const DAY_MS: u64 = 24 * 60 * 60 * 1000;
        LogConfig {
            segment_bytes: 1 << 30,
            segment_ms: 7 * DAY_MS,
            segment_jitter_ms: 0,
            index_interval_bytes: 4096,
            segment_index_bytes: 10 << 20,
            cleanup_delete: true,
            compaction: None,
            retention_ms: Some(7 * DAY_MS),
            retention_bytes: None,
            flush_messages: 1,
            flush_ms: u64::MAX,
            max_message_bytes: 1_048_588,
            timestamp_type: TimestampType::CreateTime,
            producer_id_expiration_ms: DAY_MS,
            producer_ids_max: 100_000,
            producer_snapshot_bytes: 64 << 20,
            preallocate: false,
            file_delete_delay_ms: 60_000,
        }
    }
}

impl LogConfig {
    /// Returns whether records are acknowledged only after an fsync (`flush.messages=1`).
    pub fn counts_flushed_only(&self) -> bool {
        self.flush_messages <= 1
    }

    pub(crate) fn segment_bytes_max(&self) -> u64 {
        self.segment_bytes.min(SEGMENT_BYTES_MAX)
    }
}

/// The size and the limits of a log directory's write-ahead journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalConfig {
    /// Size of each journal file, a multiple of 4096.
    pub file_bytes: usize,
    /// Maximum number of files. 0 disables the journal.
    pub files_max: usize,
    /// Pending appends of more bytes than this bypass the journal and sync their segment, so that
    /// they are not written twice.
    pub entry_bytes_max: usize,
    /// On a saturated volume, a log that has this many bytes in a round syncs its segment instead.
    /// It is about what a cloud volume can write in the time of one operation.
    pub in_place_bytes_min: usize,
    /// A segment's writeback is started each time it gains this many journaled bytes. Journal syncs
    /// wait behind the writeback, so small amounts keep their latency low.
    pub writeback_bytes: usize,
    /// The maximum time for which the journal keeps a copy of a record, in milliseconds.
    pub retention_ms: u64,
}

impl JournalConfig {
    pub fn with_size(bytes: usize) -> JournalConfig {
        const FILE_BYTES: usize = 4 << 20;
        JournalConfig {
            file_bytes: FILE_BYTES,
            files_max: bytes / FILE_BYTES,
            entry_bytes_max: 128 << 10,
            in_place_bytes_min: 40 << 10,
            writeback_bytes: 256 << 10,
            retention_ms: 60_000,
        }
    }

    /// Limits the journal to 1/32 of a volume of `volume_bytes`, which it shares with the logs.
    #[must_use]
    pub fn fitted_to(self, volume_bytes: u64) -> JournalConfig {
        self.limited_to(volume_bytes / 32)
    }

    /// Limits the journal to `bytes_max`. In a small space its files shrink, so that eight of them fit.
    pub(crate) fn limited_to(self, bytes_max: u64) -> JournalConfig {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        let file_bytes = (bytes_max / 8).max(2 * self.entry_bytes_max);
        let file_bytes = self.file_bytes.min(1 << file_bytes.ilog2());
        JournalConfig {
            file_bytes,
            files_max: self.files_max.min(bytes_max / file_bytes),
            ..self
        }
    }

    /// Returns whether appends of `bytes` may use the journal. A log may not use it if its
    /// retention or compaction lag requires records to be erased sooner than the journal erases
    /// them.
    pub(crate) fn accepts(&self, log: &LogConfig, bytes: usize) -> bool {
        let compacted_ms = log.compaction.and_then(|config| config.max_lag_ms);
        let deleted_ms = log
            .retention_ms
            .map(|ms| ms.saturating_add(log.file_delete_delay_ms));
        let is_later = |deadline: Option<u64>| deadline.is_none_or(|ms| ms >= self.retention_ms);
        self.files_max > 0
            && bytes <= self.entry_bytes_max
            && log.counts_flushed_only()
            && is_later(compacted_ms)
            && is_later(deleted_ms)
    }
}
