//! Writes a log's compaction marks to `cleaner-marks`, and repeats them in the segment list
//! (docs/internals/storage.md#compaction-marks).
//!
//! # Invariants (guarantee `deleted-keys-stay-deleted`)
//! * The list's marks never exceed the file's, so a start that finds the opposite has a stale file.
//! * Both are durable before any record that they account for is removed.

use std::sync::Arc;

use ottla_types::LogGeneration;

use super::{DerivedFiles, Written};
use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::error::DiskError;
use crate::files::names;
use crate::reader::Shared;
use crate::segment::list::{ListedMarks, SegmentList};

impl DerivedFiles {
    /// Changes the marks of `log` durably, and publishes them. Returns `None` if the log has been closed,
    /// deleted, or truncated since `generation`.
    pub(crate) fn update_marks(
        &self,
        log: &Shared,
        generation: Option<LogGeneration>,
        change: impl FnOnce(&mut CleanerCheckpoint),
    ) -> Option<Result<(), DiskError>> {
        let written = &mut self.lock_if_current(generation)?;
        let before = **log.cleaner.load();
        let mut after = before;
        change(&mut after);
        let mut write = || {
            if before.marks.exceed(after.marks) {
                self.list_marks(written, before.marks.min(after.marks))?;
            }
            if after != before {
                let path = self.dir.join(names::CLEANER_MARKS);
                self.state.replace_file(&path, &after.encode())?;
                self.state.sync_dir(&self.dir)?;
                log.cleaner.store(Arc::new(after));
            }
            // Also for unchanged marks, because a full disk can end an earlier call here.
            self.list_marks(written, after.marks)
        };
        Some(write())
    }

    /// Assumes the marks of a lost file, for a log whose batches show more compaction than its marks.
    /// Returns `None` as [`DerivedFiles::update_marks`] does.
    pub(crate) fn assume_marks(
        &self,
        log: &Shared,
        generation: Option<LogGeneration>,
    ) -> Option<Result<(), DiskError>> {
        let end = log.snapshot.load().log_end_offset();
        let updated =
            self.update_marks(log, generation, |CleanerCheckpoint { marks, .. }| {
                marks.purged = marks.purged.max(end);
                marks.touched = marks.touched.max(end);
            })?;
        Some(updated.inspect(|()| {
            tracing::warn!(dir = %self.dir.display(), below = %end,
                "the log is compacted further than cleaner-marks says, so tombstones may have been removed");
        }))
    }

    fn list_marks(&self, written: &mut Written, marks: CleanerMarks) -> Result<(), DiskError> {
        let marks = ListedMarks::new(marks, self.state.level());
        if written.listed_marks.unwrap_or_default() != marks {
            let list = SegmentList::read(&*self.state.files, &self.dir).unwrap_or_default();
            self.replace_segment_list(written, &SegmentList { marks, ..list })?;
            // Until the list is durable, the next call must write it again.
            written.listed_marks = None;
            self.state.sync_dir(&self.dir)?;
            written.listed_marks = Some(marks);
        }
        Ok(())
    }
}
