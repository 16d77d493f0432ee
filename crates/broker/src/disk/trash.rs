//! Deleted segments, whose files are kept for `file.delete.delay.ms` because fetches may still be
//! reading them. Large ones are then freed in steps, so that syncs do not wait long for the disk.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use ottla_storage::{DeletedSegment, RemovedFile};
use ottla_types::MonotonicMs;

/// Files that are overdue by this long are freed at once.
const OVERDUE_MS: u64 = 10_000;

#[derive(Default)]
pub(crate) struct Trash {
    by_due_time: Mutex<BTreeMap<MonotonicMs, Vec<DeletedSegment>>>,
    /// Locked during all disk I/O, so that `empty` returns only when the space is free.
    shrinking: Mutex<Option<RemovedFile>>,
}

impl Trash {
    pub(crate) fn put(&self, deleted: Vec<DeletedSegment>, due: MonotonicMs) {
        if !deleted.is_empty() {
            let mut all = self.by_due_time.lock();
            all.entry(due).or_default().extend(deleted);
        }
    }

    /// Frees some of the files that are due by `now`, and returns whether more are left. Blocks on
    /// disk I/O.
    pub(crate) fn step(&self, now: MonotonicMs) -> bool {
        let mut shrinking = self.shrinking.lock();
        self.remove_due(MonotonicMs(now.0.saturating_sub(OVERDUE_MS)));
        shrinking.take_if(|file| !file.shrink());
        while shrinking.is_none()
            && let Some(segment) = self.take_due(now)
        {
            *shrinking = segment.unlink().inspect_err(warn).ok().flatten();
        }
        shrinking.is_some()
    }

    /// Frees all files at once, due or not, and returns whether there were any. Blocks on disk I/O.
    pub(crate) fn empty(&self) -> bool {
        let mut shrinking = self.shrinking.lock();
        shrinking.take().is_some() | self.remove_due(MonotonicMs(u64::MAX))
    }

    fn remove_due(&self, now: MonotonicMs) -> bool {
        let mut has_removed = false;
        while let Some(segment) = self.take_due(now) {
            segment.remove().unwrap_or_else(|error| warn(&error));
            has_removed = true;
        }
        has_removed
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

fn warn(error: &ottla_storage::DiskError) {
    tracing::warn!(%error, "could not remove a deleted segment");
}
