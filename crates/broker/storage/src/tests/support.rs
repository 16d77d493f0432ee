//! Test helpers: an in-memory log directory and batch builders.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_records::{BatchBuilder, batches};
use ottla_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, MonotonicMs, Offset, PartitionId, PartitionIndex,
    ProducerEpoch, ProducerId, TopicId, WallClockMs,
};
use uuid::Uuid;

use crate::files::testing::MemFiles;
use crate::{Appended, Log, LogConfig, LogDir, PartitionOffsets, ReadError, Recovery};

pub(super) const NOW: WallClockMs = WallClockMs(1_700_000_000_000);
pub(super) const TOPIC: &str = "orders";

pub(super) fn id() -> PartitionId {
    let topic_id = TopicId::new(Uuid::from_u128(7)).unwrap();
    PartitionId {
        topic_id,
        partition: PartitionIndex(0),
    }
}

pub(super) fn offset(n: i64) -> Offset {
    Offset::saturating(n)
}

pub(super) fn epoch(n: i32) -> LeaderEpoch {
    LeaderEpoch::saturating(n)
}

/// A config with small segments and an index entry for every few batches.
pub(super) fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 1000,
        index_interval_bytes: 200,
        ..LogConfig::default()
    }
}

/// Builds a batch of `count` records whose values start with `tag`.
pub(super) fn batch(tag: &str, count: usize) -> BytesMut {
    batch_at(NOW.0, tag, count)
}

pub(super) fn batch_at(timestamp: i64, tag: &str, count: usize) -> BytesMut {
    let mut builder = BatchBuilder::new(timestamp);
    for n in 0..count {
        let value = format!("{tag}/{n}");
        builder.push(
            timestamp + i64::try_from(n).unwrap(),
            None,
            Some(value.as_bytes()),
            &[],
        );
    }
    builder.build()
}

pub(super) fn idempotent(id: i64, epoch: i16, sequence: i32, count: usize) -> BytesMut {
    idempotent_at(NOW.0, id, epoch, sequence, count)
}

pub(super) fn idempotent_at(
    timestamp: i64,
    id: i64,
    epoch: i16,
    sequence: i32,
    count: usize,
) -> BytesMut {
    let mut builder = BatchBuilder::new(timestamp).producer(
        ProducerId(id),
        ProducerEpoch::saturating(epoch),
        sequence,
    );
    for n in 0..count {
        builder.push(
            timestamp,
            None,
            Some(format!("{id}/{sequence}+{n}").as_bytes()),
            &[],
        );
    }
    builder.build()
}

pub(super) const JOURNAL: crate::JournalConfig = crate::JournalConfig {
    file_bytes: 8192,
    files_max: 6,
    in_place_bytes_min: 200,
    entry_bytes_max: 700,
    writeback_bytes: 10_000,
    retention_ms: 1_000,
};

/// A log directory, its file system, and one log.
pub(super) struct TestLog {
    pub(super) files: MemFiles,
    pub(super) dir: LogDir,
    pub(super) log: Log,
    pub(super) recovery: Recovery,
}

pub(super) fn root() -> PathBuf {
    PathBuf::from("/data")
}

impl TestLog {
    pub(super) fn new(config: LogConfig) -> TestLog {
        TestLog::open(MemFiles::new(), config)
    }

    pub(super) fn open(files: MemFiles, config: LogConfig) -> TestLog {
        let (mut dir, _) = LogDir::open(&root(), BrokerId(1), Arc::new(files.clone())).unwrap();
        // The journal has no files, and so is not used, until a test calls `maintain_journal`.
        dir.enable_journal(JOURNAL);
        // A test may have filled the disk.
        let _ = dir.raise_level(ottla_types::Level::V4);
        let (log, recovery) = dir.open_log(TOPIC, id(), config, NOW).unwrap();
        TestLog {
            files,
            dir,
            log,
            recovery,
        }
    }

    pub(super) fn partition_dir(&self) -> PathBuf {
        self.log.path().to_owned()
    }

    pub(super) fn append(&mut self, tag: &str, count: usize) -> Appended {
        let leader_epoch = self.log.latest_epoch().unwrap_or(epoch(0));
        self.log
            .append_as_leader(batch(tag, count), leader_epoch, NOW)
            .unwrap()
    }

    pub(super) fn flush(&mut self) {
        self.sync_journal().unwrap();
        if let Some(job) = self.log.begin_flush() {
            self.log.on_flushed(job.run()).unwrap();
        }
    }

    /// Runs the flush that the segments below the log start offset wait for, and deletes them.
    pub(super) fn delete_below(&mut self, start: Offset) -> Vec<crate::DeletedSegment> {
        let mut deleted = self.log.set_log_start_offset(start).unwrap();
        self.flush();
        deleted.extend(self.log.set_log_start_offset(start).unwrap());
        deleted
    }

    /// Applies retention, and deletes the expired segments.
    pub(super) fn expire(
        &mut self,
        now: WallClockMs,
        high_watermark: Offset,
    ) -> Vec<crate::DeletedSegment> {
        self.log.apply_retention(now, high_watermark).unwrap();
        self.delete_below(self.log.log_start_offset())
    }

    /// Makes the latest appends durable if the journal takes them, and syncs nothing else.
    pub(super) fn sync_journal(&mut self) -> Result<(), crate::LogError> {
        self.begin_journal_sync()
            .map_or(Ok(()), |sync| self.complete(sync))
    }

    pub(super) fn begin_journal_sync(&mut self) -> Option<crate::JournalWrite<()>> {
        let requests = vec![((), self.log.begin_journal_sync()?)];
        Some(self.dir.begin_journal_write(requests, MonotonicMs(0)))
    }

    /// Like [`TestLog::sync_journal`] on a saturated volume.
    pub(super) fn sync_round(&mut self) -> Result<(), crate::LogError> {
        let Some(request) = self.log.begin_journal_sync() else {
            return Ok(());
        };
        let round = (self.dir).begin_journal_round(vec![((), request)], MonotonicMs(0));
        self.complete(round)
    }

    pub(super) fn complete(
        &mut self,
        sync: crate::JournalWrite<()>,
    ) -> Result<(), crate::LogError> {
        let synced = self.dir.sync_journal(sync);
        self.log.on_journal_synced(&synced[0].1)
    }

    /// Does all of the journal's background work that is due `ms` after the flushes.
    pub(super) fn maintain_journal(&self, ms: u64) {
        while self.dir.maintain_journal(MonotonicMs(ms), 64).unwrap() != crate::JournalStep::Idle {}
    }

    pub(super) fn checkpoint_entry(&self, high_watermark: Offset) -> PartitionOffsets {
        PartitionOffsets {
            topic: TOPIC.to_owned(),
            id: id(),
            recovery_point: self.log.flushed_offset(),
            log_start_offset: self.log.log_start_offset(),
            high_watermark,
            truncations: self.log.truncations(),
        }
    }

    pub(super) fn checkpoint(&self) {
        self.dir
            .write_checkpoints(&[self.checkpoint_entry(self.log.flushed_offset())])
            .unwrap();
    }

    /// Shuts down cleanly and reopens the log.
    pub(super) fn restart(self) -> TestLog {
        let config = self.log.config().clone();
        TestLog::open(self.stop(), config)
    }

    /// Shuts down cleanly, and returns the disk.
    pub(super) fn stop(self) -> MemFiles {
        let log_end = self.log.log_end_offset();
        let checkpointed = PartitionOffsets {
            recovery_point: log_end,
            ..self.checkpoint_entry(log_end)
        };
        self.log.close().unwrap();
        self.dir.write_checkpoints(&[checkpointed]).unwrap();
        self.dir.mark_clean_shutdown(BrokerEpoch::new(5)).unwrap();
        self.files.after_kill()
    }

    /// Deletes and recreates the log.
    pub(super) fn delete(self) -> TestLog {
        let config = self.log.config().clone();
        self.dir.delete_log(self.log).unwrap();
        let (log, recovery) = self.dir.open_log(TOPIC, id(), config, NOW).unwrap();
        TestLog {
            log,
            recovery,
            ..self
        }
    }

    /// Simulates a process kill and reopens the log.
    pub(super) fn kill(self) -> TestLog {
        let config = self.log.config().clone();
        TestLog::open(self.files.after_kill(), config)
    }

    /// Simulates a power loss and reopens the log.
    pub(super) fn power_loss(self, seed: u64) -> TestLog {
        let config = self.log.config().clone();
        TestLog::open(self.files.after_power_loss(seed), config)
    }

    /// Returns all readable batches.
    pub(super) fn contents(&self) -> Vec<Bytes> {
        read_all(&self.log).unwrap()
    }
}

/// Reads every batch of the log in order.
pub(super) fn read_all(log: &Log) -> Result<Vec<Bytes>, ReadError> {
    let reader = log.reader();
    let mut at = reader.log_start_offset();
    let end = reader.log_end_offset();
    let mut all = Vec::new();
    while at < end {
        let (bytes, next) = reader.read(at, end, 700, true)?;
        assert!(next > at, "no progress at {at} of {end}");
        all.extend(batches(&bytes).map(|batch| bytes.slice_ref(batch.unwrap().1)));
        at = next;
    }
    Ok(all)
}

pub(super) fn segment_path(dir: &Path, base: i64, suffix: &str) -> PathBuf {
    dir.join(crate::files::names::segment_file(offset(base), suffix))
}

/// Appends `count` batches, starting a new leader epoch after every eight.
pub(super) fn fill(rig: &mut TestLog, count: i32) -> Vec<Bytes> {
    (0..count)
        .map(|n| {
            let batch = batch(&format!("batch {n}"), 2);
            rig.log
                .append_as_leader(batch, epoch(n / 8), NOW)
                .unwrap()
                .bytes
        })
        .collect()
}
