//! Checks the batches of a slice before they are served (guarantee `corruption-detected`).
//!
//! A batch's CRC leaves out its base offset and its leader epoch. A wrong base offset overlaps a
//! neighbour's offsets, so a batch is valid only once it has been compared with the next, and where
//! compaction has left gaps, with the index. The epoch is compared with the log's leader epoch cache.

use std::io;

use ottla_records::{BadBatch, StreamCheck};
use ottla_types::Offset;

use super::{AttemptError, CorruptBatch, LogReader, LogSlice, Shared, Snapshot};
use crate::segment::Segment;
use crate::segment::index::OffsetEntry;
use crate::segment::scan::{Corruption, ScanError};

/// Checks consecutive bytes of a segment. Positions count from the first of them.
#[derive(Debug)]
pub(super) struct BatchCheck {
    pub(super) stream: StreamCheck,
    base_offset: Offset,
    /// The position of the first byte in the segment.
    start: u64,
    /// The batches that may be next to a gap, and have not been compared with the index.
    unconfirmed: Vec<OffsetEntry>,
    /// The offset after the batches that have been compared.
    confirmed_end: Offset,
}

impl BatchCheck {
    pub(super) fn new(base_offset: Offset, start: u64) -> BatchCheck {
        BatchCheck {
            // The first offset is only what the first batch claims.
            stream: StreamCheck::new(base_offset.get()),
            base_offset,
            start,
            unconfirmed: Vec::new(),
            confirmed_end: base_offset,
        }
    }

    /// Like [`StreamCheck::push`].
    pub(super) fn push(&mut self, log: &Shared, bytes: &[u8], found: &mut Vec<BadBatch>) -> bool {
        let epochs = log.epochs.load();
        let touched = log.cleaner.load().marks.touched;
        self.stream
            .push_checking_epochs(bytes, found, |position, header| {
                if header.first_offset() < touched {
                    let position = self.start + position;
                    let entry = OffsetEntry::of(self.base_offset, position, header.last_offset());
                    self.unconfirmed.extend(entry);
                }
                epochs.confirms(header)
            })
    }

    /// Compares the batches since the last call with the segment's index, and returns the first that
    /// is misplaced.
    pub(super) fn find_misplaced(&mut self, segment: &Segment) -> io::Result<Option<BadBatch>> {
        let batches = std::mem::take(&mut self.unconfirmed);
        let (position, error) = match segment.confirm_offsets(&batches) {
            Ok(()) => (u64::MAX, None),
            Err(
                ScanError::Io(error)
                | ScanError::Bad {
                    error: Corruption::Unreadable(error),
                    ..
                },
            ) => return Err(error),
            Err(ScanError::Bad {
                position,
                error: Corruption::Batch(error),
            }) => (position, Some(error)),
        };
        if let Some(last) = batches
            .iter()
            .rfind(|batch| u64::from(batch.position) < position)
        {
            self.confirmed_end = last.last_offset(self.base_offset).next();
        }
        Ok(error.map(|error| BadBatch {
            position: position - self.start,
            offset: self.confirmed_end.get(),
            error,
        }))
    }
}

pub(super) struct SliceCheck<'a> {
    reader: &'a LogReader,
    slice: &'a LogSlice,
    batches: BatchCheck,
    found: Vec<BadBatch>,
}

impl<'a> SliceCheck<'a> {
    pub(super) fn new(reader: &'a LogReader, slice: &'a LogSlice) -> SliceCheck<'a> {
        SliceCheck {
            reader,
            slice,
            batches: BatchCheck::new(slice.segment, slice.position),
            found: Vec::new(),
        }
    }

    /// Checks the next bytes of the slice. Returns false once it has found a corrupt batch.
    pub(super) fn push(&mut self, bytes: &[u8]) -> bool {
        self.batches
            .push(&self.reader.shared, bytes, &mut self.found);
        self.found.is_empty()
    }

    /// Returns the part of the slice before its first corrupt batch, and records that batch.
    ///
    /// # Errors
    /// Fails if the slice begins with a corrupt batch.
    pub(super) fn valid_prefix(mut self, snapshot: &Snapshot) -> Result<LogSlice, AttemptError> {
        let slice = self.slice;
        // Where the slice ends inside its segment, `locate` has compared its last batch with the next.
        self.batches
            .stream
            .end_at(slice.next_offset.get(), &mut self.found);
        self.batches.stream.finish(&mut self.found);
        // A compaction that has replaced the segment since has checked it.
        if !self.batches.unconfirmed.is_empty()
            && let Some(segment) = snapshot.segment_in(slice.segment, &slice.file)
        {
            self.found.extend(self.batches.find_misplaced(segment)?);
        }
        let Some(first) = self.found.into_iter().min_by_key(|bad| bad.position) else {
            return Ok(slice.clone());
        };
        let len = usize::try_from(first.position).unwrap_or(usize::MAX);
        let bad = CorruptBatch {
            segment: slice.segment,
            offset: match len {
                0 => slice.first_offset.max(self.reader.log_start_offset()),
                _ => Offset::saturating(first.offset),
            },
            position: slice.position + first.position,
            error: first.error.into(),
        };
        if len == 0 {
            return Err(AttemptError::Corrupt(bad));
        }
        self.reader.record_corrupt_batch(snapshot, &bad);
        Ok(LogSlice {
            len,
            next_offset: bad.offset,
            ..slice.clone()
        })
    }
}
