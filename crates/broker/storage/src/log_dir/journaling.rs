//! The log directory's interface to its journal.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ottla_types::{MonotonicMs, PartitionId};

use super::LogDir;
use crate::config::JournalConfig;
use crate::error::{DiskError, LogDirError};
use crate::journal::{JournalEntry, JournalStats, JournalStep, JournalVolumeProblem, Reserved};
use crate::log::{JournalSyncDone, JournalSyncRequest, Log, Recovery, Route};

/// Appends that have their place in the journal, for [`LogDir::sync_journal`]. `T` identifies each
/// log for the caller.
#[derive(Debug)]
#[must_use = "later blocks can prove nothing until these are written"]
pub struct JournalWrite<T> {
    syncs: Vec<(T, JournalSyncRequest)>,
    reserved: Reserved,
}

/// Returns the entries for the journal, and those that are synced in place.
fn entries_of<T>(syncs: &[(T, JournalSyncRequest)]) -> [Vec<&JournalEntry>; 2] {
    let mut entries = [Vec::with_capacity(syncs.len()), Vec::new()];
    for (_, sync) in syncs {
        entries[usize::from(sync.route == Route::InPlace)].extend(&sync.entries);
    }
    entries
}

impl LogDir {
    /// Enables the journal. An existing journal is replayed either way.
    ///
    /// # Panics
    /// If a log has been opened.
    pub fn enable_journal(&mut self, config: JournalConfig) {
        let journal = Arc::get_mut(&mut self.journal).expect("no log shares the journal yet");
        journal.configure(config);
    }

    pub fn journal_stats(&self) -> JournalStats {
        self.journal.stats()
    }

    /// Returns this directory's subdirectory of the journal volume, if there is one.
    pub fn journal_volume_path(&self) -> Option<&Path> {
        self.journal.volume_path()
    }

    /// Returns what is wrong with the journal volume, if there is one. Does not access the disk.
    pub fn journal_volume_problem(&self) -> Option<JournalVolumeProblem> {
        self.journal.volume_problem()
    }

    /// Gives the appends of many logs their place in the journal, without disk access. A log's
    /// requests must be passed in the order in which it made them.
    pub fn begin_journal_write<T>(
        &self,
        syncs: Vec<(T, JournalSyncRequest)>,
        now: MonotonicMs,
    ) -> JournalWrite<T> {
        let [entries, in_place] = entries_of(&syncs);
        for entry in entries.iter().chain(&in_place) {
            entry.ticket.queued_bytes.fetch_sub(entry.bytes, Relaxed);
        }
        let reserved = self.journal.reserve(&entries, now);
        JournalWrite { syncs, reserved }
    }

    /// Like [`LogDir::begin_journal_write`], but the largest backlogs are synced in their segments
    /// instead. Its sync must not overlap any other.
    pub fn begin_journal_round<T>(
        &self,
        mut syncs: Vec<(T, JournalSyncRequest)>,
        now: MonotonicMs,
    ) -> JournalWrite<T> {
        let entries = syncs.iter().flat_map(|(_, sync)| &sync.entries);
        let mut largest = BTreeSet::from_iter(self.journal.largest_backlogs(entries));
        let log_of = |sync: &JournalSyncRequest| Some(sync.entries.first()?.ticket.id);
        for (_, sync) in syncs
            .iter()
            .filter(|(_, sync)| sync.route == Route::JournalOnly)
        {
            log_of(sync).map(|id| largest.remove(&id));
        }
        for (_, sync) in &mut syncs {
            if log_of(sync).is_some_and(|id| largest.contains(&id)) {
                sync.route = Route::InPlace;
            }
        }
        let round = self.begin_journal_write(syncs, now);
        self.journal.on_round();
        round
    }

    /// Returns the journaled bytes that the disk has yet to write to their segments.
    pub fn journal_unwritten_bytes(&self) -> u64 {
        self.journal.unwritten_bytes(..) as u64
    }

    /// Returns the least size of a backlog that [`LogDir::begin_journal_round`] syncs in place, or
    /// `None` if that gains nothing, because the journal has a volume of its own.
    pub fn in_place_bytes_min(&self) -> Option<usize> {
        let journal = &self.journal;
        journal
            .shares_volume()
            .then_some(journal.config.in_place_bytes_min)
    }

    /// Makes the appends of `write` durable with one journal sync, and returns the results in the
    /// order of the requests. Calls may overlap, and come in any order.
    #[must_use]
    pub fn sync_journal<T>(&self, write: JournalWrite<T>) -> Vec<(T, JournalSyncDone)> {
        let JournalWrite { syncs, reserved } = write;
        let [entries, in_place] = entries_of(&syncs);
        let write = || self.journal.write_and_sync(&entries, reserved);
        let (synced, written) = self.journal.sync_in_place(&in_place, write);
        let mut results = [&written[..], &synced[..]];
        let end = |(id, sync): (T, JournalSyncRequest)| {
            let rest = &mut results[usize::from(sync.route == Route::InPlace)];
            let (own, later) = rest.split_at(sync.entries.len());
            *rest = later;
            (id, sync.end(!own.contains(&false)))
        };
        syncs.into_iter().map(end).collect()
    }

    /// Returns whether a sync of the journal, or the start of a flush, has created work for
    /// [`LogDir::maintain_journal`] or [`LogDir::write_back_journaled`] since the last call.
    pub fn take_journal_request(&self) -> bool {
        self.journal.take_maintenance_request()
    }

    /// Does one step of the journal's background work, which syncs up to `syncs_max` segments at once. Call it
    /// after log recovery, at least once per second.
    ///
    /// # Errors
    /// Fails if a file cannot be written or synced. A transient error can be retried.
    pub fn maintain_journal(
        &self,
        now: MonotonicMs,
        syncs_max: usize,
    ) -> Result<JournalStep, DiskError> {
        let step = self.journal.maintain(now, syncs_max)?;
        self.count_journal_strays()?;
        Ok(step)
    }

    /// Starts the writeback of some segments that have gained much journaled data, and returns false if
    /// there were none. It blocks only while the device's queue is full.
    pub fn write_back_journaled(&self) -> bool {
        self.journal.start_writeback()
    }

    /// Returns whether the journal of the previous process is known to have lost entries of any log.
    /// Call it before [`LogDir::finish_journal_replay`].
    pub fn has_incomplete_journal(&self) -> bool {
        // A journal that cannot be read stays in force, and no log is opened without it.
        self.journal.is_incomplete().unwrap_or(false)
    }

    /// Replaces the journal of the previous process. Call it once the logs are opened. The entries of
    /// other logs become strays, and are replayed if such a log is opened later.
    ///
    /// # Errors
    /// Fails if the directory cannot be written. [`LogDir::maintain_journal`] then tries again.
    pub fn finish_journal_replay(&self) -> Result<(), DiskError> {
        self.journal.finish_recovery()?;
        self.count_journal_strays()
    }

    fn count_journal_strays(&self) -> Result<(), DiskError> {
        if self.journal.take_stray_changes() {
            self.recount_strays()?;
        }
        Ok(())
    }

    /// Passes to the broker's `others` directories what this one's journal has, or has lost, of the logs
    /// that were moved or copied there by hand after a crash. Call it at startup, before opening any log.
    ///
    /// # Errors
    /// Fails if this directory cannot be read, or another cannot be written and has not failed. The call
    /// can be repeated.
    pub fn hand_over_journal(&self, others: &[&LogDir]) -> Result<(), LogDirError> {
        let mut logs = self.journal.recovered_logs()?;
        if self.journal.is_incomplete()? {
            logs.extend(&self.checkpoints.lock().written_before);
        }
        if logs.is_empty() {
            return Ok(());
        }
        let own = BTreeSet::from_iter(self.list_partitions()?.into_iter().map(|(_, id)| id));
        let mut handed = BTreeSet::new();
        for other in others {
            match self.hand_over_to(other, &logs, &own) {
                Err(_) if other.failed() => {}
                ids => handed.extend(ids?),
            }
        }
        let mut moved = handed.difference(&own);
        Ok(moved.try_for_each(|id| self.journal.claim(*id))?)
    }

    /// Gives `other` the entries of those `logs` that have come to it, and returns their ids. `own` are
    /// the logs that this directory still has.
    fn hand_over_to(
        &self,
        other: &LogDir,
        logs: &BTreeSet<PartitionId>,
        own: &BTreeSet<PartitionId>,
    ) -> Result<Vec<PartitionId>, LogDirError> {
        let mut handed = Vec::new();
        for (topic, id) in other.list_partitions()? {
            // If both directories have a record of the log, then each has a log of its own.
            if logs.contains(&id) && !(own.contains(&id) && other.has_record_of(&topic, id)) {
                if self.journal.is_incomplete()? {
                    let dir = other.partition_path(&topic, id.partition);
                    other.state.mark_end_as_damaged(&dir)?;
                }
                self.journal.copy_entries(id, &other.journal)?;
                handed.push(id);
            }
        }
        Ok(handed)
    }

    /// Marks a log whose [`Recovery::may_need_other_journal`] is set as damaged, because that journal is
    /// not available.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub fn mark_journal_as_absent(
        &self,
        log: &Log,
        recovery: &mut Recovery,
    ) -> Result<(), DiskError> {
        tracing::error!(dir = %log.path().display(),
            "log may lack its newest records: it was moved here after a crash, and a log directory with a journal is absent");
        recovery.damaged_below_durable = true;
        self.state.mark_end_as_damaged(log.path())
    }
}
