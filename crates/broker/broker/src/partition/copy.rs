//! Appends batches that another log has already stamped with offsets and leader epochs.

use std::slice;

use bytes::Bytes;

use ottla_records::BatchHeader;
use ottla_storage::{AppendError, CleanerMarks};
use ottla_types::{Offset, WallClockMs};

use super::log::LocalLog;
use crate::{api::CopyError, disk::Writer};

/// Whole batches from another log.
pub(super) struct Copied<'a> {
    pub(super) batches: &'a [Bytes],
    /// The offset of the first record. It is below the log start offset if that is inside a batch.
    pub(super) base_offset: Offset,
    /// The compaction offsets of the source log, if this log must record them to accept offset
    /// gaps.
    pub(super) cleaner_marks: Option<CleanerMarks>,
    /// The kind of writer, which determines how much disk space must stay free.
    pub(super) writer: Writer,
}

impl<'a> Copied<'a> {
    /// Wraps a buffer of batches, and reads the base offset from the first batch.
    ///
    /// # Errors
    /// Fails if the buffer does not start with a batch header.
    pub(super) fn parse(batches: &'a Bytes, writer: Writer) -> Result<Copied<'a>, AppendError> {
        let header = BatchHeader::parse(batches).map_err(AppendError::Corrupt)?;
        Ok(Copied {
            batches: slice::from_ref(batches),
            base_offset: header.first_offset(),
            cleaner_marks: None,
            writer,
        })
    }

    /// Appends the batches as they are to an open log that starts at `log_start_offset`.
    ///
    /// # Errors
    /// [`CopyError::Append`] can leave some of the batches in the log. No other error does.
    pub(super) fn append_to(
        &self,
        local: &mut LocalLog,
        log_start_offset: Offset,
        now: WallClockMs,
    ) -> Result<(), CopyError> {
        // A batch that starts below the log start offset replaces the first segment. If the disk
        // was too full for a log start file, that segment's name is the only durable record of an
        // acknowledged DeleteRecords. So checkpoint the log start offset first.
        if self.base_offset < log_start_offset {
            if local.disk().space.stalled() {
                return Err(CopyError::DiskStalled);
            }
            let written = local.disk().log_dir.write_log_starts();
            written.map_err(|error| CopyError::Checkpoint(error.into()))?;
        }
        let log = local.get_mut().ok_or(CopyError::Offline)?;
        if let Some(marks) = self.cleaner_marks
            && !log.continue_from(marks).map_err(AppendError::from)?
        {
            return Err(CopyError::MissedTombstones);
        }
        if !self.batches.is_empty() {
            log.append_as_follower(self.batches, now)?;
        }
        let bytes = self.batches.iter().map(Bytes::len).sum();
        local.disk().space.on_appended(bytes);
        Ok(())
    }
}

/// Returns the compaction offsets for a source log of which we only know that compaction may have
/// removed records below `touched`.
pub(super) fn touched_below(touched: Offset) -> CleanerMarks {
    CleanerMarks {
        touched,
        ..CleanerMarks::default()
    }
}
