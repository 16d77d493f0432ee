//! The logs of deleted topics that can still be undeleted (P-39). They are kept as
//! `<topic>-<partition>.<topic id>-retained`, and come back the way a stray is imported.
//!
//! # Invariants
//! * A retained log is intact only if its segments have the size that was recorded at the deletion.
//! * After a crash during a rename the records are under one of the two names.
//! * A log is never restored and disposed of at the same time.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use ottla_types::{LeaderEpoch, Offset, PartitionId};
use parking_lot::Mutex;

use super::{Disposal, LogDir, removals::UNDELETED};
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, LogError};
use crate::files::Access;
use crate::names;

/// The state of an open log when its topic was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinalState {
    pub high_watermark: Offset,
    /// The time until compaction would have had to erase a record; `u64::MAX` without a deadline.
    pub keep_ms_max: u64,
}

/// A log of a deleted topic that is still on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedLog {
    /// The topic name, truncated if the directory name had no room for it.
    topic: String,
    /// The total size of the segments; 0 if unknown.
    pub size_bytes: u64,
    /// See [`FinalState::keep_ms_max`].
    pub keep_ms_max: u64,
    /// Whether a thread is restoring it or disposing of it.
    is_busy: bool,
}

pub(super) type RetainedLogs = Mutex<BTreeMap<PartitionId, RetainedLog>>;

impl RetainedLog {
    fn new(topic: &str, saved: Option<(FinalState, u64)>) -> RetainedLog {
        RetainedLog {
            topic: topic.to_owned(),
            size_bytes: saved.map_or(0, |(_, size_bytes)| size_bytes),
            keep_ms_max: saved.map_or(u64::MAX, |(state, _)| state.keep_ms_max),
            is_busy: false,
        }
    }
}

impl LogDir {
    /// Finds the retained logs on disk. Call it at startup, before opening any log.
    ///
    /// # Errors
    /// The log directory cannot be listed, or the marks of a retained log cannot be read. The logs
    /// found until then stay loaded.
    pub fn load_retained(&self) -> Result<(), DiskError> {
        let state = &self.state;
        let entries = state.check_read("list", self.path(), state.files.list(self.path()))?;
        for entry in entries.iter().filter(|entry| entry.is_directory) {
            if let Some((topic, id)) = names::parse_retained_dir(&entry.name) {
                let marks = self.stray_marks(&self.path().join(&entry.name))?;
                let log = RetainedLog::new(topic, marks.and_then(|marks| marks.retained));
                self.retained.lock().insert(id, log);
            }
        }
        Ok(())
    }

    /// Calls `read` with the retained logs, without disk access.
    pub fn with_retained<T>(
        &self,
        read: impl FnOnce(&BTreeMap<PartitionId, RetainedLog>) -> T,
    ) -> T {
        read(&self.retained.lock())
    }

    /// Returns whether the partition has a retained log whose files are as they were at the deletion.
    pub fn is_retained_intact(&self, id: PartitionId) -> bool {
        let check = |directory: String| {
            let dir = self.path().join(directory);
            let (_, saved_bytes) = self.stray_marks(&dir).ok()??.retained?;
            let is_ours = self.topic_id_in(&dir).ok()? == Some(id.topic_id);
            Some(is_ours && self.segment_bytes(&dir).ok()? == Some(saved_bytes))
        };
        self.retained_directory(id).and_then(check) == Some(true)
    }

    /// Returns whether the partition has a directory under its normal name.
    ///
    /// # Errors
    /// Only transient errors, such as a lack of file descriptors.
    pub fn has_partition(&self, topic: &str, id: PartitionId) -> Result<bool, DiskError> {
        Ok(self.topic_id_in(&self.partition_path(topic, id.partition))? == Some(id.topic_id))
    }

    /// Makes a retained log the partition's directory again. Call it before [`LogDir::open_log`].
    /// Does nothing if there is none. A log that is not intact is left out, and becomes a stray.
    /// The log records that no removal up to leader epoch `current` applies to it.
    ///
    /// # Errors
    /// Another topic has the directory name, or the disk fails. The log must not be opened then.
    pub fn restore_retained(
        &self,
        topic: &str,
        id: PartitionId,
        current: LeaderEpoch,
    ) -> Result<(), LogError> {
        let restored = self.unless_busy(id, || self.restore_claimed(topic, id, current));
        restored.unwrap_or(Err(DiskError::Busy.into()))
    }

    /// Runs `change`, or returns `None` if another thread is changing this retained log.
    fn unless_busy<T>(&self, id: PartitionId, change: impl FnOnce() -> T) -> Option<T> {
        let set_busy = |is_busy| {
            let mut logs = self.retained.lock();
            Some(std::mem::replace(&mut logs.get_mut(&id)?.is_busy, is_busy))
        };
        let was_busy = set_busy(true);
        let result = (was_busy != Some(true)).then(change);
        if was_busy == Some(false) {
            set_busy(false);
        }
        result
    }

    fn restore_claimed(
        &self,
        topic: &str,
        id: PartitionId,
        current: LeaderEpoch,
    ) -> Result<(), LogError> {
        let Some(directory) = self.retained_directory(id) else {
            return Ok(());
        };
        self.with_free_name(topic, id, || {
            let dir = self.path().join(&directory);
            let saved = self.stray_marks(&dir)?.and_then(|marks| marks.retained);
            let is_intact = match saved {
                Some((_, saved_bytes)) => self.segment_bytes(&dir)? == Some(saved_bytes),
                None => false,
            };
            if is_intact && self.adopt_directory(&directory, topic, id)? {
                self.retained.lock().remove(&id);
                return Ok(self.record_return(topic, id.partition, current, UNDELETED)?);
            }
            Ok(self.dispose_claimed(id, Disposal::KeepAsStray)?)
        })
    }

    /// Ends the retention of a log. After [`Disposal::Delete`], call [`LogDir::purge_deleted`].
    /// Does nothing while the log is being restored.
    ///
    /// # Errors
    /// The log directory cannot be changed. The call can be repeated.
    pub fn dispose_retained(&self, id: PartitionId, disposal: Disposal) -> Result<(), DiskError> {
        let disposed = self.unless_busy(id, || self.dispose_claimed(id, disposal));
        disposed.unwrap_or(Ok(()))
    }

    fn dispose_claimed(&self, id: PartitionId, disposal: Disposal) -> Result<(), DiskError> {
        self.state.ensure_online()?;
        let Some(log) = self.retained.lock().get(&id).cloned() else {
            return Ok(());
        };
        let from = self.path().join(names::retained_dir(&log.topic, id));
        let listed = self.state.files.list(&from);
        match disposal {
            Disposal::Retain(_) => return Ok(()),
            // An operator has removed the directory.
            _ if listed.is_err_and(|error| error.kind() == ErrorKind::NotFound) => {}
            Disposal::Delete => {
                let unique = self.state.files.new_id().simple().to_string();
                let to = self
                    .path()
                    .join(names::deleted_dir(&log.topic, id.partition, &unique));
                self.state
                    .check_read("rename", &from, self.state.files.rename(&from, &to))?;
            }
            Disposal::KeepAsStray => {
                let _changing = self.strays.changing.lock();
                let reason = "the log of a deleted topic is neither purged nor usable";
                self.move_to_stray(&from, &log.topic, id.partition, reason)?;
            }
        }
        self.retained.lock().remove(&id);
        Ok(())
    }

    /// Renames a partition's directory. After a power loss that undoes the rename, startup finds the
    /// partition and retains it again.
    pub(super) fn rename_to_retained(
        &self,
        topic: &str,
        id: PartitionId,
        final_state: Option<FinalState>,
    ) -> Result<(), DiskError> {
        let (state, from) = (&self.state, self.partition_path(topic, id.partition));
        // Only a directory that was copied by hand can have left an earlier one.
        self.dispose_retained(id, Disposal::KeepAsStray)?;
        self.detach_from_journal(&from)?;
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
            // Without a segment it would not count as intact, which a full disk may also cause.
            let path = from.join(names::segment_file(Offset::ZERO, names::LOG));
            match state.check_read("create", &path, state.files.open(&path, Access::Create)) {
                Ok(_) | Err(DiskError::NoSpace) => {}
                Err(error) => return Err(error),
            }
        }
        let mut marks = self.marks_of(topic, id.partition);
        marks.retained = final_state.zip(self.segment_bytes(&from)?);
        let log = RetainedLog::new(topic, marks.retained);
        self.save_marks(marks, id.partition)?;
        let to = self.path().join(names::retained_dir(topic, id));
        state.check_read("rename", &from, state.files.rename(&from, &to))?;
        self.retained.lock().insert(id, log);
        Ok(())
    }

    fn retained_directory(&self, id: PartitionId) -> Option<String> {
        Some(names::retained_dir(
            &self.retained.lock().get(&id)?.topic,
            id,
        ))
    }

    /// Returns the total size of a directory's segments, or `None` if it has none or is marked as
    /// damaged.
    fn segment_bytes(&self, dir: &Path) -> Result<Option<u64>, DiskError> {
        let (files, mut total) = (&self.state.files, None);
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
