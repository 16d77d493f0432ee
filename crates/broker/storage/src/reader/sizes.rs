//! How much of a log lies beyond an offset, for deciding when to upload it.

use ottla_types::Offset;

use super::LogReader;
use crate::error::ReadError;

impl LogReader {
    /// Returns the first offset of the active segment.
    pub fn closed_offset(&self) -> Offset {
        let snapshot = self.shared.snapshot.load();
        snapshot
            .segments
            .last()
            .map_or(Offset::ZERO, |it| it.base_offset)
    }

    /// Returns the size of the batches from the one that contains `offset` on. May read the disk.
    pub fn bytes_from(&self, offset: Offset) -> Result<u64, ReadError> {
        self.with_retries(offset, |snapshot| {
            let later = &snapshot.segments[snapshot.index_of(offset)..];
            let first = later[0].find(offset)?;
            let skipped = first.map_or(later[0].size_bytes(), |it| it.position);
            Ok(later
                .iter()
                .map(|it| it.size_bytes())
                .sum::<u64>()
                .saturating_sub(skipped))
        })
    }
}
