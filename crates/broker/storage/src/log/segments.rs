//! The writer's list of a log's segments, and the changes to it: rolls, truncations and deletions.
//!
//! # Invariants
//! * The segments are ordered by offset, and only the last one, the active segment, is written.
//! * The name of the [`ActiveFile`] follows the active segment, once that is durable (guarantee
//!   `corruption-detected`).
//! * Readers see a change only once the log has published a new [`Segments::snapshot`].

use std::{ops::Range, sync::Arc};

use ottla_mutants::{Mutant, active};
use ottla_records::BatchHeader;
use ottla_types::{LogGeneration, Offset, WallClockMs};

use crate::{
    config::LogConfig,
    error::DiskError,
    files::names,
    partition_dir::{PartitionDir, active_file::ActiveFile, quarantine::quarantine},
    reader::Snapshot,
    segment::{
        Segment, UNSYNCED_SEGMENTS_MAX,
        active::{ActiveSegment, FoundSegment, Pending},
        index::StoredEntries,
        scan::ScanError,
    },
};

/// A log's segments. Methods that take an index count from the oldest segment, and the active
/// segment has the last index.
#[derive(Debug)]
pub(super) struct Segments {
    /// All segments except the active one, oldest first.
    sealed: Vec<Arc<Segment>>,
    active: ActiveSegment,
    active_file: ActiveFile,
    holds_early_rolls: bool,
    /// Set if the segment files were removed but no new active segment could be created.
    detached: Option<Detached>,
}

/// The operation that has removed the active segment's file. If the operation fails, the log is
/// detached from its files until the operation is repeated.
#[derive(Clone, Copy, Debug)]
pub(super) enum Detached {
    RestartAt(Offset),
    Quarantine,
}

/// The segments that [`Segments::truncate_list`] took out of the list. Their files still exist.
pub(super) struct DroppedSegments {
    old_active: ActiveSegment,
    /// The sealed segments after the truncated segment, oldest first.
    later: Vec<Arc<Segment>>,
}

impl Segments {
    pub(super) fn new(
        sealed: Vec<Arc<Segment>>,
        active: ActiveSegment,
        active_file: ActiveFile,
    ) -> Segments {
        Segments {
            sealed,
            active,
            active_file,
            holds_early_rolls: false,
            detached: None,
        }
    }

    #[inline]
    pub(super) fn sealed(&self) -> &[Arc<Segment>] {
        &self.sealed
    }

    #[inline]
    pub(super) fn active(&self) -> &ActiveSegment {
        &self.active
    }

    #[inline]
    pub(super) fn active_mut(&mut self) -> &mut ActiveSegment {
        &mut self.active
    }

    /// Returns all segments, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Segment>> {
        self.sealed.iter().chain([&self.active.segment])
    }

    /// Returns the segment at index `at`.
    pub(super) fn get(&self, at: usize) -> &Arc<Segment> {
        self.sealed.get(at).unwrap_or(&self.active.segment)
    }

    /// Returns the index of the last segment that begins at or below `offset`, which must not be
    /// below the first segment.
    pub(super) fn index_of(&self, offset: Offset) -> usize {
        if self.active.base_offset() <= offset {
            return self.sealed.len();
        }
        self.sealed
            .partition_point(|segment| segment.base_offset <= offset)
            - 1
    }

    /// Returns the sealed segments that lie entirely below `offset`.
    pub(super) fn sealed_below(&self, offset: Offset) -> &[Arc<Segment>] {
        let count = self
            .sealed
            .partition_point(|segment| segment.end().offset <= offset);
        &self.sealed[..count]
    }

    /// Returns the sealed segment whose offsets include `offset`.
    pub(super) fn sealed_containing(&self, offset: Offset) -> Option<&Arc<Segment>> {
        self.sealed
            .iter()
            .find(|segment| (segment.base_offset..segment.end().offset).contains(&offset))
    }

    /// Returns the index of the sealed segment `wanted`, compared by identity. `None` if the
    /// segment was deleted or replaced.
    pub(super) fn index_of_sealed(&self, wanted: &Arc<Segment>) -> Option<usize> {
        self.sealed
            .iter()
            .position(|segment| Arc::ptr_eq(segment, wanted))
    }

    pub(super) fn is_base_offset(&self, offset: Offset) -> bool {
        let found = self
            .sealed
            .binary_search_by_key(&offset, |segment| segment.base_offset);
        found.is_ok() || offset == self.active.base_offset()
    }

    pub(super) fn first_base_offset(&self) -> Offset {
        self.sealed
            .first()
            .map_or(self.active.base_offset(), |segment| segment.base_offset)
    }

    #[inline]
    pub(super) fn end_offset(&self) -> Offset {
        self.active.end().offset
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.sealed
            .iter()
            .map(|segment| segment.size_bytes())
            .sum::<u64>()
            + self.active.end().position
    }

    /// Returns the size of each segment in bytes, oldest first.
    pub(super) fn sizes(&self) -> impl Iterator<Item = u64> {
        let active = self.active.end().position;
        self.sealed
            .iter()
            .map(|segment| segment.size_bytes())
            .chain([active])
    }

    /// Returns whether an interrupted truncation has left the log without an active segment file.
    /// The log rejects writes until the truncation is repeated.
    #[inline]
    pub(super) fn is_detached(&self) -> bool {
        self.detached.is_some()
    }

    pub(super) fn detached(&self) -> Option<Detached> {
        self.detached
    }

    /// Copies the list for the readers.
    pub(super) fn snapshot(&self, generation: LogGeneration, log_start_offset: Offset) -> Snapshot {
        Snapshot::new(generation, self.iter().cloned().collect(), log_start_offset)
    }

    pub(super) fn hold_early_rolls(&mut self, is_held: bool) {
        self.holds_early_rolls = is_held;
    }

    pub(super) fn holds_early_rolls(&self) -> bool {
        self.holds_early_rolls
    }

    /// Returns whether the log must roll before this batch is appended after the `pending` batches.
    /// `unsynced` is the number of sealed segments that wait for their sync.
    #[inline]
    pub(super) fn must_roll(
        &self,
        config: &LogConfig,
        header: &BatchHeader,
        pending: Pending,
        now: WallClockMs,
        unsynced: usize,
    ) -> bool {
        let only_by_size = self.holds_early_rolls || unsynced >= UNSYNCED_SEGMENTS_MAX;
        self.active
            .must_roll(config, header, pending, now, only_by_size)
    }

    /// Seals the active segment and starts a new one at its end. Returns the sealed segment, or
    /// `None` if the active segment is empty and stays. The caller syncs the directory.
    ///
    /// # Errors
    /// Fails if the new segment cannot be created. The old segment stays active.
    pub(super) fn roll(
        &mut self,
        dir: &PartitionDir,
        now: WallClockMs,
    ) -> Result<Option<Arc<Segment>>, DiskError> {
        if self.active.end().position == 0 {
            return Ok(None);
        }
        if self.sealed.is_empty() && self.active_file.base_offset().is_none() {
            // This new log rolls before its first flush, so make its first segment durable now. If
            // a power loss kept only the second segment, recovery would report the first as lost.
            dir.sync()?;
        }
        let next = dir.create_segment(self.end_offset(), now)?;
        let sealed = self.active.seal();
        self.active = next;
        if active(Mutant::DirectoryChangesAssumedInOrder) {
            self.on_durable(dir, self.active.base_offset());
        }
        self.sealed.push(Arc::clone(&sealed));
        Ok(Some(sealed))
    }

    /// Records in the name of the [`ActiveFile`] that the directory was synced after the segment at
    /// `base_offset` was created, and that all earlier segments are synced.
    pub(super) fn on_durable(&mut self, dir: &PartitionDir, base_offset: Offset) {
        if !self.is_detached() {
            // Ignore errors: the file's previous name is still valid, and a disk failure has
            // already taken the log directory offline.
            let _ = self
                .active_file
                .record(dir.state(), dir.path(), Some(base_offset));
        }
    }

    /// Makes `segment` the active segment, and returns the previous one. No file changes.
    pub(super) fn replace_active(&mut self, segment: ActiveSegment) -> ActiveSegment {
        std::mem::replace(&mut self.active, segment)
    }

    /// Makes `segment`, whose file exists, the active segment, even of a detached log.
    pub(super) fn attach(&mut self, segment: ActiveSegment) {
        self.active = segment;
        self.detached = None;
    }

    /// Takes the `count` oldest sealed segments out of the list. No file changes.
    pub(super) fn forget_oldest(&mut self, count: usize) {
        self.sealed.drain(..count);
    }

    /// Replaces the sealed segments at `indexes` with their compacted form. No file changes.
    pub(super) fn replace_sealed(&mut self, indexes: Range<usize>, compacted: Segment) {
        self.sealed.splice(indexes, [Arc::new(compacted)]);
    }

    /// Drops the offset from the name of the [`ActiveFile`], if a truncation to `offset` may remove
    /// the segment that it names.
    pub(super) fn prepare_truncation(
        &mut self,
        dir: &PartitionDir,
        offset: Offset,
    ) -> Result<(), DiskError> {
        if Some(offset) < self.active_file.base_offset() {
            self.active_file.clear(dir.state(), dir.path())?;
        }
        Ok(())
    }

    /// Reopens the segment at index `at` as an active segment that ends at byte `position`.
    pub(super) fn reopen(
        &self,
        dir: &PartitionDir,
        at: usize,
        position: u64,
        index_interval_bytes: u32,
    ) -> Result<ActiveSegment, ScanError> {
        let segment = self.get(at);
        let known = if at == self.sealed.len() {
            self.active.stored_entries()
        } else {
            StoredEntries::read(&*dir.state().files, dir.path(), segment.base_offset)
        };
        ActiveSegment::reopen(
            dir.state(),
            dir.path(),
            FoundSegment {
                base_offset: segment.base_offset,
                file: &segment.file,
                size: position,
            },
            &known,
            index_interval_bytes,
            self.active.created(),
        )
    }

    /// Makes `reopened`, the result of [`Segments::reopen`] for index `at`, the active segment, and
    /// drops all later segments from the list. No file changes until [`Segments::truncate_files`].
    pub(super) fn truncate_list(&mut self, at: usize, reopened: ActiveSegment) -> DroppedSegments {
        let later = self.sealed.drain(at..).skip(1).collect();
        let old_active = self.replace_active(reopened);
        DroppedSegments { old_active, later }
    }

    /// Removes the files of the `dropped` segments, newest first, then truncates the active
    /// segment's file at byte `position` and syncs it.
    pub(super) fn truncate_files(
        &mut self,
        dir: &PartitionDir,
        dropped: &DroppedSegments,
        position: u64,
    ) -> Result<(), DiskError> {
        let base_offset = self.active.base_offset();
        let path = dir.join(names::segment_file(base_offset, names::LOG));
        let file = &self.active.segment.file;
        let later = dropped
            .later
            .iter()
            .rev()
            .map(|segment| segment.base_offset);
        let removed = std::iter::once(dropped.old_active.base_offset())
            .filter(|old| *old != base_offset)
            .chain(later)
            .try_for_each(|base| dir.remove_segment(base))
            .and_then(|()| {
                dir.state()
                    .check_write("truncate", &path, file.set_size(position))
            });
        dir.state().check_removal(&path, removed)?;
        dir.state().check_sync("sync", &path, file.sync())?;
        dir.state()
            .check_removal(&path, self.active.truncate_index_files())
    }

    /// Prepares for the removal of the active segment. The log is detached until
    /// [`Segments::start_at`] succeeds.
    pub(super) fn detach(&mut self, dir: &PartitionDir, by: Detached) -> Result<(), DiskError> {
        self.active_file.clear(dir.state(), dir.path())?;
        self.detached = Some(by);
        Ok(())
    }

    /// Durably removes all segments of a detached log. The first one goes last, because recovery
    /// reports a log that lacks only its beginning as damaged.
    pub(super) fn remove_all(&mut self, dir: &PartitionDir) -> Result<(), DiskError> {
        for segment in self.iter().skip(1) {
            dir.remove_segment(segment.base_offset)?;
        }
        if !self.sealed.is_empty() {
            dir.sync()?;
        }
        dir.remove_segment(self.first_base_offset())?;
        self.sealed.clear();
        dir.sync()
    }

    /// Gives a detached log an empty active segment at `offset`. The caller syncs the directory.
    pub(super) fn start_at(&mut self, dir: &PartitionDir, offset: Offset) -> Result<(), DiskError> {
        self.attach(dir.create_segment(offset, self.active.created())?);
        Ok(())
    }

    /// Quarantines the active segment and those that begin at `from` or above, and starts an empty
    /// active segment at `end`.
    ///
    /// # Errors
    /// After an error, the log may be detached until a retry succeeds.
    pub(super) fn quarantine_from(
        &mut self,
        dir: &PartitionDir,
        from: Offset,
        end: Offset,
    ) -> Result<(), DiskError> {
        self.detach(dir, Detached::Quarantine)?;
        quarantine(dir, self.active.base_offset())?;
        let valid = self
            .sealed
            .partition_point(|segment| segment.base_offset < from);
        for segment in self.sealed[valid..].iter().rev() {
            quarantine(dir, segment.base_offset)?;
        }
        self.start_at(dir, end)?;
        self.sealed.truncate(valid);
        Ok(())
    }
}
