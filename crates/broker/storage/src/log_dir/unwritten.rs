//! Unwritten logs: logs that have never had a record. Their directory holds only
//! `partition.metadata`, and they are opened at their first append
//! (docs/internals/storage.md#idle-partitions).
//!
//! # Invariant
//! The directory and its topic id are durable before the log's first record is.

use std::{
    collections::BTreeSet,
    io::{self, IoSlice},
    path::Path,
    sync::{Arc, atomic::AtomicI64},
};

use arc_swap::ArcSwap;

use ottla_types::{LogGeneration, Offset, PartitionId};

use super::{LogDir, SMALL_BYTES_MAX, reservations::Reservation};
use crate::{
    dir_state::check_partition_read,
    error::{DiskError, LogError},
    files::{Access, File, meta, names, read_small_file, write_bytes_at},
    reader::{LogReader, Shared, Snapshot},
    segment::{
        Segment, SegmentEnd,
        index::{Indexes, MemoryIndexes},
    },
};

/// From this many new partition directories on, one sync of the whole file system replaces their
/// individual syncs. For fewer it is slower, because it also waits for unrelated data.
const CREATED_TOGETHER_MIN: usize = 128;

/// The name of `partition.metadata` until its content is durable.
const NEW_METADATA: &str = "partition.metadata.tmp";

impl LogDir {
    /// Creates a partition's directory, or verifies its topic id. Returns whether the log is
    /// unwritten, and so need not be opened yet.
    ///
    /// # Errors
    /// Fails if the directory belongs to another topic with the same name, or cannot be read or
    /// written.
    pub fn create_log(&self, topic: &str, id: PartitionId) -> Result<bool, LogError> {
        let (key, reservation) = self.reserve(topic, id)?;
        let dir = self.partition_path(topic, id.partition);
        let claimed = self.claim(&dir, &key, id);
        let is_unwritten = claimed.map(|_| self.is_unwritten(topic, id.partition));
        if reservation == Reservation::Acquired {
            self.reservations.free(&key);
        }
        is_unwritten
    }

    /// Creates many unwritten logs with one sync of the file system, and returns the ids of those
    /// it created. Pass the remaining logs to [`LogDir::create_log`], which also reports any error.
    pub fn create_logs_together(&self, logs: &[(&str, PartitionId)]) -> BTreeSet<PartitionId> {
        let is_worthwhile = logs.len() >= CREATED_TOGETHER_MIN;
        let sync = is_worthwhile.then(|| self.state.files.file_system_sync(self.path()));
        let Some(sync) = sync.flatten() else {
            return BTreeSet::new();
        };
        let mut reserved = Vec::new();
        let mut created = Vec::new();
        for &(topic, id) in logs {
            let Ok((key, Reservation::Acquired)) = self.reserve(topic, id) else {
                continue;
            };
            let dir = self.partition_path(topic, id.partition);
            let listed = self.state.files.list(&dir);
            if listed.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
                && self.drop_stale_checkpoints(&key).is_ok()
                && self.write_topic_id(&dir, id).is_ok()
            {
                self.forget(&key);
                created.push((id, dir));
            }
            reserved.push(key);
        }
        // An error from syncing the whole file system may concern an unrelated file, so it does not
        // take the directory offline.
        let is_synced = !created.is_empty() && sync().is_ok();
        created.retain(|(_, dir)| {
            let from = dir.join(NEW_METADATA);
            let to = dir.join(names::PARTITION_METADATA);
            is_synced && self.state.files.rename(&from, &to).is_ok()
        });
        reserved.iter().for_each(|key| self.reservations.free(key));
        created.into_iter().map(|(id, _)| id).collect()
    }

    /// Creates a directory with the topic id under its temporary name, without a sync.
    pub(super) fn write_topic_id(&self, dir: &Path, id: PartitionId) -> Result<(), DiskError> {
        let state = &self.state;
        let path = dir.join(NEW_METADATA);
        state.check_read("create", dir, state.files.create_dir(dir))?;
        // `create_dir` also creates missing parents, so check that it has not just recreated a log
        // directory that was unmounted or removed.
        self.ensure_in_place()?;
        let file = state.check_read("create", &path, state.files.open(&path, Access::Replace))?;
        let bytes = meta::encode_partition_metadata(id.topic_id);
        state.check_write("write", &path, write_bytes_at(&*file, &bytes, 0))
    }

    /// Makes the result of [`LogDir::write_topic_id`] durable, with three syncs at the same time,
    /// and gives the file its final name. If a power loss undoes that rename,
    /// [`LogDir::read_metadata`] repeats it.
    pub(super) fn commit_topic_id(&self, dir: &Path) -> Result<(), DiskError> {
        let state = &self.state;
        let from = dir.join(NEW_METADATA);
        state.sync_both(
            || state.sync_if_present(&from),
            || state.sync_both(|| state.sync_dir(dir), || state.sync_dir(self.path())),
        )?;
        let to = dir.join(names::PARTITION_METADATA);
        state.check_write("rename", &from, state.files.rename(&from, &to))
    }

    /// Reads a directory's `partition.metadata`, or returns `None` if it has none.
    pub(super) fn read_metadata(&self, dir: &Path) -> Result<Option<Vec<u8>>, DiskError> {
        let read = |name| {
            let path = dir.join(name);
            let bytes = read_small_file(&*self.state.files, &path, SMALL_BYTES_MAX);
            check_partition_read("read", &path, bytes)
        };
        if let Some(bytes) = read(names::PARTITION_METADATA)? {
            return Ok(Some(bytes));
        }
        let complete =
            read(NEW_METADATA)?.filter(|bytes| meta::decode_partition_metadata(bytes).is_some());
        if complete.is_some() {
            self.commit_topic_id(dir)?;
        }
        Ok(complete)
    }

    /// Returns a reader without records, which all unwritten logs of this directory can share.
    pub fn empty_reader(&self) -> LogReader {
        let position = 0;
        let offset = Offset::ZERO;
        let indexes = Indexes::in_memory(Arc::new(MemoryIndexes::new()));
        let end = SegmentEnd { position, offset };
        let segment = Arc::new(Segment::new(offset, Arc::new(NoFile), indexes, end));
        LogReader::new(Arc::new(Shared {
            snapshot: ArcSwap::from_pointee(Snapshot::new(
                LogGeneration(0),
                Box::new([segment]),
                offset,
            )),
            log_start_offset: AtomicI64::new(0),
            state: Arc::clone(&self.state),
            dir: self.path().to_owned(),
            damage: Arc::default(),
            origin: None,
            cleaner: ArcSwap::default(),
            aborted: Default::default(),
            epochs: Arc::default(),
        }))
    }
}

/// The empty, read-only segment of an unwritten log.
#[derive(Debug)]
struct NoFile;

impl File for NoFile {
    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Ok(0)
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn set_size(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn modified_ms(&self) -> io::Result<i64> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
