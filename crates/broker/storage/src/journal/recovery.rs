//! Hands the entries of the previous process's journal to their logs, and then replaces that journal.
//!
//! # Invariants (guarantee `crash-recovery`)
//! * The previous journal stays in force until each of its entries is synced in its log or kept in a
//!   stray, and until every log that may lack records is marked as damaged.
//! * No log is truncated, deleted or created again while a replay could restore its old entries.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use parking_lot::{MappedMutexGuard, MutexGuard};

use ottla_types::{Offset, PartitionId};

use super::block::StoredBatches;
use super::control::{self, ControlFile, FileName};
use super::previous::{Previous, StoredLog};
use super::volume::Adopted;
use super::{Journal, Phase, kept, replay};
use crate::dir_state::{DirState, check_partition_read};
use crate::error::DiskError;
use crate::files::names;

/// What earlier processes have left for this one to replay.
#[derive(Debug)]
pub(super) struct Recovery {
    has_lost_control: bool,
    /// The journal files that were on the journal volume at startup.
    volume_files: Vec<FileName>,
    adopted: Option<Adopted>,
    /// Read on first use.
    found: Option<Found>,
}

#[derive(Debug)]
struct Found {
    /// The journal that is still in force. Empty once it is replaced.
    previous: Previous,
    /// The logs in `previous` whose entries are no longer needed.
    claimed: BTreeSet<PartitionId>,
    /// The strays that may keep entries of each log.
    kept: BTreeMap<PartitionId, Vec<PathBuf>>,
    /// Whether such strays were created or removed since [`Journal::take_stray_changes`].
    has_changed_strays: bool,
}

/// The result of replaying the journal into one log.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// The offset after the log's last entry, or `None` if the journal knew nothing of the log.
    pub(crate) end_offset: Option<Offset>,
    /// The journal shows that the log was durable up to this offset.
    pub(crate) durable_end: Offset,
    /// Whether the segments may have gaps that the journal could not fill.
    pub(crate) may_have_gaps: bool,
    /// The entries that did not fit the log.
    unplaced: Vec<StoredBatches>,
}

impl Replayed {
    /// Returns the first offset and the bytes of the durable batches that are beyond `log_end`,
    /// because the journal has lost some before them.
    pub(crate) fn batches_beyond(&self, log_end: Offset) -> Option<(Offset, Vec<u8>)> {
        let beyond = self.unplaced.iter();
        let beyond = Vec::from_iter(beyond.filter(|entry| entry.end_offset > log_end));
        let first = beyond.first().filter(|_| self.may_have_gaps)?;
        let parts = Vec::from_iter(beyond.iter().map(|entry| &entry.bytes[..]));
        Some((first.first_offset, parts.concat()))
    }
}

impl Recovery {
    pub(super) fn new(
        has_lost_control: bool,
        volume_files: Vec<FileName>,
        adopted: Option<Adopted>,
    ) -> Recovery {
        Recovery {
            has_lost_control,
            volume_files,
            adopted,
            found: None,
        }
    }
}

impl Journal {
    /// Writes the journaled batches of the log `id` to its segments in `dir`, and syncs them. Call
    /// [`Journal::claim`] before the log changes.
    pub(crate) fn replay(&self, dir: &Path, id: PartitionId) -> Result<Replayed, DiskError> {
        // The segments have the batches of this process already, but a new `Log` would not know
        // that they have entries.
        self.invalidate_current(id)?;
        let state = &*self.dir;
        let mut found = self.found()?;
        let is_incomplete = found.previous.is_incomplete;
        let stored = found.entries_of(state, id)?;
        drop(found);
        if stored.is_none() && !is_incomplete {
            return Ok(Replayed::default());
        }
        let files = check_partition_read("list", dir, state.files.list(dir))?;
        let log = stored.unwrap_or_default();
        let ends = log.batches.iter().map(|entry| entry.end_offset);
        let end_offset = ends.fold(log.durable_end, Offset::max);
        let unplaced = replay::write_to_segments(state, dir, &files, log.batches)?;
        let is_durable = |entry: &StoredBatches| entry.end_offset <= log.durable_end;
        Ok(Replayed {
            end_offset: Some(end_offset),
            durable_end: log.durable_end,
            may_have_gaps: is_incomplete || log.has_lost_entries || unplaced.iter().any(is_durable),
            unplaced,
        })
    }

    /// Gives up the entries that earlier processes have left for the log `id`. That log must have them
    /// all, or be marked as damaged.
    pub(crate) fn claim(&self, id: PartitionId) -> Result<(), DiskError> {
        let state = &self.dir;
        let mut found = self.found()?;
        let is_in_journal = found.previous.logs.contains_key(&id);
        if is_in_journal {
            found.claimed.insert(id);
        }
        for stray in found.kept.get(&id).cloned().unwrap_or_default() {
            if kept::invalidate(state, &stray)?
                || (is_in_journal && kept::is_unfinished(state, &stray)?)
            {
                found.has_changed_strays = true;
                state.check_write("remove", &stray, state.files.remove_dir_all(&stray))?;
            }
        }
        found.kept.remove(&id);
        Ok(())
    }

    /// Ensures that no replay restores the entries that earlier processes have left for the log
    /// `id`. Those that are not claimed stay in a stray.
    pub(super) fn invalidate_recovered(&self, id: PartitionId) -> Result<(), DiskError> {
        if self.found()?.previous.logs.contains_key(&id) {
            self.finish_recovery()?;
        }
        let mut found = self.found()?;
        for stray in found.kept.get(&id).into_iter().flatten() {
            kept::invalidate(&self.dir, stray)?;
        }
        found.kept.remove(&id);
        Ok(())
    }

    /// Returns the logs for which earlier processes have left entries.
    pub(crate) fn recovered_logs(&self) -> Result<BTreeSet<PartitionId>, DiskError> {
        let found = self.found()?;
        let ids = found.previous.logs.keys().chain(found.kept.keys());
        Ok(ids.copied().collect())
    }

    /// Returns whether the previous journal may have lost entries of any log.
    pub(crate) fn is_incomplete(&self) -> Result<bool, DiskError> {
        Ok(self.found()?.previous.is_incomplete)
    }

    /// Gives the entries of the log `id` to the journal of another directory that has that log.
    pub(crate) fn copy_entries(&self, id: PartitionId, to: &Journal) -> Result<(), DiskError> {
        let stored = self.found()?.entries_of(&self.dir, id)?;
        if let Some(log) = stored {
            to.found()?.keep(&to.dir, id, &log)?;
        }
        Ok(())
    }

    /// Keeps the entries that no log has claimed, and starts this process's journal. Does nothing if
    /// that has happened before.
    pub(crate) fn finish_recovery(&self) -> Result<(), DiskError> {
        self.finish_recovery_with(&mut self.control.lock())
    }

    pub(super) fn finish_recovery_with(&self, control: &mut ControlFile) -> Result<(), DiskError> {
        if self.state.lock().phase != Phase::Recovering {
            return Ok(());
        }
        let mut found = self.found()?;
        let ids = Vec::from_iter(found.previous.logs.keys().copied());
        for id in ids {
            let log = &found.previous.logs[&id];
            let is_empty = log.batches.is_empty() && !log.has_lost_entries;
            if !is_empty && !found.claimed.contains(&id) {
                let log = log.clone();
                let stray = found.keep(&self.dir, id, &log)?;
                tracing::warn!(%id, stray = %stray.display(),
                    "the journal has records of a log that was not opened, see `ottla stray list`");
                found.claimed.insert(id);
            }
        }
        for (id, log) in &found.previous.logs {
            assert!(
                log.batches.is_empty() || found.claimed.contains(id),
                "the journal is replaced although {} entries of {id} are neither in their log nor in a stray",
                log.batches.len()
            );
        }
        self.start_next(control)?;
        found.previous = Previous::default();
        found.claimed.clear();
        drop(found);
        if let Some(adopted) = self.recovery.lock().adopted.take() {
            adopted.remove();
        }
        Ok(())
    }

    /// Returns whether strays were created or removed since the last call.
    pub(crate) fn take_stray_changes(&self) -> bool {
        let found = &mut self.recovery.lock().found;
        found
            .as_mut()
            .is_some_and(|found| std::mem::take(&mut found.has_changed_strays))
    }

    /// Returns what earlier processes have left. The first call reads it, and marks all logs as
    /// damaged if the journal is incomplete.
    fn found(&self) -> Result<MappedMutexGuard<'_, Found>, DiskError> {
        let mut recovery = self.recovery.lock();
        if recovery.found.is_none() {
            recovery.found = Some(Found::read(self, &recovery)?);
        }
        MutexGuard::try_map(recovery, |recovery| recovery.found.as_mut())
            .map_err(|_| DiskError::Busy)
    }
}

impl Found {
    fn read(journal: &Journal, recovery: &Recovery) -> Result<Found, DiskError> {
        let state = &*journal.dir;
        let entries = control::list(state)?;
        let own = FileName::among(&entries).into_iter();
        let mut files = Vec::from_iter(own.map(|name| (state, name)));
        if let Some(volume) = &journal.volume {
            let names = recovery.volume_files.iter();
            files.extend(names.map(|name| (&*volume.share.dir, *name)));
        }
        if let Some(adopted) = &recovery.adopted {
            files.extend(adopted.files.iter().map(|name| (&adopted.dir, *name)));
        }
        let previous = Previous::read(&entries, &files, recovery.has_lost_control)?;
        if !previous.logs.is_empty() {
            tracing::info!(logs = previous.logs.len(), "replaying the journal");
        }
        if previous.is_incomplete {
            tracing::error!(dir = %state.path.display(),
                "part of the journal is missing or unreadable: every log may lack its newest records");
        }
        let mut kept = BTreeMap::<_, Vec<_>>::new();
        for entry in entries.iter().filter(|entry| entry.is_directory) {
            let path = state.path.join(&entry.name);
            if let Some(id) = kept::owner_of(&entry.name) {
                kept.entry(id).or_default().push(path);
            } else if previous.is_incomplete && names::parse_partition_dir(&entry.name).is_some() {
                state.mark_end_as_damaged(&path)?;
            }
        }
        Ok(Found {
            previous,
            claimed: BTreeSet::new(),
            kept,
            has_changed_strays: false,
        })
    }

    /// Returns the entries of the log `id` that are not claimed.
    fn entries_of(
        &mut self,
        state: &DirState,
        id: PartitionId,
    ) -> Result<Option<StoredLog>, DiskError> {
        let unclaimed = self
            .previous
            .logs
            .get(&id)
            .filter(|_| !self.claimed.contains(&id));
        let mut all = unclaimed.cloned();
        for stray in self.kept.get(&id).into_iter().flatten() {
            if let Some(log) = kept::read(state, stray)? {
                all.get_or_insert_default().merge(log);
            }
        }
        Ok(all)
    }

    fn keep(
        &mut self,
        state: &DirState,
        id: PartitionId,
        log: &StoredLog,
    ) -> Result<PathBuf, DiskError> {
        self.has_changed_strays = true;
        let stray = kept::write(state, id, log)?;
        self.kept.entry(id).or_default().push(stray.clone());
        Ok(stray)
    }
}
