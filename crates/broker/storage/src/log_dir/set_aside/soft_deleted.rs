//! The logs of deleted topics that can still be undeleted (guarantee `complete-undelete`).
//!
//! # Invariant
//! A soft-deleted log is intact only if its segments have the size that was recorded at the
//! deletion.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_types::{LeaderEpoch, Offset, PartitionId};

use super::{SetAsideDir, SetAsideId, SoftDeletedLog};
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, LogError};
use crate::files::Access;
use crate::files::names;
use crate::log_dir::LogDir;
use crate::log_dir::removals::{FinalState, UNDELETED};

impl LogDir {
    /// Finds the soft-deleted logs on disk. Call it at startup, before opening any log.
    ///
    /// # Errors
    /// Fails if the log directory cannot be listed, or the saved offsets of a soft-deleted log
    /// cannot be read. The logs found until then stay loaded.
    pub fn load_soft_deleted(&self) -> Result<(), DiskError> {
        let state = &self.state;
        let entries = state.check_read("list", self.path(), state.files.list(self.path()))?;
        for set_aside in self.set_aside_among(&entries) {
            if let SetAsideId::SoftDeleted(id) = set_aside.reason {
                let label = self.read_label(&self.path().join(&set_aside.name))?;
                let log = SoftDeletedLog::new(
                    &set_aside.topic,
                    label.and_then(|label| label.soft_deleted),
                );
                self.set_aside_state
                    .index
                    .lock()
                    .soft_deleted
                    .insert(id, log);
            }
        }
        Ok(())
    }

    /// Calls `read` with the soft-deleted logs, without disk access.
    pub fn with_soft_deleted<T>(
        &self,
        read: impl FnOnce(&BTreeMap<PartitionId, SoftDeletedLog>) -> T,
    ) -> T {
        read(&self.set_aside_state.index.lock().soft_deleted)
    }

    /// Returns whether the partition has a soft-deleted log whose files are as they were at the
    /// deletion.
    pub fn is_soft_deleted_intact(&self, id: PartitionId) -> bool {
        let set_aside = self.set_aside_state.index.lock().find_soft_deleted(id);
        set_aside.is_some_and(|set_aside| {
            let dir = self.path().join(set_aside.name);
            let owner = self.topic_id_in(&dir);
            owner.is_ok_and(|owner| owner == Some(id.topic_id))
                && self.has_saved_size(&dir).unwrap_or(false)
        })
    }

    /// Returns whether the partition has a directory under its normal name.
    ///
    /// # Errors
    /// Only transient errors, such as a lack of file descriptors.
    pub fn has_partition(&self, topic: &str, id: PartitionId) -> Result<bool, DiskError> {
        Ok(self.topic_id_in(&self.partition_path(topic, id.partition))? == Some(id.topic_id))
    }

    /// Undeletes a partition: renames its soft-deleted log, if there is one, to the partition's
    /// directory. Call it before [`LogDir::open_log`]. A log that is not intact becomes a stray
    /// instead. The restored log records that no deletion up to leader epoch `current` applies to
    /// it.
    ///
    /// # Errors
    /// Fails if another topic has the directory name, another thread is changing the soft-deleted
    /// log, or the disk fails. The log must not be opened then.
    pub fn restore_soft_deleted(
        &self,
        topic: &str,
        id: PartitionId,
        current: LeaderEpoch,
    ) -> Result<(), LogError> {
        let claim = self.claim_set_aside(&[SetAsideId::SoftDeleted(id)])?;
        if claim.has_skipped_busy {
            return Err(DiskError::Busy.into());
        }
        let Some(set_aside) = claim.dirs.first() else {
            return Ok(());
        };
        self.with_free_name(topic, id, || {
            let is_intact = self.has_saved_size(&self.path().join(&set_aside.name))?;
            if is_intact && self.adopt_as_partition(set_aside, topic, id)? {
                return Ok(self.record_return(topic, id.partition, current, UNDELETED)?);
            }
            Ok(self.make_stray(set_aside)?)
        })
    }

    /// Turns a soft-deleted log into a stray. Does nothing if there is no such log, or while
    /// another thread is restoring or deleting it.
    ///
    /// # Errors
    /// Fails if the log directory cannot be changed. The call can be repeated.
    pub fn keep_soft_deleted_as_stray(&self, id: PartitionId) -> Result<(), DiskError> {
        self.state.ensure_online()?;
        let claim = self.claim_set_aside(&[SetAsideId::SoftDeleted(id)])?;
        claim
            .dirs
            .iter()
            .try_for_each(|set_aside| self.make_stray(set_aside))
    }

    /// Turns a claimed soft-deleted log into a stray.
    fn make_stray(&self, set_aside: &SetAsideDir) -> Result<(), DiskError> {
        self.state.ensure_online()?;
        self.move_out(set_aside, |from| {
            let _changing = self.set_aside_state.changing.lock();
            let cause = "the log of a deleted topic is neither purged nor usable";
            self.move_to_stray(from, &set_aside.topic, set_aside.partition, cause)
        })
    }

    /// Renames a partition's directory to a soft-deleted directory. If a power loss undoes the
    /// rename, startup finds the partition and soft-deletes it again.
    pub(in crate::log_dir) fn set_aside_as_soft_deleted(
        &self,
        topic: &str,
        id: PartitionId,
        final_state: Option<FinalState>,
    ) -> Result<(), DiskError> {
        let state = &self.state;
        let from = self.partition_path(topic, id.partition);
        // Turn an earlier soft-deleted log of this partition into a stray. It can exist only if a
        // directory was copied by hand.
        self.keep_soft_deleted_as_stray(id)?;
        self.detach_from_journal(&from, id.partition)?;
        for entry in check_partition_read("list", &from, state.files.list(&from))? {
            if [names::DELETED, names::CLEANED]
                .iter()
                .any(|end| entry.name.ends_with(end))
            {
                state.remove_file(&from.join(entry.name))?;
            }
        }
        if final_state.is_some_and(|state| state.high_watermark == Offset::ZERO)
            && self.is_unwritten(topic, id.partition)
        {
            // Create an empty segment, because a log without a segment does not count as intact. On
            // a full disk, the log stays without one.
            let path = from.join(names::segment_file(Offset::ZERO, names::LOG));
            match state.check_read("create", &path, state.files.open(&path, Access::Create)) {
                Ok(_) | Err(DiskError::NoSpace) => {}
                Err(error) => return Err(error),
            }
        }
        let mut label = self.marks_of(topic, id.partition);
        label.soft_deleted = final_state.zip(self.segment_bytes(&from)?);
        let log = SoftDeletedLog::new(topic, label.soft_deleted);
        self.save_marks(label, id.partition)?;
        let to = self
            .path()
            .join(SetAsideDir::new(topic, id.partition, SetAsideId::SoftDeleted(id)).name);
        state.check_read("rename", &from, state.files.rename(&from, &to))?;
        self.set_aside_state
            .index
            .lock()
            .soft_deleted
            .insert(id, log);
        Ok(())
    }

    /// Returns whether the segments in `dir` have the size that was recorded at the deletion.
    fn has_saved_size(&self, dir: &Path) -> Result<bool, DiskError> {
        match self.read_label(dir)?.and_then(|label| label.soft_deleted) {
            Some((_, saved_bytes)) => Ok(self.segment_bytes(dir)? == Some(saved_bytes)),
            None => Ok(false),
        }
    }

    /// Returns the total size of a directory's segments, or `None` if it has none or is marked as
    /// damaged.
    fn segment_bytes(&self, dir: &Path) -> Result<Option<u64>, DiskError> {
        let files = &self.state.files;
        let mut total = None;
        for entry in check_partition_read("list", dir, files.list(dir))? {
            if entry.name.ends_with(names::DAMAGED) {
                return Ok(None);
            }
            let name = entry.name.strip_suffix(names::SWAP).unwrap_or(&entry.name);
            if names::parse_segment_file(name).is_some_and(|(_, suffix)| suffix == names::LOG) {
                let path = dir.join(&entry.name);
                let size = files.open(&path, Access::Read).and_then(|file| file.size());
                *total.get_or_insert(0) += check_partition_read("stat", &path, size)?;
            }
        }
        Ok(total)
    }
}
