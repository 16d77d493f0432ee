//! The log directory's interface to its journal.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_types::MonotonicMs;

use super::LogDir;
use crate::config::JournalConfig;
use crate::error::DiskError;
use crate::files::Entry;
use crate::journal::{Journal, JournalStats};
use crate::log::{JournalSyncDone, JournalSyncRequest};
use crate::names;

impl LogDir {
    /// Enables the journal. Call it before opening a log. An existing journal is replayed either
    /// way.
    pub fn enable_journal(&mut self, config: JournalConfig) {
        let config = config.fitted_to(self.volume_bytes());
        self.journal = Arc::new(Journal::new(Arc::clone(&self.state), config));
    }

    pub fn journal_stats(&self) -> JournalStats {
        self.journal.stats()
    }

    /// Makes the appends of many logs durable with one journal sync. `T` identifies each log for
    /// the caller. Calls may overlap.
    #[must_use]
    pub fn sync_journal<T>(
        &self,
        syncs: Vec<(T, JournalSyncRequest)>,
        now: MonotonicMs,
    ) -> Vec<(T, JournalSyncDone)> {
        let entries = Vec::from_iter(syncs.iter().flat_map(|(_, sync)| &sync.entries));
        // Treat an error as "nothing is durable". A fatal error has taken the directory offline,
        // which each log then reports.
        let durable = self.journal.write_and_sync(&entries, now).unwrap_or(0);
        let mut needed = 0;
        let end = |(id, sync): (T, JournalSyncRequest)| {
            needed += sync.entries.len();
            (id, sync.end(needed <= durable))
        };
        syncs.into_iter().map(end).collect()
    }

    /// Returns whether a sync of the journal, or the start of a flush, has created work for
    /// [`LogDir::maintain_journal`] since the last call.
    pub fn take_journal_request(&self) -> bool {
        self.journal.take_maintenance_request()
    }

    /// Does one step of the journal's background work, and returns false if there was none. Call it
    /// after log recovery, at least once per second, from one thread at a time.
    ///
    /// # Errors
    /// Fails if a file cannot be written or synced. A transient error can be retried.
    pub fn maintain_journal(&self, now: MonotonicMs) -> Result<bool, DiskError> {
        self.state.ensure_online()?;
        self.journal.end_replay();
        if !self.journal_is_replayed.load(Ordering::Relaxed) {
            if !self.remove_journal_if_replayed()? {
                return Ok(false);
            }
            self.journal_is_replayed.store(true, Ordering::Relaxed);
        }
        self.journal.maintain(now)
    }

    /// Removes the journal's files, unless a log still needs them. Returns whether they are gone.
    pub(super) fn remove_journal_if_replayed(&self) -> Result<bool, DiskError> {
        if !self.journal_is_replayed.load(Ordering::Relaxed)
            && !self.journal.list_files()?.is_empty()
            && self.has_unreplayed_log()?
        {
            return Ok(false);
        }
        self.journal.remove_files().map(|()| true)
    }

    /// Returns whether a log that could not be opened may have records only in the old journal.
    fn has_unreplayed_log(&self) -> Result<bool, DiskError> {
        let state = &self.state;
        let entries = state.check_read("list", self.path(), state.files.list(self.path()))?;
        let is_marker = |file: &Entry| names::parse_journal_marker(&file.name).is_some();
        let is_unopened = |entry: &&Entry| {
            let partition = names::parse_partition_dir(&entry.name);
            entry.is_directory
                && partition.is_some_and(|(topic, index)| !state.is_registered(topic, index))
        };
        Ok(entries.iter().filter(is_unopened).any(|entry| {
            let files = state.files.list(&self.path().join(&entry.name));
            files.map_or(true, |files| files.iter().any(is_marker))
        }))
    }
}
