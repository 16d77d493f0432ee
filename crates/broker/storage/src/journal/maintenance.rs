//! The journal's background work: syncing segments, and creating, freeing, erasing and checking files.
//!
//! Deleted records must leave the journal within its retention time. A journal file is freed after
//! a quarter of that time. A file that is not reused is erased after half of that time. In a file
//! that is reused, the rest of the old data is erased when the file is freed again. That leaves a
//! quarter of the retention time for the disk to do the work.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use ottla_mutants::{Mutant, active};
use ottla_types::{MonotonicMs, PartitionId};

use super::control::{Control, ControlFile, FileName, Location};
use super::{
    Descriptors, DirtySegment, Journal, JournalFile, JournalStats, JournaledLog, JournaledSegment,
    Phase, Place, State,
};
use crate::config::JournalConfig;
use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::parallel;
use crate::files::{Access, File, write_bytes_at};

/// A journal in the log directory grows while it has fewer free files than this. One on its own volume
/// gets all its files at once, so that writing their zeros does not compete with a later load.
const SPARE_FILES: usize = 2;
/// A journal in the log directory grows only while the disk has space for this many more files.
const FREE_SPACE_FILES: u64 = 31;
/// Maximum number of segments that one step syncs, or starts to write back.
const STEP_SEGMENTS: usize = 8;
/// The journal bytes that one sync of a segment should free on average, if the journal is large enough.
const BYTES_PER_SYNC: usize = 2 << 20;
/// Zeros are written in pieces of this size, so that syncs do not wait long for the disk.
const ZEROS_BYTES: usize = 256 << 10;
/// The time between two checks that the journal's files are still in their directory.
const CHECK_INTERVAL_MS: u64 = 1_000;

/// What a step of the journal's maintenance has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Idle,
    /// It has spent its time on syncing this many segments.
    Synced(usize),
    Other,
}

impl Journal {
    /// Does one step of background work, in which up to `syncs_max` segments are synced at once.
    pub(crate) fn maintain(&self, now: MonotonicMs, syncs_max: usize) -> Result<Step, DiskError> {
        self.dir.ensure_online()?;
        let control = &mut *self.control.lock();
        self.finish_recovery_with(control)?;
        let location = control.current().location;
        if self.has_lost_a_file(control, now)
            || location != self.best_location()
            || self.state.lock().phase == Phase::Stopped
        {
            return self.replace(control).map(|()| Step::Other);
        }
        let synced = self.sync_segments(self.place(location).config, now, syncs_max)?;
        let freed = self.free_oldest(control)?;
        let erased = self.erase_expired(now)?;
        Ok(match self.grow(control)? || erased {
            false if synced > 0 => Step::Synced(synced),
            false if !freed => Step::Idle,
            _ => Step::Other,
        })
    }

    /// Asks maintenance to sync all journaled segments and erase all current entries without delay.
    pub(crate) fn expire_all(&self) {
        let mut state = self.state.lock();
        state.expired_below = state.next_block;
    }

    /// Syncs all journaled segments and removes the journal's files, for a clean shutdown.
    pub(crate) fn close(&self) -> Result<(), DiskError> {
        let control = &mut *self.control.lock();
        self.finish_recovery_with(control)?;
        if control.current().files > 0 || control.is_removed(&self.dir) {
            self.replace(control)?;
        }
        Ok(())
    }

    /// Syncs all journaled segments, and starts a new journal without files. After an error, the
    /// journal takes no blocks until a later call succeeds.
    pub(super) fn replace(&self, control: &mut ControlFile) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        state.phase = Phase::Stopped;
        let dirty = Vec::from_iter(state.logs.values().flat_map(JournaledLog::segments));
        drop(state);
        dirty.iter().for_each(|dirty| dirty.file.start_writeback());
        dirty.iter().try_for_each(|dirty| dirty.sync(&self.dir))?;
        self.start_next(control)
    }

    /// Supersedes the journal in force, which no log needs any more, and removes its files.
    pub(super) fn start_next(&self, control: &mut ControlFile) -> Result<(), DiskError> {
        // Block numbers go on, so that the end of an earlier write is not taken for a new block's.
        let next_block = self.state.lock().next_block;
        let next_id = control.current().journal_id.wrapping_add(1);
        let next = Control::empty(next_id, next_block, self.best_location());
        control.record(&self.dir, next)?;
        control.remove_others(&self.dir)?;
        if let Some(dir) = self.working_volume().map(|volume| &volume.share.dir) {
            match control.remove_others(dir) {
                Err(DiskError::Io {
                    operation,
                    path,
                    source,
                }) => dir.fail(operation, &path, &source),
                Err(DiskError::DirectoryFailed) => {}
                transient => transient?,
            }
        }
        let mut state = self.state.lock();
        *state = State {
            id: control.current().journal_id,
            location: control.current().location,
            phase: Phase::Running,
            is_wanted: state.is_wanted,
            next_block,
            checked_at: state.checked_at,
            stats: JournalStats {
                size_bytes: 0,
                ..state.stats
            },
            ..State::default()
        };
        Ok(())
    }

    fn best_location(&self) -> Location {
        self.working_volume()
            .map_or(Location::LogDir, |_| Location::Volume)
    }

    /// Returns whether a check is due, and finds that a file is no longer the one that was created. A
    /// journal volume then counts as failed, because it may have been unmounted.
    fn has_lost_a_file(&self, control: &ControlFile, now: MonotonicMs) -> bool {
        let mut state = self.state.lock();
        if now.ms_since(state.checked_at) < CHECK_INTERVAL_MS {
            return false;
        }
        state.checked_at = now;
        let files = state.used.iter().chain(&state.free);
        let files = Vec::from_iter(files.map(|file| Arc::clone(&file.file)));
        drop(state);
        let current = control.current();
        let file_bytes = current.file_bytes as u64;
        let error = std::io::Error::other("a journal file was removed, replaced or shortened");
        if let Some(lost) = files.iter().find(|file| file.is_lost(file_bytes)) {
            if current.location == Location::Volume {
                lost.dir.fail("open", &lost.dir.path, &error);
            }
        } else if !control.is_removed(&self.dir) {
            return false;
        }
        tracing::error!(dir = %self.dir.path.display(),
            "{error}: syncing the logs and starting a new journal");
        true
    }

    /// Starts the writeback of the segments with the most new data. Unlike a sync, this needs
    /// neither a metadata update nor a flush of the disk's cache.
    ///
    /// It also does not wait, so a journal on a faster volume could queue seconds of writes in front
    /// of every sync. Therefore one in every few segments is synced.
    pub(crate) fn start_writeback(&self) -> bool {
        let mut state = self.state.lock();
        let is_large = |dirty: &&mut DirtySegment| {
            dirty.bytes + dirty.head_start >= self.config.writeback_bytes
        };
        let dirty = state.logs.values_mut().flat_map(|log| &mut log.dirty);
        let mut large = Vec::from_iter(dirty.filter(is_large));
        large.sort_by_key(|dirty| Reverse(dirty.bytes + dirty.head_start));
        let mut segments = Vec::new();
        for dirty in large.into_iter().take(STEP_SEGMENTS) {
            dirty.bytes = 0;
            dirty.head_start = 0;
            segments.push(Arc::clone(&dirty.segment));
        }
        state.unawaited_writebacks += segments.len();
        let must_wait = state.unawaited_writebacks >= STEP_SEGMENTS;
        if must_wait {
            state.unawaited_writebacks = 0;
        }
        drop(state);
        segments
            .iter()
            .for_each(|segment| segment.file.start_writeback());
        if let Some(last) = segments.last().filter(|_| must_wait) {
            // A lasting error has taken the directory offline, and the segment stays dirty after another.
            let _ = last.sync(&self.dir);
        }
        !segments.is_empty()
    }

    /// Syncs the segments that keep journal files from being freed: those with entries in an oldest file
    /// that has expired, and otherwise those that the journal has moved far beyond. Returns how many.
    fn sync_segments(
        &self,
        config: &JournalConfig,
        now: MonotonicMs,
        syncs_max: usize,
    ) -> Result<usize, DiskError> {
        let mut state = self.state.lock();
        let copy = |(id, dirty): (PartitionId, &DirtySegment)| (id, Arc::clone(&dirty.segment));
        let mut due = Vec::from_iter(state.left_behind(config).take(syncs_max).map(copy));
        let is_concurrent = due.len() > 1 && self.dir.files.allows_threads();
        let is_expired = (state.used.front())
            .is_some_and(|oldest| state.is_expired(oldest, now, self.config.retention_ms / 4));
        let is_full = !state.used.is_empty() && state.used.len() >= config.files_max;
        if is_expired || (is_full && due.is_empty()) {
            state.is_appending &= state.used.len() > 1;
            let oldest = state.dirty_below(state.end_of(0));
            let count = due.len().max(STEP_SEGMENTS.min(syncs_max));
            let oldest = Vec::from_iter(oldest.take(count).map(copy));
            if !oldest.is_empty() {
                due = oldest;
            }
        }
        drop(state);
        // Start the writeback of all these segments first: the disk then writes them concurrently,
        // and the first fsync also saves the file system metadata of the rest.
        due.iter().for_each(|(_, due)| due.file.start_writeback());
        let sync = |(id, segment): &(PartitionId, Arc<JournaledSegment>)| {
            let next_block = self.state.lock().next_block;
            if !active(Mutant::JournalReusedEarly) {
                segment.sync(&self.dir)?;
            }
            self.state.lock().on_synced(*id, segment, next_block);
            Ok(())
        };
        if is_concurrent {
            parallel::try_each(&due, sync)?;
        } else {
            due.iter().try_for_each(sync)?;
        }
        Ok(due.len())
    }

    /// Frees the oldest files, as far as their segments are synced, with one change of the control file.
    fn free_oldest(&self, control: &mut ControlFile) -> Result<bool, DiskError> {
        let state = self.state.lock();
        let dirty = state.dirty_below(u64::MAX);
        let needed_from = dirty.map(|(_, dirty)| dirty.first_block).min();
        let is_unused = |(at, file): &(usize, &JournalFile)| {
            (at + 1 < state.used.len() || !state.is_appending)
                && Arc::strong_count(&file.file) == 1
                && needed_from.is_none_or(|block| block >= state.end_of(*at))
        };
        let unused = state.used.iter().enumerate().take_while(is_unused);
        let Some((last, _)) = unused.last() else {
            return Ok(false);
        };
        let first_block = state.end_of(last);
        let current = control.current();
        assert!(
            (current.first_block..=needed_from.unwrap_or(state.next_block)).contains(&first_block),
            "the first needed block moves from {} to {first_block}, but unsynced segments need {needed_from:?} \
             and the next block is {}",
            current.first_block,
            state.next_block
        );
        drop(state);
        let advanced = Control {
            first_block,
            ..current
        };
        control.record(&self.dir, advanced)?;
        let mut state = self.state.lock();
        state.logs.retain(|_, log| log.last_block >= first_block);
        let freed = Vec::from_iter(state.used.drain(..=last));
        drop(state);
        // Every file must reach the free list, also after an error.
        let erased = freed
            .into_iter()
            .map(|file| self.erase_and_free(file.end, file));
        Vec::from_iter(erased)
            .into_iter()
            .collect::<Result<(), _>>()?;
        Ok(true)
    }

    fn erase_expired(&self, now: MonotonicMs) -> Result<bool, DiskError> {
        let mut state = self.state.lock();
        let is_due = |file: &JournalFile| {
            file.end > 0 && state.is_expired(file, now, self.config.retention_ms / 2)
        };
        let Some(at) = state.free.iter().position(is_due) else {
            return Ok(false);
        };
        let file = state.free.swap_remove(at);
        drop(state);
        self.erase_and_free(0, file).map(|()| true)
    }

    /// Erases a file's data from position `from` on, and adds the file to the free list.
    fn erase_and_free(&self, from: usize, mut file: JournalFile) -> Result<(), DiskError> {
        let end = file.end.max(std::mem::take(&mut file.stale_end));
        file.file.close_others();
        let erased = self.write_zeros(&file.file.dir, &*file.file.first, from..end);
        file.end = if erased.is_ok() { from } else { end };
        self.state.lock().free.push(file);
        erased
    }

    /// Adds journal files if they are needed.
    fn grow(&self, control: &mut ControlFile) -> Result<bool, DiskError> {
        let current = control.current();
        let Place { dir, config } = self.place(current.location);
        let size = config.file_bytes;
        let state = self.state.lock();
        // One round can fill several files.
        let spare_files = SPARE_FILES * if state.is_saturated { 4 } else { 1 };
        let (is_needed, free_files_min) = match current.location {
            Location::LogDir => (
                state.is_wanted && state.free.len() < spare_files,
                FREE_SPACE_FILES,
            ),
            Location::Volume => (true, 1),
        };
        let has_run_out = state.free.is_empty() && state.used.len() >= SPARE_FILES;
        // A saturated volume has no time to write zeros.
        let is_urgent = has_run_out || state.is_saturated;
        drop(state);
        if !is_needed || current.files >= config.files_max {
            return Ok(false);
        }
        let space = dir.files.space(&dir.path);
        let fitting = space.map_or(0, |space| space.usable_bytes) / size as u64;
        let fitting = usize::try_from(fitting.saturating_sub(free_files_min)).unwrap_or(usize::MAX);
        self.state.lock().lacks_space = fitting == 0;
        let wanted = if is_urgent { current.files.max(1) } else { 1 };
        let count = wanted.min(fitting).min(config.files_max - current.files);
        if count == 0 {
            return Ok(false);
        }
        let create = |number| {
            let journal_id = current.journal_id;
            let path = FileName { journal_id, number }.path(dir);
            dir.check_read("create", &path, dir.files.open(&path, Access::Create))?;
            let file = dir.check_read("open", &path, dir.files.open(&path, Access::Direct))?;
            Ok(JournalFile {
                file: Descriptors::new(Arc::clone(dir), path, file),
                first_block: 0,
                first_write: MonotonicMs(0),
                end: 0,
                stale_end: 0,
            })
        };
        let numbers = current.files..current.files + count;
        let files = numbers.map(create).collect::<Result<Vec<_>, DiskError>>()?;
        dir.sync_both(
            || dir.sync_dir(&dir.path),
            || self.give_size(dir, &files, size, is_urgent),
        )?;
        let grown = Control {
            files: current.files + count,
            file_bytes: size,
            ..current
        };
        control.record(&self.dir, grown)?;
        let mut state = self.state.lock();
        state.stats.size_bytes += (count * size) as u64;
        state.free.extend(files);
        Ok(true)
    }

    /// Durably extends new `files` to `size` bytes. They are filled with zeros, so that later journal syncs
    /// do not wait for updates of file system metadata. If the journal `has_run_out` of files, their space
    /// is only allocated: the disk is busy then, and the journal's writes are large.
    fn give_size(
        &self,
        dir: &DirState,
        files: &[JournalFile],
        size: usize,
        is_urgent: bool,
    ) -> Result<(), DiskError> {
        let files = files.iter().map(|file| &*file.file.first);
        for file in files.clone() {
            if is_urgent && file.allocate(size as u64).is_ok() {
                dir.check_write("extend journal", &dir.path, file.set_size(size as u64))?;
            } else {
                self.write_zeros(dir, file, 0..size)?;
            }
        }
        // Sync afterwards, so that the file system can save the sizes of all files together.
        for file in files.filter(|_| is_urgent) {
            dir.check_sync("sync journal", &dir.path, file.sync())?;
        }
        Ok(())
    }

    fn write_zeros(
        &self,
        dir: &DirState,
        file: &dyn File,
        range: Range<usize>,
    ) -> Result<(), DiskError> {
        if range.is_empty() {
            return Ok(());
        }
        for position in range.clone().step_by(ZEROS_BYTES) {
            let bytes = ZEROS_BYTES.min(range.end - position);
            let written = self.buffers.with(|buffer| {
                buffer[..bytes].fill(0);
                write_bytes_at(file, &buffer[..bytes], position as u64)
            });
            dir.check_write("write journal", &dir.path, written)?;
        }
        dir.check_sync("sync journal", &dir.path, file.sync())
    }
}

impl State {
    fn is_expired(&self, file: &JournalFile, now: MonotonicMs, age_ms: u64) -> bool {
        file.first_block < self.expired_below || now.ms_since(file.first_write) >= age_ms
    }

    /// Returns the number after the last block of the file at the index `at` of `used`.
    fn end_of(&self, at: usize) -> u64 {
        let next = self.used.get(at + 1);
        next.map_or(self.next_block, |next| next.first_block)
    }

    /// Returns the segments that may have unsynced data in the blocks below `block`.
    fn dirty_below(&self, block: u64) -> impl Iterator<Item = (PartitionId, &DirtySegment)> {
        let logs = self.logs.iter();
        let all = logs.flat_map(|(id, log)| log.dirty.iter().map(|dirty| (*id, dirty)));
        all.filter(move |(_, dirty)| dirty.first_block < block)
    }

    /// Returns the segments whose unsynced data begins too many files before the journal's end.
    ///
    /// That distance differs between logs, so that their syncs are spread out. A burst of all of them
    /// would hold up the acknowledgements, and with those the other replicas' disks.
    fn left_behind(
        &self,
        config: &JournalConfig,
    ) -> impl Iterator<Item = (PartitionId, &DirtySegment)> {
        let wanted_files = (self.logs.len() * BYTES_PER_SYNC).div_ceil(config.file_bytes);
        let mean_files = wanted_files.min(config.files_max / 2).max(1);
        self.logs
            .iter()
            .enumerate()
            .flat_map(move |(number, (id, log))| {
                let files = mean_files.div_ceil(2) + number % mean_files;
                let oldest_kept = self.used.iter().rev().nth(files - 1);
                let below = oldest_kept.map_or(0, |file| file.first_block);
                let behind = log
                    .dirty
                    .iter()
                    .filter(move |dirty| dirty.first_block < below);
                behind.map(|dirty| (*id, dirty))
            })
    }

    /// Records a sync of `segment` that began when `next_block` was the next block.
    pub(super) fn on_synced(
        &mut self,
        id: PartitionId,
        segment: &Arc<JournaledSegment>,
        next_block: u64,
    ) {
        let Some(log) = self.logs.get_mut(&id) else {
            return;
        };
        log.dirty.retain_mut(|dirty| {
            if Arc::ptr_eq(&dirty.segment, segment) {
                dirty.first_block = dirty.first_block.max(next_block);
            }
            dirty.first_block <= dirty.last_block
        });
    }
}
