//! CRC verification of stored data: an incremental scrub of a whole log, and a check of one slice
//! before it is sent.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_records::BadBatch;
use ottla_types::Offset;

use super::slice_check::BatchCheck;
use super::{AttemptError, Damage, LogReader, LogSlice, SliceCheck, Snapshot};
use crate::error::ReadError;
use crate::files::{File, is_removed, is_unreadable, read_full_at};
use crate::segment::Segment;
use crate::segment::scan::{HeaderScan, LOOKUP_CHUNK};

/// Read size for verifying a slice, small enough to stay in the CPU cache.
const CHECK_CHUNK: usize = 64 << 10;

/// An incremental CRC check of all flushed data in a log, bypassing the page cache.
#[derive(Debug)]
pub struct LogScrub {
    reader: LogReader,
    snapshot: Arc<Snapshot>,
    flushed: Offset,
    /// Index of the next segment to open.
    next: usize,
    open: Option<OpenSegment>,
    damage: Option<Damage>,
}

#[derive(Debug)]
struct OpenSegment {
    base_offset: Offset,
    file: Arc<dyn File>,
    check: BatchCheck,
    position: u64,
    end: u64,
    /// The offset after the part of this segment that is being scrubbed.
    next_offset: Offset,
}

impl LogReader {
    /// Starts a CRC scrub of all batches below `flushed`.
    #[must_use]
    pub fn scrub(&self, flushed: Offset) -> LogScrub {
        LogScrub {
            reader: self.clone(),
            snapshot: self.shared.snapshot.load_full(),
            flushed,
            next: 0,
            open: None,
            damage: None,
        }
    }

    /// Verifies the CRCs of `slice` and returns its valid prefix. Use it before sending data that
    /// was not in the page cache. The rest of the active segment then no longer counts as
    /// [`LogSlice::is_newest`], because the kernel may have read it ahead from the disk.
    ///
    /// # Errors
    /// The same as [`LogReader::read`].
    pub fn checked(&self, slice: &LogSlice) -> Result<LogSlice, ReadError> {
        self.with_retries(slice.first_offset, |snapshot| {
            if snapshot.generation != slice.generation {
                return Err(AttemptError::Done(ReadError::Truncated));
            }
            let segment = snapshot.segment_in(slice.segment, &slice.file);
            if let Some(segment) = segment.filter(|_| slice.is_newest) {
                segment
                    .evicted_end
                    .fetch_max(segment.size_bytes(), Ordering::Release);
            }
            let mut check = SliceCheck::new(self, slice);
            let mut buffer = vec![0; CHECK_CHUNK.min(slice.len)];
            let mut at = 0;
            while at < slice.len {
                let read = slice.read_at(at, &mut buffer);
                let read = read.map_err(|error| slice.failed(error))?;
                if !check.push(&buffer[..read]) {
                    break;
                }
                at += read;
            }
            check.valid_prefix(snapshot)
        })
    }
}

impl LogScrub {
    /// Verifies up to `buffer.len()` more bytes and returns the number read. Returns `None` when
    /// the scrub is complete or has found corruption: see [`damage`](Self::damage).
    ///
    /// # Errors
    /// Fails if a file cannot be opened, or a read fails with something other than a media error.
    pub fn step(&mut self, buffer: &mut [u8]) -> Result<Option<usize>, io::Error> {
        loop {
            self.damage = self.damage.or_else(|| self.reader.damage());
            if self.damage.is_some() || self.reader.generation() != self.snapshot.generation {
                return Ok(None);
            }
            let Some(open) = &mut self.open else {
                if !self.open_next()? {
                    return Ok(None);
                }
                continue;
            };
            let left = usize::try_from(open.end - open.position).unwrap_or(usize::MAX);
            if left == 0 {
                self.open = None;
                continue;
            }
            let len = buffer.len().min(left);
            let position = open.position;
            let offset = open.check.stream.next_offset();
            let read = read_full_at(&*open.file, &mut buffer[..len], position);
            match read {
                Ok(read) if read == len => {
                    open.position += read as u64;
                    self.check(&buffer[..read])?;
                    return Ok(Some(read));
                }
                Ok(_) => self.record_damage(position, offset, &"unexpected end of file"),
                // A bad sector marks only this replica as damaged, not the whole log directory.
                Err(error) if is_unreadable(&error) => self.record_damage(position, offset, &error),
                Err(error) => return Err(error),
            }
            return Ok(None);
        }
    }

    /// Returns whether the log's segments have changed since the last [`LogScrub::refresh`].
    pub fn is_outdated(&self) -> bool {
        !Arc::ptr_eq(&self.reader.shared.snapshot.load(), &self.snapshot)
    }

    /// Switches the scrub to the log's current segments, and releases the deleted segments. This
    /// may block while their disk space is freed.
    pub fn refresh(&mut self) {
        let before = &self.snapshot;
        let current = self.reader.shared.snapshot.load_full();
        if current.generation != before.generation {
            return;
        }
        let opened = self
            .next
            .checked_sub(1)
            .and_then(|at| before.segments.get(at));
        if opened.is_none_or(|segment| {
            current
                .segment_in(segment.base_offset, &segment.file)
                .is_none()
        }) {
            self.open = None;
        }
        let next = before
            .segments
            .get(self.next)
            .map(|segment| segment.base_offset);
        let open = self.open.as_ref().map(|open| open.base_offset);
        self.next = current.segments.partition_point(|segment| match open {
            Some(open) => segment.base_offset <= open,
            None => next.is_none_or(|next| segment.base_offset < next),
        });
        self.snapshot = current;
    }

    /// Returns the corruption that ended the scrub, even if the log has been repaired since.
    pub fn damage(&self) -> Option<Damage> {
        self.damage
    }

    fn check(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        let mut found = Vec::new();
        let can_continue = open.check.push(&self.reader.shared, bytes, &mut found);
        if open.position == open.end {
            open.check.stream.finish(&mut found);
            open.check.stream.end_at(open.next_offset.get(), &mut found);
        }
        let segment = &self.snapshot.segments[self.snapshot.index_of(open.base_offset)];
        match open.check.find_misplaced(segment) {
            Err(error) if is_removed(&error) => {}
            misplaced => found.extend(misplaced?),
        }
        // Ignore corruption below the log start offset, unless it makes later batches unreachable.
        let start = self.reader.log_start_offset();
        let matters = |bad: &&BadBatch| !can_continue || self.extends_past(bad, start);
        if let Some(bad) = found.iter().find(matters) {
            self.record_damage(bad.position, bad.offset.max(start.get()), &bad.error);
        }
        Ok(())
    }

    /// Returns whether a corrupt batch may hold records at or after `start`. Uses the next batch's
    /// base offset, because the corrupt header cannot be trusted.
    fn extends_past(&self, bad: &BadBatch, start: Offset) -> bool {
        let Some(open) = self.open.as_ref().filter(|_| bad.offset < start.get()) else {
            return true;
        };
        let mut headers = HeaderScan::new(&*open.file, bad.position, open.end, LOOKUP_CHUNK);
        match (headers.next(), headers.next()) {
            (Ok(Some(_)), Ok(Some(next))) => next.header.first_offset() > start,
            (Ok(Some(_)), Ok(None)) => open.next_offset > start,
            _ => true,
        }
    }

    fn record_damage(&mut self, position: u64, offset: i64, error: &dyn fmt::Display) {
        let Some(open) = &self.open else { return };
        // Ignore errors after a concurrent truncation, which changes the file contents.
        if self.reader.generation() == self.snapshot.generation {
            let offset = Offset::saturating(offset);
            self.reader
                .record_damage(&self.snapshot, open.base_offset, offset, position, error);
            self.damage = self.reader.damage();
        }
    }

    /// Opens the next segment with flushed data. Returns `false` if there is none.
    fn open_next(&mut self) -> Result<bool, io::Error> {
        while let Some(segment) = self.snapshot.segments.get(self.next) {
            self.next += 1;
            let current = self.reader.shared.snapshot.load_full();
            if current
                .segment_in(segment.base_offset, &segment.file)
                .is_none()
            {
                continue;
            }
            let end = self.flushed_end(segment);
            if end == 0 {
                continue;
            }
            let file = match segment.file.reopen_uncached() {
                Ok(file) => file,
                // The segment was deleted during the scrub.
                Err(error) if is_removed(&error) => continue,
                // Another process has removed the file. Its records would be gone after a restart.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    let reader = &self.reader;
                    let base = segment.base_offset;
                    let offset = base.max(reader.log_start_offset());
                    if offset >= segment.end().offset {
                        continue;
                    }
                    reader.record_damage(&self.snapshot, base, offset, 0, &error);
                    self.damage = reader.damage();
                    return Ok(false);
                }
                Err(error) => return Err(error),
            };
            self.open = Some(OpenSegment {
                base_offset: segment.base_offset,
                file,
                check: BatchCheck::new(segment.base_offset, 0),
                position: 0,
                end,
                next_offset: segment.end().offset.min(self.flushed),
            });
            return Ok(true);
        }
        Ok(false)
    }

    /// Returns the byte position after the segment's last flushed batch. A direct read of unflushed
    /// data would force it to be written first.
    fn flushed_end(&self, segment: &Segment) -> u64 {
        let end = segment.end();
        if end.offset <= self.flushed {
            return end.position;
        }
        let first = segment.find(segment.base_offset);
        let last = first.and_then(|first| match first {
            Some(first) if first.header.next_offset() <= self.flushed => {
                let last = segment.last_within(first, self.flushed, end.position);
                last.map(|last| last.end())
            }
            Some(_) | None => Ok(0),
        });
        // On an invalid header, scrub the whole segment so that the corruption is reported.
        last.unwrap_or(end.position)
    }
}
