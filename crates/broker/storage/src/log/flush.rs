//! Makes a log durable: with an asynchronous fsync, or at once when it is closed.
//!
//! The log's owner creates a [`FlushJob`], a flush thread runs it, and the owner applies the
//! [`FlushDone`]. A job covers everything appended before it was created, so all appends that
//! arrive during one fsync share the next fsync (group commit). A job leaves out the appends that a
//! journal sync makes durable (`journal_sync.rs`).

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_mutants::{Mutant, active};
use ottla_types::{LogGeneration, Offset};

use super::Log;
use crate::{
    derived::{DerivedFiles, PendingEpochs, PendingSnapshot},
    dir_state::DirState,
    error::{DiskError, LogError},
    files::{File, names},
    reader::Shared,
    segment::{Segment, list::ListedSegment},
};

/// The fsyncs needed to make all earlier appends durable.
#[derive(Debug)]
pub struct FlushJob {
    state: Arc<DirState>,
    dir: PathBuf,
    generation: LogGeneration,
    up_to: Offset,
    sealed: Vec<Arc<Segment>>,
    active: Option<Arc<dyn File>>,
    dir_changes: u64,
    sync_dir: bool,
    /// The base offset of the active segment.
    sealed_end: Offset,
    log_start_offset: Offset,
    derived: Arc<DerivedFiles>,
    /// The leader epochs and the log's shared state, which are needed to write `snapshots`. `None`
    /// if there are no snapshots.
    snapshot_state: Option<(PendingEpochs, Arc<Shared>)>,
    snapshots: Vec<PendingSnapshot>,
    is_awaited: bool,
    journaled_bytes: usize,
    /// Whether the job syncs with [`File::sync_in_steps`], which lets other fsyncs overtake it.
    is_stepwise: bool,
}

/// The result of a [`FlushJob`], to be passed to [`Log::on_flushed`].
#[derive(Debug)]
pub struct FlushDone {
    generation: LogGeneration,
    up_to: Offset,
    sealed: Vec<Arc<Segment>>,
    dir_changes: u64,
    sealed_end: Offset,
    /// The offset up to which the job has synced segment files, if it has synced any. The records
    /// between it and `up_to` are durable only in the journal.
    synced_end: Option<Offset>,
    /// The log start offset at the start of the job, if the job has synced the directory.
    durable_start: Option<Offset>,
    /// The offset of the job's newest producer snapshot, and whether the snapshot was written.
    snapshot: Option<(Offset, bool)>,
    result: Result<(), DiskError>,
}

impl FlushDone {
    /// Returns the offset below which records are durable, provided that the flush succeeded and
    /// the log generation is unchanged.
    pub fn flushed_offset(&self) -> Offset {
        self.up_to
    }

    /// Returns the log generation in which the flush started.
    pub fn generation(&self) -> LogGeneration {
        self.generation
    }

    pub fn is_ok(&self) -> bool {
        self.result.is_ok()
    }
}

impl FlushJob {
    /// Returns the bytes that this job writes although the journal has made them durable.
    pub fn journaled_bytes(&self) -> usize {
        self.journaled_bytes
    }

    /// Returns whether produce acknowledgements wait for this flush, as they do for topics with
    /// fsync.
    pub fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Makes the flush write its data in small steps, so that other fsyncs on the disk can overtake
    /// it.
    pub fn write_in_steps(&mut self) {
        self.is_stepwise = true;
    }

    /// Returns the log generation in which this job was created.
    pub fn generation(&self) -> LogGeneration {
        self.generation
    }

    /// Fsyncs the sealed segments, then the directory and the active segment (guarantee
    /// `crash-recovery`).
    #[must_use]
    pub fn run(self) -> FlushDone {
        self.run_reporting(&|| {})
    }

    /// Like [`FlushJob::run`], but calls `on_progress` after each file. A job with many files takes
    /// long even on a healthy disk, and must not be mistaken for a stalled disk.
    #[must_use]
    pub fn run_reporting(self, on_progress: &dyn Fn()) -> FlushDone {
        let synced = self.sync(on_progress);
        let result = synced.and_then(|()| match self.write_derived(on_progress) {
            // Snapshots and the epoch checkpoint can be written later, so the flush still succeeds.
            Err(error) if error.is_transient() => Ok(false),
            result => result.map(|()| true),
        });
        let is_written = matches!(result, Ok(true));
        let synced_end = match self.active {
            Some(_) => Some(self.up_to),
            None => (!self.sealed.is_empty()).then_some(self.sealed_end),
        };
        FlushDone {
            synced_end,
            snapshot: self
                .snapshots
                .last()
                .map(|snapshot| (snapshot.offset, is_written)),
            generation: self.generation,
            up_to: self.up_to,
            sealed: self.sealed,
            dir_changes: self.dir_changes,
            sealed_end: self.sealed_end,
            durable_start: self.sync_dir.then_some(self.log_start_offset),
            result: result.map(drop),
        }
    }

    fn sync(&self, on_progress: &dyn Fn()) -> Result<(), DiskError> {
        // After one fsync has failed, a later successful fsync proves nothing (guarantee
        // `disk-failure-isolation`).
        self.state.ensure_online()?;
        let sync = |file: &dyn File| match self.is_stepwise {
            true => file.sync_in_steps(),
            false => file.sync(),
        };
        for segment in &self.sealed {
            sync_sealed(&self.state, &self.dir, segment, sync)?;
            on_progress();
        }
        let sync_dir = || self.sync_entries();
        let sync_file = |file: &dyn File| self.state.check_sync("sync", &self.dir, sync(file));
        match (self.sync_dir, &self.active) {
            (true, Some(file)) => self.state.sync_both(sync_dir, || sync_file(&**file))?,
            (true, None) => sync_dir()?,
            (false, Some(file)) => sync_file(&**file)?,
            (false, None) => {}
        }
        on_progress();
        Ok(())
    }

    fn write_derived(&self, on_progress: &dyn Fn()) -> Result<(), DiskError> {
        let Some((epochs, log)) = &self.snapshot_state else {
            return Ok(());
        };
        let has_new_epochs = self.derived.write_epochs(epochs)?;
        on_progress();
        for snapshot in &self.snapshots {
            self.derived
                .write_snapshot(log, self.generation, snapshot)?;
            on_progress();
        }
        let segments = log.snapshot.load_full();
        let count = segments.segments.len();
        if self.derived.is_segment_list_due(&self.sealed, count) || has_new_epochs {
            // The log may have rolled again since the job was created.
            let synced = segments.segments.iter();
            let synced = synced.take_while(|segment| segment.base_offset < self.sealed_end);
            let end = self.up_to.max(self.sealed_end);
            let listed = synced.filter_map(|segment| describe(segment));
            self.derived
                .write_segment_list(log, self.generation, epochs, end, listed)?;
            on_progress();
        }
        self.sync_entries()
    }

    fn sync_entries(&self) -> Result<(), DiskError> {
        match self.state.files.sync_dir(&self.dir) {
            // The partition directory was deleted during the flush.
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.derived.is_retired() => {
                Ok(())
            }
            result => self.state.check_sync("sync", &self.dir, result),
        }
    }
}

/// Returns the entry of a sealed segment for the segment list, unless the segment cannot be read.
fn describe(segment: &Segment) -> Option<(Offset, ListedSegment)> {
    let listed = ListedSegment {
        end: segment.end(),
        max_timestamp: segment.max_timestamp().ok()?,
    };
    Some((segment.base_offset, listed))
}

/// Fsyncs a sealed segment and its indexes.
fn sync_sealed(
    state: &DirState,
    dir: &Path,
    segment: &Segment,
    sync: impl Fn(&dyn File) -> io::Result<()>,
) -> Result<(), DiskError> {
    let path = dir.join(names::segment_file(segment.base_offset, names::LOG));
    state.check_sync("sync", &path, sync(&*segment.file))?;
    state.sync_indexes(dir, segment.base_offset)
}

impl Log {
    /// Returns whether the log has anything to sync that journal syncs will not make durable.
    pub fn needs_flush(&self) -> bool {
        self.has_unjournaled_batches()
            || self.has_file_work()
            || (self.can_journal() && self.snapshot_is_due())
    }

    /// Returns whether appends wait for a flush, or soon would because segments roll faster than
    /// they are synced.
    pub fn is_flush_urgent(&self) -> bool {
        self.has_unjournaled_batches() || self.flushed.unsynced().len() > 1
    }

    fn has_unjournaled_batches(&self) -> bool {
        self.flushed.expected_offset() < self.log_end_offset() && !self.can_journal()
    }

    /// Returns whether a flush has more to do than making the active segment's data durable.
    fn has_file_work(&self) -> bool {
        self.flushed.has_file_work(self.dir.state()) || self.producers.has_pending_snapshots()
    }

    /// Returns whether enough bytes were appended to justify another producer snapshot.
    fn snapshot_is_due(&self) -> bool {
        self.producers
            .is_snapshot_due(self.config.producer_snapshot_bytes)
    }

    /// Returns how many truncations have begun since the log was opened. The number wraps.
    #[inline]
    pub fn truncations(&self) -> u32 {
        self.flushed.truncations()
    }

    /// Returns whether a `recovery-floor` file exists, which a flush removes once it is obsolete.
    pub fn has_recovery_floor(&self) -> bool {
        self.flushed.has_floor()
    }

    /// Returns whether a sealed segment still needs an fsync, which is due in every flush mode.
    pub fn has_unflushed_segment(&self) -> bool {
        !self.flushed.unsynced().is_empty()
    }

    /// Creates a job that flushes everything except the batches that journal syncs make durable.
    /// Returns `None` if there is nothing to flush or the log is not writable.
    #[must_use]
    pub fn begin_flush(&mut self) -> Option<FlushJob> {
        if !self.needs_flush() || self.segments.is_detached() || self.dir.state().failed() {
            return None;
        }
        let has_batches = self.has_unjournaled_batches();
        if has_batches {
            let active = &self.segments.active().segment;
            self.journaling.bypass(&self.dir, active);
        }
        if self.snapshot_is_due() {
            self.write_producer_snapshot();
        }
        let snapshots = self.producers.take_pending_snapshots();
        let snapshot_state =
            (!snapshots.is_empty()).then(|| (self.epochs.pending(), Arc::clone(&self.shared)));
        let up_to = match has_batches {
            true => self.log_end_offset(),
            // Sync up to the newest producer snapshot, which must not be durable before its
            // batches.
            false => snapshots
                .last()
                .map_or(self.flushed.offset(), |snapshot| snapshot.offset),
        };
        let sealed_end = self.segments.active().base_offset();
        let active = (self.flushed.offset().max(sealed_end) < up_to)
            .then(|| Arc::clone(&self.segments.active().segment.file));
        let sync_dir = self.flushed.dir_sync().is_due();
        Some(FlushJob {
            state: Arc::clone(self.dir.state()),
            dir: self.dir.path().to_owned(),
            generation: self.generation,
            up_to,
            sealed: self.flushed.unsynced().to_vec(),
            sealed_end,
            log_start_offset: self.start.offset(),
            active,
            dir_changes: self.flushed.dir_sync().changes(),
            sync_dir,
            derived: Arc::clone(&self.derived),
            snapshot_state,
            snapshots,
            journaled_bytes: self.journaling.unwritten_bytes(),
            is_awaited: self.config.counts_flushed_only(),
            is_stepwise: !self.config.counts_flushed_only(),
        })
    }

    /// Applies a flush result. A flush that started before a truncation is ignored (guarantee
    /// `acked-means-replicated`).
    ///
    /// # Errors
    /// Fails if the flush failed. Unless the error is transient, the log directory is now offline
    /// (guarantee `disk-failure-isolation`).
    pub fn on_flushed(&mut self, done: FlushDone) -> Result<(), LogError> {
        if done.generation != self.generation {
            return Ok(done.result?);
        }
        match done.snapshot {
            Some((offset, true)) => {
                self.producers
                    .on_snapshot_durable(&self.dir, &self.segments, offset)?
            }
            Some((offset, false)) => self
                .producers
                .on_snapshot_failed(offset.min(self.start.offset())),
            None => {}
        }
        done.result?;
        assert!(
            done.up_to <= self.log_end_offset(),
            "{}: a flush up to {} is beyond the log end {}",
            self.dir.path().display(),
            done.up_to,
            self.log_end_offset()
        );
        if let Some(offset) = done.synced_end {
            self.journaling.on_synced_below(offset);
        }
        self.flushed
            .on_flushed(done.up_to, &done.sealed, done.dir_changes);
        if let Some(start) = done.durable_start {
            self.start.set_deletable_below(start.min(done.sealed_end));
            self.segments.on_durable(&self.dir, done.sealed_end);
        }
        if !self.flushed.dir_sync().is_due() {
            self.journaling.on_dir_synced();
        }
        self.flushed.remove_obsolete_floor(&self.dir)?;
        // Prune only after writing a snapshot, because the cost grows with the number of segments.
        if done.snapshot.is_some() {
            self.producers
                .remove_obsolete_snapshots(&self.segments, &self.derived)?;
        }
        Ok(())
    }

    /// Closes the log cleanly. Syncs all data, so that the next startup has nothing to replay.
    ///
    /// # Errors
    /// Fails if the log cannot be written or synced. The next startup runs recovery.
    pub fn close(mut self) -> Result<(), LogError> {
        self.release_preallocated();
        self.sync_files()?;
        // A compaction pass in flight must not write after the clean-shutdown marker.
        self.retire();
        self.dir.sync()?;
        self.journaling.on_synced_below(Offset::MAX);
        self.flushed.on_closed(self.log_end_offset());
        Ok(())
    }

    /// Puts the files in the state that [`Log::close`] leaves, but keeps the log open.
    pub(crate) fn sync_all(&mut self) -> Result<(), LogError> {
        let synced = self.sync_files();
        // Register the snapshot before checking the result: even a failed write may have left a
        // file, which a truncation must remove.
        if !self.needs_producers() {
            self.producers.add_snapshot(self.log_end_offset());
        }
        synced?;
        Ok(self.dir.sync()?)
    }

    fn sync_files(&mut self) -> Result<(), LogError> {
        self.ensure_writable()?;
        self.derived.swap.complete(self.dir.state())?;
        self.segments.active_mut().sync_all()?;
        for segment in self.flushed.unsynced() {
            sync_sealed(self.dir.state(), self.dir.path(), segment, |file| {
                file.sync()
            })?;
        }
        self.journaling.pause();
        self.ensure_producer_state()?;
        self.epochs.mark_changed();
        let epochs = self.epochs.pending();
        self.derived.write_epochs(&epochs)?;
        self.list_all_segments(&epochs)?;
        // Write no snapshot while the leader's producer state is still missing: after a restart, a
        // snapshot would keep the replica from asking for that state.
        if self.needs_producers() && !active(Mutant::MissingProducersSnapshotted) {
            return Ok(());
        }
        let snapshot = self.producers.snapshot(self.log_end_offset());
        Ok(self
            .derived
            .write_snapshot(&self.shared, self.generation, &snapshot)?)
    }

    /// Writes the segment list of a log whose files are all synced. Also removes the indexes that did
    /// not match their segments, so that the next start rebuilds them.
    fn list_all_segments(&self, epochs: &PendingEpochs) -> Result<(), DiskError> {
        let sealed = self.segments.sealed().iter();
        for segment in sealed
            .clone()
            .filter(|segment| segment.indexes.is_distrusted())
        {
            for suffix in [names::OFFSET_INDEX, names::TIME_INDEX] {
                let index = names::segment_file(segment.base_offset, suffix);
                self.dir.state().remove_file(&self.dir.join(index))?;
            }
        }
        let active = self.segments.active();
        let last = ListedSegment {
            end: active.end(),
            max_timestamp: active.newest_timestamp().unwrap_or(i64::MIN),
        };
        let listed = sealed.filter_map(|segment| describe(segment));
        let listed = listed.chain([(active.base_offset(), last)]);
        self.derived.write_segment_list(
            &self.shared,
            self.generation,
            epochs,
            last.end.offset,
            listed,
        )
    }
}
