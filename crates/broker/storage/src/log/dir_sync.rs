//! Tracks whether a partition directory needs an fsync (guarantee `crash-recovery`).

/// Counts the file creations and removals in a partition directory, and how many are durable.
#[derive(Debug, Default)]
pub(super) struct DirSync {
    changes: u64,
    synced: u64,
}

impl DirSync {
    /// Records that a file was created, renamed or removed.
    pub(super) fn on_changed(&mut self) {
        self.changes += 1;
    }

    /// Returns the number of changes that an fsync covers if it starts now.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// Records a completed fsync, which started when [`DirSync::changes`] returned `changes`.
    pub(super) fn on_synced(&mut self, changes: u64) {
        self.synced = self.synced.max(changes);
    }

    pub(super) fn is_due(&self) -> bool {
        self.synced < self.changes
    }
}
