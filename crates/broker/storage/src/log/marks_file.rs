//! The writer's changes to a log's compaction marks: after a truncation, when it replicates from a
//! compacted leader, and when its own batches contradict them
//! (docs/internals/storage.md#compaction-marks).

use ottla_records::batches;
use ottla_types::{Offset, WallClockMs};

use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::derived::DerivedFiles;
use crate::error::DiskError;
use crate::producers::Producers;
use crate::reader::Shared;

/// Write access to a log's `cleaner-marks` file. A change is durable on return.
#[derive(Clone, Copy)]
pub(super) struct MarksFile<'a> {
    shared: &'a Shared,
    derived: &'a DerivedFiles,
}

impl<'a> MarksFile<'a> {
    #[inline]
    pub(super) fn new(shared: &'a Shared, derived: &'a DerivedFiles) -> MarksFile<'a> {
        MarksFile { shared, derived }
    }

    /// Prepares a follower's log, which has the offsets `start..end`, for batches from a leader
    /// whose compaction marks are `source`. Returns false if the log must be discarded instead.
    pub(super) fn continue_from(
        self,
        source: CleanerMarks,
        start: Offset,
        end: Offset,
        producers: &Producers,
    ) -> Result<bool, DiskError> {
        let own = self.marks();
        if own.touched.max(source.touched) <= end {
            return Ok(true);
        }
        let is_empty = start == end;
        let may_miss_marker =
            own.may_miss_markers(end, source) && producers.unstable.first_open().is_some();
        if may_miss_marker || (!is_empty && own.may_miss_tombstones(end, source)) {
            return Ok(false);
        }
        self.update(
            |CleanerCheckpoint {
                 marks,
                 next_horizon,
             }| {
                *marks = match is_empty {
                    true if source.touched > end => source,
                    true => marks.limited_to(end),
                    false => marks.continued_from(end, source),
                };
                if marks.clean > end {
                    // Force a compaction pass, to find the delete horizons of replicated
                    // tombstones.
                    *next_horizon = Some(WallClockMs(0));
                }
            },
        )?;
        Ok(true)
    }

    /// Caps the compaction marks at the log end offset, so that new records do not count as
    /// compacted.
    #[inline]
    pub(super) fn limit_to(self, end: Offset) -> Result<(), DiskError> {
        if self.marks().touched <= end {
            return Ok(());
        }
        self.update(|checkpoint| checkpoint.marks = checkpoint.marks.limited_to(end))
    }

    /// Raises the marks if one of the batches in `bytes` contradicts them.
    pub(super) fn reconcile_with(self, bytes: &[u8]) -> Result<(), DiskError> {
        let marks = self.marks();
        let mut read = batches(bytes).map_while(Result::ok);
        if !read.any(|(header, _)| marks.are_contradicted_by(None, &header)) {
            return Ok(());
        }
        self.derived
            .assume_marks(self.shared, None)
            .unwrap_or(Ok(()))
    }

    #[inline]
    fn marks(self) -> CleanerMarks {
        self.shared.cleaner.load().marks
    }

    fn update(self, change: impl FnOnce(&mut CleanerCheckpoint)) -> Result<(), DiskError> {
        self.derived
            .update_marks(self.shared, None, change)
            .unwrap_or(Ok(()))
    }
}
