//! A log directory's checkpoints: recovery points, log start offsets and high watermarks.
//!
//! # Invariants
//! * Each checkpoint file is replaced atomically (guarantee `crash-recovery`).
//! * After [`LogDir::write_log_starts`] returns, a crash cannot restore an earlier log start offset
//!   (guarantee `monotonic-offsets`).
//! * A recreated partition never inherits the checkpoint entries of a deleted one (guarantee
//!   `epoch-fencing`).
//! * The files are written from a copy of the entries, so a sync that hangs blocks only other
//!   writers of these files (guarantee `disk-failure-isolation`). Lock [`OnDisk`] before
//!   [`Checkpoints`].

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::MutexGuard;

use ottla_types::{Offset, PartitionId, PartitionIndex, TopicId};

use super::{Key, LogDir, checkpoint_copy, page_logs};
use crate::dir_state::{ClampedOffsets, DirState, Submitted};
use crate::epoch_cache::EpochEnd;
use crate::error::{DiskError, LogDirError};
use crate::files::names;
use crate::files::read_small_file;
use crate::log_dir::checkpoint::{self, Offsets};
use crate::start::evidence::Checkpointed;

pub(super) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
const LOG_STARTS: &str = "log-start-offset-checkpoint";
const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// Ottla-specific file that lists the logs of topics without fsync: see [`page_logs`].
const PAGE_LOGS: &str = "ottla-page-logs";
/// Ottla-specific file that lists the logs that have had records, by topic id. It has the format of
/// [`PAGE_LOGS`].
const WRITTEN_LOGS: &str = "ottla-written-logs";

/// Maximum size of a checkpoint file. A larger file is ignored.
const CHECKPOINT_BYTES_MAX: usize = 256 << 20;

/// The offsets of one partition that go into the directory's checkpoint files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOffsets {
    pub topic: String,
    /// The topic id and partition index, used to discard the offsets of a deleted topic (guarantee
    /// `epoch-fencing`).
    pub id: PartitionId,
    pub recovery_point: Offset,
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    /// [`Log::truncations`](crate::Log::truncations) when the offsets were read.
    pub truncations: u32,
}

impl PartitionOffsets {
    /// Caps the offsets at the open log's current state. Returns `None` if the log was truncated
    /// since the offsets were read.
    fn clamped(&self, state: &DirState, key: &Key) -> Option<ClampedOffsets> {
        let recovery_point = self.recovery_point;
        let high_watermark = self.high_watermark;
        let offsets = Submitted {
            recovery_point,
            high_watermark,
        };
        match state.live(key) {
            Some(live) => live.submit(offsets, self.truncations),
            None => Some(ClampedOffsets {
                recovery_point,
                log_start_offset: self.log_start_offset,
                high_watermark,
                counts_flushed_only: None,
                flushed: EpochEnd::default(),
            }),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    pub(super) recovery_points: Offsets,
    pub(super) log_starts: Offsets,
    pub(super) high_watermarks: Offsets,
    /// The recovery points whose last record has a known leader epoch. Valid only while they equal
    /// `recovery_points`.
    pub(super) flushed: BTreeMap<Key, EpochEnd>,
    /// Logs whose checkpointed high watermark may exceed their flushed offset.
    pub(super) page_logs: BTreeSet<Key>,
    /// The topic id of each open log. Offsets submitted with another id belong to a deleted topic.
    pub(super) owners: BTreeMap<Key, TopicId>,
    /// Logs that this process has opened. The previous clean-shutdown marker no longer covers them.
    pub(super) opened: BTreeSet<Key>,
    /// Deleted partitions that the checkpoint files may still list. The files must be rewritten
    /// before a new partition reuses the name.
    pub(super) stale_on_disk: BTreeSet<Key>,
    /// The logs that [`WRITTEN_LOGS`] listed at startup. They stay in that file until the
    /// controller knows which of them are missing, and those of offline replicas until they are removed.
    pub(super) written_before: BTreeSet<PartitionId>,
}

/// The current content of the checkpoint files that are rewritten only when they change. The lock
/// around this value serializes all checkpoint writes.
#[derive(Debug)]
pub(super) struct OnDisk {
    page_logs: BTreeSet<Key>,
    written: BTreeSet<PartitionId>,
}

impl Checkpoints {
    pub(super) fn read(state: &DirState) -> Result<(Checkpoints, OnDisk), DiskError> {
        let high_watermarks = read_checkpoint(state, HIGH_WATERMARKS)?;
        let page_logs = match read_derived(state, PAGE_LOGS)? {
            None => BTreeSet::new(),
            Some(bytes) => {
                page_logs::decode(ottla_format::PAGE_LOGS, &bytes).unwrap_or_else(|| {
                    tracing::warn!(
                        name = PAGE_LOGS,
                        "file is corrupt, treating no high watermark as durable"
                    );
                    high_watermarks.keys().cloned().collect()
                })
            }
        };
        let written = read_derived(state, WRITTEN_LOGS)?.and_then(|bytes| decode_written(&bytes));
        let written = written.unwrap_or_default();
        let on_disk = OnDisk {
            page_logs: page_logs.clone(),
            written: written.clone(),
        };
        let mut read = Checkpoints {
            owners: BTreeMap::new(),
            opened: BTreeSet::new(),
            stale_on_disk: BTreeSet::new(),
            written_before: written,
            recovery_points: read_checkpoint(state, RECOVERY_POINTS)?,
            log_starts: read_checkpoint(state, LOG_STARTS)?,
            high_watermarks,
            page_logs,
            flushed: BTreeMap::new(),
        };
        let copy = read_derived(state, checkpoint_copy::FILE)?;
        if let Some(copy) = copy.and_then(|bytes| checkpoint_copy::decode(&bytes)) {
            checkpoint_copy::confirm(&mut read.recovery_points, &copy.recovery_points);
            checkpoint_copy::confirm(&mut read.high_watermarks, &copy.high_watermarks);
            read.flushed = copy.flushed;
        }
        read.forget_deleted(state)?;
        Ok((read, on_disk))
    }

    /// Drops entries without a partition directory, left by deletions just before the last
    /// shutdown.
    fn forget_deleted(&mut self, state: &DirState) -> Result<(), DiskError> {
        let entries = state.check_read("list", &state.path, state.files.list(&state.path))?;
        let existing = entries.iter().filter(|entry| entry.is_directory);
        let existing = existing.filter_map(|entry| names::parse_partition_dir(&entry.name));
        let existing: BTreeSet<(&str, PartitionIndex)> = existing.collect();
        let entries = [
            &self.recovery_points,
            &self.log_starts,
            &self.high_watermarks,
        ];
        let marked = entries.into_iter().flat_map(Offsets::keys);
        let deleted =
            marked.filter(|(topic, partition)| !existing.contains(&(topic.as_str(), *partition)));
        let deleted: BTreeSet<Key> = deleted.cloned().collect();
        for key in &deleted {
            self.forget(key);
        }
        self.stale_on_disk = deleted;
        Ok(())
    }

    pub(super) fn of(&self, key: &Key) -> Checkpointed {
        Checkpointed {
            recovery_point: self.recovery_points.get(key).copied(),
            log_start_offset: self.log_starts.get(key).copied(),
            high_watermark: self.high_watermarks.get(key).copied(),
            high_watermark_is_durable: !self.page_logs.contains(key),
            flushed: self.flushed.get(key).copied(),
        }
    }

    fn written_logs(&self) -> BTreeSet<PartitionId> {
        let entries = [&self.recovery_points, &self.high_watermarks];
        let is_written = |key| {
            entries
                .iter()
                .any(|offsets| offsets.get(key) > Some(&Offset::ZERO))
        };
        let owners = self.owners.iter().filter(|(key, _)| is_written(*key));
        owners
            .map(|(&(_, partition), &topic_id)| PartitionId {
                topic_id,
                partition,
            })
            .chain(self.written_before.iter().copied())
            .collect()
    }

    /// Returns the high watermarks of the open logs.
    fn high_watermarks_by_id(&self) -> BTreeMap<PartitionId, Offset> {
        let owners = self.owners.iter();
        let of_log = |(key, &topic_id): (&Key, &TopicId)| {
            let partition = key.1;
            let offset = self.high_watermarks.get(key).copied().unwrap_or_default();
            (
                PartitionId {
                    topic_id,
                    partition,
                },
                offset,
            )
        };
        owners.map(of_log).collect()
    }

    fn forget(&mut self, key: &Key) {
        self.recovery_points.remove(key);
        self.log_starts.remove(key);
        self.high_watermarks.remove(key);
        self.flushed.remove(key);
        self.page_logs.remove(key);
        self.owners.remove(key);
    }

    /// Lowers the checkpoint entries of the open logs that were truncated after they submitted
    /// their offsets.
    fn apply_truncations(&mut self, state: &DirState) {
        let submitted = |key: &Key| state.live(key).map(|live| live.submitted());
        for (key, point) in &mut self.recovery_points {
            *point = submitted(key).map_or(*point, |log| log.recovery_point.min(*point));
        }
        for (key, mark) in &mut self.high_watermarks {
            *mark = submitted(key).map_or(*mark, |log| log.high_watermark.min(*mark));
        }
    }

    /// Stores the `clamped` offsets of one log.
    fn put(&mut self, key: Key, clamped: ClampedOffsets) {
        match clamped.counts_flushed_only {
            Some(true) => {
                self.page_logs.remove(&key);
            }
            Some(false) => {
                self.page_logs.insert(key.clone());
            }
            None => {}
        }
        self.flushed.insert(key.clone(), clamped.flushed);
        self.recovery_points
            .insert(key.clone(), clamped.recovery_point);
        self.log_starts
            .insert(key.clone(), clamped.log_start_offset);
        self.high_watermarks.insert(key, clamped.high_watermark);
    }
}

impl LogDir {
    /// Forgets which logs had records before this start, now that the controller knows which of them are
    /// missing. Keeps those that are `offline`, and with them their saved high watermarks: whenever such a
    /// log is opened, they must show whether it is whole (guarantee `leader-completeness`).
    pub fn forget_missing_logs(&self, offline: impl Fn(PartitionId) -> bool) {
        let mut checkpoints = self.checkpoints.lock();
        checkpoints.written_before.retain(|id| offline(*id));
    }

    /// Writes the checkpoint files. Partitions not in `entries` keep their entries, capped by their
    /// truncations. Each recovery point is capped at the log's current flushed offset.
    ///
    /// # Errors
    /// Fails if the directory cannot be written. Files that were not replaced remain valid.
    pub fn write_checkpoints(&self, entries: &[PartitionOffsets]) -> Result<(), LogDirError> {
        let mut on_disk = self.checkpoints_on_disk.lock();
        let mut checkpoints = self.checkpoints.lock();
        let serial = self.state.checkpoint_begins();
        for mark in entries {
            let key = (mark.topic.clone(), mark.id.partition);
            if checkpoints.owners.get(&key) != Some(&mark.id.topic_id) {
                // These offsets were collected before the partition was deleted.
                continue;
            }
            if let Some(clamped) = mark.clamped(&self.state, &key) {
                checkpoints.put(key, clamped);
            }
        }
        checkpoints.apply_truncations(&self.state);
        self.replace_checkpoints(&mut on_disk, checkpoints)?;
        self.state.checkpoint_done(serial);
        Ok(())
    }

    /// Makes the current log start offset of every open log durable, in its log start file and in
    /// the checkpoint.
    ///
    /// # Errors
    /// Fails if the directory cannot be written. The previous checkpoint remains valid.
    pub fn write_log_starts(&self) -> Result<(), DiskError> {
        self.state.ensure_online()?;
        self.state.sync_start_files()?;
        let _on_disk = self.checkpoints_on_disk.lock();
        let mut checkpoints = self.checkpoints.lock();
        for (key, start) in self.state.log_starts() {
            if checkpoints.owners.contains_key(&key) {
                checkpoints.log_starts.insert(key, start);
            }
        }
        let text = checkpoint::encode(&checkpoints.log_starts);
        drop(checkpoints);
        let path = self.path().join(LOG_STARTS);
        self.state.replace_file(&path, &text)?;
        self.state.sync_dir(self.path())
    }

    /// Rewrites the checkpoint files if they may list a deleted partition of this name.
    pub(super) fn drop_stale_checkpoints(&self, key: &Key) -> Result<(), DiskError> {
        if !self.checkpoints.lock().stale_on_disk.contains(key) {
            return Ok(());
        }
        let mut on_disk = self.checkpoints_on_disk.lock();
        let checkpoints = self.checkpoints.lock();
        if checkpoints.stale_on_disk.contains(key) {
            self.replace_checkpoints(&mut on_disk, checkpoints)?;
        }
        Ok(())
    }

    /// Writes all checkpoint files, after unlocking `checkpoints`.
    pub(super) fn replace_checkpoints(
        &self,
        on_disk: &mut OnDisk,
        mut checkpoints: MutexGuard<'_, Checkpoints>,
    ) -> Result<(), DiskError> {
        let Checkpoints {
            page_logs,
            high_watermarks,
            ..
        } = &mut *checkpoints;
        page_logs.retain(|key| high_watermarks.contains_key(key));
        let page_logs = page_logs.clone();
        let written = checkpoints.written_logs();
        let stale = checkpoints.stale_on_disk.clone();
        let files = [
            (RECOVERY_POINTS, &checkpoints.recovery_points),
            (LOG_STARTS, &checkpoints.log_starts),
            (HIGH_WATERMARKS, &checkpoints.high_watermarks),
        ];
        let mut files = Vec::from(files.map(|(name, offsets)| (name, checkpoint::encode(offsets))));
        let Checkpoints {
            recovery_points,
            high_watermarks,
            flushed,
            ..
        } = &*checkpoints;
        let copy = checkpoint_copy::encode(recovery_points, high_watermarks, flushed);
        files.push((checkpoint_copy::FILE, copy));
        let checkpointed = checkpoints.high_watermarks_by_id();
        drop(checkpoints);

        self.write_page_logs(on_disk, &on_disk.page_logs | &page_logs)?;
        for (name, text) in files {
            self.state.replace_file(&self.path().join(name), &text)?;
        }
        if written != on_disk.written {
            let path = self.path().join(WRITTEN_LOGS);
            self.state.replace_file(&path, &encode_written(&written))?;
            on_disk.written = written;
        }
        self.state.sync_dir(self.path())?;
        let may_exist = |id| on_disk.written.contains(&id) || self.new_logs.contains(id);
        self.high_watermarks
            .on_checkpoint(&self.state, &checkpointed, may_exist)?;
        for id in &on_disk.written {
            self.new_logs.unmark(&self.state, *id);
        }
        // Clear only the keys that were stale before the write: a partition that was deleted during
        // the write is still in the files.
        self.checkpoints
            .lock()
            .stale_on_disk
            .retain(|key| !stale.contains(key));
        self.write_page_logs(on_disk, page_logs)
    }

    /// Writes the list of logs without fsync, if it has changed.
    fn write_page_logs(&self, on_disk: &mut OnDisk, logs: BTreeSet<Key>) -> Result<(), DiskError> {
        if logs != on_disk.page_logs {
            let path = self.path().join(PAGE_LOGS);
            self.state
                .replace_file(&path, &page_logs::encode(ottla_format::PAGE_LOGS, &logs))?;
            self.state.sync_dir(self.path())?;
            on_disk.page_logs = logs;
        }
        Ok(())
    }

    pub(super) fn forget(&self, key: &Key) {
        self.checkpoints.lock().forget(key);
    }
}

fn encode_written(logs: &BTreeSet<PartitionId>) -> Vec<u8> {
    let key = |id: &PartitionId| (id.topic_id.uuid().simple().to_string(), id.partition);
    page_logs::encode(ottla_format::WRITTEN_LOGS, &logs.iter().map(key).collect())
}

fn decode_written(bytes: &[u8]) -> Option<BTreeSet<PartitionId>> {
    let id = |(text, partition): Key| {
        let topic_id = TopicId::new(text.parse().ok()?)?;
        Some(PartitionId {
            topic_id,
            partition,
        })
    };
    page_logs::decode(ottla_format::WRITTEN_LOGS, bytes)?
        .into_iter()
        .map(id)
        .collect()
}

/// Reads an optional checkpoint file. An oversized file counts as missing.
fn read_derived(state: &DirState, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
    let path = state.path.join(name);
    match read_small_file(&*state.files, &path, CHECKPOINT_BYTES_MAX) {
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => Ok(None),
        result => state.check_read("read", &path, result),
    }
}

fn read_checkpoint(state: &DirState, name: &str) -> Result<Offsets, DiskError> {
    let Some(bytes) = read_derived(state, name)? else {
        return Ok(Offsets::new());
    };
    Ok(checkpoint::decode(&bytes).unwrap_or_else(|| {
        tracing::warn!(name, "checkpoint is damaged and not used");
        Offsets::new()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_written_logs() {
        let id = PartitionId {
            topic_id: TopicId::new(uuid::Uuid::from_u128(5)).unwrap(),
            partition: PartitionIndex(3),
        };
        let bytes = encode_written(&[id].into());
        ottla_golden::check_bytes(ottla_types::Level::V1, WRITTEN_LOGS, &bytes);
    }
}
