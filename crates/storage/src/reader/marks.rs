//! The cleaner's marks, which a log shares with its readers and its compaction pass.

use std::sync::Arc;

use super::{LogReader, Shared};
use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::error::DiskError;
use crate::names;

impl LogReader {
    /// How far the log is compacted. `purged` and `touched` cover every read that has returned.
    #[must_use]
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
            self.state
                .replace_file(&self.dir.join(names::CLEANER_MARKS), &after.encode())?;
            self.state.sync_dir(&self.dir)?;
            self.cleaner.store(Arc::new(after));
        }
        Ok(())
    }
}
