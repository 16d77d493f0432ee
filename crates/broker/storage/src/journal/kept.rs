//! Keeps the journal entries that no log has claimed, as a stray, so that the journal can go
//! (guarantee `no-unrequested-deletion`).
//!
//! An entry has no topic name, so the stray is named after its topic id. It holds the records as
//! segments, for an operator, and once more as entries, in case their log is opened later:
//!
//! ```text
//! envelope header, durable end offset i64, whether entries are lost u8, entries as in a block
//! ```

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes};

use ottla_format::KEPT_JOURNAL_ENTRIES;
use ottla_types::{Offset, PartitionId, StrayKind, TopicId};

use super::block;
use super::previous::StoredLog;
use crate::dir_state::{DirState, check_partition_read};
use crate::error::DiskError;
use crate::files::read_small_file;
use crate::files::{meta, names};

const ENTRIES: &str = "ottla-journal-entries";
const FILE_BYTES_MAX: usize = u32::MAX as usize;

/// Returns the log whose entries the directory `name` may keep.
pub(super) fn owner_of(name: &str) -> Option<PartitionId> {
    let (topic_id, partition, _) = names::parse_stray_dir(name)?;
    Some(PartitionId {
        topic_id: TopicId::new(topic_id.parse().ok()?)?,
        partition,
    })
}

/// Durably writes the stray for `log`, and returns its path. Repeating that leaves a single stray.
pub(super) fn write(
    state: &DirState,
    id: PartitionId,
    log: &StoredLog,
) -> Result<PathBuf, DiskError> {
    let first = log.batches.first().map(|entry| entry.first_offset);
    let last = log
        .batches
        .last()
        .map(|entry| (entry.leader_epoch, entry.end_offset));
    let mut hasher = DefaultHasher::new();
    (&state.path, id, first, last).hash(&mut hasher);
    let unique = StrayKind::Truncated
        .id(hasher.finish())
        .simple()
        .to_string();
    let topic_id = id.topic_id.uuid().simple().to_string();
    let dir = state
        .path
        .join(names::stray_dir(&topic_id, id.partition, &unique));
    state.check_read("create", &dir, state.files.create_dir(&dir))?;
    for run in log
        .batches
        .chunk_by(|a, b| a.segment == b.segment && a.end_position() == b.position)
    {
        let path = dir.join(names::segment_file(run[0].first_offset, names::LOG));
        let parts = Vec::from_iter(run.iter().map(|entry| &entry.bytes[..]));
        state.replace_file(&path, &parts.concat())?;
    }
    state.replace_file(&dir.join(ENTRIES), &encode(id, log))?;
    let owner = meta::encode_partition_metadata(id.topic_id);
    state.replace_file(&dir.join(names::PARTITION_METADATA), &owner)?;
    state.sync_dir(&dir)?;
    state.sync_dir(&state.path)?;
    Ok(dir)
}

/// Reads the entries in the stray `dir`. Returns `None` if it has none, or no longer exists. Of a
/// corrupt file, the result says that the log has lost entries up to any offset.
pub(super) fn read(state: &DirState, dir: &Path) -> Result<Option<StoredLog>, DiskError> {
    let path = dir.join(ENTRIES);
    let file = read_small_file(&*state.files, &path, FILE_BYTES_MAX);
    let file = check_partition_read("read", &path, file)?;
    Ok(file.map(|file| {
        decode(file.into()).unwrap_or(StoredLog {
            batches: Vec::new(),
            durable_end: Offset::MAX,
            has_lost_entries: true,
        })
    }))
}

/// Ensures that the entries in the stray `dir` are never replayed. Its records stay. Returns whether
/// it had entries.
pub(super) fn invalidate(state: &DirState, dir: &Path) -> Result<bool, DiskError> {
    state.ensure_online()?;
    let path = dir.join(ENTRIES);
    let had_entries = match state.files.remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        removed => state.check_write("remove", &path, removed).map(|()| true)?,
    };
    state.sync_dir_if_present(dir)?;
    Ok(had_entries)
}

/// Returns whether an error or a crash has interrupted [`write`] before the stray `dir` had its topic
/// id.
pub(super) fn is_unfinished(state: &DirState, dir: &Path) -> Result<bool, DiskError> {
    match state.files.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        files => {
            let files = check_partition_read("list", dir, files)?;
            Ok(files
                .iter()
                .all(|file| file.name != names::PARTITION_METADATA))
        }
    }
}

fn encode(id: PartitionId, log: &StoredLog) -> Vec<u8> {
    let mut file = vec![0; ottla_format::HEADER_BYTES];
    file.put_i64(log.durable_end.get());
    file.put_u8(log.has_lost_entries.into());
    for entry in &log.batches {
        entry.encode(id, &mut file);
    }
    KEPT_JOURNAL_ENTRIES.seal_in_place(&mut file);
    file
}

fn decode(file: Bytes) -> Option<StoredLog> {
    let mut body = file.slice_ref(KEPT_JOURNAL_ENTRIES.open(&file).ok()?);
    let durable_end = Offset::new(body.try_get_i64().ok()?)?;
    let has_lost_entries = body.try_get_u8().ok()? != 0;
    let entries = block::take_entries(body)?.into_iter();
    Some(StoredLog {
        batches: entries.filter_map(|entry| entry.batches).collect(),
        durable_end,
        has_lost_entries,
    })
}

#[cfg(test)]
mod tests {
    use ottla_types::{Level, PartitionIndex};

    use super::*;

    #[test]
    fn golden_kept_entries() {
        let id = PartitionId {
            topic_id: TopicId::new(uuid::Uuid::from_u128(5)).unwrap(),
            partition: PartitionIndex(6),
        };
        let log = StoredLog {
            batches: vec![block::StoredBatches {
                segment: Offset::saturating(7),
                position: 3,
                leader_epoch: 4,
                first_offset: Offset::saturating(8),
                end_offset: Offset::saturating(9),
                bytes: Bytes::from_static(b"batch"),
            }],
            durable_end: Offset::saturating(10),
            has_lost_entries: true,
        };
        ottla_golden::check_bytes(Level::V4, ENTRIES, &encode(id, &log));
        assert_eq!(decode(encode(id, &log).into()), Some(log));
    }
}
