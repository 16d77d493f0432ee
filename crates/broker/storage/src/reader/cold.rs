//! Reads of records that are not in the page cache (docs/internals/storage.md#slow-work).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::Advice;

use ottla_types::Offset;

use super::{LogReader, LogSlice};
use crate::error::ReadError;
use crate::segment::Segment;

/// The bytes that are requested from the disk together: enough to be worth a seek.
const STEP_BYTES: usize = 1 << 20;
/// The size of one `POSIX_FADV_WILLNEED` request. Linux limits each request to a device-specific
/// size, which is usually at least this large.
const ADVICE_BYTES: usize = 128 << 10;

impl LogReader {
    /// Predicts [`LogSlice::is_newest`] for a read at `offset`, without I/O.
    pub fn is_newest(&self, offset: Offset) -> bool {
        let snapshot = self.shared.snapshot.load();
        snapshot
            .segments
            .last()
            .is_some_and(|active| is_past_evictions(active, offset))
    }

    /// Records that a read at `offset` has missed the page cache.
    pub fn on_cache_miss(&self, offset: Offset) {
        if let Some(active) = self.shared.snapshot.load().segments.last()
            && is_past_evictions(active, offset)
        {
            active
                .evicted_end
                .fetch_max(active.size_bytes(), Ordering::Release);
        }
    }

    /// Loads the batches in `offsets` into the page cache in steps, and verifies them like
    /// [`LogReader::checked`]. After each step, `goes_on` gets the step's size and returns whether
    /// to continue. Returns the part that was loaded. About `read_ahead_bytes` may stay in the
    /// cache for the next read.
    ///
    /// # Errors
    /// The same as [`LogReader::read`].
    pub fn load(
        &self,
        offsets: Range<Offset>,
        read_ahead_bytes: usize,
        mut goes_on: impl FnMut(usize) -> bool,
    ) -> Result<LogSlice, ReadError> {
        let mut loaded = self.load_step(offsets.start, offsets.end, read_ahead_bytes)?;
        let mut step_bytes = loaded.len;
        // If a later step fails, return what is loaded so far. The next read reports the error.
        while goes_on(step_bytes)
            && loaded.next_offset < offsets.end
            && let Ok(step) = self.load_step(loaded.next_offset, offsets.end, read_ahead_bytes)
            && step.continues(&loaded)
        {
            step_bytes = step.len;
            loaded.len += step.len;
            loaded.next_offset = step.next_offset;
        }
        Ok(loaded)
    }

    fn load_step(
        &self,
        offset: Offset,
        upper: Offset,
        read_ahead_bytes: usize,
    ) -> Result<LogSlice, ReadError> {
        let step = self.locate(offset, upper, STEP_BYTES, true)?;
        let end = step.position + step.len.max(read_ahead_bytes) as u64;
        if read_ahead_bytes > STEP_BYTES {
            // On Linux, `Sequential` doubles the read-ahead, which keeps the disk busy between two
            // fetches.
            step.file.advise(step.position..end, Advice::Sequential);
        } else {
            // Request only the needed pages instead of using the kernel's read-ahead. With many
            // partitions and little memory, read-ahead pages would be evicted before they are
            // fetched.
            for start in (step.position..end).step_by(ADVICE_BYTES) {
                step.file.advise(start..end, Advice::WillNeed);
            }
        }
        self.checked(&step)
    }
}

impl LogSlice {
    /// Returns whether this slice directly follows `earlier` in the same file. False if a
    /// truncation or a compaction happened between the two reads.
    fn continues(&self, earlier: &LogSlice) -> bool {
        !self.is_empty()
            && Arc::ptr_eq(&self.file, &earlier.file)
            && self.generation == earlier.generation
            && self.position == earlier.position + earlier.len as u64
    }
}

fn is_past_evictions(active: &Segment, offset: Offset) -> bool {
    if offset < active.base_offset {
        return false;
    }
    let evicted_end = active.evicted_end.load(Ordering::Acquire);
    if evicted_end == 0 {
        return true;
    }
    let relative = offset.since(active.base_offset);
    let entry = active
        .indexes
        .last_offset_where(|entry| i64::from(entry.relative) <= relative);
    matches!(entry, Ok(Some(entry)) if u64::from(entry.position) >= evicted_end)
}
