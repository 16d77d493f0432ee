//! The readers' view of a segment: its file, indexes and end.
//!
//! # Invariants
//! * The end position and end offset share one atomic word, so readers always see a consistent
//!   pair.
//! * The end never decreases. Truncation replaces the [`Segment`] instead.

pub(crate) mod active;
pub(crate) mod index;
pub(crate) mod indexer;
pub(crate) mod list;
pub(crate) mod memory_index;
pub(crate) mod misplaced;
pub(crate) mod scan;
pub(crate) mod swap;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_types::Offset;

use self::index::{Indexes, OffsetEntry, TimeEntry};
use self::misplaced::IndexedFile;
use self::scan::{Corruption, HeaderScan, LOOKUP_CHUNK, LocatedBatch, SCAN_CHUNK, ScanError};
use crate::files::File;

/// While this many sealed segments wait for their fsync, a segment rolls only when it is full. A
/// producer chooses the record timestamps, and could otherwise force a roll by `segment.ms`, with
/// three fsyncs, for each small batch (guarantee `tenant-fairness`).
pub(crate) const UNSYNCED_SEGMENTS_MAX: usize = 8;

/// The end of a segment, as a file position and an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentEnd {
    /// Size of the file.
    pub(crate) position: u64,
    /// Offset after the last record.
    pub(crate) offset: Offset,
}

/// One segment, shared between the writer and the readers.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) base_offset: Offset,
    pub(crate) file: Arc<dyn File>,
    pub(crate) indexes: Indexes,
    /// The end offset relative to the base offset (high 32 bits) and the end position (low 32
    /// bits).
    end: AtomicU64,
    /// Pages below this position are known to have left the page cache at some time. If they are
    /// cached now, they may have been read ahead from the disk without a CRC check.
    pub(crate) evicted_end: AtomicU64,
    /// The largest timestamp of a sealed segment, once it is known.
    max_timestamp: OnceLock<i64>,
}

impl Segment {
    pub(crate) fn new(
        base_offset: Offset,
        file: Arc<dyn File>,
        indexes: Indexes,
        end: SegmentEnd,
    ) -> Segment {
        Segment {
            base_offset,
            file,
            indexes,
            end: AtomicU64::new(pack(base_offset, end)),
            evicted_end: AtomicU64::new(0),
            max_timestamp: OnceLock::new(),
        }
    }

    /// Sets the largest timestamp of a sealed segment, from a source that can be trusted.
    pub(crate) fn with_max_timestamp(self, timestamp: Option<i64>) -> Segment {
        let max_timestamp = OnceLock::from(timestamp.unwrap_or(i64::MIN));
        Segment {
            max_timestamp,
            ..self
        }
    }

    /// Returns the largest `max_timestamp` among the batches of a sealed segment, or `i64::MIN` if it
    /// has none. Reads the disk at most once.
    pub(crate) fn max_timestamp(&self) -> Result<i64, ScanError> {
        if let Some(known) = self.max_timestamp.get() {
            return Ok(*known);
        }
        // The last entry of a sealed segment's time index has its largest timestamp.
        let indexed = self.indexes.last_time_where(|_| true)?;
        let confirmed = indexed.map(|entry| self.find_time_entry(entry));
        let mut max = i64::MIN;
        if let Some(found) = confirmed.transpose()?.flatten() {
            max = found.header.max_timestamp;
        } else {
            let mut scan = HeaderScan::new(&*self.file, 0, self.size_bytes(), SCAN_CHUNK);
            while let Some(found) = scan.next_intact(self.end().offset)? {
                max = max.max(found.header.max_timestamp);
            }
        }
        Ok(*self.max_timestamp.get_or_init(|| max))
    }

    /// Publishes a new segment end to readers. Write the data and index entries first.
    pub(crate) fn publish_end(&self, end: SegmentEnd) {
        self.end
            .store(pack(self.base_offset, end), Ordering::Release);
    }

    pub(crate) fn end(&self) -> SegmentEnd {
        let word = self.end.load(Ordering::Acquire);
        let relative = i64::try_from(word >> 32).unwrap_or(i64::MAX);
        SegmentEnd {
            position: word & 0xffff_ffff,
            offset: self.base_offset.plus(relative),
        }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.end().position
    }

    /// Returns the first batch whose last offset is at least `offset`. A batch that extends past
    /// the segment's end offset is reported as corrupt, because readers could never get past it.
    pub(crate) fn find(&self, offset: Offset) -> Result<Option<LocatedBatch>, ScanError> {
        Ok(self.search(offset)?.reaching)
    }

    /// Like [`Segment::find`], but also returns the batch that the search has passed last.
    pub(crate) fn search(&self, offset: Offset) -> Result<Search, ScanError> {
        let end = self.end();
        let search = self.find_before(end, offset)?;
        match search.reaching {
            Some(found) if found.header.next_offset() > end.offset => Err(found.misplaced()),
            Some(_) | None => Ok(search),
        }
    }

    /// Checks the CRC of one of this segment's batches.
    pub(crate) fn verify_crc(&self, batch: &LocatedBatch) -> Result<(), ScanError> {
        HeaderScan::new(&*self.file, batch.position, batch.end(), 0).verify_crc(batch)
    }

    /// Returns the batch that a time index entry points to. On a mismatch, disables the indexes and
    /// returns `None`.
    pub(crate) fn find_time_entry(
        &self,
        entry: TimeEntry,
    ) -> Result<Option<LocatedBatch>, ScanError> {
        let offset = self.base_offset.plus(i64::from(entry.relative));
        let found = self.find(offset)?;
        let matching = found.filter(|found| {
            found.header.first_offset() <= offset && found.header.max_timestamp == entry.timestamp
        });
        if matching.is_none() {
            self.indexes.distrust();
        }
        Ok(matching)
    }

    fn find_before(&self, end: SegmentEnd, offset: Offset) -> Result<Search, ScanError> {
        let relative = offset.since(self.base_offset);
        let hint = self
            .indexes
            .last_offset_where(|entry| i64::from(entry.relative) <= relative)?
            .filter(|entry| u64::from(entry.position) < end.position);
        if let Some(entry) = hint {
            let position = u64::from(entry.position);
            let mut scan = HeaderScan::new(&*self.file, position, end.position, LOOKUP_CHUNK);
            if let Some(found) = self.indexed_batch(entry, &mut scan)? {
                return first_reaching(found, &mut scan, offset);
            }
        }
        let mut scan = HeaderScan::new(&*self.file, 0, end.position, self.scan_chunk());
        match scan.next()? {
            Some(found) if found.header.first_offset() < self.base_offset => Err(found.misplaced()),
            Some(found) => first_reaching(found, &mut scan, offset),
            None => Ok(Search::default()),
        }
    }

    /// Returns the last batch from `first` on that ends at or before both offset `upper` and file
    /// position `limit`. `first` must satisfy both bounds.
    pub(crate) fn last_within(
        &self,
        first: LocatedBatch,
        upper: Offset,
        limit: u64,
    ) -> Result<LocatedBatch, ScanError> {
        let end = self.end();
        let relative = upper.since(self.base_offset);
        let fits =
            |found: &LocatedBatch| found.header.next_offset() <= upper && found.end() <= limit;
        let mut below = limit;
        // Retry with an earlier index entry if the indexed batch crosses the size limit.
        while let Some(entry) = self
            .indexes
            .last_offset_where(|entry| {
                i64::from(entry.relative) < relative && u64::from(entry.position) < below
            })?
            .filter(|entry| u64::from(entry.position) > first.position)
        {
            let position = u64::from(entry.position);
            let mut scan = HeaderScan::new(&*self.file, position, end.position, LOOKUP_CHUNK);
            match self.indexed_batch(entry, &mut scan)? {
                Some(found) if fits(&found) => return last_fitting(found, &mut scan, fits),
                Some(_) | None => below = position,
            }
        }
        let mut scan = HeaderScan::new(&*self.file, first.end(), end.position, self.scan_chunk());
        last_fitting(first, &mut scan, fits)
    }

    /// Compares batches with their index entries, where they have one. `batches` are the positions and
    /// last offsets of consecutive batches.
    ///
    /// # Errors
    /// Fails if the index shows that a base offset may be corrupt, or a file cannot be read.
    pub(crate) fn confirm_offsets(&self, batches: &[OffsetEntry]) -> Result<(), ScanError> {
        let Some(first) = batches.first() else {
            return Ok(());
        };
        for entry in self.indexes.offsets_from(first.position, batches.len())? {
            let at = batches.binary_search_by_key(&entry.position, |batch| batch.position);
            if at.is_ok_and(|at| batches[at] != entry) {
                return self.on_mismatch(entry);
            }
        }
        Ok(())
    }

    /// Like [`Segment::confirm_offsets`], for one batch.
    pub(crate) fn confirm_offset(&self, batch: &LocatedBatch) -> Result<(), ScanError> {
        let own = OffsetEntry::of(self.base_offset, batch.position, batch.header.last_offset());
        self.confirm_offsets(own.as_slice())
    }

    /// Reads the batch that `entry` points to from `scan`. Returns `None` if the index is corrupt.
    fn indexed_batch(
        &self,
        entry: OffsetEntry,
        scan: &mut HeaderScan<'_>,
    ) -> Result<Option<LocatedBatch>, ScanError> {
        match scan.next() {
            Ok(Some(found))
                if found.header.last_offset() == entry.last_offset(self.base_offset) =>
            {
                return Ok(Some(found));
            }
            Ok(_) => self.on_mismatch(entry)?,
            Err(ScanError::Bad {
                error: Corruption::Batch(_),
                ..
            }) => self.indexes.distrust(),
            // A read error does not invalidate the index, and a full scan would hit the same error.
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    /// Fails if the batch that differs from `entry` may be the corrupt one of the two. Otherwise
    /// disables the indexes.
    fn on_mismatch(&self, entry: OffsetEntry) -> Result<(), ScanError> {
        let end = self.end();
        let before = self
            .indexes
            .last_offset_where(|before| before.position < entry.position)?;
        let start = before.map_or(0, |before| before.position.into());
        let file = IndexedFile {
            file: &*self.file,
            base_offset: self.base_offset,
            size: end.position,
            end_offset: Some(end.offset),
        };
        let misplaced = file.misplaced_batches(start, self.base_offset, &[entry])?;
        if let Some(batch) = misplaced.first()
            && !self.indexes.is_padding(entry)?
        {
            return Err(batch.found.misplaced());
        }
        self.indexes.distrust();
        Ok(())
    }

    fn scan_chunk(&self) -> usize {
        if self.indexes.is_distrusted() {
            SCAN_CHUNK
        } else {
            LOOKUP_CHUNK
        }
    }
}

/// The batches on both sides of an offset.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Search {
    /// The last batch that ends before the offset, if the search has read its header.
    pub(crate) passed: Option<LocatedBatch>,
    /// The first batch whose last offset is at least the offset.
    pub(crate) reaching: Option<LocatedBatch>,
}

fn first_reaching(
    first: LocatedBatch,
    scan: &mut HeaderScan<'_>,
    offset: Offset,
) -> Result<Search, ScanError> {
    let mut passed = None;
    let mut reaching = Some(first);
    while let Some(found) = reaching.filter(|found| found.header.last_offset() < offset) {
        passed = Some(found);
        reaching = scan.next()?;
        if let Some(next) = reaching.filter(|next| !next.follows(&found)) {
            return Err(next.misplaced());
        }
    }
    Ok(Search { passed, reaching })
}

fn last_fitting(
    first: LocatedBatch,
    scan: &mut HeaderScan<'_>,
    fits: impl Fn(&LocatedBatch) -> bool,
) -> Result<LocatedBatch, ScanError> {
    let mut last = first;
    while let Some(next) = scan.next()? {
        if !next.follows(&last) {
            return Err(next.misplaced());
        }
        if !fits(&next) {
            break;
        }
        last = next;
    }
    Ok(last)
}

fn pack(base_offset: Offset, end: SegmentEnd) -> u64 {
    // The log rolls before the relative offset or the position can exceed 32 bits.
    let relative = u32::try_from(end.offset.since(base_offset)).unwrap_or(u32::MAX);
    let position = u32::try_from(end.position).unwrap_or(u32::MAX);
    (u64::from(relative) << 32) | u64::from(position)
}
