//! How much of one segment is good.

use ottla_records::BatchHeader;
use ottla_types::Offset;

use super::{Candidate, Work};
use crate::error::LogError;
use crate::files::is_unreadable;
use crate::scan::{Flaw, HeadScan, SCAN_CHUNK, ScanError, check_body};

/// How far a segment's batches are good.
pub(super) struct Checked {
    pub(super) good_bytes: u64,
    pub(super) next_offset: Offset,
    pub(super) last_base_offset: Offset,
    pub(super) bad: bool,
    /// The last batch does not begin where the one before it ends. Compaction may have left such a
    /// gap; or the batch's offset has rotted, which no checksum covers. What follows tells. Until then,
    /// the end of what is certain: bytes and offset.
    doubt: Option<(u64, Offset)>,
}

impl Checked {
    /// Ends before the batch that is in doubt, if there is one.
    pub(super) fn without_doubt(mut self) -> Checked {
        if let Some((good_bytes, next_offset)) = self.doubt.take() {
            self.bad = true;
            (self.good_bytes, self.next_offset) = (good_bytes, next_offset);
        }
        self
    }
}

impl Work<'_> {
    pub(super) fn check_segment(
        &mut self,
        candidate: &Candidate,
        from: u64,
    ) -> Result<Checked, LogError> {
        let (file, size) = (&*candidate.file, candidate.size);
        let mut scan = HeadScan::new(file, from, size, SCAN_CHUNK);
        let mut buffer = Vec::new();
        let mut checked = Checked {
            good_bytes: from,
            next_offset: candidate.base_offset,
            last_base_offset: candidate.base_offset,
            bad: false,
            doubt: None,
        };
        loop {
            let found = match scan.next() {
                Ok(Some(found)) => found,
                Ok(None) => return Ok(checked),
                Err(ScanError::Bad { error, .. }) => {
                    self.unreadable |= matches!(error, Flaw::Unreadable(_));
                    checked.bad = true;
                    return Ok(checked);
                }
                Err(error) => return self.open.walked(candidate.base_offset, Err(error)),
            };
            let whole = match check_body(file, &found, &mut buffer) {
                Err(error) if is_unreadable(&error) => {
                    self.unreadable = true;
                    false
                }
                whole => {
                    let whole = whole.map_err(ScanError::Io);
                    self.open.walked(candidate.base_offset, whole)?
                }
            };
            let header = &found.header;
            if !whole || !continues(candidate.base_offset, &checked, header) {
                let certain = checked.doubt.map(|(_, offset)| offset);
                if whole && certain.is_some_and(|certain| header.first_offset() >= certain) {
                    // It follows what is certain: the one between has the wrong offset.
                    return Ok(checked.without_doubt());
                }
                checked.bad = true;
                return Ok(checked);
            }
            self.scanned_bytes += header.size_bytes() as u64;
            // Where the check begins inside a segment, an index entry has told of the first batch.
            let is_first = checked.good_bytes == from && from > 0;
            let gap = header.first_offset() > checked.next_offset && !is_first;
            checked.doubt = gap.then_some((checked.good_bytes, checked.next_offset));
            checked.good_bytes = found.end();
            checked.last_base_offset = header.first_offset();
            checked.next_offset = header.next_offset();
        }
    }
}

/// Whether a batch may follow what was checked.
fn continues(base_offset: Offset, checked: &Checked, header: &BatchHeader) -> bool {
    header.first_offset() >= checked.next_offset
        && header.last_offset().since(base_offset) <= i64::from(i32::MAX)
}
