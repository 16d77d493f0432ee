//! Reading a log while it is written, from any thread.
//!
//! # Invariants
//! * A read never waits for the writer nor the writer for a read: the list of segments is an
//!   immutable snapshot, replaced when a segment comes or goes, and how far the newest segment
//!   reaches is one atomic word.
//! * Only whole batches are served, and none whose bytes are not those that were written (P-28).
//! * After a truncation what was read under the old list is read again.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;

use ottla_records::{BatchError, batches, check_crc};
use ottla_types::Offset;

use crate::cleaner_marks::CleanerCheckpoint;
use crate::dir_state::DirState;
use crate::error::ReadError;
use crate::files::{File, is_removed, is_unreadable, read_full_at};
use crate::scan::{Flaw, Found, ScanError};
use crate::segment::Segment;

mod damage;
mod marks;
mod scrub;
mod timestamps;

pub use damage::Damage;
pub use scrub::LogScrub;

use damage::Bad;

/// How often a read begins anew because the log was truncated under it.
const ATTEMPTS: usize = 4;

/// The segments at one moment, oldest first; never empty.
#[derive(Debug)]
pub(crate) struct Snapshot {
    /// Rises with every truncation.
    pub(crate) generation: u64,
    pub(crate) segments: Box<[Arc<Segment>]>,
}

impl Snapshot {
    fn log_end_offset(&self) -> Offset {
        self.segments
            .last()
            .map_or(Offset::ZERO, |segment| segment.end().offset)
    }

    /// The segment that is stored in `file`, unless it was deleted or replaced.
    fn segment_in(&self, base_offset: Offset, file: &Arc<dyn File>) -> Option<&Arc<Segment>> {
        let segment = self.segments.get(self.index_of(base_offset));
        segment.filter(|segment| Arc::ptr_eq(&segment.file, file))
    }

    /// Where in the list the segment stands that holds `offset`.
    pub(crate) fn index_of(&self, offset: Offset) -> usize {
        self.segments
            .partition_point(|segment| segment.base_offset <= offset)
            .saturating_sub(1)
    }
}

/// What a log shares with its readers.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) snapshot: ArcSwap<Snapshot>,
    pub(crate) log_start_offset: AtomicI64,
    pub(crate) state: Arc<DirState>,
    pub(crate) dir: PathBuf,
    /// What a read or a scrub has found.
    pub(crate) damage: ArcSwapOption<Damage>,
    /// What the `cleaner-marks` file durably says.
    pub(crate) cleaner: ArcSwap<CleanerCheckpoint>,
}

/// A cheap handle for reading one log.
#[derive(Clone, Debug)]
pub struct LogReader {
    shared: Arc<Shared>,
}

/// Whole batches that lie side by side in one segment file; maybe none.
#[derive(Clone, Debug)]
pub struct LogSlice {
    file: Arc<dyn File>,
    segment: Offset,
    generation: u64,
    is_newest: bool,
    /// Where in the file they begin.
    pub position: u64,
    /// Their size in bytes.
    pub len: usize,
    /// Offset of the first record.
    pub first_offset: Offset,
    /// Offset after the last record: where the next read begins.
    pub next_offset: Offset,
}

impl LogSlice {
    /// Whether it is of the segment that is written: what was appended there was checked, and is
    /// mostly still in memory.
    #[must_use]
    pub fn is_newest(&self) -> bool {
        self.is_newest
    }

    /// Whether there is nothing to read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The file's descriptor, for `sendfile`; `None` if there is no real file behind.
    /// Hold it for one call only: it does not count against the file cache's capacity.
    ///
    /// # Errors
    /// The file cache has closed the file and cannot reopen it.
    pub fn descriptor(&self) -> io::Result<Option<Arc<std::fs::File>>> {
        self.file.descriptor()
    }

    /// Reads part of the slice, from `at` on; fewer bytes at its end.
    ///
    /// # Errors
    /// The file cannot be read, or has become shorter.
    pub fn read_at(&self, at: usize, buffer: &mut [u8]) -> io::Result<usize> {
        let room = buffer.len().min(self.len.saturating_sub(at));
        let read = read_full_at(&*self.file, &mut buffer[..room], self.position + at as u64)?;
        if read < room {
            Err(io::ErrorKind::UnexpectedEof.into())
        } else {
            Ok(read)
        }
    }

    /// Reads the whole slice. Nothing is checked: see [`LogReader::read`].
    ///
    /// # Errors
    /// The file cannot be read, or has become shorter.
    pub fn read(&self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.len];
        self.read_at(0, &mut bytes)?;
        Ok(Bytes::from(bytes))
    }

    /// What it means that the slice cannot be read.
    fn failed(&self, error: io::Error) -> Interrupted {
        match ScanError::of_read(self.position, error) {
            ScanError::Bad { position, error } => Interrupted::Bad(Bad {
                segment: self.segment,
                offset: self.first_offset,
                position,
                error,
            }),
            error @ ScanError::Io(_) => Interrupted::Scan(error),
        }
    }
}

impl LogReader {
    pub(crate) fn new(shared: Arc<Shared>) -> LogReader {
        LogReader { shared }
    }

    /// Whether a write or a sync failed in the log's directory: nothing is written there any more
    /// (S-6).
    #[must_use]
    pub fn directory_failed(&self) -> bool {
        self.shared.state.failed()
    }

    /// First offset that can be read.
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        Offset::saturating(self.shared.log_start_offset.load(Ordering::Acquire))
    }

    /// Offset that the next record will get.
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.shared.snapshot.load().log_end_offset()
    }

    /// Size of all segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.shared
            .snapshot
            .load()
            .segments
            .iter()
            .map(|segment| segment.size_bytes())
            .sum()
    }

    /// Rises with every truncation of the log.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.shared.snapshot.load().generation
    }

    /// Finds whole batches from the one that holds `offset` on (which may begin below it), ending
    /// at or before `upper` and within one segment: as many as `max_bytes` hold, and with
    /// `at_least_one` the first one even if it is larger.
    ///
    /// # Errors
    /// The offset is outside the log, or the log cannot be read there.
    pub fn locate(
        &self,
        offset: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<LogSlice, ReadError> {
        self.attempt(offset, |snapshot| {
            self.locate_in(snapshot, offset, upper, max_bytes, at_least_one)
        })
    }

    /// Reads what [`LogReader::locate`] finds, checks every batch's CRC, and says where to go on:
    /// before the first batch that is damaged.
    ///
    /// # Errors
    /// The offset is outside the log, or the log cannot be read or is damaged there.
    pub fn read(
        &self,
        offset: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<(Bytes, Offset), ReadError> {
        self.attempt(offset, |snapshot| {
            let mut slice = self.locate_in(snapshot, offset, upper, max_bytes, at_least_one)?;
            let mut read = slice.read();
            if read.as_ref().is_err_and(is_unreadable) {
                // One batch at a time, so that all comes out that stands before the bad place.
                slice = self.locate_in(snapshot, offset, upper, 0, true)?;
                read = slice.read();
            }
            let bytes = read.map_err(|error| slice.failed(error))?;
            let Some((sound, bad)) = verify(&bytes, &slice) else {
                return Ok((bytes, slice.next_offset));
            };
            if sound == 0 {
                return Err(Interrupted::Bad(bad));
            }
            self.note_damage(snapshot, &bad);
            Ok((bytes.slice(..sound), bad.offset))
        })
    }

    /// Runs `read` on the current snapshot, again if a truncation or a deletion came between.
    fn attempt<T>(
        &self,
        offset: Offset,
        read: impl Fn(&Snapshot) -> Result<T, Interrupted>,
    ) -> Result<T, ReadError> {
        for _ in 0..ATTEMPTS {
            let snapshot = self.shared.snapshot.load_full();
            let answer = read(&snapshot);
            let removed =
                matches!(&answer, Err(Interrupted::Scan(ScanError::Io(e))) if is_removed(e));
            if removed || self.generation() != snapshot.generation {
                continue;
            }
            return answer.map_err(|interrupted| match interrupted {
                Interrupted::Done(error) => error,
                Interrupted::Bad(bad) => {
                    self.note_damage(&snapshot, &bad);
                    ReadError::Corrupt { offset }
                }
                Interrupted::Scan(ScanError::Bad { .. }) => ReadError::Corrupt { offset },
                Interrupted::Scan(ScanError::Io(error)) => ReadError::Io(error),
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
    ) -> Result<LogSlice, Interrupted> {
        let log_end_offset = snapshot.log_end_offset();
        let log_start_offset = self.log_start_offset();
        if offset < log_start_offset || offset > log_end_offset {
            let error = ReadError::OutOfRange {
                offset,
                log_start_offset,
                log_end_offset,
            };
            return Err(Interrupted::Done(error));
        }
        let upper = upper.min(log_end_offset);
        let mut last = None;
        for segment in snapshot.segments.iter().skip(snapshot.index_of(offset)) {
            last = Some(segment);
            if segment.base_offset >= upper {
                break;
            }
            let within = |error: Interrupted| error.within(segment, offset);
            let Some(first) = segment.find(offset).map_err(|e| within(e.into()))? else {
                continue;
            };
            if first.header.next_offset() > upper {
                break;
            }
            let found = slice(segment, first, upper, max_bytes, at_least_one);
            let newest = snapshot.segments.last();
            return found.map_err(within).map(|slice| LogSlice {
                generation: snapshot.generation,
                is_newest: newest.is_some_and(|newest| Arc::ptr_eq(newest, segment)),
                ..slice
            });
        }
        // A snapshot is never without segments.
        let segment = last.or(snapshot.segments.last());
        segment
            .map(|segment| empty(segment, snapshot.generation, offset))
            .ok_or(Interrupted::Done(ReadError::Truncated))
    }
}

/// Why a read came to nothing under one snapshot.
enum Interrupted {
    Done(ReadError),
    /// Damage, and where.
    Bad(Bad),
    Scan(ScanError),
}

impl Interrupted {
    /// What was met in this segment, on the way to `offset`.
    fn within(self, segment: &Segment, offset: Offset) -> Interrupted {
        match self {
            Interrupted::Scan(ScanError::Bad { position, error }) => Interrupted::Bad(Bad {
                segment: segment.base_offset,
                offset: offset.max(segment.base_offset),
                position,
                error,
            }),
            other => other,
        }
    }
}

impl From<ScanError> for Interrupted {
    fn from(error: ScanError) -> Interrupted {
        Interrupted::Scan(error)
    }
}

impl From<io::Error> for Interrupted {
    fn from(error: io::Error) -> Interrupted {
        Interrupted::Scan(ScanError::Io(error))
    }
}

fn empty(segment: &Segment, generation: u64, offset: Offset) -> LogSlice {
    LogSlice {
        file: Arc::clone(&segment.file),
        segment: segment.base_offset,
        generation,
        is_newest: false,
        position: 0,
        len: 0,
        first_offset: offset,
        next_offset: offset,
    }
}

fn slice(
    segment: &Arc<Segment>,
    first: Found,
    upper: Offset,
    max_bytes: usize,
    at_least_one: bool,
) -> Result<LogSlice, Interrupted> {
    let first_offset = first.header.first_offset();
    if first.header.size_bytes() > max_bytes && !at_least_one {
        return Ok(empty(segment, 0, first_offset));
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
            // The first batch at least stands before the place that the disk cannot read.
            Err(ScanError::Bad {
                error: Flaw::Unreadable(_),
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
        generation: 0,
        is_newest: false,
        position: first.position,
        len,
        first_offset,
        next_offset,
    })
}

/// Checks that `bytes`, read from `slice`, are batches as they were written, in their order; if not,
/// how many of them are, and what comes then.
fn verify(bytes: &[u8], slice: &LogSlice) -> Option<(usize, Bad)> {
    let (mut sound, mut before) = (0, None::<Found>);
    for batch in batches(bytes) {
        let position = slice.position + sound as u64;
        let checked = batch.and_then(|(header, batch)| {
            let found = Found { position, header };
            match before {
                _ if !check_crc(batch) => Err(BatchError::Crc),
                Some(before) if !found.follows(&before) => Err(found.bad_offsets()),
                _ if header.next_offset() > slice.next_offset => Err(found.bad_offsets()),
                _ => Ok(found),
            }
        });
        match checked {
            Ok(found) => {
                sound += found.header.size_bytes();
                before = Some(found);
            }
            Err(error) => {
                let offset = before.map_or(slice.first_offset, |found| found.header.next_offset());
                let bad = Bad {
                    segment: slice.segment,
                    offset,
                    position,
                    error: error.into(),
                };
                return Some((sound, bad));
            }
        }
    }
    None
}
