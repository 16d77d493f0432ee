//! Shares a log's compaction progress with its readers and the cleaner.

use std::sync::{Arc, atomic::Ordering};

use ottla_types::Offset;

use super::{LogReader, Shared};
use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::error::DiskError;
use crate::files::names;
use crate::segment::list::SegmentList;

impl LogReader {
    /// Returns how far the log is compacted. The `purged` and `touched` offsets account for every
    /// gap that an earlier read may have seen.
    pub fn cleaner_marks(&self) -> CleanerMarks {
        self.shared.cleaner.load().marks
    }
}

impl Shared {
    /// Changes the checkpoint durably, then publishes it. The caller holds the lock of
    /// [`crate::derived::DerivedFiles::while_current`].
    pub(crate) fn update_cleaner_checkpoint(
        &self,
        change: impl FnOnce(&mut CleanerCheckpoint),
    ) -> Result<(), DiskError> {
        let before = **self.cleaner.load();
        let mut after = before;
        change(&mut after);
        if after != before {
            let file = after.encode();
            self.state
                .replace_file(&self.dir.join(names::CLEANER_MARKS), &file)?;
            self.state.sync_dir(&self.dir)?;
            self.cleaner.store(Arc::new(after));
        }
        // Also for unchanged marks, because a crash or a full disk can end an earlier call here.
        if !self.has_cleaner_marks() {
            self.are_marks_listed.store(false, Ordering::Relaxed);
        } else if !self.are_marks_listed.load(Ordering::Relaxed) && self.list_cleaner_marks()? {
            self.state.sync_dir(&self.dir)?;
            self.are_marks_listed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Assumes the marks of a lost file, for a log whose batches show more compaction than its marks.
    /// The caller holds the same lock as for [`Shared::update_cleaner_checkpoint`].
    pub(crate) fn assume_cleaner_marks(&self) -> Result<(), DiskError> {
        let end = self.snapshot.load().log_end_offset();
        self.update_cleaner_checkpoint(|CleanerCheckpoint { marks, .. }| {
            marks.purged = marks.purged.max(end);
            marks.touched = marks.touched.max(end);
        })?;
        tracing::warn!(dir = %self.dir.display(), below = %end,
            "the log is compacted further than cleaner-marks says, so tombstones may have been removed");
        Ok(())
    }

    /// Notes in the segment list that the log has compaction marks, so that a start notices if their
    /// file is gone (docs/internals/storage.md#second-sources). Returns whether the list now says
    /// so. The caller syncs the directory.
    pub(crate) fn list_cleaner_marks(&self) -> Result<bool, DiskError> {
        if !self.has_cleaner_marks() {
            return Ok(false);
        }
        let mut list = SegmentList::read(&*self.state.files, &self.dir).unwrap_or_default();
        if !std::mem::replace(&mut list.has_cleaner_marks, true) {
            self.state
                .replace_file(&self.dir.join(names::SEGMENT_LIST), &list.encode())?;
        }
        Ok(true)
    }

    pub(crate) fn has_cleaner_marks(&self) -> bool {
        self.cleaner.load().marks.touched > Offset::ZERO
    }
}
