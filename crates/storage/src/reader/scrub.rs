//! Checking what is read from the disk before anybody relies on it: all of a log in turns, and one
//! slice before it is sent.

use std::fmt;
use std::io;
use std::sync::Arc;

use ottla_records::{BadBatch, StreamCheck};
use ottla_types::Offset;

use super::{Bad, Damage, Interrupted, LogReader, LogSlice, Snapshot};
use crate::error::ReadError;
use crate::files::{File, is_unreadable, read_full_at};
use crate::scan::{HeadScan, LOOKUP_CHUNK};
use crate::segment::Segment;

/// Read at a time of what is checked before it is sent: little enough to stay in the processor's caches.
const CHECK_CHUNK: usize = 64 << 10;

/// A walk over every flushed byte of a log, as the disk has it: the page cache is neither asked nor
/// filled.
#[derive(Debug)]
pub struct LogScrub {
    reader: LogReader,
    snapshot: Arc<Snapshot>,
    flushed: Offset,
    /// Number of the next segment to open.
    next: usize,
    open: Option<OpenSegment>,
    damage: Option<Damage>,
}

#[derive(Debug)]
struct OpenSegment {
    base_offset: Offset,
    file: Arc<dyn File>,
    check: StreamCheck,
    position: u64,
    end: u64,
    /// Where the log goes on behind it.
    next_offset: Offset,
}

impl LogReader {
    /// Begins to check everything below `flushed`.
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

    /// The slice as far as its batches are sound: for one that was not in memory, because what the
    /// disk returns need not be what was written.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn checked(&self, slice: &LogSlice) -> Result<LogSlice, ReadError> {
        self.attempt(slice.first_offset, |snapshot| {
            if snapshot.generation != slice.generation {
                return Err(Interrupted::Done(ReadError::Truncated));
            }
            let mut check = StreamCheck::new(slice.first_offset.get());
            let (mut buffer, mut found) = (vec![0; CHECK_CHUNK.min(slice.len)], Vec::new());
            let mut at = 0;
            while at < slice.len && found.is_empty() {
                let read = slice.read_at(at, &mut buffer);
                let read = read.map_err(|error| slice.failed(error))?;
                check.push(buffer.get(..read).unwrap_or_default(), &mut found);
                at += read;
            }
            // Inside a segment, `locate` has already compared the last batch with the next one.
            let segment = snapshot.segment_in(slice.segment, &slice.file);
            if let Some(end) = segment.map(|segment| segment.end())
                && slice.position + slice.len as u64 >= end.position
            {
                check.end_at(end.offset.get(), &mut found);
            }
            let Some(first) = found.into_iter().next() else {
                return Ok(slice.clone());
            };
            let bad = Bad {
                segment: slice.segment,
                offset: Offset::saturating(first.offset),
                position: slice.position + first.position,
                error: first.error.into(),
            };
            let sound = usize::try_from(first.position).unwrap_or(usize::MAX);
            if sound == 0 {
                return Err(Interrupted::Bad(bad));
            }
            self.note_damage(snapshot, &bad);
            Ok(LogSlice {
                len: sound,
                next_offset: bad.offset,
                ..slice.clone()
            })
        })
    }
}

impl LogScrub {
    /// Reads and checks as much as `buffer` holds, and says how much that was; `None` at the end, or
    /// where the log is damaged: [`damage`](Self::damage) tells.
    ///
    /// # Errors
    /// A file cannot be opened, or not be read for another reason than the disk.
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
            let room = buffer.len().min(left);
            let (position, offset) = (open.position, open.check.next_offset());
            let read = read_full_at(&*open.file, &mut buffer[..room], position);
            match read {
                Ok(read) if read == room => {
                    open.position += read as u64;
                    self.check(&buffer[..read]);
                    return Ok(Some(read));
                }
                Ok(_) => self.note(position, offset, &"the file ends too early"),
                // One bad sector costs one replica, not the whole directory.
                Err(error) if is_unreadable(&error) => self.note(position, offset, &error),
                Err(error) => return Err(error),
            }
            return Ok(None);
        }
    }

    /// What ended the walk, even if the log has been filled again since.
    #[must_use]
    pub fn damage(&self) -> Option<Damage> {
        self.damage
    }

    fn check(&mut self, bytes: &[u8]) {
        let Some(open) = &mut self.open else { return };
        let mut found = Vec::new();
        let goes_on = open.check.push(bytes, &mut found);
        if open.position == open.end {
            open.check.finish(&mut found);
            open.check.end_at(open.next_offset.get(), &mut found);
        }
        // What is deleted may be damaged, as long as it does not hide what is not.
        let start = self.reader.log_start_offset();
        let matters = |bad: &&BadBatch| !goes_on || self.goes_beyond(bad, start);
        if let Some(bad) = found.iter().find(matters) {
            self.note(bad.position, bad.offset.max(start.get()), &bad.error);
        }
    }

    /// Whether a batch has records at `start` or behind: that is, whether the next one begins behind.
    /// Where its own head says that it ends need not be true.
    fn goes_beyond(&self, bad: &BadBatch, start: Offset) -> bool {
        let Some(open) = self.open.as_ref().filter(|_| bad.offset < start.get()) else {
            return true;
        };
        let mut heads = HeadScan::new(&*open.file, bad.position, open.end, LOOKUP_CHUNK);
        match (heads.next(), heads.next()) {
            (Ok(Some(_)), Ok(Some(next))) => next.header.first_offset() > start,
            (Ok(Some(_)), Ok(None)) => open.next_offset > start,
            _ => true,
        }
    }

    fn note(&mut self, position: u64, offset: i64, error: &dyn fmt::Display) {
        let Some(open) = &self.open else { return };
        // Files of a log that was cut meanwhile hold other bytes.
        if self.reader.generation() == self.snapshot.generation {
            let offset = Offset::saturating(offset);
            self.reader
                .note(&self.snapshot, open.base_offset, offset, position, error);
            self.damage = self.reader.damage();
        }
    }

    /// Opens the next segment that has anything to check; false if there is none.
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
                // Its records have expired meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            self.open = Some(OpenSegment {
                base_offset: segment.base_offset,
                file,
                check: StreamCheck::new(segment.base_offset.get()),
                position: 0,
                end,
                next_offset: segment.end().offset.min(self.flushed),
            });
            return Ok(true);
        }
        Ok(false)
    }

    /// How much of a segment is flushed, in whole batches. What is not would have to be written
    /// first, only to be read.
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
        // A head that makes no sense: the whole is read, to say what is wrong.
        last.unwrap_or(end.position)
    }
}
