//! The writer's state for the active segment.
//!
//! An append writes the batches to the file, adds in-memory index entries, and then publishes the
//! new end to readers. The index files are written lazily, because they can be rebuilt.

mod index_files;
mod preallocation;

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_records::BatchHeader;
use ottla_types::{Offset, WallClockMs};

use self::preallocation::Preallocation;
use crate::config::{LogConfig, SEGMENT_BYTES_MAX};
use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::names;
use crate::files::{Access, File, write_all_at};
use crate::segment::index::{
    IndexFiles, Indexes, MemoryIndexes, OFFSET_ENTRY, StoredEntries, TIME_ENTRY,
};
use crate::segment::indexer::{Indexer, NewEntry};
use crate::segment::misplaced::IndexedFile;
use crate::segment::scan::{HeaderScan, LOOKUP_CHUNK, LocatedBatch, SCAN_CHUNK, ScanError};
use crate::segment::{Segment, SegmentEnd};

/// Number of index entries buffered in memory before they are written to the index files.
const BUFFERED_ENTRIES_MAX: usize = 64;

/// An existing segment file whose first `size` bytes are valid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FoundSegment<'a> {
    pub(crate) base_offset: Offset,
    pub(crate) file: &'a Arc<dyn File>,
    pub(crate) size: u64,
}

/// Size and count of the batches queued for the next write to the active segment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pending {
    pub(crate) bytes: u64,
    pub(crate) batches: usize,
}

#[derive(Debug)]
pub(crate) struct ActiveSegment {
    pub(crate) segment: Arc<Segment>,
    state: Arc<DirState>,
    dir: PathBuf,
    indexes: Arc<MemoryIndexes>,
    indexer: Indexer,
    created: WallClockMs,
    /// Max timestamp of the segment's first batch, used for time-based rolling.
    first_timestamp: Option<i64>,
    offsets_written: usize,
    times_written: usize,
    index_files: [Option<Arc<dyn File>>; 2],
    /// Set while disk space beyond the written size is preallocated.
    allocated: Option<Preallocation>,
}

impl ActiveSegment {
    /// Creates an empty segment. The caller syncs the directory.
    pub(crate) fn create(
        state: &Arc<DirState>,
        dir: &Path,
        base_offset: Offset,
        now: WallClockMs,
    ) -> Result<ActiveSegment, DiskError> {
        state.ensure_online()?;
        for suffix in [names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX] {
            state.remove_file(&dir.join(names::segment_file(base_offset, suffix)))?;
        }
        let path = dir.join(names::segment_file(base_offset, names::LOG));
        let file = state.check_read("create", &path, state.files.open(&path, Access::Replace))?;
        Ok(ActiveSegment::new(state, dir, base_offset, file, now))
    }

    /// Wraps an open segment file. Register its batches with [`ActiveSegment::index_batch`].
    fn new(
        state: &Arc<DirState>,
        dir: &Path,
        base_offset: Offset,
        file: Arc<dyn File>,
        created: WallClockMs,
    ) -> ActiveSegment {
        let indexes = Arc::new(MemoryIndexes::new());
        let in_memory = Indexes::in_memory(Arc::clone(&indexes));
        let indexer = Indexer::new(base_offset);
        ActiveSegment {
            segment: Arc::new(Segment::new(base_offset, file, in_memory, indexer.end())),
            state: Arc::clone(state),
            dir: dir.to_owned(),
            indexes,
            indexer,
            created,
            first_timestamp: None,
            offsets_written: 0,
            times_written: 0,
            index_files: [None, None],
            allocated: None,
        }
    }

    /// Preallocates `bytes` of disk space if the file system supports it and the directory's budget
    /// allows. The file size does not change, so readers never see the unwritten part.
    pub(crate) fn allocate(&mut self, bytes: u64) {
        if self.allocated.is_none()
            && let Some(charge) = Preallocation::charge(&self.state, bytes)
        {
            let result = self.segment.file.allocate(bytes);
            if let Err(error) = &result {
                tracing::debug!(path = %self.path(names::LOG).display(), %error, "preallocate");
            }
            self.allocated = result.is_ok().then_some(charge);
        }
    }

    pub(crate) fn release_preallocated(&mut self) {
        let holds_space = self.allocated.take().is_some();
        // Call `size` first, because it reopens the file without harm if descriptors have run out,
        // whereas the same failure in the truncation could fail the directory.
        if holds_space && !self.state.failed() && self.segment.file.size().is_ok() {
            let result = self.segment.file.set_size(self.end().position);
            // Ignoring an I/O error is safe: it takes the log directory offline, so later calls
            // fail.
            let _ = self
                .state
                .check_write("truncate", &self.path(names::LOG), result);
        }
    }

    pub(crate) fn base_offset(&self) -> Offset {
        self.segment.base_offset
    }

    pub(crate) fn end(&self) -> SegmentEnd {
        self.indexer.end()
    }

    /// Returns whether the log must roll before this batch is appended after the `pending` batches.
    pub(crate) fn must_roll(
        &self,
        config: &LogConfig,
        header: &BatchHeader,
        pending: Pending,
        now: WallClockMs,
        only_by_size: bool,
    ) -> bool {
        let size_bytes = header.size_bytes() as u64;
        let filled = self.end().position + pending.bytes;
        if filled == 0 {
            return false;
        }
        let is_due = || {
            self.indexes_full(config, pending)
                || (pending.bytes == 0 && self.is_old(config, header.max_timestamp, now))
        };
        filled + size_bytes > config.segment_bytes_max()
            || header.last_offset().since(self.base_offset()) >= i64::from(i32::MAX)
            || (!only_by_size && is_due())
    }

    /// Returns whether a batch of this size fits in a segment of the maximum size.
    pub(crate) fn fits_any(size_bytes: usize) -> bool {
        size_bytes as u64 <= SEGMENT_BYTES_MAX
    }

    fn indexes_full(&self, config: &LogConfig, pending: Pending) -> bool {
        let bytes = config.segment_index_bytes as usize;
        // At most one index entry is added per `index_interval_bytes + 1` bytes.
        let entry_bytes = u64::from(config.index_interval_bytes) + 1;
        let more = (self.indexer.unindexed_bytes() + pending.bytes) / entry_bytes;
        let more = usize::try_from(more).map_or(pending.batches, |more| more.min(pending.batches));
        // Reserve one time index slot for the entry that is added when the segment is sealed.
        self.indexes.offset_count() + more >= (bytes / OFFSET_ENTRY).max(1)
            || self.indexes.time_count() + more + 1 >= (bytes / TIME_ENTRY).max(2)
    }

    /// Returns whether the segment is older than `segment.ms`. The age is `timestamp` minus the
    /// first batch's timestamp or, if either is missing, the time since the segment was created.
    pub(crate) fn is_old(&self, config: &LogConfig, timestamp: i64, now: WallClockMs) -> bool {
        let age = match self.first_timestamp.filter(|first| *first >= 0) {
            Some(first) if timestamp >= 0 => timestamp.saturating_sub(first),
            _ => now.0.saturating_sub(self.created.0),
        };
        let limit = config.segment_ms.saturating_sub(self.jitter_ms(config));
        self.end().position > 0 && age > i64::try_from(limit).unwrap_or(i64::MAX)
    }

    /// Returns this segment's roll jitter, derived deterministically from its path and base offset.
    fn jitter_ms(&self, config: &LogConfig) -> u64 {
        let jitter = config.segment_jitter_ms.min(config.segment_ms);
        if jitter == 0 {
            return 0;
        }
        let name = self.dir.as_os_str().as_encoded_bytes();
        let seed = crc32c::crc32c_append(
            crc32c::crc32c(name),
            &self.base_offset().get().to_be_bytes(),
        );
        u64::from(seed) % jitter
    }

    /// Writes batches at the end of the file with a vectored write. The segment's logical end only
    /// advances when they are passed to [`ActiveSegment::index_batch`].
    pub(crate) fn write(&mut self, batches: &mut [IoSlice<'_>]) -> Result<(), DiskError> {
        let file = &*self.segment.file;
        let written = write_all_at(file, batches, self.end().position);
        let Err(error) = written else { return Ok(()) };
        let path = self.path(names::LOG);
        let result = self.state.check_write("append", &path, Err(error));
        if matches!(result, Err(DiskError::NoSpace))
            && file.size().ok() != Some(self.end().position)
        {
            // Remove the partial write, so that the file ends with a complete batch (guarantee
            // `full-disk-tolerance`).
            let removed = file.set_size(self.end().position);
            let removed = self.state.check_write("truncate", &path, removed);
            self.state.check_removal(&path, removed)?;
        }
        result
    }

    /// Advances the segment end past a written batch, and adds the index entries that are due.
    pub(crate) fn index_batch(&mut self, header: &BatchHeader, interval_bytes: u32) {
        self.first_timestamp.get_or_insert(header.max_timestamp);
        self.indexer.push(header, interval_bytes, |entry| {
            match entry {
                NewEntry::Offset(entry) => self.indexes.push_offset(entry),
                NewEntry::Time(entry) => self.indexes.push_time(entry),
            };
        });
    }

    /// Returns the largest timestamp in the segment.
    pub(crate) fn newest_timestamp(&self) -> Option<i64> {
        self.indexer.newest_timestamp()
    }

    fn push_latest_time(&mut self) {
        if let Some(entry) = self.indexer.take_latest_time() {
            self.indexes.push_time(entry);
        }
    }

    /// Makes the appended batches visible to readers, and writes buffered index entries once there
    /// are enough. On a full disk the entries stay buffered.
    pub(crate) fn publish(&mut self) {
        self.segment.publish_end(self.end());
        if self.indexes.offset_count() - self.offsets_written >= BUFFERED_ENTRIES_MAX {
            // Errors can be ignored: indexes can be rebuilt, and a fatal error has already taken
            // the log directory offline.
            let _ = self.write_indexes();
        }
    }

    /// Reopens an existing segment that ends on a batch boundary. Reuses the valid `known` index
    /// entries and scans the batches after them to complete the indexes.
    pub(crate) fn reopen(
        state: &Arc<DirState>,
        dir: &Path,
        found: FoundSegment<'_>,
        known: &StoredEntries,
        interval_bytes: u32,
        created: WallClockMs,
    ) -> Result<ActiveSegment, ScanError> {
        let FoundSegment {
            base_offset,
            file,
            size,
        } = found;
        let mut active = ActiveSegment::new(state, dir, base_offset, Arc::clone(file), created);
        if size > 0 {
            let mut scan = HeaderScan::new(&**file, 0, size, LOOKUP_CHUNK);
            active.first_timestamp = scan.next()?.map(|found| found.header.max_timestamp);
        }
        let mut kept = known.checked_below(&**file, base_offset, size)?;
        if !kept.has_intact_last_time(&**file, base_offset, size)? {
            kept = StoredEntries::default();
        }
        let resumed = kept.offsets.last().map(|last| u64::from(last.position));
        let mut scan = HeaderScan::new(&**file, resumed.unwrap_or(0), size, SCAN_CHUNK);
        if resumed.is_some()
            && let Some(indexed) = scan.next()?
        {
            active.restore(&kept, &indexed);
        }
        // A misplaced batch keeps its entry, or the new index would confirm the corruption.
        let replaced = [&known.offsets[kept.offsets.len()..], &known.later_offsets].concat();
        let indexed_file = IndexedFile {
            file: &**file,
            base_offset,
            size,
            end_offset: None,
        };
        let SegmentEnd { position, offset } = active.end();
        let misplaced = indexed_file.misplaced_batches(position, offset, &replaced)?;
        while let Some(found) = scan.next()? {
            let at = misplaced.binary_search_by_key(&found.position, |batch| batch.found.position);
            let header = at.map_or(&found.header, |at| &misplaced[at].indexed);
            active.index_batch(header, interval_bytes);
        }
        active.segment.publish_end(active.end());
        // This process has not checked these batches, so a read must.
        active.segment.evicted_end.store(size, Ordering::Release);
        Ok(active)
    }

    /// Loads entries from the index files into the in-memory indexes. `indexed` is the batch of the
    /// last offset entry.
    fn restore(&mut self, kept: &StoredEntries, indexed: &LocatedBatch) {
        for entry in &kept.offsets {
            self.indexes.push_offset(*entry);
        }
        for entry in &kept.times {
            self.indexes.push_time(*entry);
        }
        self.offsets_written = kept.offsets.len();
        self.times_written = kept.times.len();
        let last_time = kept.times.last().copied();
        self.indexer = Indexer::resume(
            self.base_offset(),
            indexed.position,
            &indexed.header,
            last_time,
        );
    }

    /// Returns the index entries that have been written to the index files.
    pub(crate) fn stored_entries(&self) -> StoredEntries {
        let offsets = self.indexes.offset_count().min(self.offsets_written);
        let times = self.indexes.time_count().min(self.times_written);
        let known = StoredEntries {
            offsets: (0..offsets)
                .filter_map(|at| self.indexes.offset(at))
                .collect(),
            times: (0..times).filter_map(|at| self.indexes.time(at)).collect(),
            later_offsets: Vec::new(),
        };
        if times < self.indexes.time_count() {
            return known.limit_to_time_index();
        }
        known
    }

    pub(crate) fn created(&self) -> WallClockMs {
        self.created
    }

    fn path(&self, suffix: &str) -> PathBuf {
        self.dir
            .join(names::segment_file(self.base_offset(), suffix))
    }

    /// Adds the final time index entry, writes the index files and returns the read-only segment.
    ///
    /// If the index files cannot be written, the indexes stay in memory and the files are removed,
    /// so that the next startup rebuilds them.
    pub(crate) fn seal(&mut self) -> Arc<Segment> {
        // Publish the final end, because readers keep this handle if the index write fails.
        self.segment.publish_end(self.end());
        self.release_preallocated();
        self.push_latest_time();
        if self.end().position == 0 {
            return Arc::clone(&self.segment);
        }
        let written = self
            .ensure_index_files()
            .and_then(|()| self.write_indexes());
        if written.is_err() {
            let _ = self.state.remove_file(&self.path(names::OFFSET_INDEX));
            let _ = self.state.remove_file(&self.path(names::TIME_INDEX));
            return Arc::clone(&self.segment);
        }
        let files = IndexFiles::new(&*self.state.files, &self.dir, self.base_offset(), "");
        let file = Arc::clone(&self.segment.file);
        let indexes = Indexes::in_files(files);
        let sealed = Segment::new(self.base_offset(), file, indexes, self.end());
        Arc::new(sealed.with_max_timestamp(self.newest_timestamp()))
    }

    /// Creates both index files even if they are empty. A missing file triggers a rebuild at
    /// startup.
    fn ensure_index_files(&mut self) -> Result<(), DiskError> {
        self.index_file(0, names::OFFSET_INDEX)?;
        self.index_file(1, names::TIME_INDEX).map(|_| ())
    }

    /// Writes the buffered index entries, then fsyncs the segment and both indexes.
    pub(crate) fn sync_all(&mut self) -> Result<(), DiskError> {
        self.push_latest_time();
        self.ensure_index_files()?;
        self.write_indexes()?;
        let log = self.path(names::LOG);
        self.state
            .check_sync("sync", &log, self.segment.file.sync())?;
        for (which, suffix) in [(0, names::OFFSET_INDEX), (1, names::TIME_INDEX)] {
            if let Some(file) = &self.index_files[which] {
                self.state
                    .check_sync("sync", &self.path(suffix), file.sync())?;
            }
        }
        Ok(())
    }
}
