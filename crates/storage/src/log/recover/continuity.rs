//! Finds where each sealed segment ends, which shows whether records are missing after it (S-24).
//!
//! An intact segment ends exactly where the next one begins. That holds in a compacted log too,
//! because the cleaner keeps the last batch of every segment, if only as a header.

use ottla_types::Offset;

use super::{Candidate, SegmentRecovery};
use crate::error::LogError;
use crate::files::{Access, read_full_at};
use crate::index::{OFFSET_ENTRY, OffsetEntry};
use crate::names;
use crate::scan::{Corruption, HeaderScan, LOOKUP_CHUNK, ScanError};

/// An invalid batch header in a sealed segment, such as that of a batch which the file cuts short.
#[derive(Debug)]
pub(in crate::log) struct BadHeader {
    pub(in crate::log) segment: Offset,
    /// The offset after the last valid batch.
    pub(in crate::log) offset: Offset,
    pub(in crate::log) position: u64,
    pub(in crate::log) error: Corruption,
}

impl SegmentRecovery<'_> {
    /// Returns the offset after the segment's last batch, at most `next_base`. For an intact segment
    /// it reads one index entry and the batch headers after that entry.
    pub(super) fn sealed_end(
        &mut self,
        candidate: &Candidate,
        next_base: Offset,
    ) -> Result<Offset, LogError> {
        let segment = candidate.base_offset;
        let indexed = self.last_indexed_position(candidate).unwrap_or(0);
        let mut end = segment;
        if indexed > 0 && scan_to_end(candidate, indexed, &mut end).is_ok() && end == next_base {
            return Ok(end);
        }
        // The index is only a hint (S-3).
        end = segment;
        match scan_to_end(candidate, 0, &mut end) {
            Err(ScanError::Bad { position, error }) => {
                if Some(next_base) > self.open.marks.log_start_offset {
                    self.bad_header.get_or_insert(BadHeader {
                        segment,
                        offset: end.min(Offset::saturating(next_base.get() - 1)),
                        position,
                        error,
                    });
                }
                // The batches after it may be intact, and reachable through the index.
                Ok(next_base)
            }
            scanned => self
                .open
                .check_scan(segment, scanned.map(|()| end.min(next_base))),
        }
    }

    fn last_indexed_position(&self, candidate: &Candidate) -> Option<u64> {
        let path = self.open.path(candidate.base_offset, names::OFFSET_INDEX);
        let index = self.open.state.files.open(&path, Access::Read).ok()?;
        let last = index.size().ok()?.checked_sub(OFFSET_ENTRY as u64)?;
        let mut entry = [0; OFFSET_ENTRY];
        read_full_at(&*index, &mut entry, last).ok()?;
        Some(u64::from(OffsetEntry::decode(entry).position))
    }
}

/// Advances `end` over the batches from byte `position` on.
fn scan_to_end(candidate: &Candidate, position: u64, end: &mut Offset) -> Result<(), ScanError> {
    let mut scan = HeaderScan::new(&*candidate.file, position, candidate.size, LOOKUP_CHUNK);
    while let Some(found) = scan.next()? {
        if found.header.first_offset() < *end {
            return Err(found.misplaced());
        }
        *end = found.header.next_offset();
    }
    Ok(())
}
