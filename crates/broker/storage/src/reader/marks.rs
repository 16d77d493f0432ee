//! Shares a log's compaction progress with its readers and the cleaner.

use std::sync::Arc;

use super::{LogReader, Shared};
use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::error::DiskError;
use crate::names;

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
        // If the marks file was lost, assume that tombstones were purged, but only up to the clean
        // offset. Otherwise a re-replicating follower would restart after every batch.
        let assumed = self.marks_lost_below.min(after.marks.clean);
        after.marks.purged = after.marks.purged.max(assumed);
        if after != before {
            self.state
                .replace_file(&self.dir.join(names::CLEANER_MARKS), &after.encode())?;
            self.state.sync_dir(&self.dir)?;
            self.cleaner.store(Arc::new(after));
        }
        Ok(())
    }
}
