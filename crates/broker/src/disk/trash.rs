//! Deleted segments, whose files are kept for `file.delete.delay.ms` because fetches may still be
//! reading them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use ottla_storage::{DeletedSegment, DiskError};
use ottla_types::MonotonicMs;

/// Files that are overdue by this long are removed at full speed.
const OVERDUE_MS: u64 = 10_000;

#[derive(Default)]
pub(crate) struct Trash {
    by_due_time: Mutex<BTreeMap<MonotonicMs, Vec<DeletedSegment>>>,
    /// Held by the one thread that removes files gradually.
    pacing: Mutex<()>,
}

impl Trash {
    pub(crate) fn put(&self, deleted: Vec<DeletedSegment>, due: MonotonicMs) {
        if !deleted.is_empty() {
            let mut all = self.by_due_time.lock();
            all.entry(due).or_default().extend(deleted);
        }
    }

    /// Removes the files that are due by `now`, so that producers hardly notice. Blocks on disk I/O.
    pub(crate) fn empty_gradually(&self, now: MonotonicMs) {
        match self.pacing.try_lock() {
            Some(_pacing) => self.remove_due(now, DeletedSegment::remove_gradually),
            None => self.empty(MonotonicMs(now.0.saturating_sub(OVERDUE_MS))),
        };
    }

    /// Removes the files that are due by `now` at full speed, and returns the number of segments.
    pub(crate) fn empty(&self, now: MonotonicMs) -> usize {
        self.remove_due(now, DeletedSegment::remove)
    }

    fn remove_due(
        &self,
        now: MonotonicMs,
        remove: fn(DeletedSegment) -> Result<(), DiskError>,
    ) -> usize {
        let removed = std::iter::from_fn(|| self.take_due(now)).map(|segment| {
            if let Err(error) = remove(segment) {
                tracing::warn!(%error, "could not remove a deleted segment");
            }
        });
        removed.fold(0, |count, ()| count + 1)
    }

    fn take_due(&self, now: MonotonicMs) -> Option<DeletedSegment> {
        let mut all = self.by_due_time.lock();
        let mut first = all.first_entry().filter(|first| *first.key() <= now)?;
        let segment = first.get_mut().pop();
        if first.get().is_empty() {
            first.remove();
        }
        segment
    }
}
