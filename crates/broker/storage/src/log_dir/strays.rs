//! Stray partitions: logs that are neither assigned to this broker nor known to be deleted. They are
//! kept as `<topic>-<partition>.<id>-stray`, as in Kafka. The copy of a move that has stopped counts
//! as one too, until the broker removes it (ADR 47).
//!
//! # Invariants
//! * Only [`LogDir::purge_strays`] deletes a stray (S-20).
//! * After a crash during an import the records are in the stray or in the partition, and the
//!   import can be repeated.

use std::collections::BTreeSet;
use std::path::Path;

use ottla_format::STRAY;
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, StrayKind, TopicId};
use parking_lot::Mutex;
use uuid::Uuid;

use super::{FinalState, LogDir, removals::READDED, reservations::Reservation};
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, LogDirError, LogError};
use crate::files::Access;
use crate::index::StoredEntries;
use crate::scan::{HeaderScan, LOOKUP_CHUNK, ScanError};
use crate::{meta, names};

/// File in a stray directory that stores the full topic name and the partition's checkpointed
/// offsets.
pub(super) const MARKS: &str = "ottla-stray";

/// A partition directory that is neither assigned to this broker nor known to be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stray {
    /// The id in the directory's name, or one that is derived from it.
    pub id: Uuid,
    pub directory: String,
    pub topic: String,
    /// The topic id, if the directory has a readable one.
    pub topic_id: Option<TopicId>,
    pub partition: PartitionIndex,
    pub size_bytes: u64,
    /// First offset that was readable.
    pub log_start_offset: Offset,
    /// The offset after the log's last batch.
    pub log_end_offset: Offset,
    /// The leader epoch of the last batch; zero for an empty log.
    pub last_epoch: LeaderEpoch,
    /// The error from reading the segments, if any. Size and offsets are then incomplete.
    pub error: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Strays {
    /// The ids of the strays on disk, as of the last change or count.
    ids: Mutex<Vec<Uuid>>,
    /// Held while strays are counted, created, imported or renamed for a purge.
    pub(super) changing: Mutex<()>,
    /// The partitions whose copies are being filled.
    moving_in: Mutex<BTreeSet<PartitionId>>,
    /// The directories that are being filled to become strays. They are named like deleted ones.
    pub(super) unfinished: Mutex<BTreeSet<String>>,
}

/// What a directory needs to become a partition again, after it has left the checkpoint files.
pub(super) struct Marks {
    pub(super) topic: String,
    pub(super) log_start_offset: Offset,
    pub(super) recovery_point: Option<Offset>,
    /// For a retained log, its final state and the total size of its segments in bytes.
    pub(super) retained: Option<(FinalState, u64)>,
}

impl Marks {
    pub(super) fn encode(&self) -> Vec<u8> {
        let point = self.recovery_point.map_or(-1, Offset::get);
        let retained = self.retained.map(|(state, size_bytes)| {
            format!(
                " {} {} {size_bytes}",
                state.high_watermark, state.keep_ms_max
            )
        });
        let (topic, start, rest) = (
            &self.topic,
            self.log_start_offset,
            retained.unwrap_or_default(),
        );
        STRAY.seal(format!("{topic} {start} {point}{rest}").as_bytes())
    }

    fn decode(bytes: &[u8]) -> Option<Marks> {
        let mut words = STRAY.open_text(bytes).ok()?.split(' ');
        Some(Marks {
            topic: words.next()?.to_owned(),
            log_start_offset: Offset::new(words.next()?.parse().ok()?)?,
            recovery_point: Offset::new(words.next()?.parse().ok()?),
            retained: Marks::decode_retained(words),
        })
    }

    fn decode_retained<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<(FinalState, u64)> {
        let state = FinalState {
            high_watermark: Offset::new(words.next()?.parse().ok()?)?,
            keep_ms_max: words.next()?.parse().ok()?,
        };
        Some((state, words.next()?.parse().ok()?))
    }
}

impl LogDir {
    /// Returns the cached number of stray partitions, without disk access.
    pub fn stray_count(&self) -> usize {
        self.strays.ids.lock().len()
    }

    /// Like [`LogDir::stray_count`], for the strays of one kind.
    pub fn stray_count_of(&self, kind: StrayKind) -> usize {
        self.strays
            .ids
            .lock()
            .iter()
            .filter(|id| StrayKind::of(**id) == kind)
            .count()
    }

    /// Sets the partitions whose copies are no strays, without disk access. Returns whether they
    /// have changed.
    pub fn set_moving_in(&self, ids: BTreeSet<PartitionId>) -> bool {
        let mut moving_in = self.strays.moving_in.lock();
        std::mem::replace(&mut *moving_in, ids) != *moving_in
    }

    /// Counts the strays on disk, which an operator may have moved by hand.
    ///
    /// # Errors
    /// The log directory cannot be listed. The previous count then stays.
    pub fn recount_strays(&self) -> Result<usize, DiskError> {
        let _changing = self.strays.changing.lock();
        Ok(self.find_strays()?.len())
    }

    /// Describes every stray, sorted by name. Reads the tail of each and changes nothing.
    ///
    /// # Errors
    /// The log directory cannot be listed. A stray that cannot be read is returned with its `error`
    /// set.
    pub fn list_strays(&self) -> Result<Vec<Stray>, DiskError> {
        let mut strays = {
            let _changing = self.strays.changing.lock();
            self.find_strays()?
        };
        strays.sort_by(|a, b| a.directory.cmp(&b.directory));
        for stray in &mut strays {
            stray.error = self.describe(stray).err().map(|error| error.to_string());
        }
        Ok(strays)
    }

    /// Deletes these strays; ids that do not exist are ignored. Blocks until the space is free.
    ///
    /// # Errors
    /// The log directory is offline, or cannot be listed or modified. Some of the strays may have been
    /// deleted.
    pub fn purge_strays(&self, ids: &[Uuid]) -> Result<(), LogDirError> {
        self.state.ensure_online()?;
        let changing = self.strays.changing.lock();
        for stray in self
            .find_strays()?
            .iter()
            .filter(|stray| ids.contains(&stray.id))
        {
            let to = names::deleted_dir(
                &stray.topic,
                stray.partition,
                &stray.id.simple().to_string(),
            );
            self.move_stray(stray, &self.path().join(to))?;
            tracing::warn!(directory = %stray.directory, "purging stray partition on request");
        }
        drop(changing);
        self.purge_deleted().map(drop)
    }

    /// Adopts a stray log as the directory of a new partition. Call it before [`LogDir::open_log`].
    /// Does nothing if the stray does not exist, as on a follower or after a completed import.
    ///
    /// # Errors
    /// Another topic has the directory name, or the disk fails. The log must not be opened then,
    /// because that would create an empty one.
    pub fn import_stray(
        &self,
        stray_id: Uuid,
        topic: &str,
        id: PartitionId,
    ) -> Result<(), LogError> {
        self.with_free_name(topic, id, || {
            let _changing = self.strays.changing.lock();
            let strays = self.find_strays()?;
            if let Some(stray) = strays.iter().find(|stray| stray.id == stray_id)
                && self.adopt_directory(&stray.directory, topic, id)?
            {
                self.strays.ids.lock().retain(|id| *id != stray.id);
            }
            Ok(())
        })
    }

    /// Runs `adopt` with the partition's directory name reserved, unless its log is already open.
    pub(super) fn with_free_name(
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

    /// Makes a stray or retained directory the partition's. Returns false if it already has one.
    pub(super) fn adopt_directory(
        &self,
        directory: &str,
        topic: &str,
        id: PartitionId,
    ) -> Result<bool, LogError> {
        let (from, to) = (
            self.path().join(directory),
            self.partition_path(topic, id.partition),
        );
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
        let marks = self.stray_marks(&from)?;
        let owner = meta::encode_partition_metadata(id.topic_id);
        self.state
            .replace_file(&from.join(names::PARTITION_METADATA), &owner)?;
        self.state.remove_file(&from.join(READDED))?;
        // The log may come from elsewhere, with only some of its segments or as another partition.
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
        if let Some(marks) = marks {
            checkpoints
                .log_starts
                .insert(key.clone(), marks.log_start_offset);
            checkpoints
                .recovery_points
                .extend(marks.recovery_point.map(|point| (key.clone(), point)));
            if let (Some((state, _)), Some(point)) = (marks.retained, marks.recovery_point) {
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
        self.state.remove_file(&to.join(MARKS))?;
        Ok(true)
    }

    /// Returns a partition's checkpoint entries.
    pub(super) fn marks_of(&self, topic: &str, partition: PartitionIndex) -> Marks {
        let key = (topic.to_owned(), partition);
        let checkpoints = self.checkpoints.lock();
        Marks {
            topic: topic.to_owned(),
            log_start_offset: checkpoints
                .log_starts
                .get(&key)
                .copied()
                .unwrap_or_default(),
            recovery_point: checkpoints.recovery_points.get(&key).copied(),
            retained: None,
        }
    }

    /// Saves the marks in the partition's directory, before that is renamed.
    pub(super) fn save_marks(
        &self,
        marks: Marks,
        partition: PartitionIndex,
    ) -> Result<(), DiskError> {
        let dir = self.partition_path(&marks.topic, partition);
        match self.state.replace_file(&dir.join(MARKS), &marks.encode()) {
            // Continue without the file: on a full disk, operators most need to list and purge
            // strays.
            Err(DiskError::NoSpace) => Ok(()),
            written => written.and_then(|()| self.state.sync_dir(&dir)),
        }
    }

    pub(super) fn rename_to_stray(
        &self,
        topic: &str,
        partition: PartitionIndex,
        reason: &str,
    ) -> Result<(), DiskError> {
        let _changing = self.strays.changing.lock();
        let from = self.partition_path(topic, partition);
        self.detach_from_journal(&from)?;
        self.move_to_stray(&from, topic, partition, reason)
    }

    /// Completes and syncs a directory's segments: the journal keeps entries only for partitions.
    pub(super) fn detach_from_journal(&self, dir: &Path) -> Result<(), DiskError> {
        let replayed = self.journal.replay(dir)?;
        if let Some(segment) = replayed.incomplete.filter(|_| !self.same_boot) {
            crate::log::write_damage_marker(&self.state, dir, segment)?;
        }
        let links = replayed.links;
        links.iter().try_for_each(|link| link.remove(&self.state))?;
        if !links.is_empty() {
            self.state.sync_dir(dir)?;
        }
        Ok(())
    }

    /// Renames a directory to a stray. The caller holds `changing`.
    pub(super) fn move_to_stray(
        &self,
        from: &Path,
        topic: &str,
        partition: PartitionIndex,
        reason: &str,
    ) -> Result<(), DiskError> {
        let id = self.state.files.new_id();
        let directory = names::stray_dir(topic, partition, &id.simple().to_string());
        let renamed = self.state.files.rename(from, &self.path().join(&directory));
        self.state.check_write("rename", from, renamed)?;
        self.strays.ids.lock().push(id);
        tracing::warn!(%topic, %partition, %directory, reason, "partition marked stray, see `ottla stray list`");
        Ok(())
    }

    fn move_stray(&self, stray: &Stray, to: &Path) -> Result<(), DiskError> {
        let from = self.path().join(&stray.directory);
        self.state
            .check_read("rename", &from, self.state.files.rename(&from, to))?;
        self.strays.ids.lock().retain(|id| *id != stray.id);
        Ok(())
    }

    /// Lists the stray partitions from their directory names alone. The caller holds `changing`.
    fn find_strays(&self) -> Result<Vec<Stray>, DiskError> {
        let entries =
            check_partition_read("list", self.path(), self.state.files.list(self.path()))?;
        let directories = entries.iter().filter(|entry| entry.is_directory);
        let (moving_in, salt) = (self.strays.moving_in.lock().clone(), self.directory_id());
        let strays: Vec<Stray> = directories
            .filter_map(|entry| {
                let copy = names::parse_future_dir(&entry.name);
                let copy = copy.filter(|(_, id)| !moving_in.contains(id));
                let (topic, partition, id) = match copy {
                    Some((topic, id)) => {
                        let unique = id.topic_id.uuid().as_u128() ^ salt.as_u128();
                        let unique = unique ^ (u128::from(id.partition.get().unsigned_abs()) << 96);
                        (topic, id.partition, Uuid::from_u128(unique))
                    }
                    None => names::parse_stray_dir(&entry.name)?,
                };
                Some(Stray {
                    id,
                    directory: entry.name.clone(),
                    topic: topic.to_owned(),
                    topic_id: copy.map(|(_, id)| id.topic_id),
                    partition,
                    ..Stray::default()
                })
            })
            .collect();
        *self.strays.ids.lock() = strays.iter().map(|stray| stray.id).collect();
        Ok(strays)
    }

    pub(super) fn topic_id_in(&self, dir: &Path) -> Result<Option<TopicId>, DiskError> {
        let bytes = self.read_partition_file(&dir.join(names::PARTITION_METADATA))?;
        Ok(bytes.as_deref().and_then(meta::decode_partition_metadata))
    }

    pub(super) fn stray_marks(&self, dir: &Path) -> Result<Option<Marks>, DiskError> {
        let bytes = self.read_partition_file(&dir.join(MARKS))?;
        Ok(bytes.as_deref().and_then(Marks::decode))
    }

    fn describe(&self, stray: &mut Stray) -> Result<(), DiskError> {
        let (files, dir) = (&*self.state.files, self.path().join(&stray.directory));
        stray.topic_id = self.topic_id_in(&dir)?.or(stray.topic_id);
        if let Some(marks) = self.stray_marks(&dir)? {
            (stray.topic, stray.log_start_offset) = (marks.topic, marks.log_start_offset);
        }
        let entries = check_partition_read("list", &dir, files.list(&dir))?;
        for entry in entries
            .iter()
            .filter(|entry| entry.name.ends_with(names::CUT))
        {
            let path = dir.join(&entry.name);
            let size = files.open(&path, Access::Read).and_then(|file| file.size());
            stray.size_bytes += check_partition_read("stat", &path, size)?;
        }
        let segments = entries
            .iter()
            .filter_map(|entry| names::parse_segment_file(&entry.name));
        let mut bases: Vec<Offset> = segments
            .filter_map(|(base, suffix)| (suffix == names::LOG).then_some(base))
            .collect();
        bases.sort_unstable();
        let first = bases.first().copied().unwrap_or_default();
        stray.log_start_offset = stray.log_start_offset.max(first);
        stray.log_end_offset = stray.log_start_offset;
        let mut found_batch = false;
        for base in bases.into_iter().rev() {
            let path = dir.join(names::segment_file(base, names::LOG));
            let file = check_partition_read("open", &path, files.open(&path, Access::Read))?;
            let size = check_partition_read("stat", &path, file.size())?;
            stray.size_bytes += size;
            if found_batch {
                continue;
            }
            let index = StoredEntries::read(files, &dir, base).checked_below(&*file, base, size);
            let indexed = index
                .ok()
                .and_then(|index| index.offsets.last().map(|entry| entry.position));
            let mut scan =
                HeaderScan::new(&*file, indexed.map_or(0, u64::from), size, LOOKUP_CHUNK);
            loop {
                let header = match scan.next() {
                    Ok(Some(found)) => found.header,
                    Ok(None) | Err(ScanError::Bad { .. }) => break,
                    Err(ScanError::Io(error)) => {
                        return check_partition_read("read", &path, Err(error));
                    }
                };
                found_batch = true;
                stray.log_end_offset = stray.log_end_offset.max(header.next_offset());
                stray.last_epoch = stray
                    .last_epoch
                    .max(header.leader_epoch().unwrap_or_default());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_marks() {
        let state = FinalState {
            high_watermark: Offset::saturating(3),
            keep_ms_max: 4,
        };
        let marks = Marks {
            topic: "t".to_owned(),
            log_start_offset: Offset::saturating(1),
            recovery_point: Offset::new(2),
            retained: Some((state, 5)),
        };
        ottla_golden::check_bytes(ottla_types::Level::V1, MARKS, &marks.encode());
    }
}
