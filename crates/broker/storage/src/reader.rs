//! Lock-free reads of a log from any thread.
//!
//! # Invariants
//! * Readers and the writer never block each other. The segment list is an immutable snapshot that
//!   is replaced as a whole, and the active segment's end is one atomic word. Only a query for
//!   aborted transactions below the last abort marker takes a lock.
//! * Only complete batches are served, and never corrupt ones (guarantee `corruption-detected`).
//! * A read that overlaps a truncation is retried.

use std::{
    io,
    ops::Range,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;

use ottla_records::BatchHeader;
use ottla_types::{LogGeneration, Offset};

use crate::{
    cleaner_marks::CleanerCheckpoint,
    dir_state::DirState,
    epoch_cache::EpochCache,
    error::ReadError,
    files::{File, is_removed, is_unreadable, nonblocking::may_wait, read_full_at},
    producers::aborted::AbortedIndex,
    segment::{
        Segment,
        scan::{Corruption, HeaderScan, LocatedBatch, ScanError},
    },
};
use damage::CorruptBatch;
use slice_check::SliceCheck;

mod aborted;
mod cold;
mod damage;
mod marks;
mod pinned;
mod scrub;
mod sizes;
mod slice_check;
mod timestamps;

pub use damage::Damage;
pub use scrub::LogScrub;

/// The largest batch that may be appended to a log. A timestamp lookup loads a whole batch, and
/// treats a larger batch as corruption.
pub const BATCH_BYTES_MAX: usize = 256 << 20;

/// Maximum number of attempts for a read that is invalidated by concurrent truncation.
const ATTEMPTS: usize = 4;
/// Up to this size, trying a read is cheaper than asking whether it is cached.
const SMALL_READ_BYTES: usize = 16 << 10;

/// An immutable list of a log's segments, oldest first. Never empty.
#[derive(Debug)]
pub(crate) struct Snapshot {
    /// The log generation, which increases with every truncation.
    pub(crate) generation: LogGeneration,
    pub(crate) segments: Box<[Arc<Segment>]>,
    /// The offsets from the log start offset on that no segment covers, in order (guarantee
    /// `corruption-detected`).
    pub(crate) missing: Box<[Range<Offset>]>,
}

impl Snapshot {
    pub(crate) fn log_end_offset(&self) -> Offset {
        self.segments
            .last()
            .map_or(Offset::ZERO, |segment| segment.end().offset)
    }

    /// Returns the segment stored in `file`, unless it was deleted or replaced.
    fn segment_in(&self, base_offset: Offset, file: &Arc<dyn File>) -> Option<&Arc<Segment>> {
        let segment = self.segments.get(self.index_of(base_offset));
        segment.filter(|segment| Arc::ptr_eq(&segment.file, file))
    }

    fn is_sealed(&self, segment: &Arc<Segment>) -> bool {
        self.segments
            .last()
            .is_some_and(|last| !Arc::ptr_eq(last, segment))
    }

    pub(crate) fn index_of(&self, offset: Offset) -> usize {
        self.segments
            .partition_point(|segment| segment.base_offset <= offset)
            .saturating_sub(1)
    }
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) snapshot: ArcSwap<Snapshot>,
    pub(crate) log_start_offset: AtomicI64,
    pub(crate) state: Arc<DirState>,
    pub(crate) dir: PathBuf,
    /// The corruption found by a read or scrub, if any.
    pub(crate) damage: Arc<ArcSwapOption<Damage>>,
    /// The durable contents of the `cleaner-marks` file.
    pub(crate) cleaner: ArcSwap<CleanerCheckpoint>,
    pub(crate) aborted: AbortedIndex,
    /// The leader epochs, with which reads compare the batches. No CRC covers a batch's epoch.
    pub(crate) epochs: Arc<ArcSwap<EpochCache>>,
    /// The live log, if this is a [pinned](LogReader::pin) view of it.
    pub(crate) origin: Option<LogReader>,
}

/// Reads a log from any thread while its owner writes it. Clones are cheap, and all see later
/// appends.
#[derive(Clone, Debug)]
pub struct LogReader {
    shared: Arc<Shared>,
}

/// A possibly empty range of consecutive, complete batches in one segment file.
#[derive(Clone, Debug)]
pub struct LogSlice {
    file: Arc<dyn File>,
    segment: Offset,
    generation: LogGeneration,
    is_newest: bool,
    /// Byte position of the first batch in the file.
    pub position: u64,
    pub len: usize,
    pub first_offset: Offset,
    /// Offset after the last record: where the next read begins.
    pub next_offset: Offset,
    /// The bytes before the slice that were read to check a gap in the offsets.
    pub skipped_bytes: usize,
}

impl LogSlice {
    /// Returns whether the slice can be sent without a CRC check: it is in the active segment,
    /// beyond any part known to have left the page cache, so its bytes are those that were
    /// validated on append.
    pub fn is_newest(&self) -> bool {
        self.is_newest
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether these bytes of the slice are in the page cache, without starting any I/O.
    pub fn is_cached(&self, bytes: Range<usize>) -> bool {
        let position = |at: usize| self.position + at.min(self.len) as u64;
        self.file
            .is_cached(position(bytes.start)..position(bytes.end))
    }

    /// Returns the file descriptor for `sendfile`, or `None` on a simulated disk. Hold it for
    /// one call only: it does not count against the file cache's capacity.
    ///
    /// # Errors
    /// Fails if the file cache has closed the file and cannot reopen it.
    pub fn descriptor(&self) -> io::Result<Option<Arc<std::fs::File>>> {
        self.file.descriptor()
    }

    /// Reads from byte `at` of the slice, stopping at the slice's end. Returns the number of bytes
    /// read.
    ///
    /// # Errors
    /// Fails if the file cannot be read or was truncated.
    pub fn read_at(&self, at: usize, buffer: &mut [u8]) -> io::Result<usize> {
        let len = buffer.len().min(self.len.saturating_sub(at));
        let read = read_full_at(&*self.file, &mut buffer[..len], self.position + at as u64)?;
        if read < len {
            Err(io::ErrorKind::UnexpectedEof.into())
        } else {
            Ok(read)
        }
    }

    /// Reads the whole slice without checking CRCs, unlike [`LogReader::read`].
    ///
    /// # Errors
    /// Fails if the file cannot be read or was truncated.
    pub fn read(&self) -> io::Result<Bytes> {
        // Check the page cache first: a failed non-blocking read would still make the kernel read
        // the whole slice, bypassing the queue for disk reads.
        if self.len > SMALL_READ_BYTES && !may_wait() && !self.is_cached(0..self.len) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let mut bytes = vec![0; self.len];
        self.read_at(0, &mut bytes)?;
        Ok(Bytes::from(bytes))
    }

    /// Reads the batch headers. Returns `None` if one is unreadable or malformed.
    pub fn headers(&self) -> Option<Vec<BatchHeader>> {
        let end = self.position + self.len as u64;
        let mut scan = HeaderScan::new(&*self.file, self.position, end, 2048);
        let batches = std::iter::from_fn(|| scan.next().transpose());
        batches.map(|batch| Some(batch.ok()?.header)).collect()
    }

    /// Classifies a read error as corruption or as an ordinary I/O error.
    fn failed(&self, error: io::Error) -> AttemptError {
        match ScanError::of_read(self.position, error) {
            ScanError::Bad { position, error } => AttemptError::Corrupt(CorruptBatch {
                segment: self.segment,
                offset: self.first_offset,
                position,
                error,
            }),
            error @ ScanError::Io(_) => AttemptError::Scan(error),
        }
    }
}

impl LogReader {
    pub(crate) fn new(shared: Arc<Shared>) -> LogReader {
        LogReader { shared }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Returns whether an I/O error has taken the log directory offline (guarantee
    /// `disk-failure-isolation`).
    pub fn directory_failed(&self) -> bool {
        self.shared.state.failed()
    }

    /// Returns the first readable offset.
    pub fn log_start_offset(&self) -> Offset {
        Offset::saturating(self.shared.log_start_offset.load(Ordering::Acquire))
    }

    pub fn log_end_offset(&self) -> Offset {
        self.shared.snapshot.load().log_end_offset()
    }

    pub fn size_bytes(&self) -> u64 {
        self.shared
            .snapshot
            .load()
            .segments
            .iter()
            .map(|segment| segment.size_bytes())
            .sum()
    }

    pub fn segment_count(&self) -> usize {
        self.shared.snapshot.load().segments.len()
    }

    /// Returns the log generation, which increases with every truncation.
    pub fn generation(&self) -> LogGeneration {
        self.shared.snapshot.load().generation
    }

    /// Locates complete batches in one segment, starting with the batch that contains `offset` and
    /// ending at or before `upper`. The slice is limited to `max_bytes`, except that `at_least_one`
    /// always includes the first batch.
    ///
    /// # Errors
    /// Fails if the offset is out of range, or the segment cannot be read.
    pub fn locate(
        &self,
        offset: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<LogSlice, ReadError> {
        self.with_retries(offset, |snapshot| {
            self.locate_in(snapshot, offset, upper, max_bytes, at_least_one)
        })
    }

    /// Reads and CRC-checks the batches that [`LogReader::locate`] finds, stopping before the first
    /// corrupt one. Returns the data and the next offset to read.
    ///
    /// # Errors
    /// Fails if the offset is out of range, or the first batch is unreadable or corrupt.
    pub fn read(
        &self,
        offset: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<(Bytes, Offset), ReadError> {
        self.with_retries(offset, |snapshot| {
            let mut slice = self.locate_in(snapshot, offset, upper, max_bytes, at_least_one)?;
            let mut read = slice.read();
            if read.as_ref().is_err_and(is_unreadable) {
                // Retry with a single batch, so that the batches before a bad sector stay readable.
                slice = self.locate_in(snapshot, offset, upper, 0, true)?;
                read = slice.read();
            }
            let bytes = read.map_err(|error| slice.failed(error))?;
            let mut check = SliceCheck::new(self, &slice);
            check.push(&bytes);
            let valid = check.valid_prefix(snapshot)?;
            Ok((bytes.slice(..valid.len), valid.next_offset))
        })
    }

    /// Runs `read` on the current segment list, and retries after a concurrent truncation or
    /// deletion.
    fn with_retries<T>(
        &self,
        offset: Offset,
        read: impl Fn(&Snapshot) -> Result<T, AttemptError>,
    ) -> Result<T, ReadError> {
        for _ in 0..ATTEMPTS {
            let snapshot = self.shared.snapshot.load_full();
            let result = read(&snapshot);
            let removed =
                matches!(&result, Err(AttemptError::Scan(ScanError::Io(e))) if is_removed(e));
            if removed || self.generation() != snapshot.generation {
                continue;
            }
            return result.map_err(|error| match error {
                AttemptError::Done(error) => error,
                AttemptError::Corrupt(bad) => {
                    self.record_corrupt_batch(&snapshot, &bad);
                    ReadError::Corrupt { offset }
                }
                AttemptError::Scan(ScanError::Bad { .. }) => ReadError::Corrupt { offset },
                AttemptError::Scan(ScanError::Io(error)) => ReadError::Io(error),
            });
        }
        Err(ReadError::Truncated)
    }

    fn locate_in(
        &self,
        snapshot: &Snapshot,
        offset: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<LogSlice, AttemptError> {
        let log_end_offset = snapshot.log_end_offset();
        let log_start_offset = self.log_start_offset();
        if offset < log_start_offset || offset > log_end_offset {
            let error = ReadError::OutOfRange {
                offset,
                log_start_offset,
                log_end_offset,
            };
            return Err(AttemptError::Done(error));
        }
        if snapshot.missing.iter().any(|range| range.contains(&offset)) {
            return Err(AttemptError::Done(ReadError::Corrupt { offset }));
        }
        let upper = upper.min(log_end_offset);
        let mut last = None;
        for segment in snapshot.segments.iter().skip(snapshot.index_of(offset)) {
            last = Some(segment);
            if segment.base_offset >= upper {
                break;
            }
            let within = |error: AttemptError| error.within(segment, offset);
            let search = segment.search(offset).map_err(|e| within(e.into()))?;
            // Compaction leaves offsets without a batch, but so does a corrupt length or offset in the
            // batch before them. So check that batch before skipping any.
            let check_gap = || match search.passed {
                Some(passed) => match segment
                    .verify_crc(&passed)
                    .and_then(|()| segment.confirm_offset(&passed))
                {
                    Ok(()) => Ok(passed.header.size_bytes()),
                    Err(error) => Err(within(error.into())),
                },
                None => Ok(0),
            };
            let Some(first) = search.reaching else {
                if offset < segment.end().offset {
                    check_gap()?;
                }
                continue;
            };
            if first.header.next_offset() > upper {
                break;
            }
            let slice = slice(segment, first, upper, max_bytes, at_least_one).map_err(within)?;
            let skips = !slice.is_empty() && offset < slice.first_offset;
            let newest = snapshot.segments.last();
            return Ok(LogSlice {
                skipped_bytes: if skips { check_gap()? } else { 0 },
                generation: snapshot.generation,
                is_newest: newest.is_some_and(|newest| Arc::ptr_eq(newest, segment))
                    && slice.position >= segment.evicted_end.load(Ordering::Acquire),
                ..slice
            });
        }
        // The segment list is never empty.
        let segment = last.or(snapshot.segments.last());
        segment
            .map(|segment| empty(segment, snapshot.generation, offset))
            .ok_or(AttemptError::Done(ReadError::Truncated))
    }
}

enum AttemptError {
    Done(ReadError),
    Corrupt(CorruptBatch),
    Scan(ScanError),
}

impl AttemptError {
    /// Adds the segment and offset to a corruption error.
    fn within(self, segment: &Segment, offset: Offset) -> AttemptError {
        match self {
            AttemptError::Scan(ScanError::Bad { position, error }) => {
                AttemptError::Corrupt(CorruptBatch {
                    segment: segment.base_offset,
                    offset: offset.max(segment.base_offset),
                    position,
                    error,
                })
            }
            other => other,
        }
    }
}

impl From<ScanError> for AttemptError {
    fn from(error: ScanError) -> AttemptError {
        AttemptError::Scan(error)
    }
}

impl From<io::Error> for AttemptError {
    fn from(error: io::Error) -> AttemptError {
        AttemptError::Scan(ScanError::Io(error))
    }
}

fn empty(segment: &Segment, generation: LogGeneration, offset: Offset) -> LogSlice {
    LogSlice {
        file: Arc::clone(&segment.file),
        segment: segment.base_offset,
        generation,
        is_newest: false,
        position: 0,
        len: 0,
        first_offset: offset,
        next_offset: offset,
        skipped_bytes: 0,
    }
}

fn slice(
    segment: &Arc<Segment>,
    first: LocatedBatch,
    upper: Offset,
    max_bytes: usize,
    at_least_one: bool,
) -> Result<LogSlice, AttemptError> {
    let first_offset = first.header.first_offset();
    if first.header.size_bytes() > max_bytes && !at_least_one {
        return Ok(empty(segment, LogGeneration(0), first_offset));
    }
    let limit = first
        .position
        .saturating_add(max_bytes as u64)
        .max(first.end());
    let end = segment.end();
    let (end_position, next_offset) = if end.offset <= upper && end.position <= limit {
        (end.position, end.offset)
    } else {
        let last = match segment.last_within(first, upper, limit) {
            // A later sector is unreadable, so return only the first batch.
            Err(ScanError::Bad {
                error: Corruption::Unreadable(_),
                ..
            }) => first,
            last => last?,
        };
        (last.end(), last.header.next_offset())
    };
    if next_offset < first.header.next_offset() {
        return Err(first.misplaced().into());
    }
    let len = usize::try_from(end_position - first.position).unwrap_or(usize::MAX);
    Ok(LogSlice {
        file: Arc::clone(&segment.file),
        segment: segment.base_offset,
        generation: LogGeneration(0),
        is_newest: false,
        position: first.position,
        len,
        first_offset,
        next_offset,
        skipped_bytes: 0,
    })
}
