//! Lists, opens and deletes the partitions of a log directory.
//!
//! # Invariants
//! * A partition directory is opened only with the topic id it was created for (guarantee
//!   `epoch-fencing`), and by one topic at a time (`reservations.rs`).
//! * Topic names are validated before they are used in a path (guarantee
//!   `malformed-input-rejected`).

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use ottla_types::{PartitionId, PartitionIndex, TopicId, WallClockMs, with_causes};

use super::Key;
use super::reservations::Reservation;
use super::{Disposal, LogDir, SMALL_BYTES_MAX};
use crate::config::LogConfig;
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, LogDirError, LogError};
use crate::files::meta;
use crate::files::names;
use crate::files::parallel;
use crate::files::{Access, Entry, SmallFile, read_small_file};
use crate::log::{Log, OpenLog, Origin, Recovery};
use crate::start::evidence::{Recorded, Shutdown};
use crate::start::judge::directory::{self, Contents, Owner};

/// The partition directories of a log directory.
#[derive(Debug, Default)]
pub struct PartitionDirs {
    /// The topic name and id of each directory with a readable topic id.
    pub partitions: Vec<(String, PartitionId)>,
    /// The topic name and index of each directory whose `partition.metadata` this process has no
    /// permission to read. The file may be intact.
    pub inaccessible: Vec<(String, PartitionIndex)>,
    /// The directories whose `partition.metadata` cannot be read for another reason, such as a bad sector.
    pub(super) unreadable: Vec<Key>,
}

impl LogDir {
    /// Lists the partitions in this log directory. Other directories, and partitions without a
    /// readable topic id, are logged and skipped.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed, or file descriptors ran out.
    pub fn list_partitions(&self) -> Result<Vec<(String, PartitionId)>, LogDirError> {
        Ok(self.find_partitions()?.partitions)
    }

    /// Like [`LogDir::list_partitions`], but also names the directories that cannot be accessed.
    ///
    /// # Errors
    /// As for [`LogDir::list_partitions`].
    pub fn find_partitions(&self) -> Result<PartitionDirs, LogDirError> {
        let entries =
            self.state
                .check_read("list", self.path(), self.state.files.list(self.path()))?;
        let mut dirs = Vec::new();
        for entry in entries.iter().filter(|entry| entry.is_directory) {
            if names::is_inactive_dir(&entry.name) {
                continue;
            }
            let Some((topic, partition)) = names::parse_partition_dir(&entry.name) else {
                tracing::debug!(name = %entry.name, "not a partition directory, left alone");
                continue;
            };
            dirs.push((entry, topic, partition));
        }
        let contents = parallel::map(&dirs, |(entry, ..)| {
            self.read_metadata(&self.path().join(&entry.name))
        });
        let mut found = PartitionDirs::default();
        for ((entry, topic, partition), bytes) in dirs.into_iter().zip(contents) {
            let bytes = match bytes {
                // One unreadable partition must not keep the others offline (guarantee
                // `acked-records-survive`).
                Err(error) if !error.is_transient() => {
                    tracing::warn!(name = %entry.name, error = with_causes(&error), "unreadable directory, left alone");
                    let list = if error.is_permission_denied() {
                        &mut found.inaccessible
                    } else {
                        &mut found.unreadable
                    };
                    list.push((topic.to_owned(), partition));
                    continue;
                }
                bytes => bytes?,
            };
            match bytes.as_deref().and_then(meta::decode_partition_metadata) {
                Some(topic_id) => {
                    let id = PartitionId {
                        topic_id,
                        partition,
                    };
                    found.partitions.push((topic.to_owned(), id));
                }
                None => {
                    tracing::warn!(name = %entry.name, "directory without a topic id, left alone");
                }
            }
        }
        found.partitions.sort();
        Ok(found)
    }

    /// Marks half-created partition directories for [`LogDir::purge_deleted`] and returns their
    /// number. They hold no data, because the topic id is written before the first segment. Call it
    /// at startup, before opening any log. The partitions in `listed` are known to be complete.
    ///
    /// # Errors
    /// Fails if the log directory cannot be listed, listing a partition fails with a transient
    /// error, or a deletion fails with a permanent one. Directories that were marked before stay
    /// marked.
    pub fn delete_half_created(
        &self,
        listed: &[(String, PartitionId)],
    ) -> Result<usize, LogDirError> {
        let listed = listed
            .iter()
            .map(|(topic, id)| (topic.as_str(), id.partition));
        let listed: BTreeSet<_> = listed.collect();
        let state = &self.state;
        let entries = state.check_read("list", self.path(), state.files.list(self.path()))?;
        let mut found = 0;
        for entry in entries.iter().filter(|entry| entry.is_directory) {
            if names::is_inactive_dir(&entry.name) {
                continue;
            }
            let Some((topic, partition)) = names::parse_partition_dir(&entry.name) else {
                continue;
            };
            if listed.contains(&(topic, partition)) {
                continue;
            }
            let dir = self.path().join(&entry.name);
            let inside = match check_partition_read("list", &dir, state.files.list(&dir)) {
                // Opening this partition will hit the same error and take only that replica
                // offline.
                Err(error) if !error.is_transient() => {
                    tracing::warn!(name = %entry.name, error = with_causes(&error), "cannot list partition directory");
                    continue;
                }
                inside => inside?,
            };
            let unfinished = |file: &Entry| {
                file.name.starts_with(names::PARTITION_METADATA)
                    && file.name.ends_with(names::TEMPORARY)
            };
            if inside.iter().all(unfinished) {
                tracing::info!(name = %entry.name, "deleting half-created empty partition");
                match self.delete_partition(topic, partition) {
                    Ok(()) => found += 1,
                    // Ignore a transient error: the directory is empty, so a later startup can
                    // delete it.
                    Err(LogDirError::Disk(error)) if error.is_transient() => {
                        tracing::warn!(name = %entry.name, %error, "cannot delete half-created partition");
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(found)
    }

    /// Opens a partition's log, creating or recovering it as needed.
    ///
    /// # Errors
    /// Fails if the directory belongs to another topic with the same name, or cannot be read or
    /// written.
    pub fn open_log(
        &self,
        topic: &str,
        id: PartitionId,
        config: LogConfig,
        now: WallClockMs,
    ) -> Result<(Log, Recovery), LogError> {
        let (key, reservation) = self.reserve(topic, id)?;
        let opened = self.open_reserved(topic, id, key.clone(), config, false, now);
        if opened.is_err() && reservation == Reservation::Acquired {
            self.reservations.free(&key);
        }
        opened
    }

    /// Validates the topic name and reserves the partition's directory name.
    pub(super) fn reserve(
        &self,
        topic: &str,
        id: PartitionId,
    ) -> Result<(Key, Reservation), LogError> {
        if !names::is_topic_name(topic) {
            return Err(LogError::TopicName(topic.chars().take(256).collect()));
        }
        self.state.ensure_online()?;
        self.ensure_in_place()?;
        let key = (topic.to_owned(), id.partition);
        let reservation = self.reservations.take(&key, id.topic_id);
        let reservation = reservation.map_err(|holder| LogError::TopicIdMismatch {
            expected: id.topic_id,
            found: Some(holder),
        })?;
        Ok((key, reservation))
    }

    /// Opens a log whose directory name is already reserved. `is_synced` means that its files are
    /// as after a clean shutdown, so that recovery is skipped.
    pub(super) fn open_reserved(
        &self,
        topic: &str,
        id: PartitionId,
        key: Key,
        config: LogConfig,
        is_synced: bool,
        now: WallClockMs,
    ) -> Result<(Log, Recovery), LogError> {
        let dir = self.partition_path(topic, id.partition);
        let origin = match self.claim(&dir, &key, id)? {
            true => Origin::Created,
            false => match self.judge_contents(&key) {
                Contents::Unwritten => Origin::Unwritten,
                Contents::Emptied => self.ensure_not_swapped(&key).map(|()| Origin::Written)?,
                Contents::Log => Origin::Written,
            },
        };
        let is_new_here = origin != Origin::Written || is_synced;
        if is_new_here {
            // Whatever is recorded for this partition is from an earlier log.
            self.high_watermarks.remove(&self.state, id)?;
            self.journal.invalidate(id)?;
            self.new_logs.mark(&self.state, id)?;
        }
        let traces = self.traces_of(id);
        let mut checkpoints = self.checkpoints.lock();
        checkpoints.owners.insert(key.clone(), id.topic_id);
        let is_first_open = checkpoints.opened.insert(key.clone());
        let recorded = Recorded {
            shutdown: match (is_new_here, self.clean && is_first_open) {
                (true, _) => Shutdown::Synced,
                (false, true) => Shutdown::Clean,
                (false, false) => Shutdown::Crash,
            },
            checkpointed: checkpoints.of(&key),
            traces,
        };
        drop(checkpoints);
        let open = OpenLog {
            state: Arc::clone(&self.state),
            journal: Arc::clone(&self.journal),
            topic: topic.to_owned(),
            id,
            dir,
            config,
            recorded,
            origin,
            now,
        };
        let (log, recovery) = open.open()?;
        if let Some(live) = self.state.live(&key) {
            self.high_watermarks
                .on_opened(id, live, recovery.high_watermark);
        }
        Ok((log, recovery))
    }

    /// Creates the partition directory or verifies its topic id. Returns whether it was created.
    pub(super) fn claim(&self, dir: &Path, key: &Key, id: PartitionId) -> Result<bool, LogError> {
        self.drop_stale_checkpoints(key)?;
        let expected = id.topic_id;
        let bytes = self.read_partition_file(&dir.join(names::PARTITION_METADATA))?;
        let found = SmallFile::decode(bytes, meta::decode_partition_metadata);
        let has_records = found == SmallFile::Missing && self.holds_data(dir)?;
        match directory::owner(found, has_records, expected) {
            Owner::Expected => return Ok(false),
            Owner::Foreign(found) => return Err(LogError::TopicIdMismatch { expected, found }),
            Owner::Nobody => {}
        }
        self.write_topic_id(dir, id)?;
        self.commit_topic_id(dir)?;
        // Drop the checkpoint entries of an earlier partition with the same name.
        self.forget(key);
        Ok(true)
    }

    /// Reads a small file, or returns `None` if it is missing. An oversized or unreadable file
    /// reads as empty, unless only a permission is missing.
    pub(super) fn read_partition_file(&self, path: &Path) -> Result<Option<Vec<u8>>, DiskError> {
        let bytes = read_small_file(&*self.state.files, path, SMALL_BYTES_MAX);
        match check_partition_read("read", path, bytes) {
            Err(error) if !error.is_transient() && !error.is_permission_denied() => {
                Ok(Some(Vec::new()))
            }
            result => result,
        }
    }

    fn holds_data(&self, dir: &Path) -> Result<bool, LogError> {
        let state = &self.state;
        let entries = match state.files.list(dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            result => check_partition_read("list", dir, result)?,
        };
        let is_log = |entry: &&Entry| {
            names::parse_segment_file(&entry.name).is_some_and(|file| file.1 == names::LOG)
        };
        for entry in entries.iter().filter(is_log) {
            let path = dir.join(&entry.name);
            let size = state
                .files
                .open(&path, Access::Read)
                .and_then(|file| file.size());
            if check_partition_read("stat", &path, size)? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Releases the log of a partition that is leaving this broker. Call [`LogDir::dispose`] next.
    /// Waits for a flush or compaction step that is writing to its directory.
    pub fn release_log(&self, mut log: Log) {
        log.release_preallocated();
        log.retire();
        // Record the final offsets, which are saved with the log if it becomes a stray partition.
        let key = (log.topic().to_owned(), log.id().partition);
        let mut checkpoints = self.checkpoints.lock();
        checkpoints
            .log_starts
            .insert(key.clone(), log.log_start_offset());
        checkpoints
            .recovery_points
            .insert(key, log.flushed_offset());
    }

    /// Releases and deletes a log in one step.
    #[cfg(test)]
    pub(crate) fn delete_log(&self, log: Log) -> Result<(), LogDirError> {
        let topic = log.topic().to_owned();
        let id = log.id();
        self.release_log(log);
        self.dispose(&topic, id, Disposal::Delete).map(drop)
    }

    /// Deletes a partition that is not open: renames its directory for [`LogDir::purge_deleted`],
    /// which also makes the rename durable.
    ///
    /// # Errors
    /// Fails if the directory cannot be changed.
    pub(crate) fn delete_partition(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(), LogDirError> {
        if !names::is_topic_name(topic) {
            return Err(LogDirError::TopicName(topic.chars().take(256).collect()));
        }
        self.state.ensure_online()?;
        let from = self.path().join(names::partition_dir(topic, partition));
        let key = (topic.to_owned(), partition);
        let owner = self.checkpoints.lock().owners.get(&key).copied();
        let owner = owner.map_or_else(|| self.topic_id_in(&from), |id| Ok(Some(id)))?;
        if let Some(topic_id) = owner {
            let id = PartitionId {
                topic_id,
                partition,
            };
            self.journal.claim(id)?;
            self.journal.invalidate(id)?;
        }
        let unique = self.state.files.new_id().simple().to_string();
        let to = self
            .path()
            .join(names::deleted_dir(topic, partition, &unique));
        self.state
            .check_write("rename", &from, self.state.files.rename(&from, &to))?;
        // The directory name can be reused now, even though the rename is not durable yet.
        self.free_name(topic, partition, owner);
        // The next partition creation or `purge_deleted` syncs the rename. After a power loss
        // before that, startup finds an unassigned partition and deletes it again.
        Ok(())
    }

    /// Drops the checkpoint entries and name reservation of a partition whose directory was
    /// renamed. `owner` is the topic id of that directory, if it had one.
    fn free_name(&self, topic: &str, partition: PartitionIndex, owner: Option<TopicId>) {
        self.state.deregister(topic, partition);
        let key = (topic.to_owned(), partition);
        if let Some(topic_id) = owner {
            let id = PartitionId {
                topic_id,
                partition,
            };
            self.new_logs.unmark(&self.state, id);
            self.high_watermarks.forget(id);
            self.checkpoints.lock().written_before.remove(&id);
        }
        self.forget(&key);
        let mut checkpoints = self.checkpoints.lock();
        checkpoints.opened.remove(&key);
        checkpoints.stale_on_disk.insert(key.clone());
        drop(checkpoints);
        self.reservations.free(&key);
    }

    /// Deletes the directory of a partition that is not open, or keeps it as a stray, if it still
    /// belongs to this topic id (guarantee `epoch-fencing`). Returns false if the caller must
    /// retry, because another topic of the same name is inspecting the directory, or its topic id may not
    /// be read.
    ///
    /// # Errors
    /// Fails if the directory cannot be changed. A transient error can be retried.
    pub fn dispose(
        &self,
        topic: &str,
        id: PartitionId,
        disposal: Disposal,
    ) -> Result<bool, LogDirError> {
        let dispose = || {
            match disposal {
                Disposal::Delete => self.delete_partition(topic, id.partition)?,
                Disposal::SoftDelete(state) => {
                    self.set_aside_as_soft_deleted(topic, id, state)?;
                    self.free_name(topic, id.partition, Some(id.topic_id));
                }
                Disposal::KeepAsStray => {
                    self.set_aside_as_stray(topic, id.partition)?;
                    self.free_name(topic, id.partition, Some(id.topic_id));
                    // Make the rename durable, because `ottla stray import` refers to the new name.
                    self.state.sync_dir(self.path())?;
                }
            }
            Ok(true)
        };
        if !names::is_topic_name(topic) {
            return Ok(true); // An invalid topic name never had a directory (guarantee `malformed-input-rejected`).
        }
        let key = (topic.to_owned(), id.partition);
        let reservation = self.reservations.take(&key, id.topic_id);
        if reservation == Ok(Reservation::AlreadyHeld) {
            // This topic already held the name, so the directory cannot belong to another topic.
            return dispose();
        }
        let dir = self.path().join(names::partition_dir(topic, id.partition));
        let known = self.read_partition_file(&dir.join(names::PARTITION_METADATA));
        let is_ours = known.map(|bytes| {
            let owner = bytes.as_deref().and_then(meta::decode_partition_metadata);
            owner == Some(id.topic_id)
        });
        match (reservation, is_ours) {
            (Ok(_), Ok(true)) => dispose(),
            (Ok(_), is_ours) => {
                self.reservations.free(&key);
                match is_ours {
                    Err(error) if error.is_permission_denied() => Ok(false),
                    is_ours => Ok(is_ours.map(|_| true)?),
                }
            }
            (Err(_), is_ours) => Ok(!is_ours?),
        }
    }

    /// Renames a partition directory that has records but no topic id to a stray, so that the
    /// replica can be recreated. Use it only for a replica whose data the cluster does not rely on
    /// (guarantee `epoch-fencing`).
    ///
    /// # Errors
    /// Fails if another topic has reserved the name, or the directory cannot be modified.
    pub fn mark_as_stray(&self, topic: &str, id: PartitionId) -> Result<(), LogError> {
        if !names::is_topic_name(topic) {
            return Err(LogError::TopicName(topic.chars().take(256).collect()));
        }
        self.state.ensure_online()?;
        let key = (topic.to_owned(), id.partition);
        let mismatch = |found| LogError::TopicIdMismatch {
            expected: id.topic_id,
            found: Some(found),
        };
        // Reserve the name, so that a directory created concurrently is not renamed by mistake.
        if self
            .reservations
            .take(&key, id.topic_id)
            .map_err(mismatch)?
            == Reservation::AlreadyHeld
        {
            return Ok(());
        }
        let renamed = self.rename_stray(topic, id.partition);
        self.reservations.free(&key);
        renamed
    }

    fn rename_stray(&self, topic: &str, partition: PartitionIndex) -> Result<(), LogError> {
        let state = &self.state;
        let from = self.path().join(names::partition_dir(topic, partition));
        let path = from.join(names::PARTITION_METADATA);
        let known = self.read_partition_file(&path)?;
        if matches!(known, Some(bytes) if meta::decode_partition_metadata(&bytes).is_some()) {
            return Ok(()); // The directory has since been recreated with a topic id.
        }
        self.set_aside_without_label(topic, partition, "no topic id")?;
        Ok(state.sync_dir(self.path())?)
    }

    /// Removes the directories of deleted partitions and returns their number. May block for long.
    ///
    /// # Errors
    /// Fails if the log directory is offline, or cannot be listed, synced or modified. What remains
    /// is still marked as deleted, for a later call.
    pub fn purge_deleted(&self) -> Result<usize, LogDirError> {
        self.state.ensure_online()?;
        let entries =
            self.state
                .check_read("list", self.path(), self.state.files.list(self.path()))?;
        let deleted = |entry: &&Entry| {
            entry.is_directory
                && names::is_deleted_dir(&entry.name)
                && !self.set_aside_state.unfinished.lock().contains(&entry.name)
        };
        let mut purged = 0;
        for entry in entries.iter().filter(deleted) {
            if purged == 0 {
                // Sync the renames first, so that a half-deleted directory cannot reappear under
                // its old name.
                self.state.sync_dir(self.path())?;
                self.journal.expire_all();
            }
            let path = self.path().join(&entry.name);
            let removed = match self.state.files.remove_dir_all(&path) {
                // A concurrent purge has already removed the directory.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                removed => removed,
            };
            self.state.check_write("remove", &path, removed)?;
            purged += 1;
        }
        Ok(purged)
    }
}
