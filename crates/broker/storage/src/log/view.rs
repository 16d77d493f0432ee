//! Reads a log's segments on behalf of its writer, and records the corruption that it meets
//! (guarantee `corruption-detected`).

use std::sync::Arc;

use ottla_types::{LeaderEpoch, Offset};

use super::segments::Segments;
use crate::cleaner_marks::CleanerMarks;
use crate::error::LogError;
use crate::partition_dir::PartitionDir;
use crate::reader::{LogReader, Shared};
use crate::segment::Segment;
use crate::segment::scan::{HeaderScan, LocatedBatch, SCAN_CHUNK, ScanError};

/// Read access to a log as its writer knows it, which may be ahead of what a [`LogReader`] sees.
#[derive(Clone, Copy)]
pub(super) struct LogView<'a> {
    pub(super) dir: &'a PartitionDir,
    pub(super) segments: &'a Segments,
    pub(super) start_offset: Offset,
    pub(super) shared: &'a Arc<Shared>,
}

impl LogView<'_> {
    #[inline]
    pub(super) fn end_offset(&self) -> Offset {
        self.segments.end_offset()
    }

    pub(super) fn cleaner_marks(&self) -> CleanerMarks {
        self.shared.cleaner.load().marks
    }

    /// Calls `visit` for every batch from offset `from` on. Its last argument is the start offset
    /// of the batch, or of the compaction gap before it. A corrupt batch whose header can be parsed
    /// is recorded as damage, and is visited too: a sole replica then keeps its other records.
    pub(super) fn for_each_batch(
        &self,
        from: Offset,
        mut visit: impl FnMut(&Segment, &LocatedBatch, Offset) -> Result<(), ScanError>,
    ) -> Result<(), LogError> {
        for segment in self.segments.iter() {
            let end = segment.end();
            if end.offset <= from || end.position == 0 {
                continue;
            }
            let mut at = from.max(segment.base_offset);
            let first = self.check_scan(segment.find(from), segment, at)?;
            let Some(first) = first else { continue };
            let mut scan =
                HeaderScan::new(&*segment.file, first.position, end.position, SCAN_CHUNK);
            while let Some(found) = self.check_scan(scan.next(), segment, at)? {
                match self.check_scan(scan.verify(&found, end.offset), segment, at) {
                    Ok(()) | Err(LogError::Corrupt { .. }) => {}
                    Err(error) => return Err(error),
                }
                let result = visit(segment, &found, at.min(found.header.first_offset()));
                self.check_scan(result, segment, found.header.first_offset())?;
                at = found.header.next_offset();
            }
        }
        Ok(())
    }

    /// Returns the leader epoch of the batch that contains `offset`.
    pub(super) fn batch_epoch(&self, offset: Offset) -> Result<Option<LeaderEpoch>, LogError> {
        for segment in self.segments.iter() {
            if segment.end().offset > offset
                && let Some(found) = self.check_scan(segment.find(offset), segment, offset)?
            {
                return Ok(found.header.leader_epoch());
            }
        }
        Ok(None)
    }

    /// Returns whether a lookup of `offset` may find the wrong batch because of a corrupt base
    /// offset. No checksum covers the base offset, and in a compacted log a value that is too high
    /// shows only as an overlap with the next batch.
    pub(super) fn may_be_shifted(&self, offset: Offset) -> bool {
        let overlaps_next = || {
            let segment = self
                .segments
                .iter()
                .find(|segment| segment.end().offset > offset)?;
            let found = segment.find(offset).ok()??;
            let mut scan = HeaderScan::new(
                &*segment.file,
                found.position,
                segment.end().position,
                SCAN_CHUNK,
            );
            scan.next().ok()?;
            Some(scan.next().ok()??.header.first_offset() < found.header.next_offset())
        };
        offset < self.cleaner_marks().touched && overlaps_next() == Some(true)
    }

    /// Returns the largest timestamp of segment `at`. Falls back to the file's modification time if
    /// the records have no timestamps or are corrupt (guarantee `crash-recovery`).
    pub(super) fn newest_timestamp(&self, at: usize) -> Result<i64, LogError> {
        let state = self.dir.state();
        let dir = self.dir.path();
        let known = match self.segments.sealed().get(at) {
            Some(segment) => match segment.max_timestamp() {
                Ok(timestamp) => Some(timestamp),
                Err(ScanError::Io(error)) => {
                    return Ok(state.check_read("read", dir, Err(error))?);
                }
                Err(ScanError::Bad { .. }) => None,
            },
            None => self.segments.active().newest_timestamp(),
        };
        match known.filter(|timestamp| *timestamp >= 0) {
            Some(timestamp) => Ok(timestamp),
            None => self.modified_ms(at),
        }
    }

    /// Returns when the file of segment `at` was last written.
    pub(super) fn modified_ms(&self, at: usize) -> Result<i64, LogError> {
        Ok(self.dir.state().check_read(
            "stat",
            self.dir.path(),
            self.segments.get(at).file.modified_ms(),
        )?)
    }

    /// Records that the leader epoch in the batch at `offset` cannot be right.
    pub(super) fn report_bad_epoch(&self, offset: Offset) {
        let offset = offset.max(self.start_offset);
        let mut segments = self.segments.iter();
        if let Some(segment) = segments.find(|segment| segment.end().offset > offset) {
            let reader = LogReader::new(Arc::clone(self.shared));
            reader.report_damage(
                segment.base_offset,
                offset,
                0,
                &"a batch has a wrong leader epoch",
            );
        }
    }

    /// Converts the result of scanning `segment` for `offset` to a [`LogError`], and records any
    /// corruption. The replica must then be repaired, because its producer state may be incomplete
    /// (guarantee `idempotent-writes`).
    pub(super) fn check_scan<T>(
        &self,
        result: Result<T, ScanError>,
        segment: &Segment,
        offset: Offset,
    ) -> Result<T, LogError> {
        let state = self.dir.state();
        let dir = self.dir.path();
        result.map_err(|error| match error {
            ScanError::Io(error) => match state.check_read::<T>("read", dir, Err(error)) {
                Err(error) => error.into(),
                Ok(_) => LogError::Corrupt { offset },
            },
            ScanError::Bad { position, error } => {
                // A corrupt header below the log start offset also makes later batches unreachable.
                let offset = offset.max(self.start_offset);
                let base_offset = segment.base_offset;
                let reader = LogReader::new(Arc::clone(self.shared));
                reader.report_damage(base_offset, offset, position, &error);
                LogError::Corrupt { offset }
            }
        })
    }
}
