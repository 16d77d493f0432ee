//! Saves the high watermarks that have moved since the last checkpoint, with one write and one
//! sync. After a crash they show whether the records that a new leader lacks were committed (ADR
//! 63).
//!
//! Two files are overwritten alternately, so that a torn write leaves the other file intact. Each
//! file holds a list of entries, padded with zeros to a whole page. An entry is a topic id (16
//! bytes), a partition (`i32`) and an offset (`i64`).

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use parking_lot::Mutex;
use uuid::Uuid;

use ottla_format::{HEADER_BYTES, RECENT_HIGH_WATERMARKS};
use ottla_types::{Offset, PartitionId, PartitionIndex, TopicId};

use super::LogDir;
use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::{Access, PAGE_BYTES, read_small_file, write_bytes_at};

const FILES: [&str; 2] = ["ottla-high-watermarks.0", "ottla-high-watermarks.1"];
const ENTRY_BYTES: usize = 28;
const FILE_BYTES_MAX: usize = 256 << 20;

type Offsets = BTreeMap<PartitionId, Offset>;

#[derive(Debug)]
pub(super) struct RecentHighWatermarks {
    /// The saved high watermarks. This lock is never held during disk access, because shards take
    /// it.
    offsets: Mutex<Offsets>,
    /// The index in [`FILES`] of the next write. Locked during that write.
    next_file: Mutex<usize>,
}

impl RecentHighWatermarks {
    pub(super) fn read(state: &DirState) -> Result<RecentHighWatermarks, DiskError> {
        let mut offsets = Offsets::new();
        let mut next_file = 0;
        for (index, name) in FILES.iter().enumerate() {
            let path = state.path.join(name);
            let bytes = read_small_file(&*state.files, &path, FILE_BYTES_MAX);
            let bytes = state.check_read("read", &path, bytes)?.unwrap_or_default();
            let Ok(body) = RECENT_HIGH_WATERMARKS.open(&bytes) else {
                next_file = index;
                continue;
            };
            for (id, offset) in body.chunks_exact(ENTRY_BYTES).filter_map(decode_entry) {
                let highest = offsets.entry(id).or_default();
                *highest = offset.max(*highest);
            }
        }
        Ok(RecentHighWatermarks {
            offsets: Mutex::new(offsets),
            next_file: Mutex::new(next_file),
        })
    }

    /// Drops the entries of deleted logs, which a save that raced with the deletion can have added
    /// again.
    pub(super) fn retain(&self, exists: impl Fn(PartitionId) -> bool) {
        self.offsets.lock().retain(|id, _| exists(*id));
    }

    /// Drops a log's entry, unless it is above `offset`.
    pub(super) fn forget_up_to(&self, id: PartitionId, offset: Offset) {
        let mut offsets = self.offsets.lock();
        if offsets.get(&id) <= Some(&offset) {
            offsets.remove(&id);
        }
    }
}

impl LogDir {
    /// Returns the last high watermark that was saved for a log, or zero if the log's checkpoint is
    /// at least as recent. Returns `None` below the feature level that saves high watermarks. Does
    /// not access the disk.
    pub fn saved_high_watermark(&self, id: PartitionId) -> Option<Offset> {
        let saved = self.high_watermarks.offsets.lock().get(&id).copied();
        (self.level() >= RECENT_HIGH_WATERMARKS.level).then(|| saved.unwrap_or_default())
    }

    /// Makes these high watermarks durable, if the feature level allows it. Blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The next call saves these offsets too.
    pub fn save_high_watermarks(&self, moved: Vec<(PartitionId, Offset)>) -> Result<(), DiskError> {
        let state = &self.state;
        let mut next_file = self.high_watermarks.next_file.lock();
        let mut offsets = self.high_watermarks.offsets.lock();
        offsets.extend(moved);
        if self.level() < RECENT_HIGH_WATERMARKS.level {
            return Ok(());
        }
        let bytes = encode(&offsets);
        drop(offsets);

        state.ensure_online()?;
        let path = state.path.join(FILES[*next_file]);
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
        *next_file = (*next_file + 1) % FILES.len();
        Ok(())
    }
}

fn encode(offsets: &Offsets) -> Vec<u8> {
    let mut file = vec![0; HEADER_BYTES];
    for (id, offset) in offsets {
        file.put_u128(id.topic_id.uuid().as_u128());
        file.put_i32(id.partition.get());
        file.put_i64(offset.get());
    }
    // While the size stays the same, a sync need not update the file system's metadata.
    file.resize(file.len().next_multiple_of(PAGE_BYTES), 0);
    RECENT_HIGH_WATERMARKS.seal_in_place(&mut file);
    file
}

/// Decodes one entry. Returns `None` for the zero padding at the end of the file.
fn decode_entry(mut entry: &[u8]) -> Option<(PartitionId, Offset)> {
    let id = PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(entry.get_u128()))?,
        partition: PartitionIndex(entry.get_i32()),
    };
    Some((id, Offset::new(entry.get_i64())?))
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
        let file = encode(&[(id, Offset::saturating(7))].into());
        let without_padding = &file[..HEADER_BYTES + ENTRY_BYTES];
        ottla_golden::check_bytes(
            ottla_types::Level::V3,
            "ottla-high-watermarks",
            without_padding,
        );
    }
}
