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
            .map_or(Offset::ZERO, |segment| segment.base_offset)
    }

    /// Returns the size of the batches from the one that contains `offset` on. May read the disk.
    ///
    /// # Errors
    /// Fails if the segment that contains `offset` is corrupt or cannot be read, or truncations
    /// kept invalidating the read.
    pub fn bytes_from(&self, offset: Offset) -> Result<u64, ReadError> {
        self.with_retries(offset, |snapshot| {
            let later = &snapshot.segments[snapshot.index_of(offset)..];
            let first = later[0].find(offset)?;
            let skipped = first.map_or(later[0].size_bytes(), |batch| batch.position);
            Ok(later
                .iter()
                .map(|segment| segment.size_bytes())
                .sum::<u64>()
                .saturating_sub(skipped))
        })
    }
}
