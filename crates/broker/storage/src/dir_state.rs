//! State shared by all logs of a log directory: the file system, the failure flag, and each log's
//! flushed offset and log start offset.
//!
//! # Invariants
//! * A failed directory stays offline until the process restarts, and accepts no writes (guarantee
//!   `disk-failure-isolation`).
//! * A checkpointed recovery point never exceeds the log's current flushed offset, which truncation
//!   lowers first (guarantee `crash-recovery`).
//! * A checkpoint that begins after a truncation contains no offset from before the truncation,
//!   even if it was given outdated offsets for that log, or none. So every new checkpoint
//!   supersedes all `recovery-floor` files (guarantee `safe-truncation`).
//! * Checkpoints use the current log start offset, so a stale value cannot undo an acknowledged
//!   DeleteRecords (guarantee `monotonic-offsets`).

pub(crate) mod probe;

use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI16, AtomicI64, AtomicU32, AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use ottla_mutants::{Mutant, active};
use ottla_types::{Level, LogGeneration, Offset, PartitionIndex};

use crate::{
    epoch_cache::{EpochCache, EpochEnd},
    error::DiskError,
    files::{
        Access, CachedFiles, Files, is_no_space, is_too_many_files, meta, names, write_bytes_at,
    },
};

const EIO: i32 = 5;
/// Linux errno for a read-only file system, the usual result of a device failure.
const EROFS: i32 = 30;

/// The current flushed offset and log start offset of an open log, read by the checkpoint writer.
#[derive(Debug)]
pub(crate) struct LiveOffsets {
    flushed: AtomicI64,
    log_start: AtomicI64,
    /// Whether the partition directory must be synced to make its log start file durable.
    start_file_unsynced: AtomicBool,
    /// Whether the log fsyncs before acknowledging. If so, its checkpointed high watermark is
    /// capped at the flushed offset.
    counts_flushed_only: AtomicBool,
    /// Whether the log was closed cleanly.
    closed: AtomicBool,
    /// Counts the truncations that have begun. It changes only while `submitted` is locked.
    truncations: AtomicU32,
    submitted: Mutex<Submitted>,
    /// The leader epochs of the log, which its readers share.
    pub(crate) epochs: Arc<ArcSwap<EpochCache>>,
}

/// The last offsets that a log has submitted for a checkpoint, capped by its truncations since.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Submitted {
    pub(crate) recovery_point: Offset,
    pub(crate) high_watermark: Offset,
}

impl Submitted {
    pub(crate) fn capped(self, floor: Offset) -> Submitted {
        Submitted {
            recovery_point: self.recovery_point.min(floor),
            high_watermark: self.high_watermark.min(floor),
        }
    }
}

impl LiveOffsets {
    #[inline]
    pub(crate) fn truncations(&self) -> u32 {
        self.truncations.load(Ordering::Relaxed)
    }

    /// Makes checkpoints ignore the offsets that were read before this call. Returns the highest
    /// high watermark that a checkpoint may already contain.
    pub(crate) fn begin_truncation(&self) -> Offset {
        let submitted = self.submitted.lock();
        self.truncations.fetch_add(1, Ordering::Relaxed);
        submitted.high_watermark
    }

    /// Caps the submitted offsets at `floor`, and then runs `record`, which persists the floor. If
    /// `record` fails, the cap is undone, so that a retry persists the floor again.
    pub(crate) fn cap_submitted(
        &self,
        floor: Offset,
        record: impl FnOnce() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let before = *self.submitted.lock();
        *self.submitted.lock() = before.capped(floor);
        record().inspect_err(|_| *self.submitted.lock() = before)
    }

    /// Returns the upper limits for the log's existing checkpoint entries.
    pub(crate) fn submitted(&self) -> Submitted {
        let mut submitted = *self.submitted.lock();
        submitted.recovery_point = submitted.recovery_point.min(self.flushed());
        submitted
    }

    /// Reconciles `offsets` with the live log. `truncations` is the log's truncation count when
    /// they were read. Caps the recovery point (and, for a topic with fsync, the high watermark) at
    /// the flushed offset, and uses the current log start offset. Returns `None` if the log was
    /// truncated since.
    pub(crate) fn submit(&self, offsets: Submitted, truncations: u32) -> Option<ClampedOffsets> {
        let mut submitted = self.submitted.lock();
        if truncations != self.truncations() {
            return None;
        }
        let counts_flushed_only = self.counts_flushed_only.load(Ordering::SeqCst);
        *submitted = offsets.capped(self.flushed());
        if !counts_flushed_only {
            submitted.high_watermark = offsets.high_watermark;
        }
        Some(ClampedOffsets {
            recovery_point: submitted.recovery_point,
            log_start_offset: Offset::saturating(self.log_start.load(Ordering::SeqCst)),
            high_watermark: submitted.high_watermark,
            counts_flushed_only: Some(counts_flushed_only),
            flushed: self.epochs.load().end_at(submitted.recovery_point),
        })
    }

    /// Returns the end of the records that are below `high_watermark` and, with fsync, flushed. Returns
    /// `None` if the log was truncated since it had `truncations`.
    pub(crate) fn committed_end(
        &self,
        high_watermark: Offset,
        truncations: u32,
    ) -> Option<EpochEnd> {
        let _no_truncation_begins = self.submitted.lock();
        let end = if self.counts_flushed_only.load(Ordering::SeqCst) {
            high_watermark.min(self.flushed())
        } else {
            high_watermark
        };
        (truncations == self.truncations()).then(|| self.epochs.load().end_at(end))
    }

    pub(crate) fn flushed(&self) -> Offset {
        Offset::saturating(self.flushed.load(Ordering::SeqCst))
    }

    pub(crate) fn set(&self, flushed: Offset) {
        self.flushed.store(flushed.get(), Ordering::SeqCst);
    }

    pub(crate) fn set_log_start(&self, log_start: Offset) {
        self.log_start.store(log_start.get(), Ordering::SeqCst);
    }

    pub(crate) fn set_start_file_unsynced(&self, unsynced: bool) {
        self.start_file_unsynced.store(unsynced, Ordering::SeqCst);
    }

    pub(crate) fn set_counts_flushed_only(&self, only: bool) {
        self.counts_flushed_only.store(only, Ordering::SeqCst);
    }

    pub(crate) fn set_closed(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }
}

/// The offsets that are safe to checkpoint for one log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClampedOffsets {
    pub(crate) recovery_point: Offset,
    pub(crate) log_start_offset: Offset,
    pub(crate) high_watermark: Offset,
    /// Whether the high watermark was capped at the flushed offset; `None` if the log is not open.
    pub(crate) counts_flushed_only: Option<bool>,
    /// The recovery point, with the leader epoch of the record before it.
    pub(crate) flushed: EpochEnd,
}

#[derive(Debug)]
pub(crate) struct DirState {
    pub(crate) files: Arc<dyn Files>,
    pub(crate) path: PathBuf,
    /// What the directory is, for the message about its failure.
    kind: &'static str,
    failed: AtomicBool,
    /// The feature level in the directory's level file.
    level: AtomicI16,
    /// Incremented after a reader has recorded damage on a log.
    pub(crate) damage_reports: AtomicU64,
    pub(crate) preallocated_bytes: AtomicU64,
    temporary: AtomicU64,
    generations: AtomicU64,
    checkpoints_begun: AtomicU64,
    checkpoints_done: AtomicU64,
    /// Held while log start files are synced, so that a second caller cannot return while the first
    /// caller's syncs are still running.
    syncing_start_files: Mutex<()>,
    live_offsets: Mutex<HashMap<(String, PartitionIndex), Arc<LiveOffsets>>>,
}

impl DirState {
    pub(crate) fn new(files: Arc<dyn Files>, path: PathBuf) -> DirState {
        DirState::one_of(1, files, path)
    }

    /// Creates the state of one of `count` directories that share the limit on open files.
    pub(crate) fn one_of(count: usize, files: Arc<dyn Files>, path: PathBuf) -> DirState {
        DirState {
            files: Arc::new(CachedFiles::new(files, count)),
            path,
            kind: "log directory",
            failed: AtomicBool::new(false),
            level: AtomicI16::new(Level::V1.0),
            damage_reports: AtomicU64::new(0),
            preallocated_bytes: AtomicU64::new(0),
            temporary: AtomicU64::new(0),
            generations: AtomicU64::new(0),
            checkpoints_begun: AtomicU64::new(0),
            checkpoints_done: AtomicU64::new(0),
            syncing_start_files: Mutex::new(()),
            live_offsets: Mutex::new(HashMap::new()),
        }
    }

    /// Marks this as the state of a directory that has only journal files.
    pub(crate) fn of_journal_volume(self) -> DirState {
        let kind = "journal volume";
        DirState { kind, ..self }
    }

    /// Returns the size of the directory's file system, or `u64::MAX` if that reports none.
    pub(crate) fn volume_bytes(&self) -> u64 {
        match self.files.space(&self.path) {
            Ok(space) if space.total_bytes > 0 => space.total_bytes,
            Ok(_) | Err(_) => u64::MAX,
        }
    }

    /// Makes the name of a directory durable that this process may have created, with its parents.
    pub(crate) fn sync_parents(&self) {
        for parent in self.path.ancestors().skip(1) {
            // Ignore errors: if this user may not open a parent directory, this process did not
            // create it, so it needs no sync.
            let _ = self.files.sync_dir(parent);
        }
    }

    pub(crate) fn failed(&self) -> bool {
        self.failed.load(Ordering::SeqCst)
    }

    pub(crate) fn level(&self) -> Level {
        Level(self.level.load(Ordering::SeqCst))
    }

    pub(crate) fn set_level(&self, level: Level) {
        self.level.store(level.0, Ordering::SeqCst);
    }

    /// Returns a log generation number that is unique in this directory, including deleted logs.
    pub(crate) fn new_generation(&self) -> LogGeneration {
        LogGeneration(self.generations.fetch_add(1, Ordering::Relaxed))
    }

    /// Makes all later log generations higher than `used`, which is from another directory.
    pub(crate) fn skip_generations(&self, used: LogGeneration) {
        self.generations.fetch_max(used.next().0, Ordering::Relaxed);
    }

    pub(crate) fn ensure_online(&self) -> Result<(), DiskError> {
        if self.failed() {
            Err(DiskError::DirectoryFailed)
        } else {
            Ok(())
        }
    }

    pub(crate) fn fail(&self, operation: &'static str, path: &Path, error: &io::Error) {
        if !self.failed.swap(true, Ordering::SeqCst) {
            tracing::error!(operation, path = %path.display(), %error, "{} failed", self.kind);
        }
    }

    /// Classifies the result of a write, rename or removal. Any error except a full disk or a lack
    /// of file descriptors takes the log directory offline (guarantee `disk-failure-isolation`).
    pub(crate) fn check_write<T>(
        &self,
        operation: &'static str,
        path: &Path,
        result: io::Result<T>,
    ) -> Result<T, DiskError> {
        result.map_err(|source| {
            if is_no_space(&source) {
                return DiskError::NoSpace;
            }
            if is_too_many_files(&source) {
                return DiskError::TooManyFiles;
            }
            self.fail(operation, path, &source);
            DiskError::Io {
                operation,
                path: path.to_owned(),
                source,
            }
        })
    }

    /// Takes the log directory offline if `removed` failed for lack of space, as a removal can on a
    /// copy-on-write file system. The log has already dropped those bytes from its state, and must
    /// not append after them (guarantee `full-disk-tolerance`).
    pub(crate) fn check_removal(
        &self,
        path: &Path,
        removed: Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let Err(DiskError::NoSpace) = removed else {
            return removed;
        };
        self.fail("truncate", path, &io::ErrorKind::StorageFull.into());
        self.ensure_online()
    }

    /// Classifies the result of an fsync. Any error, even a full disk, takes the log directory
    /// offline, because dirty pages may be lost (guarantee `disk-failure-isolation`). The exception
    /// is a lack of file descriptors, where the fsync never ran.
    pub(crate) fn check_sync(
        &self,
        operation: &'static str,
        path: &Path,
        result: io::Result<()>,
    ) -> Result<(), DiskError> {
        if active(Mutant::FailedSyncBelieved) {
            return Ok(());
        }
        result.map_err(|source| {
            if is_too_many_files(&source) {
                return DiskError::TooManyFiles;
            }
            self.fail(operation, path, &source);
            self.note_failed_sync();
            DiskError::Io {
                operation,
                path: path.to_owned(),
                source,
            }
        })
    }

    /// Leaves evidence of a failed sync for later processes, if the file system still accepts it.
    fn note_failed_sync(&self) {
        let marker = self.path.join(meta::FAILED_SYNC);
        let _ = self.files.open(&marker, Access::Create);
    }

    /// Returns whether a sync may have failed since the last clean shutdown.
    pub(crate) fn had_failed_sync(&self) -> bool {
        let marker = self.path.join(meta::FAILED_SYNC);
        let opened = self.files.open(&marker, Access::Read);
        !opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Takes a write error that an earlier process has not collected from the file at `path`. Linux
    /// would report it to this process's first sync, which would fail a directory that works again. The
    /// caller must write the file's unsynced data again, or not rely on it (guarantee
    /// `disk-failure-isolation`).
    pub(crate) fn take_earlier_write_error(&self, path: &Path) {
        // A file that cannot be opened is missing, or fails again where it is needed.
        if let Ok(file) = self.files.open(path, Access::Read)
            && let Err(error) = file.write_back(0..1)
        {
            tracing::warn!(path = %path.display(), %error, "a write failed before this process started");
            self.note_failed_sync();
        }
    }

    /// Classifies the result of a read or open. Only `EIO` and `EROFS` take the log directory
    /// offline.
    pub(crate) fn check_read<T>(
        &self,
        operation: &'static str,
        path: &Path,
        result: io::Result<T>,
    ) -> Result<T, DiskError> {
        if let Err(error) = &result
            && matches!(error.raw_os_error(), Some(EIO | EROFS))
        {
            self.fail(operation, path, error);
        }
        check_partition_read(operation, path, result)
    }

    /// Atomically replaces the contents of `path`. The caller syncs the directory.
    pub(crate) fn replace_file(&self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        self.replace(path, bytes, true)
    }

    /// Like [`DirState::replace_file`] without the fsync, so a power loss may tear the file. Use it
    /// only for checksummed files that can be rebuilt.
    pub(crate) fn replace_derived(&self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        self.replace(path, bytes, false)
    }

    fn replace(&self, path: &Path, bytes: &[u8], sync: bool) -> Result<(), DiskError> {
        self.ensure_online()?;
        let serial = self.temporary.fetch_add(1, Ordering::Relaxed);
        let mut name = path.file_name().unwrap_or_default().to_os_string();
        name.push(format!(".{serial}{}", names::TEMPORARY));
        let temporary = path.with_file_name(name);
        let written = (|| {
            let file = self.check_read(
                "create",
                &temporary,
                self.files.open(&temporary, Access::Replace),
            )?;
            self.check_write("write", &temporary, write_bytes_at(&*file, bytes, 0))?;
            if sync {
                self.check_sync("sync", &temporary, file.sync())?;
            }
            self.check_write("rename", path, self.files.rename(&temporary, path))
        })();
        if written.is_err() {
            let _ = self.files.remove_file(&temporary);
        }
        written
    }

    pub(crate) fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        self.ensure_online()?;
        self.check_sync("sync", dir, self.files.sync_dir(dir))
    }

    /// Syncs a partition directory, unless it was deleted, set aside or moved meanwhile.
    pub(crate) fn sync_dir_if_present(&self, dir: &Path) -> Result<(), DiskError> {
        self.ensure_online()?;
        match self.files.sync_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            synced => self.check_sync("sync", dir, synced),
        }
    }

    /// Syncs a file that may be missing.
    pub(crate) fn sync_if_present(&self, path: &Path) -> Result<(), DiskError> {
        match self.files.open(path, Access::ReadWrite) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => self.check_sync("sync", path, self.check_read("open", path, opened)?.sync()),
        }
    }

    /// Syncs the indexes of a sealed segment in `dir`. Recovery does not rebuild them after this.
    pub(crate) fn sync_indexes(&self, dir: &Path, base_offset: Offset) -> Result<(), DiskError> {
        // An index file may be missing: retention may have deleted it, or a full disk kept it from
        // being written.
        let sync =
            |suffix| self.sync_if_present(&dir.join(names::segment_file(base_offset, suffix)));
        [names::OFFSET_INDEX, names::TIME_INDEX]
            .into_iter()
            .try_for_each(sync)
    }

    /// Runs two syncs whose order does not matter, at the same time if the file system allows it.
    pub(crate) fn sync_both(
        &self,
        first: impl Fn() -> Result<(), DiskError> + Sync,
        second: impl FnOnce() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        if !self.files.allows_threads() {
            return first().and_then(|()| second());
        }
        let (first, second) = crate::files::parallel::join(first, second);
        first.and(second)
    }

    /// Removes a file that may be missing.
    pub(crate) fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.ensure_online()?;
        match self.files.remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => self.check_write("remove", path, result),
        }
    }

    /// Adds `.deleted` to the name of a file that may be missing. Reads in progress continue, and
    /// startup removes any such files.
    pub(crate) fn mark_deleted(&self, path: &Path) -> Result<(), DiskError> {
        let mut deleted = path.as_os_str().to_owned();
        deleted.push(names::DELETED);
        match self.files.rename(path, Path::new(&deleted)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            // Even a rename can fail on a full disk, so delete the file immediately to free
            // space (guarantee `full-disk-tolerance`). Readers either have it open or retry.
            Err(error) if is_no_space(&error) => self.remove_file(path),
            result => self.check_write("rename", path, result),
        }
    }

    /// Creates an empty `.damaged` marker in a partition directory. It must be durable before the
    /// recovery floor is lowered, or recovery after a crash could discard valid segments as a torn
    /// write.
    pub(crate) fn write_damage_marker(&self, dir: &Path, segment: Offset) -> Result<(), DiskError> {
        let path = dir.join(names::quarantine_file(segment, 0, names::DAMAGED));
        self.check_read("create", &path, self.files.open(&path, Access::Create))?;
        self.sync_dir(dir)
    }

    /// Marks the log in `dir` as one that may lack its newest records, unless it has no segment. A
    /// directory that cannot be listed is skipped: the broker reports its log as damaged.
    pub(crate) fn mark_end_as_damaged(&self, dir: &Path) -> Result<(), DiskError> {
        let entries = match check_partition_read("list", dir, self.files.list(dir)) {
            Err(error) if !error.is_transient() => return Ok(()),
            entries => entries?,
        };
        let files = entries.iter().map(|entry| entry.name.as_str());
        let segments = files.filter_map(names::parse_segment_file);
        let last = segments.filter(|(_, suffix)| *suffix == names::LOG).max();
        last.map_or(Ok(()), |(base, _)| self.write_damage_marker(dir, base))
    }

    /// Registers an open log and returns the shared offsets that it must keep up to date.
    pub(crate) fn register(
        &self,
        topic: &str,
        partition: PartitionIndex,
        flushed: Offset,
        log_start: Offset,
        counts_flushed_only: bool,
        checkpointed: Submitted,
    ) -> Arc<LiveOffsets> {
        let live = Arc::new(LiveOffsets {
            flushed: AtomicI64::new(flushed.get()),
            log_start: AtomicI64::new(log_start.get()),
            start_file_unsynced: AtomicBool::new(false),
            counts_flushed_only: AtomicBool::new(counts_flushed_only),
            closed: AtomicBool::new(false),
            truncations: AtomicU32::new(0),
            submitted: Mutex::new(checkpointed),
            epochs: Arc::default(),
        });
        self.live_offsets
            .lock()
            .insert((topic.to_owned(), partition), Arc::clone(&live));
        live
    }

    pub(crate) fn deregister(&self, topic: &str, partition: PartitionIndex) {
        self.live_offsets
            .lock()
            .remove(&(topic.to_owned(), partition));
    }

    /// Returns whether this process has opened the log.
    pub(crate) fn is_registered(&self, topic: &str, partition: PartitionIndex) -> bool {
        self.live_offsets
            .lock()
            .contains_key(&(topic.to_owned(), partition))
    }

    /// Returns whether this process opened the log and then closed it cleanly.
    pub(crate) fn is_closed(&self, topic: &str, partition: PartitionIndex) -> bool {
        let live_offsets = self.live_offsets.lock();
        let live = live_offsets.get(&(topic.to_owned(), partition));
        live.is_some_and(|live| live.closed.load(Ordering::SeqCst))
    }

    /// Returns the log start offset of each open log, by topic name and partition.
    pub(crate) fn log_starts(&self) -> Vec<((String, PartitionIndex), Offset)> {
        let live_offsets = self.live_offsets.lock();
        live_offsets
            .iter()
            .map(|(key, live)| {
                let start = Offset::saturating(live.log_start.load(Ordering::SeqCst));
                (key.clone(), start)
            })
            .collect()
    }

    /// Syncs each partition directory whose log start file has changed since the last call.
    pub(crate) fn sync_start_files(&self) -> Result<(), DiskError> {
        let _syncing = self.syncing_start_files.lock();
        let mut changed: Vec<(String, Arc<LiveOffsets>)> = self
            .live_offsets
            .lock()
            .iter()
            .filter(|(_, live)| live.start_file_unsynced.load(Ordering::SeqCst))
            .map(|((topic, index), live)| (names::partition_dir(topic, *index), Arc::clone(live)))
            .collect();
        // The simulator needs the same order in every run.
        changed.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        for (name, live) in changed {
            let dir = self.path.join(name);
            live.set_start_file_unsynced(false);
            self.sync_dir_if_present(&dir)
                .inspect_err(|_| live.set_start_file_unsynced(true))?;
        }
        Ok(())
    }

    /// Returns the shared offsets of a log that this process has opened.
    pub(crate) fn live(&self, key: &(String, PartitionIndex)) -> Option<Arc<LiveOffsets>> {
        self.live_offsets.lock().get(key).cloned()
    }

    /// Returns the serial number for a new checkpoint. Call it before reading the logs' offsets.
    pub(crate) fn checkpoint_begins(&self) -> u64 {
        self.checkpoints_begun.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub(crate) fn checkpoint_done(&self, serial: u64) {
        self.checkpoints_done.fetch_max(serial, Ordering::SeqCst);
    }

    /// Returns the serial number of the latest checkpoint that has started.
    pub(crate) fn checkpoints_begun(&self) -> u64 {
        self.checkpoints_begun.load(Ordering::SeqCst)
    }

    /// Returns the serial number of the latest checkpoint that is durable.
    pub(crate) fn checkpoints_done(&self) -> u64 {
        self.checkpoints_done.load(Ordering::SeqCst)
    }
}

/// Classifies the result of reading one partition's file, without taking the log directory offline.
/// A bad sector then affects only that replica (guarantee `corruption-detected`); a dead disk is
/// detected by the next write or fsync (guarantee `disk-failure-isolation`).
pub(crate) fn check_partition_read<T>(
    operation: &'static str,
    path: &Path,
    result: io::Result<T>,
) -> Result<T, DiskError> {
    result.map_err(|source| {
        if is_no_space(&source) {
            return DiskError::NoSpace;
        }
        if is_too_many_files(&source) || source.kind() == io::ErrorKind::OutOfMemory {
            return DiskError::TooManyFiles;
        }
        DiskError::Io {
            operation,
            path: path.to_owned(),
            source,
        }
    })
}
