//! Set-aside directories: partition logs that stay on disk under another name, and are not served.
//!
//! | reason | name | returns by |
//! |---|---|---|
//! | [`SetAsideId::Stray`] | `<topic>-<partition>.<id>-stray`, as in Kafka | an import |
//! | [`SetAsideId::SoftDeleted`] | `<topic>-<partition>.<topic id>-retained` | an undelete |
//!
//! This file finds, claims, deletes and brings back a directory, whatever its reason. The
//! submodules add what only one reason needs.
//!
//! # Invariants
//! * Only [`LogDir::delete_set_aside`] deletes a set-aside directory (guarantee
//!   `no-unrequested-deletion`).
//! * A set-aside directory is renamed only under a [`Claim`], so never by two threads at once.
//! * After a crash the records are under the old or the new name, and the step can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use ottla_types::{PartitionId, PartitionIndex, TopicId};
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use super::LogDir;
use super::removals::{FinalState, READDED};
use super::reservations::Reservation;
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, LogError};
use crate::files::Entry;
use crate::files::{meta, names};

mod label;
mod soft_deleted;
mod strays;

pub(super) use label::{LABEL, Label};
pub use strays::Stray;

/// Why a partition directory was set aside, with the id that identifies it in its log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetAsideId {
    /// The metadata does not account for the directory's records, so they stay until an operator
    /// imports or purges them (guarantee `no-unrequested-deletion`).
    Stray(Uuid),
    /// The directory's topic was deleted, and can still be undeleted (guarantee
    /// `complete-undelete`).
    SoftDeleted(PartitionId),
}

/// The information in the name of a set-aside directory.
#[derive(Debug)]
pub(super) struct SetAsideDir {
    pub(super) name: String,
    reason: SetAsideId,
    /// The topic name. It is truncated if it was parsed from a directory name that was too short
    /// for it.
    topic: String,
    partition: PartitionIndex,
}

impl SetAsideDir {
    pub(super) fn new(topic: &str, partition: PartitionIndex, reason: SetAsideId) -> SetAsideDir {
        let name = match reason {
            SetAsideId::Stray(id) => names::stray_dir(topic, partition, &id.simple().to_string()),
            SetAsideId::SoftDeleted(id) => names::soft_deleted_dir(topic, id),
        };
        SetAsideDir {
            name,
            reason,
            topic: topic.to_owned(),
            partition,
        }
    }

    /// Parses a directory name. The unfinished copy of a move between disks counts as a stray
    /// unless its partition is in `moving_in`; that stray's id is derived from the partition and
    /// `directory_id`.
    fn parse(
        name: &str,
        moving_in: &BTreeSet<PartitionId>,
        directory_id: Uuid,
    ) -> Option<SetAsideDir> {
        let new = |topic: &str, partition, reason| SetAsideDir {
            name: name.to_owned(),
            reason,
            topic: topic.to_owned(),
            partition,
        };
        if let Some((topic, id)) = names::parse_soft_deleted_dir(name) {
            return Some(new(topic, id.partition, SetAsideId::SoftDeleted(id)));
        }
        if let Some((topic, id)) = names::parse_future_dir(name)
            && !moving_in.contains(&id)
        {
            let unique = id.topic_id.uuid().as_u128() ^ directory_id.as_u128();
            let unique = unique ^ (u128::from(id.partition.get().unsigned_abs()) << 96);
            return Some(new(
                topic,
                id.partition,
                SetAsideId::Stray(Uuid::from_u128(unique)),
            ));
        }
        let (topic, partition, id) = names::parse_stray_dir(name)?;
        Some(new(topic, partition, SetAsideId::Stray(id)))
    }

    fn stray_id(&self) -> Option<Uuid> {
        match self.reason {
            SetAsideId::Stray(id) => Some(id),
            SetAsideId::SoftDeleted(_) => None,
        }
    }
}

/// A log of a deleted topic that is still on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SoftDeletedLog {
    /// The topic name. It is truncated if the directory name was too short for it.
    topic: String,
    /// The total size of the segments; 0 if unknown.
    pub size_bytes: u64,
    /// How long the log may be kept, in milliseconds. See [`FinalState::keep_ms_max`].
    pub keep_ms_max: u64,
}

impl SoftDeletedLog {
    fn new(topic: &str, saved: Option<(FinalState, u64)>) -> SoftDeletedLog {
        SoftDeletedLog {
            topic: topic.to_owned(),
            size_bytes: saved.map_or(0, |(_, size_bytes)| size_bytes),
            keep_ms_max: saved.map_or(u64::MAX, |(state, _)| state.keep_ms_max),
        }
    }
}

/// What a log directory keeps in memory about its stray and soft-deleted directories.
#[derive(Debug, Default)]
pub(super) struct SetAsideState {
    /// The known set-aside directories. This lock is never held during disk access, so any thread
    /// can take it.
    index: Mutex<Index>,
    /// Held while strays are counted, created or claimed.
    pub(super) changing: Mutex<()>,
    /// The partitions that are being moved to this log directory from another.
    moving_in: Mutex<BTreeSet<PartitionId>>,
    /// The temporary directories that are being filled to become strays. They are named like
    /// deleted directories, but must not be purged.
    pub(super) unfinished: Mutex<BTreeSet<String>>,
}

#[derive(Debug, Default)]
struct Index {
    /// The ids of the strays on disk, as of the last change or count.
    strays: Vec<Uuid>,
    soft_deleted: BTreeMap<PartitionId, SoftDeletedLog>,
    /// The soft-deleted logs that are under a [`Claim`].
    claimed: BTreeSet<PartitionId>,
}

impl Index {
    fn find_soft_deleted(&self, id: PartitionId) -> Option<SetAsideDir> {
        let log = self.soft_deleted.get(&id)?;
        Some(SetAsideDir::new(
            &log.topic,
            id.partition,
            SetAsideId::SoftDeleted(id),
        ))
    }

    fn remove(&mut self, set_aside: SetAsideId) {
        match set_aside {
            SetAsideId::Stray(id) => self.strays.retain(|stray| *stray != id),
            SetAsideId::SoftDeleted(id) => drop(self.soft_deleted.remove(&id)),
        }
    }
}

/// The exclusive right to rename some set-aside directories, until this value is dropped.
///
/// Strays are claimed all together, because an operator may move them and only a listing finds
/// them. Soft-deleted logs are claimed one by one, because an undelete restores many in parallel.
struct Claim<'a> {
    set_aside_state: &'a SetAsideState,
    dirs: Vec<SetAsideDir>,
    /// Whether a soft-deleted log was left out because another thread has claimed it.
    has_skipped_busy: bool,
    _changing: Option<MutexGuard<'a, ()>>,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        for set_aside in &self.dirs {
            if let SetAsideId::SoftDeleted(id) = set_aside.reason {
                self.set_aside_state.index.lock().claimed.remove(&id);
            }
        }
    }
}

impl LogDir {
    /// Renames these set-aside directories for [`LogDir::purge_deleted`], which frees their space.
    /// Skips directories that do not exist, and soft-deleted logs that another thread is changing.
    ///
    /// # Errors
    /// Fails if the log directory is offline, or cannot be listed or modified. Some of the
    /// directories may have been renamed, and the call can be repeated.
    pub fn delete_set_aside(&self, ids: &[SetAsideId]) -> Result<(), DiskError> {
        let state = &self.state;
        state.ensure_online()?;
        let claim = self.claim_set_aside(ids)?;
        for set_aside in &claim.dirs {
            self.move_out(set_aside, |from| {
                let unique = state.files.new_id().simple().to_string();
                let to = names::deleted_dir(&set_aside.topic, set_aside.partition, &unique);
                let renamed = state.files.rename(from, &self.path().join(to));
                state.check_read("rename", from, renamed)
            })?;
            if set_aside.stray_id().is_some() {
                tracing::warn!(directory = %set_aside.name, "purging stray partition on request");
            }
        }
        Ok(())
    }

    /// Claims the directories in `ids` that exist. Only claiming a stray accesses the disk and may
    /// wait.
    fn claim_set_aside(&self, ids: &[SetAsideId]) -> Result<Claim<'_>, DiskError> {
        let mut dirs = Vec::new();
        let mut changing = None;
        let mut has_skipped_busy = false;
        if ids.iter().any(|id| matches!(id, SetAsideId::Stray(_))) {
            changing = Some(self.set_aside_state.changing.lock());
            dirs = self.find_strays()?;
            dirs.retain(|stray| ids.contains(&stray.reason));
        }
        let mut index = self.set_aside_state.index.lock();
        for id in ids {
            if let SetAsideId::SoftDeleted(id) = *id
                && let Some(set_aside) = index.find_soft_deleted(id)
            {
                if index.claimed.insert(id) {
                    dirs.push(set_aside);
                } else {
                    has_skipped_busy = true;
                }
            }
        }
        Ok(Claim {
            set_aside_state: &self.set_aside_state,
            dirs,
            has_skipped_busy,
            _changing: changing,
        })
    }

    /// Lists the strays from their names alone, and updates the index. The caller holds `changing`.
    fn find_strays(&self) -> Result<Vec<SetAsideDir>, DiskError> {
        let entries = self.state.files.list(self.path());
        let mut strays = self.set_aside_among(&check_partition_read("list", self.path(), entries)?);
        strays.retain(|set_aside| set_aside.stray_id().is_some());
        self.set_aside_state.index.lock().strays =
            strays.iter().filter_map(SetAsideDir::stray_id).collect();
        Ok(strays)
    }

    /// Returns the set-aside directories among the entries of the log directory.
    fn set_aside_among(&self, entries: &[Entry]) -> Vec<SetAsideDir> {
        let moving_in = self.set_aside_state.moving_in.lock().clone();
        let directory_id = self.directory_id();
        let directories = entries.iter().filter(|entry| entry.is_directory);
        directories
            .filter_map(|entry| SetAsideDir::parse(&entry.name, &moving_in, directory_id))
            .collect()
    }

    /// Calls `rename` with the path of a claimed directory, unless an operator has removed it, and
    /// drops it from the index.
    fn move_out(
        &self,
        set_aside: &SetAsideDir,
        rename: impl FnOnce(&Path) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let from = self.path().join(&set_aside.name);
        let listed = self.state.files.list(&from);
        if !listed.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            rename(&from)?;
        }
        self.set_aside_state.index.lock().remove(set_aside.reason);
        Ok(())
    }

    /// Renames a directory to a new stray, and logs `cause`. The caller holds `changing`.
    fn move_to_stray(
        &self,
        from: &Path,
        topic: &str,
        partition: PartitionIndex,
        cause: &str,
    ) -> Result<(), DiskError> {
        let id = self.state.files.new_id();
        let directory = SetAsideDir::new(topic, partition, SetAsideId::Stray(id)).name;
        let renamed = self.state.files.rename(from, &self.path().join(&directory));
        self.state.check_write("rename", from, renamed)?;
        self.set_aside_state.index.lock().strays.push(id);
        tracing::warn!(%topic, %partition, %directory, reason = cause, "partition marked stray, see `ottla stray list`");
        Ok(())
    }

    /// Gives the log in `dir`, which is not open, what the journal has of it, and invalidates its
    /// entries. The entries of a log without a topic id become a stray of their own.
    fn detach_from_journal(&self, dir: &Path, partition: PartitionIndex) -> Result<(), DiskError> {
        let Some(topic_id) = self.topic_id_in(dir)? else {
            return Ok(());
        };
        let id = PartitionId {
            topic_id,
            partition,
        };
        let replayed = self.journal.replay(dir, id)?;
        if replayed.may_have_gaps {
            self.state.mark_end_as_damaged(dir)?;
        }
        self.journal.claim(id)?;
        self.journal.invalidate(id)
    }

    /// Runs `adopt` with the partition's directory name reserved, unless its log is already open.
    fn with_free_name(
        &self,
        topic: &str,
        id: PartitionId,
        adopt: impl FnOnce() -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        if !names::is_topic_name(topic) {
            return Err(LogError::TopicName(topic.chars().take(256).collect()));
        }
        let key = (topic.to_owned(), id.partition);
        let reservation = self.reservations.take(&key, id.topic_id);
        let reservation = reservation.map_err(|holder| LogError::TopicIdMismatch {
            expected: id.topic_id,
            found: Some(holder),
        })?;
        if reservation == Reservation::AlreadyHeld {
            return Ok(());
        }
        let imported = adopt();
        self.reservations.free(&key);
        imported
    }

    /// Turns a claimed set-aside directory into the partition's directory. Returns false if the
    /// partition already has a directory.
    fn adopt_as_partition(
        &self,
        set_aside: &SetAsideDir,
        topic: &str,
        id: PartitionId,
    ) -> Result<bool, LogError> {
        let directory = &set_aside.name;
        let from = self.path().join(directory);
        let to = self.partition_path(topic, id.partition);
        match self.topic_id_in(&to)? {
            None => {}
            Some(found) if found == id.topic_id => return Ok(false),
            found => {
                return Err(LogError::TopicIdMismatch {
                    expected: id.topic_id,
                    found,
                });
            }
        }
        // An operator may have copied the directory here since the check at startup.
        self.check_level_of(&from)?;
        let label = self.read_label(&from)?;
        let owner = meta::encode_partition_metadata(id.topic_id);
        self.state
            .replace_file(&from.join(names::PARTITION_METADATA), &owner)?;
        self.state.remove_file(&from.join(READDED))?;
        // Remove the active-segment file: the log may have been copied from elsewhere, with only
        // some of its segments or from another partition index.
        for entry in check_partition_read("list", &from, self.state.files.list(&from))? {
            if names::parse_log_active_file(&entry.name).is_some() {
                self.state.remove_file(&from.join(entry.name))?;
            }
        }
        self.state.sync_dir(&from)?;

        let key = (topic.to_owned(), id.partition);
        let mut on_disk = self.checkpoints_on_disk.lock();
        self.forget(&key);
        let mut checkpoints = self.checkpoints.lock();
        if let Some(label) = label {
            checkpoints
                .log_starts
                .insert(key.clone(), label.log_start_offset);
            checkpoints
                .recovery_points
                .extend(label.recovery_point.map(|point| (key.clone(), point)));
            if let (Some((state, _)), Some(point)) = (label.soft_deleted, label.recovery_point) {
                let durable = state.high_watermark.min(point);
                checkpoints.high_watermarks.insert(key.clone(), durable);
            }
        }
        // Force recovery of the imported log: the clean-shutdown marker does not cover strays.
        checkpoints.opened.insert(key);
        self.replace_checkpoints(&mut on_disk, checkpoints)?;
        drop(on_disk);

        // The rename fails if the target is a non-empty directory.
        self.state
            .check_read("rename", &from, self.state.files.rename(&from, &to))?;
        self.state.sync_dir(self.path())?;
        tracing::info!(%directory, %topic, partition = %id.partition, "adopted the directory as a partition");
        self.state.remove_file(&to.join(LABEL))?;
        self.set_aside_state.index.lock().remove(set_aside.reason);
        Ok(true)
    }

    pub(super) fn topic_id_in(&self, dir: &Path) -> Result<Option<TopicId>, DiskError> {
        let bytes = self.read_partition_file(&dir.join(names::PARTITION_METADATA))?;
        Ok(bytes.as_deref().and_then(meta::decode_partition_metadata))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_name_shows_whether_it_is_stray_or_soft_deleted() {
        let id = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(7)).unwrap(),
            partition: PartitionIndex(3),
        };
        let parse = |name: &str, moving_in: &[PartitionId]| {
            let moving_in = moving_in.iter().copied().collect();
            SetAsideDir::parse(name, &moving_in, Uuid::max()).map(|set_aside| set_aside.reason)
        };
        for reason in [
            SetAsideId::Stray(Uuid::from_u128(9)),
            SetAsideId::SoftDeleted(id),
        ] {
            let name = SetAsideDir::new("t", id.partition, reason).name;
            assert_eq!(parse(&name, &[id]), Some(reason));
        }
        let copy = names::future_dir("t", id);
        assert!(matches!(parse(&copy, &[]), Some(SetAsideId::Stray(_))));
        assert_eq!(parse(&copy, &[id]), None);
        assert_eq!(parse("t-3", &[]), None);
    }
}
