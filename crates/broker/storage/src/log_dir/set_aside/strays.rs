//! Stray partitions: logs that are neither assigned to this broker nor known to be deleted. The
//! unfinished copy of a stopped move between disks also counts as a stray, until the broker removes
//! it (docs/internals/storage.md#several-disks).

use std::collections::BTreeSet;

use ottla_types::{
    LeaderEpoch, Offset, PartitionId, PartitionIndex, StrayKind, TopicId, WallClockMs,
};
use uuid::Uuid;

use super::{SetAsideDir, SetAsideId};
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, LogError};
use crate::files::Access;
use crate::files::names;
use crate::log_dir::LogDir;
use crate::segment::index::StoredEntries;
use crate::segment::scan::{HeaderScan, LOOKUP_CHUNK, SCAN_CHUNK, ScanError};

/// A partition directory that is neither assigned to this broker nor known to be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stray {
    /// The id in the directory's name. For the copy of a stopped move, the id is derived from the
    /// name.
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

impl Stray {
    /// Fills in the fields that a set-aside directory's name provides. `None` if the directory is
    /// not a stray.
    fn named(set_aside: SetAsideDir) -> Option<Stray> {
        let SetAsideId::Stray(id) = set_aside.reason else {
            return None;
        };
        Some(Stray {
            id,
            topic_id: names::parse_future_dir(&set_aside.name).map(|(_, copy)| copy.topic_id),
            directory: set_aside.name,
            topic: set_aside.topic,
            partition: set_aside.partition,
            ..Stray::default()
        })
    }
}

impl LogDir {
    /// Returns the cached number of stray partitions, without disk access.
    pub fn stray_count(&self) -> usize {
        self.set_aside_state.index.lock().strays.len()
    }

    /// Returns whether the stray existed at the last change or count. It does not access the disk.
    pub fn had_stray(&self, id: Uuid) -> bool {
        self.set_aside_state.index.lock().strays.contains(&id)
    }

    /// Like [`LogDir::stray_count`], for the strays of one kind.
    pub fn stray_count_of(&self, kind: StrayKind) -> usize {
        self.set_aside_state
            .index
            .lock()
            .strays
            .iter()
            .filter(|id| StrayKind::of(**id) == kind)
            .count()
    }

    /// Sets the partitions that are being moved to this directory, whose copies must not count as
    /// strays. Returns whether the set has changed. Does not access the disk.
    pub fn set_moving_in(&self, ids: BTreeSet<PartitionId>) -> bool {
        let mut moving_in = self.set_aside_state.moving_in.lock();
        std::mem::replace(&mut *moving_in, ids) != *moving_in
    }

    /// Counts the strays on disk, which an operator may have moved by hand.
    ///
    /// # Errors
    /// Fails if the log directory cannot be listed. The previous count then stays.
    pub fn recount_strays(&self) -> Result<usize, DiskError> {
        let _changing = self.set_aside_state.changing.lock();
        Ok(self.find_strays()?.len())
    }

    /// Describes every stray, sorted by name. Reads the tail of each and changes nothing.
    ///
    /// # Errors
    /// Fails if the log directory cannot be listed. A stray that cannot be read is returned with
    /// its `error` set.
    pub fn list_strays(&self) -> Result<Vec<Stray>, DiskError> {
        let found = {
            let _changing = self.set_aside_state.changing.lock();
            self.find_strays()?
        };
        let mut strays = Vec::from_iter(found.into_iter().filter_map(Stray::named));
        strays.sort_by(|a, b| a.directory.cmp(&b.directory));
        for stray in &mut strays {
            stray.error = self.describe(stray).err().map(|error| error.to_string());
        }
        Ok(strays)
    }

    /// Returns whether a stray has segment files, and both their record timestamps and their
    /// modification times are older than `cutoff`. A file that cannot be read counts as newer.
    /// Blocks on the disk.
    pub fn is_stray_older(&self, stray: &Stray, cutoff: WallClockMs) -> bool {
        let dir = self.path().join(&stray.directory);
        let is_older = |name: &str| {
            let file = self.state.files.open(&dir.join(name), Access::Read).ok()?;
            let mut newest = file.modified_ms().ok()?;
            let mut scan = HeaderScan::new(&*file, 0, file.size().ok()?, SCAN_CHUNK);
            while newest < cutoff.0
                && let Some(batch) = scan.next().ok()?
            {
                newest = newest.max(batch.header.max_timestamp);
            }
            Some(newest < cutoff.0)
        };
        let mut segments = self.state.files.list(&dir).unwrap_or_default();
        segments.retain(|entry| names::parse_segment_file(&entry.name).is_some());
        !segments.is_empty()
            && segments
                .iter()
                .all(|entry| is_older(&entry.name) == Some(true))
    }

    /// Adopts a stray log as the directory of a new partition. Call it before [`LogDir::open_log`].
    /// Does nothing if the stray does not exist, as on a follower or after a completed import.
    ///
    /// # Errors
    /// Fails if another topic has the directory name, or the disk fails. The log must not be opened
    /// then, because that would create an empty log.
    pub fn import_stray(
        &self,
        stray_id: Uuid,
        topic: &str,
        id: PartitionId,
    ) -> Result<(), LogError> {
        self.with_free_name(topic, id, || {
            let claim = self.claim_set_aside(&[SetAsideId::Stray(stray_id)])?;
            if let Some(stray) = claim.dirs.first() {
                self.adopt_as_partition(stray, topic, id)?;
            }
            Ok(())
        })
    }

    /// Renames the directory of a partition that is not open to a stray, and saves its checkpointed
    /// offsets in it.
    pub(in crate::log_dir) fn set_aside_as_stray(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(), DiskError> {
        self.save_marks(self.marks_of(topic, partition), partition)?;
        self.set_aside_without_label(topic, partition, "neither assigned nor deleted")
    }

    /// Renames the directory of a partition that is not open to a stray, and logs `cause`.
    pub(in crate::log_dir) fn set_aside_without_label(
        &self,
        topic: &str,
        partition: PartitionIndex,
        cause: &str,
    ) -> Result<(), DiskError> {
        let _changing = self.set_aside_state.changing.lock();
        let from = self.partition_path(topic, partition);
        self.detach_from_journal(&from, partition)?;
        self.move_to_stray(&from, topic, partition, cause)
    }

    fn describe(&self, stray: &mut Stray) -> Result<(), DiskError> {
        let files = &*self.state.files;
        let dir = self.path().join(&stray.directory);
        stray.topic_id = self.topic_id_in(&dir)?.or(stray.topic_id);
        if let Some(label) = self.read_label(&dir)? {
            stray.topic = label.topic;
            stray.log_start_offset = label.log_start_offset;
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
