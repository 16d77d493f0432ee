//! Finds a batch whose base offset has changed although it overlaps no neighbour
//! (docs/internals/storage.md#second-sources).
//!
//! No CRC covers a base offset, and next to a compaction gap a batch has room to move. So the offset
//! index has an entry for each batch next to a gap. If the two disagree and both fit between the
//! neighbours, either may be wrong, and the batch counts as corrupt. An entry that does not fit is
//! itself corrupt, which is harmless.

use ottla_records::BatchHeader;
use ottla_types::Offset;

use crate::files::File;
use crate::segment::index::OffsetEntry;
use crate::segment::scan::{HeaderScan, LOOKUP_CHUNK, LocatedBatch, SCAN_CHUNK, ScanError};

/// A batch that may have been stored with other offsets.
#[derive(Clone, Copy, Debug)]
pub struct MisplacedBatch {
    pub found: LocatedBatch,
    /// Its header at the offsets that the index gives.
    pub indexed: BatchHeader,
    /// The offset after the batch before it.
    pub previous_end: Offset,
}

/// A segment file, up to where its batches are to be compared with index entries.
#[derive(Clone, Copy)]
pub(crate) struct IndexedFile<'a> {
    pub(crate) file: &'a dyn File,
    pub(crate) base_offset: Offset,
    pub(crate) size: u64,
    /// Without it, the last batch is not compared.
    pub(crate) end_offset: Option<Offset>,
}

impl IndexedFile<'_> {
    /// Returns the batches from byte `start` on that `entries`, which are in order, place elsewhere.
    /// The earlier batches end at `previous_end`. An invalid header ends the search, because other
    /// checks report it.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub(crate) fn misplaced_batches(
        self,
        start: u64,
        mut previous_end: Offset,
        mut entries: &[OffsetEntry],
    ) -> std::io::Result<Vec<MisplacedBatch>> {
        let distance = entries.last().map_or(0, |last| u64::from(last.position));
        let chunk = match distance.saturating_sub(start) > LOOKUP_CHUNK as u64 {
            true => SCAN_CHUNK,
            false => LOOKUP_CHUNK,
        };
        let mut scan = HeaderScan::new(self.file, start, self.size, chunk);
        let mut next_valid = || match scan.next() {
            Err(ScanError::Io(error)) => Err(error),
            next => Ok(next.unwrap_or(None)),
        };
        let mut misplaced = Vec::new();
        let mut next = next_valid()?;
        while let Some(found) = next.filter(|_| !entries.is_empty()) {
            next = next_valid()?;
            let next_start = match next {
                Some(next) => Some(next.header.first_offset()),
                None => self.end_offset.filter(|_| found.end() == self.size),
            };
            let passed =
                entries.partition_point(|entry| u64::from(entry.position) <= found.position);
            let entry = entries[..passed].last();
            entries = &entries[passed..];
            let indexed = entry
                .filter(|entry| u64::from(entry.position) == found.position)
                .map(|entry| self.moved_to(&found.header, *entry))
                .filter(|indexed| {
                    indexed.base_offset != found.header.base_offset
                        && indexed.base_offset >= previous_end.get()
                        && Some(indexed.next_offset()) <= next_start
                });
            misplaced.extend(indexed.map(|indexed| MisplacedBatch {
                found,
                indexed,
                previous_end,
            }));
            previous_end = found.header.next_offset();
        }
        Ok(misplaced)
    }

    fn moved_to(self, header: &BatchHeader, entry: OffsetEntry) -> BatchHeader {
        let last_offset = entry.last_offset(self.base_offset);
        BatchHeader {
            base_offset: last_offset.get() - i64::from(header.last_offset_delta),
            ..*header
        }
    }
}
