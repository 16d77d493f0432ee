//! Decides which appends stay in the segment's in-memory tail, a write buffer, instead of being
//! written to the file at once (ADR 68).
//!
//! # Invariant
//! A batch in memory counts for no acknowledgement until the journal or a flush has made it
//! durable. Killing the process then loses no more than a power loss would.

use std::io::IoSlice;

use ottla_types::Offset;

use super::Log;
use crate::error::{DiskError, LogError};

/// Only appends up to this size are buffered in memory. Copying a larger append costs about as much
/// as writing it to the file.
const APPEND_BYTES_MAX: usize = 8 << 10;

/// The point from which appended batches may count towards a produce acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CountsWhen {
    /// As soon as they are appended, as with acks=1 or on the leader of a topic without fsync. The
    /// batches must then survive a crash of the process, so they are written to the file at once.
    #[default]
    Appended,
    /// Only once they are durable. Until then, the batches may stay in memory.
    Flushed,
}

#[derive(Debug, Default)]
pub(super) struct TailState {
    counts_when: CountsWhen,
    /// The number of consecutive appends that were eligible to stay in memory.
    small_appends: u32,
    /// Whether the last append stayed in memory. If false, the segment file has all appends.
    is_in_use: bool,
    /// The log end offset at the last call of [`Log::release_idle_tail`].
    checked_end: Offset,
}

impl Log {
    /// Sets the point from which the following appends may count towards an acknowledgement.
    #[inline]
    pub fn set_counts_when(&mut self, counts_when: CountsWhen) {
        self.tail.counts_when = counts_when;
    }

    /// Returns an offset below which all records are in a file, and would survive a crash of this
    /// process.
    #[inline]
    pub fn written_offset(&self) -> Offset {
        if self.tail.is_in_use {
            self.flushed.offset()
        } else {
            self.log_end_offset()
        }
    }

    /// Writes the batches that are still in memory to the segment file, so that
    /// [`Log::written_offset`] reaches the log end offset.
    ///
    /// # Errors
    /// Fails if the log directory has failed (guarantee `disk-failure-isolation`).
    pub fn write_unflushed(&mut self) -> Result<(), LogError> {
        if self.written_offset() < self.log_end_offset() {
            self.segments.active().write_tail()?;
            self.tail.is_in_use = false;
        }
        Ok(())
    }

    /// Frees the disk space that is reserved for the in-memory tail, if nothing was appended since
    /// the last call.
    pub(super) fn release_idle_tail(&mut self) {
        let end = self.log_end_offset();
        if std::mem::replace(&mut self.tail.checked_end, end) == end {
            self.tail.small_appends = 0;
            self.segments.active_mut().release_reservation();
        }
    }

    /// Writes batches to the active segment's file, or buffers them in its in-memory tail.
    pub(super) fn store(&mut self, batches: &mut [IoSlice<'_>]) -> Result<(), DiskError> {
        let bytes = batches.iter().map(|batch| batch.len()).sum();
        let is_small = self.tail.counts_when == CountsWhen::Flushed
            && bytes <= APPEND_BYTES_MAX
            && self.journaling.would_keep(&self.config, bytes);
        self.tail.small_appends = if is_small {
            self.tail.small_appends.saturating_add(1)
        } else {
            0
        };
        let active = self.segments.active_mut();
        if self.config.preallocate && active.end().position == 0 {
            active.allocate(self.config.segment_bytes_max());
        }
        let is_kept = self.tail.small_appends > self.journaling.config().tail_after_appends
            && active.append_to_tail(&self.config, batches, bytes);
        if !is_kept {
            active.write(batches)?;
        }
        self.tail.is_in_use = is_kept;
        Ok(())
    }
}
