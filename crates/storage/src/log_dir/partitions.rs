//! The partitions of a log directory: found, opened, deleted.
//!
//! # Invariants
//! * A directory is opened only as the topic id that it was made for, and by one topic at a
//!   time (`holders.rs`).
//! * Names are checked before a path is built from them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_types::{PartitionId, PartitionIndex, WallClockMs};

use super::checkpoints::Key;
use super::holders::Taken;
use super::{Disposal, LogDir, SMALL_BYTES_MAX};
use crate::config::LogConfig;
use crate::dir_state::read_of_one;
use crate::error::{DiskError, LogDirError, LogError};
use crate::files::{Access, Entry, read_small_file};
use crate::log::{Log, Marks, OpenLog, Recovery};
use crate::meta;
use crate::names;

/// The partition directories of a log directory.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) partitions: Vec<(String, PartitionId)>,
    /// Nobody can say whose these are: the disk does not.
    pub(super) unreadable: Vec<Key>,
}

impl LogDir {
    /// The partitions that have a directory here. Directories that are none, or that do not say whose
    /// they are, are logged, and stay: whoever opens such a one is told so.
    ///
    /// # Errors
    /// The directory cannot be read, or for the moment no file in it.
    pub fn list_partitions(&self) -> Result<Vec<(String, PartitionId)>, LogDirError> {
        Ok(self.find_partitions()?.partitions)
    }

    pub(super) fn find_partitions(&self) -> Result<Found, LogDirError> {
        let entries = self
            .state
            .read("list", self.path(), self.state.files.list(self.path()))?;
        let mut found = Found::default();
        for entry in entries.iter().filter(|entry| entry.is_directory) {
            if names::is_set_aside(&entry.name) {
                continue;
            }
            let Some((topic, partition)) = names::parse_partition_dir(&entry.name) else {
                tracing::debug!(name = %entry.name, "not a partition directory, left alone");
                continue;
            };
            let path = self
                .path()
                .join(&entry.name)
                .join(names::PARTITION_METADATA);
            let bytes = read_small_file(&*self.state.files, &path, SMALL_BYTES_MAX);
            let bytes = match read_of_one("read", &path, bytes) {
                // One bad place must not keep all the others out of service (P-11).
                Err(error) if !error.is_transient() => {
                    tracing::warn!(name = %entry.name, %error, "unreadable directory, left alone");
                    found.unreadable.push((topic.to_owned(), partition));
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

    /// Sets aside the directories of partitions whose creation was cut short before they got their
    /// topic id, for [`LogDir::purge_deleted`]. Nothing was ever stored in them: the id is written
    /// before the first segment is made. For the start, before any log is opened.
    ///
    /// # Errors
    /// The directory cannot be read or changed.
    pub fn set_unfinished_aside(&self) -> Result<usize, LogDirError> {
        let state = &self.state;
        let entries = state.read("list", self.path(), state.files.list(self.path()))?;
        let mut found = 0;
        for entry in entries.iter().filter(|entry| entry.is_directory) {
            if names::is_set_aside(&entry.name) {
                continue;
            }
            let Some((topic, partition)) = names::parse_partition_dir(&entry.name) else {
                continue;
            };
            let dir = self.path().join(&entry.name);
            let inside = match read_of_one("list", &dir, state.files.list(&dir)) {
                // Whoever opens it finds the same: that one replica is out of service.
                Err(error) if !error.is_transient() => {
                    tracing::warn!(name = %entry.name, %error, "look into partition");
                    continue;
                }
                inside => inside?,
            };
            let unfinished = |file: &Entry| {
                file.name.starts_with(names::PARTITION_METADATA)
                    && file.name.ends_with(names::TEMPORARY)
            };
            if inside.iter().all(unfinished) {
                tracing::info!(name = %entry.name, "partition was begun and holds nothing, deleted");
                match self.delete_partition(topic, partition) {
                    Ok(()) => found += 1,
                    // It holds nothing, and can be set aside at another start.
                    Err(LogDirError::Disk(error)) if error.is_transient() => {
                        tracing::warn!(name = %entry.name, %error, "set partition aside");
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(found)
    }

    /// Opens a partition's log, creating it if missing, and recovers it if need be.
    ///
    /// # Errors
    /// The directory belongs to another topic of that name, or cannot be read or written.
    pub fn open_log(
        &self,
        topic: &str,
        id: PartitionId,
        config: LogConfig,
        now: WallClockMs,
    ) -> Result<(Log, Recovery), LogError> {
        if !names::is_topic_name(topic) {
            return Err(LogError::TopicName(topic.chars().take(256).collect()));
        }
        self.state.refuse_if_failed()?;
        let dir = self.path().join(names::partition_dir(topic, id.partition));
        let key = (topic.to_owned(), id.partition);
        let taken = self.holders.take(&key, id.topic_id);
        let taken = taken.map_err(|holder| LogError::TopicIdMismatch {
            expected: id.topic_id,
            found: Some(holder),
        })?;
        let opened = self.open_held(topic, id, dir, key.clone(), config, now);
        if opened.is_err() && taken == Taken::Now {
            self.holders.free(&key);
        }
        opened
    }

    fn open_held(
        &self,
        topic: &str,
        id: PartitionId,
        dir: PathBuf,
        key: Key,
        config: LogConfig,
        now: WallClockMs,
    ) -> Result<(Log, Recovery), LogError> {
        {
            let mut checkpoints = self.checkpoints.lock();
            if checkpoints.stale_on_disk.contains(&key) {
                self.replace_checkpoints(&mut checkpoints)?;
            }
        }
        let created = self.claim_directory(&dir, id)?;
        if created {
            // Marks of an earlier partition of this name say nothing of this one.
            self.forget(&key);
        }
        let (marks, first_time) = {
            let mut checkpoints = self.checkpoints.lock();
            let marks = Marks {
                recovery_point: checkpoints.recovery_points.get(&key).copied(),
                log_start_offset: checkpoints.log_starts.get(&key).copied(),
                high_watermark: checkpoints.high_watermarks.get(&key).copied(),
                high_watermark_is_durable: !checkpoints.page_logs.contains(&key),
                durable_floor: None,
                cleaner: None,
            };
            checkpoints.owners.insert(key.clone(), id.topic_id);
            (marks, checkpoints.opened.insert(key))
        };
        OpenLog {
            state: Arc::clone(&self.state),
            topic: topic.to_owned(),
            id,
            dir,
            config,
            marks,
            clean: (self.clean && first_time) || created,
            created,
            same_boot: self.same_boot,
            check_all: false,
            now,
        }
        .open()
    }

    /// Makes sure that the directory exists and is of this topic; says whether it was made.
    fn claim_directory(&self, dir: &Path, id: PartitionId) -> Result<bool, LogError> {
        let (state, expected) = (&self.state, id.topic_id);
        let path = dir.join(names::PARTITION_METADATA);
        if let Some(bytes) = self.read_partition_file(&path)? {
            let found = meta::decode_partition_metadata(&bytes);
            if found == Some(expected) {
                return Ok(false);
            }
            return Err(LogError::TopicIdMismatch { expected, found });
        }
        state.read("create", dir, state.files.create_dir(dir))?;
        if self.holds_data(dir)? {
            // Whose the data is nobody can say.
            return Err(LogError::TopicIdMismatch {
                expected,
                found: None,
            });
        }
        // The names in the new directory are synced once its first segment is there too.
        state.replace_file(&path, &meta::encode_partition_metadata(expected))?;
        state.sync_dir(self.path())?;
        Ok(true)
    }

    /// What the file says, `None` if there is none; one that is too long or cannot be read says
    /// nothing.
    pub(super) fn read_partition_file(&self, path: &Path) -> Result<Option<Vec<u8>>, DiskError> {
        let bytes = read_small_file(&*self.state.files, path, SMALL_BYTES_MAX);
        match read_of_one("read", path, bytes) {
            Err(error) if !error.is_transient() => Ok(Some(Vec::new())),
            answer => answer,
        }
    }

    fn holds_data(&self, dir: &Path) -> Result<bool, LogError> {
        let state = &self.state;
        let entries = match state.files.list(dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            answer => read_of_one("list", dir, answer)?,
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
            if read_of_one("stat", &path, size)? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives up a log whose partition leaves this broker; [`LogDir::dispose`] comes next.
    pub fn release_log(&self, log: Log) {
        log.retire();
        // A stray takes these with it.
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
        let (topic, id) = (log.topic().to_owned(), log.id());
        self.release_log(log);
        self.dispose(&topic, id, Disposal::Delete).map(drop)
    }

    /// Deletes a partition that is not open: renames its directory for [`LogDir::purge_deleted`],
    /// which also makes the rename durable.
    ///
    /// # Errors
    /// The directory cannot be changed.
    pub(crate) fn delete_partition(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(), LogDirError> {
        if !names::is_topic_name(topic) {
            return Err(LogDirError::TopicName(topic.chars().take(256).collect()));
        }
        self.state.refuse_if_failed()?;
        let from = self.path().join(names::partition_dir(topic, partition));
        let unique = self.state.files.new_id().simple().to_string();
        let to = self
            .path()
            .join(names::deleted_dir(topic, partition, &unique));
        self.state
            .written("rename", &from, self.state.files.rename(&from, &to))?;
        // From here on the name is free, whatever the sync says.
        self.free_name(topic, partition);
        // Who makes a directory next syncs the names, and so does `purge_deleted`. If power goes before,
        // the start finds a partition that metadata does not assign, and deletes it again.
        Ok(())
    }

    /// Forgets a partition whose directory was renamed.
    fn free_name(&self, topic: &str, partition: PartitionIndex) {
        self.state.deregister(topic, partition);
        let key = (topic.to_owned(), partition);
        self.forget(&key);
        self.checkpoints.lock().stale_on_disk.insert(key.clone());
        self.holders.free(&key);
    }

    /// Deletes the directory of a partition that is not open, or keeps it as a stray, if it still
    /// belongs to this topic id. Returns false if the caller must retry, because another
    /// topic of the same name is inspecting the directory.
    ///
    /// # Errors
    /// The directory cannot be changed. A transient error can be retried.
    pub fn dispose(
        &self,
        topic: &str,
        id: PartitionId,
        disposal: Disposal,
    ) -> Result<bool, LogDirError> {
        let dispose = || {
            match disposal {
                Disposal::Delete => self.delete_partition(topic, id.partition)?,
                Disposal::KeepAsStray => {
                    self.save_stray_marks(topic, id.partition)?;
                    self.rename_to_stray(topic, id.partition, "neither assigned nor deleted")?;
                    self.free_name(topic, id.partition);
                    // An import refers to the new name.
                    self.state.sync_dir(self.path())?;
                }
            }
            Ok(true)
        };
        if !names::is_topic_name(topic) {
            return Ok(true); // No directory was ever made for it.
        }
        let key = (topic.to_owned(), id.partition);
        let taken = self.holders.take(&key, id.topic_id);
        if taken == Ok(Taken::Before) {
            // It was open, or this was begun before: nobody else has made a directory since.
            return dispose();
        }
        let dir = self.path().join(names::partition_dir(topic, id.partition));
        let known = self.read_partition_file(&dir.join(names::PARTITION_METADATA));
        let is_ours = known.map(|bytes| {
            let owner = bytes.as_deref().and_then(meta::decode_partition_metadata);
            owner == Some(id.topic_id)
        });
        match (taken, is_ours) {
            (Ok(_), Ok(true)) => dispose(),
            (Ok(_), is_ours) => {
                self.holders.free(&key);
                Ok(is_ours.map(|_| true)?)
            }
            (Err(_), is_ours) => Ok(!is_ours?),
        }
    }

    /// Makes room for a partition whose directory holds records without a topic id: a power cut took
    /// the id, which is synced before any record is, or somebody removed it. They are kept under
    /// another name. Only for a replica on which nothing counts.
    ///
    /// # Errors
    /// Another topic has taken the name meanwhile, or the directory cannot be changed.
    pub fn set_stray_aside(&self, topic: &str, id: PartitionId) -> Result<(), LogError> {
        if !names::is_topic_name(topic) {
            return Err(LogError::TopicName(topic.chars().take(256).collect()));
        }
        self.state.refuse_if_failed()?;
        let key = (topic.to_owned(), id.partition);
        let mismatch = |found| LogError::TopicIdMismatch {
            expected: id.topic_id,
            found: Some(found),
        };
        // Held meanwhile: who else finds the name free makes a directory there, which is no stray.
        if self.holders.take(&key, id.topic_id).map_err(mismatch)? == Taken::Before {
            return Ok(());
        }
        let renamed = self.rename_stray(topic, id.partition);
        self.holders.free(&key);
        renamed
    }

    fn rename_stray(&self, topic: &str, partition: PartitionIndex) -> Result<(), LogError> {
        let state = &self.state;
        let from = self.path().join(names::partition_dir(topic, partition));
        let path = from.join(names::PARTITION_METADATA);
        let known = read_small_file(&*state.files, &path, SMALL_BYTES_MAX);
        if matches!(known, Ok(Some(bytes)) if meta::decode_partition_metadata(&bytes).is_some()) {
            return Ok(()); // Made anew since, and closed again.
        }
        self.rename_to_stray(topic, partition, "no topic id")?;
        Ok(state.sync_dir(self.path())?)
    }

    /// Removes the directories of deleted partitions; on a thread that may block.
    ///
    /// # Errors
    /// The directory cannot be changed.
    pub fn purge_deleted(&self) -> Result<usize, LogDirError> {
        self.state.refuse_if_failed()?;
        let entries = self
            .state
            .read("list", self.path(), self.state.files.list(self.path()))?;
        let deleted = |entry: &&Entry| entry.is_directory && names::is_deleted_dir(&entry.name);
        let mut purged = 0;
        for entry in entries.iter().filter(deleted) {
            if purged == 0 {
                // Once for all of them: what is not empty yet must not come back under its old name.
                self.state.sync_dir(self.path())?;
            }
            let path = self.path().join(&entry.name);
            let removed = match self.state.files.remove_dir_all(&path) {
                // Another caller purges at the same time: gone is what was wanted.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                removed => removed,
            };
            self.state.written("remove", &path, removed)?;
            purged += 1;
        }
        Ok(purged)
    }
}
