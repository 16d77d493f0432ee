//! Moves a log between two log directories of one broker (docs/internals/storage.md#several-disks).
//!
//! The final switch syncs and marks the source, completes the copy, gives the copy the partition's
//! directory name, and renames the source for deletion. Each step is durable before the next.
//!
//! # Invariants (guarantee `safe-reassignment`)
//! * At every moment, one of the two log directories has a complete log under the partition's name.
//! * While both directories have such a log, the logs hold the same records and nothing is
//!   appended.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_types::{Offset, PartitionId, PartitionIndex, WallClockMs};

use super::LogDir;
use super::copy::{LogCopy, list};
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, LogDirError, LogError};
use crate::files::names;
use crate::files::{Access, Entry};
use crate::log::Log;

/// The marker file in the source directory during the final switch. Opening the log removes it,
/// like every temporary file.
const MOVING: &str = "moving.tmp";
/// The maximum number of bytes that the final switch copies while the log's owner waits.
const TAIL_BYTES_MAX: u64 = 16 << 20;

impl LogDir {
    /// Prepares to copy a log into this directory, without disk access.
    pub fn begin_copy(&self, topic: &str, id: PartitionId) -> LogCopy {
        let dir = self.path().join(names::future_dir(topic, id));
        LogCopy::new(Arc::clone(&self.state), dir)
    }

    /// Creates the directory of `copy`, after waiting for any stray purge or import that may be
    /// renaming an earlier copy with that name. Call [`LogDir::set_moving_in`] first.
    ///
    /// # Errors
    /// Fails if this log directory is offline, or the copy's directory cannot be replaced or
    /// synced. The next call starts again.
    pub fn create_copy(&self, copy: &mut LogCopy) -> Result<(), DiskError> {
        let _changing = self.set_aside_state.changing.lock();
        copy.create()
    }

    /// Lists the copies that an earlier process began. A long topic name is returned truncated.
    ///
    /// # Errors
    /// Fails if the log directory cannot be listed.
    pub fn list_copies(&self) -> Result<Vec<(String, PartitionId)>, DiskError> {
        let entries = self.subdirectories()?;
        let copies = entries
            .iter()
            .filter_map(|entry| names::parse_future_dir(entry));
        Ok(copies.map(|(topic, id)| (topic.to_owned(), id)).collect())
    }

    /// Moves `log` here from `source` and returns it reopened, with all records flushed. Returns
    /// `None` if `copy` needs more steps first. Call [`LogDir::purge_deleted`] on `source` later.
    ///
    /// # Errors
    /// After an error, `log` stays in use, unless its directory has failed.
    pub fn take_over(
        &self,
        source: &LogDir,
        log: &mut Log,
        copy: &mut LogCopy,
        high_watermark: Offset,
        now: WallClockMs,
    ) -> Result<Option<Log>, LogDirError> {
        let reader = log.reader();
        let shared = reader.shared();
        // Postpone the switch while compaction swaps a segment, whose indexes would have to be
        // rebuilt, or while the log has quarantined files.
        let is_busy = |entry: &Entry| {
            entry.name.ends_with(names::SWAP) || entry.name.ends_with(names::DAMAGED)
        };
        if copy.missing_bytes(shared) > TAIL_BYTES_MAX
            || log.damage().is_some()
            || list(shared)?.iter().any(is_busy)
        {
            return Ok(None);
        }
        let marker = log.path().join(MOVING);
        let created = source.state.files.open(&marker, Access::Create);
        source.state.check_read("create", &marker, created)?;
        let moved = self.switch(source, log, copy, high_watermark, now);
        if moved.is_err() {
            // The source stays in use, so remove its marker. Otherwise the next startup could
            // replace it with an outdated copy on the disk that has just failed.
            source.state.remove_file(&marker)?;
            source.state.sync_dir(log.path())?;
        }
        moved.map(Some)
    }

    fn switch(
        &self,
        source: &LogDir,
        log: &mut Log,
        copy: &mut LogCopy,
        high_watermark: Offset,
        now: WallClockMs,
    ) -> Result<Log, LogDirError> {
        let reader = log.reader();
        let shared = reader.shared();
        log.sync_all()?;
        copy.finish(shared, &list(shared)?)?;
        // Create the log start file explicitly, because the source lacks it if its disk was full.
        copy.create_file(&copy.dir.join(names::log_start_file(log.log_start_offset())))?;
        self.state.sync_dir(&copy.dir)?;

        let topic = log.topic().to_owned();
        let id = log.id();
        let (key, _) = self.reserve(&topic, id)?;
        if let Err(error) = self.rename_copy(copy, &topic, id) {
            self.reservations.free(&key);
            return Err(error.into());
        }
        let moved = self
            .open_copy(log, high_watermark, now)
            .map_err(LogDirError::from);
        let moved = moved.and_then(|moved| {
            let renamed = log.retire_after(|| source.delete_partition(&topic, id.partition));
            match renamed {
                Err(error) if !source.failed() => Err(error),
                Ok(()) | Err(_) => Ok(moved),
            }
        });
        let loser = if moved.is_ok() { source } else { self };
        if moved.is_err() {
            self.delete_partition(&topic, id.partition)?;
        }
        // Make the deletion of the unused log durable. If the sync fails the disk, the controller
        // learns that the disk's logs are outdated (guarantee `stale-disks-detected`).
        let _ = loser.state.sync_dir(loser.path());
        moved
    }

    fn rename_copy(
        &self,
        copy: &mut LogCopy,
        topic: &str,
        id: PartitionId,
    ) -> Result<(), DiskError> {
        self.drop_stale_checkpoints(&(topic.to_owned(), id.partition))?;
        // The rename fails while the directory of a deleted topic still has the partition's name.
        let to = self.partition_path(topic, id.partition);
        let renamed = self.state.files.rename(&copy.dir, &to);
        self.state.check_read("rename", &copy.dir, renamed)?;
        copy.forget();
        Ok(())
    }

    /// Opens the renamed copy of `log`, and checks that it has the same offsets.
    fn open_copy(
        &self,
        log: &Log,
        high_watermark: Offset,
        now: WallClockMs,
    ) -> Result<Log, LogError> {
        self.state.sync_dir(self.path())?;
        let start = log.log_start_offset();
        let end = log.log_end_offset();
        let key = (log.topic().to_owned(), log.id().partition);
        {
            let mut checkpoints = self.checkpoints.lock();
            checkpoints.log_starts.insert(key.clone(), start);
            checkpoints.recovery_points.insert(key.clone(), end);
            checkpoints
                .high_watermarks
                .insert(key.clone(), high_watermark);
        }
        // Give the new log a higher generation, so that flushes that began on the source do not
        // count for it.
        self.state.skip_generations(log.generation());
        let config = log.config().clone();
        let (moved, found) = self.open_reserved(log.topic(), log.id(), key, config, true, now)?;
        let offsets = (moved.log_start_offset(), moved.log_end_offset());
        if offsets != (start, end) || found.damaged_below_durable || moved.damage().is_some() {
            return Err(LogError::Corrupt { offset: offsets.1 });
        }
        Ok(moved)
    }

    /// Completes interrupted moves to `other`: deletes each source log whose copy already has the
    /// partition's name there. Call it at startup, before opening any log.
    ///
    /// # Errors
    /// Fails if either directory cannot be read or synced, or a source cannot be deleted. The
    /// remaining partitions then stay in both directories.
    pub fn finish_moves_to(&self, other: &LogDir) -> Result<(), LogDirError> {
        for name in self
            .subdirectories()?
            .intersection(&other.subdirectories()?)
        {
            let Some((topic, partition)) = names::parse_partition_dir(name) else {
                continue;
            };
            let own = self.path().join(name);
            let theirs = other.path().join(name);
            if self.read_partition_file(&own.join(MOVING))?.is_some()
                && self.topic_id_in(&own)? == other.topic_id_in(&theirs)?
                && self.extent(topic, partition)? == other.extent(topic, partition)?
            {
                // After a crash of the process alone, the copy's name may not be durable yet.
                other.state.sync_dir(other.path())?;
                self.delete_partition(topic, partition)?;
                self.state.sync_dir(self.path())?;
                tracing::info!(%topic, %partition, to = %other.path().display(), "completed an interrupted move");
            }
        }
        Ok(())
    }

    /// Returns the names and sizes of a log's segments and of its log start file.
    fn extent(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<BTreeSet<(String, u64)>, DiskError> {
        let dir = self.partition_path(topic, partition);
        let files = &self.state.files;
        let mut extent = BTreeSet::new();
        let mut start = Offset::ZERO;
        for Entry { name, .. } in check_partition_read("list", &dir, files.list(&dir))? {
            start = start.max(names::parse_log_start_file(&name).unwrap_or_default());
            if names::parse_segment_file(&name).is_some_and(|(_, suffix)| suffix == names::LOG) {
                let size = files
                    .open(&dir.join(&name), Access::Read)
                    .and_then(|file| file.size());
                extent.insert((name, check_partition_read("stat", &dir, size)?));
            }
        }
        extent.insert((names::log_start_file(start), 0));
        Ok(extent)
    }

    fn subdirectories(&self) -> Result<BTreeSet<String>, DiskError> {
        let listed = self.state.files.list(self.path());
        let entries = self.state.check_read("list", self.path(), listed)?;
        let directories = entries.into_iter().filter(|entry| entry.is_directory);
        Ok(directories.map(|entry| entry.name).collect())
    }
}
