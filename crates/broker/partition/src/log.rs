//! A replica's log on its disk: unwritten, open or offline, and its move to another disk.
//!
//! A replica that has never had a record takes part in replication without a log, and opens it for
//! its first append (docs/internals/storage.md#idle-partitions).

use std::sync::{Arc, atomic::Ordering};

use tracing::warn;

use ottla_ledger::Tenant;
use ottla_records::BatchHeader;
use ottla_replication::{
    LogOffsets,
    lineage::{self, EpochStart},
};
use ottla_storage::{ActiveProducer, Damage, DiskError, Log, LogCopy, LogDirError, LogError};
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex};

use crate::{
    Now,
    env::{Disk, Env, LogSettings},
    handle::PartitionHandle,
};

/// The maximum numbers of producers and segments of one log. `None` means no limit.
#[derive(Clone, Copy)]
pub struct LogLimit {
    pub producers: Option<usize>,
    pub segments: Option<usize>,
}

/// The log of one replica, with its name and its disk.
pub struct LocalLog {
    /// The creator of the topic, once the metadata has named it.
    owner: Option<Tenant>,
    handle: Arc<PartitionHandle>,
    disk: Arc<dyn Disk>,
    state: LogState,
    /// Copy of the log's leader epoch cache, shared with the published views.
    epochs: Arc<[EpochStart]>,
    /// The leader epoch in which a reassignment last removed this replica. It is set once the disk
    /// records that the replica was added back afterwards.
    recorded_removal: Option<LeaderEpoch>,
}

enum LogState {
    /// The log has never had a record. All its offsets are zero, and the leader epochs are the only
    /// state that it will need.
    Unwritten,
    Open(Box<Log>),
    /// The log has failed or was closed.
    Offline,
}

/// Write access to an open log, for callers that need the rest of its [`LocalLog`] too.
pub(crate) struct OpenLog<'a> {
    pub(crate) log: &'a mut Log,
    pub(crate) handle: &'a PartitionHandle,
    pub(crate) disk: &'a dyn Disk,
    pub(crate) epochs: &'a [EpochStart],
}

impl LocalLog {
    /// Wraps a recovered log. `log` is `None` if the replica never had a record and has no files.
    pub(crate) fn new(
        handle: PartitionHandle,
        disk: Arc<dyn Disk>,
        log: Option<Box<Log>>,
    ) -> LocalLog {
        LocalLog {
            handle: Arc::new(handle),
            disk,
            epochs: log.as_deref().map(epoch_starts).unwrap_or_default(),
            state: log.map_or(LogState::Unwritten, LogState::Open),
            recorded_removal: None,
            owner: None,
        }
    }

    pub fn id(&self) -> PartitionId {
        self.handle.id
    }

    /// Returns the topic's name and the partition's number, for messages.
    pub(crate) fn name(&self) -> (&str, PartitionIndex) {
        (&self.handle.topic, self.handle.id.partition)
    }

    pub(crate) fn handle(&self) -> &Arc<PartitionHandle> {
        &self.handle
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub(crate) fn owner(&self) -> Option<&Tenant> {
        self.owner.as_ref()
    }

    pub(crate) fn learn_owner(&mut self, owner: &str) {
        self.owner.get_or_insert_with(|| Tenant::named(owner));
    }

    pub fn epochs(&self) -> &Arc<[EpochStart]> {
        &self.epochs
    }

    #[inline]
    pub fn get(&self) -> Option<&Log> {
        match &self.state {
            LogState::Open(log) => Some(log),
            LogState::Unwritten | LogState::Offline => None,
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self) -> Option<&mut Log> {
        self.get_open().map(|open| open.log)
    }

    #[inline]
    pub(crate) fn get_open(&mut self) -> Option<OpenLog<'_>> {
        match &mut self.state {
            LogState::Open(log) => Some(OpenLog {
                log,
                handle: &self.handle,
                disk: &*self.disk,
                epochs: &self.epochs,
            }),
            LogState::Unwritten | LogState::Offline => None,
        }
    }

    pub fn is_unwritten(&self) -> bool {
        matches!(self.state, LogState::Unwritten)
    }

    /// Returns whether the log has failed or was closed.
    pub fn is_offline(&self) -> bool {
        matches!(self.state, LogState::Offline)
    }

    /// Returns the corruption that a read or a scrub has found.
    pub(crate) fn damage(&self) -> Option<Damage> {
        self.get().and_then(Log::damage)
    }

    /// See [`Log::is_detached`].
    pub(crate) fn is_detached(&self) -> bool {
        self.get().is_some_and(Log::is_detached)
    }

    /// Returns whether appending this batch would create a segment, be it the first or a later one.
    pub fn needs_segment(&self, header: &BatchHeader, now: Now) -> bool {
        self.get()
            .map_or(self.is_unwritten(), |log| log.would_roll(header, now.wall))
    }

    /// Returns whether the log ends at `offset` and lacks the producer state below it (guarantee
    /// `idempotent-writes`).
    pub(crate) fn needs_producers_at(&self, offset: Offset) -> bool {
        let log = self.get();
        log.is_some_and(|log| log.needs_producers() && log.log_end_offset() == offset)
    }

    /// Returns whether applying `limit` would change the log: evict producers, or disable or
    /// re-enable segment rolls for `segment.ms` and full indexes.
    pub fn is_changed_by(&self, limit: LogLimit) -> bool {
        self.get().is_some_and(|log| {
            let exceeds = |max: Option<usize>, count| max.is_some_and(|max| count > max);
            exceeds(limit.producers, log.producer_count())
                || exceeds(limit.segments, log.segment_count()) != log.holds_early_rolls()
        })
    }

    /// Returns the log's active producers, or `None` if the log has failed.
    pub fn producers(&self) -> Option<Vec<ActiveProducer>> {
        let producers = self.get().map(Log::producers);
        producers.or(self.is_unwritten().then(Vec::new))
    }

    /// Returns the leader epoch of the record at `offset`, if the log has that record.
    pub(crate) fn epoch_of_record(&self, offset: Offset) -> Option<LeaderEpoch> {
        let log = self.get()?;
        let is_stored = (log.log_start_offset()..log.log_end_offset()).contains(&offset);
        lineage::epoch_at(&self.epochs, offset).filter(|_| is_stored)
    }

    /// Opens an unwritten log and returns its generation. Like a segment roll, this creates files
    /// but syncs nothing.
    ///
    /// # Errors
    /// After an error the log stays unwritten.
    pub(crate) fn open(
        &mut self,
        env: &dyn Env,
        settings: &LogSettings,
        imported_epoch: Option<LeaderEpoch>,
    ) -> Result<u64, DiskError> {
        let config = settings.log.clone();
        let now = env.time().timestamp;
        let log_dir = self.disk.log_dir();
        let topic = &self.handle.topic;
        let id = self.id();
        match log_dir.open_log(topic, id, config, now) {
            Ok((mut log, found))
                if log.log_end_offset() == Offset::ZERO && !found.damaged_below_durable =>
            {
                log.set_imported_epoch(imported_epoch);
                for (epoch, start) in self.epochs.iter() {
                    log.assign_epoch(*epoch, *start);
                }
                let generation = log.generation();
                self.state = LogState::Open(Box::new(log));
                Ok(generation.0)
            }
            Ok(_) => Err(self.open_error("files were put into the directory of an empty log")),
            Err(LogError::Disk(error)) => Err(error),
            // The directory still belongs to this partition, so the mismatch is transient: a job
            // for another topic of the same name is inspecting the directory.
            Err(LogError::TopicIdMismatch { .. })
                if !matches!(log_dir.has_partition(topic, id), Ok(false)) =>
            {
                Err(DiskError::Busy)
            }
            Err(error) => Err(self.open_error(&error.to_string())),
        }
    }

    fn open_error(&self, reason: &str) -> DiskError {
        DiskError::Io {
            operation: "open",
            path: self.disk.log_dir().path().to_owned(),
            source: std::io::Error::other(reason),
        }
    }

    /// Marks the log as offline. Returns the storage log if it was open, for the caller to close or
    /// drop.
    pub(crate) fn take_offline(&mut self) -> Option<Box<Log>> {
        match std::mem::replace(&mut self.state, LogState::Offline) {
            LogState::Open(log) => Some(log),
            LogState::Unwritten | LogState::Offline => None,
        }
    }

    /// Copies the last records into `copy`, and switches to that copy on the `target` disk. Returns
    /// the new log's start offset, or `None` if the log is not open or the copy is too far behind.
    pub(crate) fn move_to(
        &mut self,
        now: Now,
        target: Arc<dyn Disk>,
        copy: &mut LogCopy,
        high_watermark: Offset,
        imported_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<Offset>, LogDirError> {
        let LogState::Open(log) = &mut self.state else {
            return Ok(None);
        };
        let source = &**self.disk.log_dir();
        let mut moved = Ok(None);
        let mut switch = || {
            moved = target
                .log_dir()
                .take_over(source, log, copy, high_watermark, now.wall);
        };
        // Either disk can block the shard during the switch, so a hang counts as a stall of both
        // (guarantee `slow-nodes-demoted`).
        self.disk
            .watch(now.at, &mut || target.watch(now.at, &mut switch));
        for disk in [&self.disk, &target]
            .into_iter()
            .filter(|disk| disk.log_dir().failed())
        {
            disk.on_failed();
        }
        let Some(mut log) = moved? else {
            return Ok(None);
        };
        log.set_imported_epoch(imported_epoch);
        // Opening a log drops a last leader epoch that has no records yet.
        if let Some((epoch, start)) = self.epochs.last() {
            log.assign_epoch(*epoch, *start);
        }
        let start = log.log_start_offset();
        self.handle.set_disk(target.number());
        self.state = LogState::Open(Box::new(log));
        self.disk = target;
        Ok(Some(start))
    }

    /// Frees the page cache of a follower without consumers (docs/internals/storage.md#page-cache).
    /// Call this after each flush.
    pub(crate) fn free_old_pages(&mut self, now: Now, is_follower: bool) {
        if let Some(pages) = self.get_mut().and_then(Log::take_old_pages)
            && is_follower
            && now.at.0 >= self.handle.keep_cache_until_ms.load(Ordering::Relaxed)
        {
            self.disk.run_in_background(Box::new(|| pages.free()));
        }
    }

    /// Prepares the log for a new leader's appends. If `has_own_epochs` is set, `epoch` is added to
    /// the leader epoch cache. It is false for a log that has only another log's epochs.
    pub(crate) fn begin_epoch(&mut self, epoch: LeaderEpoch, start: Offset, has_own_epochs: bool) {
        if let Some(log) = self.get_mut() {
            // After an error the log rejects writes, and each produce request retries the rebuild.
            let _ = log.ensure_producer_state();
            if has_own_epochs {
                log.assign_epoch(epoch, start);
            }
        } else if self.is_unwritten() && has_own_epochs {
            self.epochs = Arc::new([(epoch, start)]);
        }
    }

    /// Drops the last leader epochs if they have no records.
    pub(crate) fn drop_empty_epochs(&mut self) -> Result<(), LogError> {
        if self.is_unwritten() {
            self.epochs = Arc::default();
        }
        self.get_mut().map_or(Ok(()), Log::drop_empty_epochs)
    }

    /// Copies the log's leader epoch cache. Returns whether it had changed.
    #[must_use]
    pub(crate) fn refresh_epochs(&mut self) -> bool {
        let Some(log) = self.get() else { return false };
        let known = &self.epochs;
        let entries = log.epochs().entries();
        let same = entries.len() == known.len()
            && entries
                .iter()
                .zip(known.iter())
                .all(|(entry, (epoch, start))| {
                    entry.epoch == *epoch && entry.start_offset == *start
                });
        if !same {
            self.epochs = epoch_starts(log);
        }
        !same
    }

    /// Records on disk that the replica was added back after a reassignment removed it, so that the
    /// old removal can never cause this log to be deleted. A failure is retried at the partition's
    /// next metadata change, at the latest when the replica joins the ISR.
    pub(crate) fn record_readded(&mut self, last_removal: Option<LeaderEpoch>) {
        if let Some(removal) = last_removal
            && self.recorded_removal != Some(removal)
            && !self.disk.is_stalled()
        {
            let topic = &self.handle.topic;
            let partition = self.handle.id.partition;
            match self
                .disk
                .log_dir()
                .record_readded(topic, partition, removal)
            {
                Ok(()) => self.recorded_removal = Some(removal),
                Err(error) => {
                    warn!(%topic, %partition, %error, "could not record the re-added replica")
                }
            }
        }
    }
}

pub(crate) fn log_offsets(log: &Log) -> LogOffsets {
    LogOffsets {
        log_start_offset: log.log_start_offset(),
        flushed_offset: log.flushed_offset(),
        log_end_offset: log.log_end_offset(),
    }
}

fn epoch_starts(log: &Log) -> Arc<[EpochStart]> {
    log.epochs()
        .entries()
        .iter()
        .map(|entry| (entry.epoch, entry.start_offset))
        .collect()
}
