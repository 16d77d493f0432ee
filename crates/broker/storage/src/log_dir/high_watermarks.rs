//! Saves the high watermarks that have moved since the last checkpoint, with one write and one
//! sync. After a crash they show whether the records that a log or its leader lacks were committed
//! (docs/internals/replication.md#crash-or-loss, docs/internals/storage.md#the-journal).
//!
//! Two files are overwritten alternately, so that a torn write leaves the other file intact. Each
//! file holds a list of entries, padded with zeros to a whole page. An entry is a topic id (16
//! bytes), a partition (`i32`), an offset (`i64`) and the leader epoch of the record before that
//! offset (`i32`), or -2 if the records below the offset may be unflushed.
//!
//! # Invariant (guarantee `safe-truncation`)
//! The records below a saved offset with a leader epoch are committed and flushed. Like a
//! checkpoint, such an entry is capped by the log's `recovery-floor` file after a truncation. Every
//! checkpoint removes the entries that a truncation or a deletion has outdated from both files.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use parking_lot::Mutex;
use uuid::Uuid;

use ottla_format::{HEADER_BYTES, RECENT_HIGH_WATERMARKS_V4};
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};

use super::{LogDir, PartitionOffsets};
use crate::dir_state::{DirState, LiveOffsets};
use crate::epoch_cache::EpochEnd;
use crate::error::DiskError;
use crate::files::{Access, PAGE_BYTES, read_small_file, write_bytes_at};

const FILES: [&str; 2] = ["ottla-high-watermarks.0", "ottla-high-watermarks.1"];
const FILE_BYTES_MAX: usize = 256 << 20;
/// Takes the place of the leader epoch in an entry of [`Origin::Unflushed`].
const UNFLUSHED: i32 = -2;

#[derive(Debug)]
pub(super) struct RecentHighWatermarks {
    /// This lock is never held during disk access, because shards take it.
    entries: Mutex<BTreeMap<PartitionId, Saved>>,
    /// Locked during a write. Lock it before `entries`.
    files: Mutex<FileState>,
}

#[derive(Debug)]
struct FileState {
    /// The index in [`FILES`] of the next write.
    next: usize,
    /// Whether each file may have entries.
    has_entries: [bool; 2],
}

#[derive(Clone, Debug)]
struct Saved {
    end: EpochEnd,
    origin: Origin,
}

#[derive(Clone, Debug)]
enum Origin {
    /// A log with committed records that are not flushed. The offset may be above the flushed
    /// records, or from before a truncation, so it only decides the kind of a stray.
    Unflushed,
    /// A file, for a log that is not open yet.
    File,
    /// An open log, when it had had this number of truncations.
    Log(Arc<LiveOffsets>, u32),
}

impl RecentHighWatermarks {
    pub(super) fn read(state: &DirState) -> Result<RecentHighWatermarks, DiskError> {
        let mut entries = BTreeMap::<PartitionId, Saved>::new();
        let mut files = FileState {
            next: 0,
            has_entries: [false; 2],
        };
        for (index, name) in FILES.iter().enumerate() {
            let path = state.path.join(name);
            state.take_earlier_write_error(&path);
            let bytes = read_small_file(&*state.files, &path, FILE_BYTES_MAX);
            let bytes = state.check_read("read", &path, bytes)?.unwrap_or_default();
            let Some(found) = decode(&bytes) else {
                files.next = index;
                continue;
            };
            files.has_entries[index] = !found.is_empty();
            for (id, saved) in found {
                if entries.get(&id).is_none_or(|other| other.end < saved.end) {
                    entries.insert(id, saved);
                }
            }
        }
        Ok(RecentHighWatermarks {
            entries: Mutex::new(entries),
            files: Mutex::new(files),
        })
    }

    /// Returns the end of the records of a log that were committed and flushed, if it is known.
    pub(super) fn committed_end(&self, id: PartitionId) -> Option<EpochEnd> {
        let entries = self.entries.lock();
        let saved = entries.get(&id)?;
        saved.is_reliable().then_some(saved.end)
    }

    /// Ties a log's entry to the log that was just opened with `high_watermark`.
    pub(super) fn on_opened(
        &self,
        id: PartitionId,
        live: Arc<LiveOffsets>,
        high_watermark: Offset,
    ) {
        if let Some(saved) = self.entries.lock().get_mut(&id)
            && !matches!(saved.origin, Origin::Unflushed)
        {
            if saved.end.offset > high_watermark {
                saved.end = live.epochs.load().end_at(high_watermark);
            }
            let truncations = live.truncations();
            saved.origin = Origin::Log(live, truncations);
        }
    }

    /// Drops the entry of a deleted log. The next checkpoint removes it from the files.
    pub(super) fn forget(&self, id: PartitionId) {
        self.entries.lock().remove(&id);
    }

    /// Durably removes the entry that an earlier log of a partition has left, if any.
    pub(super) fn remove(&self, state: &DirState, id: PartitionId) -> Result<(), DiskError> {
        let Some(saved) = self.entries.lock().remove(&id) else {
            return Ok(());
        };
        self.rewrite(state, &mut self.files.lock())
            .inspect_err(|_| drop(self.entries.lock().insert(id, saved)))
    }

    /// Durably removes the entries that are outdated, or covered by `checkpointed`, the high
    /// watermarks of the open logs. Keeps the entry of another log if that `may_exist`.
    pub(super) fn on_checkpoint(
        &self,
        state: &DirState,
        checkpointed: &BTreeMap<PartitionId, Offset>,
        may_exist: impl Fn(PartitionId) -> bool,
    ) -> Result<(), DiskError> {
        let files = &mut *self.files.lock();
        self.entries.lock().retain(|id, saved| {
            let is_needed = match checkpointed.get(id) {
                Some(offset) => saved.end.offset > *offset,
                None => may_exist(*id),
            };
            is_needed && (saved.is_reliable() || matches!(saved.origin, Origin::Unflushed))
        });
        self.rewrite(state, files)
    }

    /// Replaces the contents of both files, unless they have no entries.
    fn rewrite(&self, state: &DirState, files: &mut FileState) -> Result<(), DiskError> {
        if files.has_entries.contains(&true) {
            self.write(state, files)?;
            self.write(state, files)?;
        }
        Ok(())
    }

    fn write(&self, state: &DirState, files: &mut FileState) -> Result<(), DiskError> {
        let entries = self.entries.lock();
        let has_entries = !entries.is_empty();
        let bytes = encode(&entries);
        drop(entries);

        state.ensure_online()?;
        files.has_entries[files.next] = true;
        let path = state.path.join(FILES[files.next]);
        let file = state.check_read("create", &path, state.files.open(&path, Access::Create))?;
        if state.check_read("stat", &path, file.size())? != bytes.len() as u64 {
            // The size differs, so the file may be new, and its directory entry must be made
            // durable.
            state.sync_dir(&state.path)?;
            state.check_write("resize", &path, file.set_size(bytes.len() as u64))?;
        }
        state.check_write("write", &path, write_bytes_at(&*file, &bytes, 0))?;
        // A full disk during this fsync need not fail the directory, unlike for a log: the next
        // call rewrites the whole file.
        state.check_write("sync", &path, file.sync())?;
        files.has_entries[files.next] = has_entries;
        files.next = (files.next + 1) % FILES.len();
        Ok(())
    }
}

impl Saved {
    /// Returns whether the log had flushed and committed the records below this entry's offset, and
    /// is not known to have removed any since.
    fn is_reliable(&self) -> bool {
        match &self.origin {
            Origin::Unflushed => false,
            Origin::File => true,
            Origin::Log(live, truncations) => live.truncations() == *truncations,
        }
    }
}

impl LogDir {
    /// Returns the last high watermark that was saved for a log, or zero if the log's checkpoint is
    /// at least as recent. Returns `None` if the last process may have crashed without saving it.
    /// Does not access the disk.
    pub fn saved_high_watermark(&self, id: PartitionId) -> Option<Offset> {
        let entries = self.high_watermarks.entries.lock();
        let saved = entries.get(&id).map(|saved| saved.end.offset);
        saved.or((!self.lacks_high_watermarks).then_some(Offset::ZERO))
    }

    /// Makes the high watermarks of these open logs durable. Those of logs with fsync are capped at the
    /// flushed offset. Blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The next call saves these offsets too.
    pub fn save_high_watermarks(&self, moved: Vec<PartitionOffsets>) -> Result<(), DiskError> {
        let files = &mut *self.high_watermarks.files.lock();
        for offsets in moved {
            let key = (offsets.topic, offsets.id.partition);
            if self.checkpoints.lock().owners.get(&key) == Some(&offsets.id.topic_id)
                && let Some(live) = self.state.live(&key)
                && let Some(end) = live.committed_end(offsets.high_watermark, offsets.truncations)
            {
                let origin = if end.offset <= live.flushed() {
                    Origin::Log(live, offsets.truncations)
                } else {
                    Origin::Unflushed
                };
                let mut entries = self.high_watermarks.entries.lock();
                entries.insert(offsets.id, Saved { end, origin });
            }
        }
        self.high_watermarks.write(&self.state, files)
    }
}

fn encode(entries: &BTreeMap<PartitionId, Saved>) -> Vec<u8> {
    let mut file = vec![0; HEADER_BYTES];
    for (id, saved) in entries {
        file.put_u128(id.topic_id.uuid().as_u128());
        file.put_i32(id.partition.get());
        file.put_i64(saved.end.offset.get());
        file.put_i32(match saved.origin {
            Origin::Unflushed => UNFLUSHED,
            Origin::File | Origin::Log(..) => saved.end.epoch.map_or(-1, LeaderEpoch::get),
        });
    }
    // While the size stays the same, a sync need not update the file system's metadata.
    file.resize(file.len().next_multiple_of(PAGE_BYTES), 0);
    RECENT_HIGH_WATERMARKS_V4.seal_in_place(&mut file);
    file
}

/// Returns `None` if the file is missing, torn or corrupt.
fn decode(file: &[u8]) -> Option<Vec<(PartitionId, Saved)>> {
    let mut body = RECENT_HIGH_WATERMARKS_V4.open(file).ok()?;
    // The zero padding at the end of the file is no topic id.
    let take_entry = || {
        let id = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(body.try_get_u128().ok()?))?,
            partition: PartitionIndex(body.try_get_i32().ok()?),
        };
        let offset = Offset::new(body.try_get_i64().ok()?)?;
        let epoch = body.try_get_i32().ok()?;
        let origin = if epoch == UNFLUSHED {
            Origin::Unflushed
        } else {
            Origin::File
        };
        let epoch = LeaderEpoch::new(epoch);
        let end = EpochEnd { offset, epoch };
        Some((id, Saved { end, origin }))
    };
    Some(std::iter::from_fn(take_entry).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_high_watermarks() {
        let id = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(5)).unwrap(),
            partition: PartitionIndex(3),
        };
        let end = EpochEnd {
            offset: Offset::saturating(7),
            epoch: LeaderEpoch::new(2),
        };
        let origin = Origin::File;
        let entries = [(id, Saved { end, origin })].into();
        let file = encode(&entries);
        let level = RECENT_HIGH_WATERMARKS_V4.level;
        ottla_golden::check_bytes(level, "ottla-high-watermarks", &file[..HEADER_BYTES + 32]);
        let (_, saved) = &decode(&file).unwrap()[0];
        assert_eq!(saved.end, end);
        assert!(saved.is_reliable());
    }
}
