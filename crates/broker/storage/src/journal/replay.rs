//! Copies journaled batches to the segments of their log.
//!
//! # Invariant (guarantee `crash-recovery`)
//! Batches are written only right after a batch that precedes them in the log, or at the start of
//! their segment, and never over a different intact batch. So entries that no longer fit their log,
//! as after a compaction, change nothing.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchHeader, batches};
use ottla_types::Offset;

use super::block::StoredBatches;
use crate::cleaner_marks::CleanerCheckpoint;
use crate::dir_state::{DirState, check_partition_read};
use crate::error::DiskError;
use crate::files::names;
use crate::files::{
    Access, Entry, File, SmallFile, is_unreadable, read_until_error, write_bytes_at,
};
use crate::segment::index::StoredEntries;
use crate::segment::scan::{
    HeaderScan, LOOKUP_CHUNK, LocatedBatch, SCAN_CHUNK, ScanError, check_body,
};

/// Adjacent entries are compared and written together, up to about this size.
const CHUNK_BYTES: usize = 1 << 20;

/// Writes `stored` to the segments in `dir`, which has the files `entries`, and syncs them. Returns
/// the entries that do not fit the log. Marks the log as damaged if a durable segment is gone.
///
/// Batches that the segment already has are written again: after a failed fsync, Linux shows cached
/// pages that never reached the disk (guarantee `disk-failure-isolation`).
pub(crate) fn write_to_segments(
    state: &DirState,
    dir: &Path,
    entries: &[Entry],
    mut stored: Vec<StoredBatches>,
) -> Result<Vec<StoredBatches>, DiskError> {
    let mut log = FoundLog::among(state, dir, entries)?;
    stored.retain(|entry| log.needs(entry.segment));
    stored.sort_by_key(|entry| (entry.segment, entry.position));
    stored.dedup();
    let mut unplaced = Vec::new();
    for of_segment in stored.chunk_by(|a, b| a.segment == b.segment) {
        if log.ensure_segment(&of_segment[0])? {
            log.write_segment(of_segment, &mut unplaced)?;
        } else {
            unplaced.extend_from_slice(of_segment);
        }
    }
    if !stored.is_empty() {
        state.sync_dir(dir)?;
    }
    Ok(unplaced)
}

/// A partition directory before its recovery.
struct FoundLog<'a> {
    state: &'a DirState,
    dir: &'a Path,
    base_offsets: BTreeSet<Offset>,
    /// The segments that begin below this offset lie entirely below the log start offset.
    deleted_below: Offset,
    /// The base offset of the last segment whose name is known to have been durable. All earlier
    /// segments were synced.
    last_durable: Option<Offset>,
    /// Compaction may have removed batches below this offset.
    compacted_below: Offset,
}

impl<'a> FoundLog<'a> {
    fn among(state: &'a DirState, dir: &'a Path, entries: &[Entry]) -> Result<Self, DiskError> {
        let files = entries.iter().map(|entry| entry.name.as_str());
        let logs = files.clone().filter_map(names::parse_segment_file);
        let logs = logs.filter(|(_, suffix)| *suffix == names::LOG);
        let base_offsets = BTreeSet::from_iter(logs.map(|(base_offset, _)| base_offset));
        let recorded_start = files.clone().filter_map(names::parse_log_start_file).max();
        let start = recorded_start.or(base_offsets.first().copied());
        let start = start.unwrap_or_default();
        let cleaner = CleanerCheckpoint::read(&*state.files, dir)?;
        Ok(FoundLog {
            state,
            dir,
            deleted_below: *base_offsets.range(..=start).next_back().unwrap_or(&start),
            last_durable: files
                .filter_map(|name| names::parse_log_active_file(name)?.1)
                .max(),
            compacted_below: match cleaner {
                SmallFile::Missing => Offset::ZERO,
                SmallFile::Corrupt => Offset::MAX,
                SmallFile::Intact(cleaner) => cleaner.marks.touched,
            },
            base_offsets,
        })
    }

    /// Returns whether the segment at `base_offset` may lack journaled batches that matter.
    fn needs(&self, base_offset: Offset) -> bool {
        Some(base_offset) >= self.last_durable
            && (base_offset >= self.deleted_below || self.base_offsets.contains(&base_offset))
    }

    /// Creates the segment of `first`, its first entry, if it is missing and continues the log.
    /// Usually a power loss has undone its creation. Returns whether the segment exists now.
    fn ensure_segment(&mut self, first: &StoredBatches) -> Result<bool, DiskError> {
        let base_offset = first.segment;
        if self.base_offsets.contains(&base_offset) {
            return Ok(true);
        }
        let was_durable = Some(base_offset) <= self.last_durable;
        if active(Mutant::RolledSegmentNotReplayed)
            || (active(Mutant::DirectoryChangesAssumedInOrder) && was_durable)
        {
            return Ok(false);
        }
        if was_durable {
            // The journal may have only some of its batches.
            tracing::error!(dir = %self.dir.display(), from = %base_offset,
                "log is damaged: a segment is missing, restoring what the journal has of it");
            self.state.write_damage_marker(self.dir, base_offset)?;
        }
        if first.position > 0 || self.is_merged(base_offset)? {
            return Ok(false);
        }
        self.base_offsets.insert(base_offset);
        Ok(true)
    }

    /// Returns whether an earlier segment reaches beyond `base_offset`, as after a compaction.
    fn is_merged(&self, base_offset: Offset) -> Result<bool, DiskError> {
        let Some(&earlier) = self.base_offsets.range(..base_offset).next_back() else {
            return Ok(false);
        };
        let path = self.dir.join(names::segment_file(earlier, names::LOG));
        let last = self.state.files.open(&path, Access::Read).and_then(|file| {
            let size = file.size()?;
            self.batch_ending_at(&*file, earlier, size)
        });
        let last = check_partition_read("read", &path, last)?;
        Ok(last.is_some_and(|last| last.header.next_offset() > base_offset))
    }

    /// Writes the entries of one segment, which are sorted by position.
    fn write_segment(
        &self,
        entries: &[StoredBatches],
        unplaced: &mut Vec<StoredBatches>,
    ) -> Result<(), DiskError> {
        let base_offset = entries[0].segment;
        let path = self.dir.join(names::segment_file(base_offset, names::LOG));
        assert!(
            Some(base_offset) >= self.last_durable && self.base_offsets.contains(&base_offset),
            "{}: a replay into a segment that is not part of the log, or was synced before the one at {:?}",
            path.display(),
            self.last_durable
        );
        let file = self.state.files.open(&path, Access::Create);
        let file = check_partition_read("open", &path, file)?;
        for mut run in entries.chunk_by(|a, b| a.end_position() == b.position) {
            let mut fits = check_partition_read("read", &path, self.follows(&*file, &run[0]))?;
            while fits && let Some(first) = run.first() {
                let count = run
                    .partition_point(|entry| entry.position < first.position + CHUNK_BYTES as u64);
                let parts = run[..count].iter().map(|entry| &entry.bytes[..]);
                let bytes = Vec::from_iter(parts).concat();
                let end = first.position + bytes.len() as u64;
                assert!(
                    first.segment == base_offset && end == run[count - 1].end_position(),
                    "{}: bytes {}..{end} of a replay are not adjacent entries of this segment",
                    path.display(),
                    first.position
                );
                let conflicts = self.conflicts(&*file, first.position, &bytes);
                fits = !check_partition_read("read", &path, conflicts)?;
                if fits {
                    let written = write_bytes_at(&*file, &bytes, first.position);
                    self.state.check_write("replay", &path, written)?;
                    run = &run[count..];
                }
            }
            unplaced.extend_from_slice(run);
        }
        self.state.check_sync("sync", &path, file.sync())
    }

    /// Returns whether `entry` begins its segment, or begins right after a batch that can precede it.
    fn follows(&self, file: &dyn File, entry: &StoredBatches) -> io::Result<bool> {
        if entry.position == 0 {
            return Ok(true);
        }
        if entry.position > file.size()? {
            return Ok(false);
        }
        let before = self.batch_ending_at(file, entry.segment, entry.position)?;
        Ok(before.is_some_and(|LocatedBatch { header, .. }| {
            let has_gap = header.next_offset() < entry.first_offset;
            header.next_offset() <= entry.first_offset
                && (!has_gap || header.next_offset() < self.compacted_below)
                && header.partition_leader_epoch <= entry.leader_epoch
        }))
    }

    /// Returns the batch that ends at byte `end`, if the batch headers lead there.
    fn batch_ending_at(
        &self,
        file: &dyn File,
        base_offset: Offset,
        end: u64,
    ) -> io::Result<Option<LocatedBatch>> {
        let find = || {
            let index = StoredEntries::read(&*self.state.files, self.dir, base_offset);
            let index = index.checked_below(file, base_offset, end)?;
            let from = index.offsets.last().map_or(0, |entry| entry.position);
            let mut scan = HeaderScan::new(file, from.into(), end, SCAN_CHUNK);
            let mut last = None;
            while let Some(found) = scan.next()? {
                last = Some(found);
            }
            Ok(last)
        };
        none_if_corrupt(find())
    }

    /// Returns whether the file has an intact batch where `bytes`, from `position` on, have another.
    fn conflicts(&self, file: &dyn File, position: u64, bytes: &[u8]) -> io::Result<bool> {
        let size = file.size()?;
        let mut present = vec![0; bytes.len()];
        let (read, _) = read_until_error(file, &mut present, position);
        present.truncate(read);
        let mut at = 0;
        for (header, batch) in batches(bytes).map_while(Result::ok) {
            let range = at..at + batch.len();
            let start = position + at as u64;
            at = range.end;
            if start < size
                && present.get(range) != Some(batch)
                && let Some(found) = intact_batch_at(file, start, size)?
                && self.is_another(&found, &header)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether `found` is not a copy of `journaled`. The CRC leaves out the base offset and
    /// the leader epoch, so a difference only there is damage, unless compaction explains it.
    fn is_another(&self, found: &BatchHeader, journaled: &BatchHeader) -> bool {
        let offset = journaled.first_offset();
        found.crc != journaled.crc
            || (found.first_offset() > offset && offset < self.compacted_below)
    }
}

fn intact_batch_at(file: &dyn File, position: u64, size: u64) -> io::Result<Option<BatchHeader>> {
    let found = HeaderScan::new(file, position, size, LOOKUP_CHUNK).next();
    let Some(found) = none_if_corrupt(found)? else {
        return Ok(None);
    };
    match check_body(file, &found, &mut Vec::new()) {
        Err(error) if is_unreadable(&error) => Ok(None),
        is_intact => Ok(is_intact?.then_some(found.header)),
    }
}

fn none_if_corrupt<T>(scanned: Result<Option<T>, ScanError>) -> io::Result<Option<T>> {
    match scanned {
        Ok(found) => Ok(found),
        Err(ScanError::Bad { .. }) => Ok(None),
        Err(ScanError::Io(error)) => Err(error),
    }
}
