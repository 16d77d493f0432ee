//! Finds the valid prefix of one segment.

use ottla_records::BatchHeader;
use ottla_types::Offset;

use super::{Candidate, SegmentRecovery, check_scan};
use crate::error::LogError;
use crate::files::is_unreadable;
use crate::segment::scan::{Corruption, HeaderScan, SCAN_CHUNK, ScanError, check_body};
use crate::start::judge::Flaw;

/// The valid prefix of a segment.
pub(super) struct Checked {
    pub(super) good_bytes: u64,
    pub(super) next_offset: Offset,
    pub(super) last_base_offset: Offset,
    pub(super) bad: bool,
    /// The position and next offset before the last batch, if an offset gap precedes that batch.
    /// The gap comes from compaction or from a corrupt base offset, which the CRC does not cover;
    /// the following data shows which.
    before_gap: Option<(u64, Offset)>,
}

impl Checked {
    /// Treats a last batch that follows an offset gap as corrupt, and ends the valid prefix before
    /// it.
    pub(super) fn exclude_unverified_batch(mut self) -> Checked {
        if let Some((good_bytes, next_offset)) = self.before_gap.take() {
            self.bad = true;
            self.good_bytes = good_bytes;
            self.next_offset = next_offset;
        }
        self
    }
}

impl SegmentRecovery<'_> {
    pub(super) fn check_segment(
        &mut self,
        candidate: &Candidate,
        from: u64,
    ) -> Result<Checked, LogError> {
        let file = &*candidate.file;
        let size = candidate.size;
        let mut scan = HeaderScan::new(file, from, size, SCAN_CHUNK);
        let mut buffer = Vec::new();
        let mut checked = Checked {
            good_bytes: from,
            next_offset: candidate.base_offset,
            last_base_offset: candidate.base_offset,
            bad: false,
            before_gap: None,
        };
        loop {
            let found = match scan.next() {
                Ok(Some(found)) => found,
                Ok(None) => return Ok(checked),
                Err(ScanError::Bad { error, .. }) => {
                    if let Corruption::Unreadable(_) = error {
                        self.flaw = Flaw::Unreadable;
                    }
                    checked.bad = true;
                    return Ok(checked);
                }
                Err(error) => return check_scan(self.dir, candidate.base_offset, Err(error)),
            };
            let crc_matches = match check_body(file, &found, &mut buffer) {
                Err(error) if is_unreadable(&error) => {
                    self.flaw = Flaw::Unreadable;
                    false
                }
                crc_matches => {
                    let crc_matches = crc_matches.map_err(ScanError::Io);
                    check_scan(self.dir, candidate.base_offset, crc_matches)?
                }
            };
            let header = &found.header;
            if !crc_matches || !continues(candidate.base_offset, &checked, header) {
                let verified_end = checked.before_gap.map(|(_, offset)| offset);
                if crc_matches
                    && verified_end
                        .is_some_and(|verified_end| header.first_offset() >= verified_end)
                {
                    // This intact batch fits right after the verified offsets, so the gap was not
                    // real: the previous batch's base offset is corrupt.
                    return Ok(checked.exclude_unverified_batch());
                }
                checked.bad = true;
                return Ok(checked);
            }
            self.findings.scanned_bytes += header.size_bytes() as u64;
            // When the scan starts mid-segment, the index has already confirmed the first batch's
            // offset.
            let is_first = checked.good_bytes == from && from > 0;
            let gap = header.first_offset() > checked.next_offset && !is_first;
            checked.before_gap = gap.then_some((checked.good_bytes, checked.next_offset));
            checked.good_bytes = found.end();
            checked.last_base_offset = header.first_offset();
            checked.next_offset = header.next_offset();
        }
    }
}

/// Returns whether a batch's offsets follow the verified prefix and fit in the segment's index.
fn continues(base_offset: Offset, checked: &Checked, header: &BatchHeader) -> bool {
    header.first_offset() >= checked.next_offset
        && header.last_offset().since(base_offset) <= i64::from(i32::MAX)
}
