//! Finds where each sealed segment ends, which shows whether records are missing after it
//! (guarantee `corruption-detected`).
//!
//! An intact segment ends exactly where the next one begins. That holds in a compacted log too,
//! because the cleaner keeps the last batch of every segment, if only as a header.

use ottla_types::Offset;

use super::{Candidate, SegmentRecovery, check_scan};
use crate::error::LogError;
use crate::files::names;
use crate::files::{Access, read_full_at};
use crate::segment::index::{OffsetEntry, TimeEntry};
use crate::segment::scan::{Corruption, HeaderScan, LOOKUP_CHUNK, ScanError};

/// An invalid batch header in a sealed segment, for example of a batch that extends beyond the end
/// of the file.
#[derive(Debug)]
pub(crate) struct BadHeader {
    pub(crate) segment: Offset,
    /// The offset after the last valid batch.
    pub(crate) offset: Offset,
    pub(crate) position: u64,
    pub(crate) error: Corruption,
}

/// The end of a sealed segment.
pub(super) struct SegmentEnd {
    /// The offset after the last batch, at most the next segment's base offset.
    pub(super) end_offset: Offset,
    /// The largest timestamp of the batches that were read.
    max_timestamp: i64,
}

impl SegmentRecovery<'_> {
    /// Completes a deletion that a power loss has partly undone: removes the segments before the
    /// last offset gap below the log start offset. Without such a gap, segments below the log start
    /// offset are kept, because they may hold producer state that no snapshot has yet.
    pub(super) fn finish_deletion(&mut self, all: &mut Vec<Candidate>) -> Result<(), LogError> {
        let start = self.plan.log_start_offset;
        let up_to_start = all.partition_point(|segment| Some(segment.base_offset) <= start);
        for next in (1..up_to_start).rev() {
            let (tail, scanned) = scan_from(&all[next - 1], 0);
            if let Err(error @ ScanError::Io(_)) = scanned {
                return check_scan(self.dir, all[next - 1].base_offset, Err(error));
            }
            if tail.end_offset < all[next].base_offset {
                for deleted in all.drain(..next) {
                    self.dir.remove_segment(deleted.base_offset)?;
                }
                break;
            }
        }
        Ok(())
    }

    /// Finds the end of a sealed segment. If the segment is intact, this reads only the last index
    /// entry and the batch headers after that entry.
    pub(super) fn read_tail(
        &mut self,
        candidate: &Candidate,
        next_base: Offset,
    ) -> Result<SegmentEnd, LogError> {
        let segment = candidate.base_offset;
        if let Some(entry) = self.last_entry(candidate, names::OFFSET_INDEX) {
            let position = u64::from(OffsetEntry::decode(entry).position);
            let (tail, scanned) = scan_from(candidate, position);
            if scanned.is_ok() && tail.end_offset == next_base {
                return Ok(tail);
            }
        }
        // The index is only a hint, so scan the whole segment before concluding that records are
        // missing.
        let (mut tail, scanned) = scan_from(candidate, 0);
        if let Err(ScanError::Bad { position, error }) = scanned {
            if Some(next_base) > self.plan.log_start_offset {
                self.findings.bad_header.get_or_insert(BadHeader {
                    segment,
                    offset: tail.end_offset.min(Offset::saturating(next_base.get() - 1)),
                    position,
                    error,
                });
            }
            // Treat the segment as complete: the batches after the invalid header may be intact,
            // and reachable only through the existing indexes.
            return Ok(SegmentEnd {
                end_offset: next_base,
                max_timestamp: i64::MIN,
            });
        }
        check_scan(self.dir, segment, scanned)?;
        tail.end_offset = tail.end_offset.min(next_base);
        Ok(tail)
    }

    /// Returns whether the time index lacks the segment's newest timestamp. Retention would then
    /// consider the segment older than it is.
    pub(super) fn has_short_time_index(&self, candidate: &Candidate, tail: &SegmentEnd) -> bool {
        let last = self.last_entry(candidate, names::TIME_INDEX);
        last.is_some_and(|entry| TimeEntry::decode(entry).timestamp < tail.max_timestamp)
    }

    fn last_entry<const N: usize>(&self, candidate: &Candidate, suffix: &str) -> Option<[u8; N]> {
        let path = self.dir.segment_path(candidate.base_offset, suffix);
        let index = self.dir.state().files.open(&path, Access::Read).ok()?;
        let last = index.size().ok()?.checked_sub(N as u64)?;
        let mut entry = [0; N];
        read_full_at(&*index, &mut entry, last).ok()?;
        Some(entry)
    }
}

/// Reads the batch headers from byte `position` to the end of the file or the first error.
fn scan_from(candidate: &Candidate, position: u64) -> (SegmentEnd, Result<(), ScanError>) {
    let mut scan = HeaderScan::new(&*candidate.file, position, candidate.size, LOOKUP_CHUNK);
    let mut tail = SegmentEnd {
        end_offset: candidate.base_offset,
        max_timestamp: i64::MIN,
    };
    loop {
        match scan.next() {
            Ok(Some(found)) if found.header.first_offset() < tail.end_offset => {
                return (tail, Err(found.misplaced()));
            }
            Ok(Some(found)) => {
                tail.end_offset = found.header.next_offset();
                tail.max_timestamp = tail.max_timestamp.max(found.header.max_timestamp);
            }
            ended => return (tail, ended.map(drop)),
        }
    }
}
