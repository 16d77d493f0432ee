//! Replays and removes the journal that a release before 0.5.0 has left after a crash.
//!
//! ```text
//! ottla-journal.<id>.<number>                a file with blocks
//! ottla-journal.<id>.<files>x<bytes>         an empty file that records the journal's size; absent
//!                                            in 0.2.0
//! <topic>-<n>/<offset>.journal.<id>.<marker> an empty file that keeps a log's entries valid, from
//!                                            the segment at that offset on
//! entry in a JRN2 block: marker u64, base offset of the segment i64, position u64, length u32, batches
//! entry in a JRNL block: the same without the base offset: the segment is the one of the marker
//! ```
//!
//! # Invariant (guarantee `crash-recovery`)
//! A marker is removed only once its entries are synced in their segments, and a journal only once
//! no log has a marker. So after a crash at any step, the next start does the rest. Entries do not
//! name their partition, so the whole journal stays while an absent log may still bring a marker.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::{Buf, Bytes};

use ottla_format::{JOURNAL_BLOCK, JOURNAL_BLOCK_V2};
use ottla_records::batches;
use ottla_types::Offset;

use crate::dir_state::{DirState, check_partition_read};
use crate::error::DiskError;
use crate::files::{Access, Entry, names, parallel};
use crate::journal::{
    FileContents, Journal, StoredBatches, block_bodies, read_file, write_to_segments,
};

const MARKER_INFIX: &str = "journal.";

/// The old journals of all log directories, by id.
#[derive(Default)]
struct Journals(BTreeMap<u64, OldJournal>);

#[derive(Default)]
struct OldJournal {
    /// The entries by the number of their marker.
    entries: BTreeMap<u64, Vec<OldEntry>>,
    /// The size of each file by its number, or `None` if it has unreadable pages.
    sizes: BTreeMap<usize, Option<usize>>,
    recorded: Option<Size>,
}

#[derive(Clone)]
struct OldEntry {
    /// `None` in a `JRNL` block.
    segment: Option<Offset>,
    position: u64,
    bytes: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Size {
    files: usize,
    file_bytes: usize,
}

enum FileKind {
    Blocks(usize),
    Size(Size),
}

/// The name of a marker file.
struct Marker {
    first_segment: Offset,
    journal_id: u64,
    number: u64,
}

/// Replays the old journals of a broker's log directories, and returns whether there are any. An entry
/// goes to the log that has its marker, even if that log was moved to another of `dirs`. Skips the
/// directories that fail.
pub(crate) fn replay<'a>(dirs: impl Iterator<Item = &'a DirState>) -> Result<bool, DiskError> {
    let mut journals = Journals::default();
    let mut listed = Vec::new();
    for dir in dirs {
        unless_failed(dir, || {
            let entries = dir.check_read("list", &dir.path, dir.files.list(&dir.path))?;
            journals.read(dir, &entries)?;
            listed.push((dir, entries));
            Ok(())
        })?;
    }
    for (dir, entries) in &listed {
        // Without a journal, a marker shows that one was lost.
        if !journals.0.is_empty() || super::is_unmigrated(dir.level()) {
            let logs = Vec::from_iter(entries.iter().filter(|entry| is_log(entry)));
            let replay = |log: &&Entry| journals.replay(dir, &dir.path.join(&log.name));
            unless_failed(dir, || parallel::map(&logs, replay).into_iter().collect())?;
        }
    }
    Ok(!journals.0.is_empty())
}

/// Runs a step in `dir`, and ignores an error that has taken the directory offline. Its files stay
/// for a later start.
fn unless_failed(
    dir: &DirState,
    step: impl FnOnce() -> Result<(), DiskError>,
) -> Result<(), DiskError> {
    match dir.ensure_online().and_then(|()| step()) {
        Err(_) if dir.failed() => Ok(()),
        result => result,
    }
}

/// Returns whether `entry` is a log that is in use, or that may be brought back.
fn is_log(entry: &Entry) -> bool {
    let name = &entry.name;
    entry.is_directory
        && (names::parse_partition_dir(name).is_some()
            || names::parse_soft_deleted_dir(name).is_some()
            || names::parse_stray_dir(name).is_some())
}

impl Journals {
    /// Adds the journals among the `entries` of a log directory.
    fn read(&mut self, dir: &DirState, entries: &[Entry]) -> Result<(), DiskError> {
        for entry in entries {
            let Some((id, kind)) = parse_file(&entry.name) else {
                continue;
            };
            let journal = self.0.entry(id).or_default();
            match kind {
                FileKind::Size(size) => journal.recorded = journal.recorded.max(Some(size)),
                FileKind::Blocks(number) => {
                    let FileContents { bytes, is_readable } =
                        read_file(dir, &dir.path.join(&entry.name))?;
                    let size = is_readable.then_some(bytes.len());
                    journal.sizes.insert(number, size);
                    journal.add_blocks(id, &bytes);
                }
            }
        }
        Ok(())
    }

    /// Writes to the log in `dir` the entries that its markers keep valid, and durably removes the
    /// markers. Marks the log as damaged if its journal is incomplete.
    fn replay(&self, state: &DirState, dir: &Path) -> Result<(), DiskError> {
        let files = match check_partition_read("list", dir, state.files.list(dir)) {
            // Nothing is about to be removed that this log could need.
            Err(_) if self.0.is_empty() => return Ok(()),
            listed => listed?,
        };
        let markers = files
            .iter()
            .filter_map(|file| Some((&file.name, Marker::parse(&file.name)?)));
        let markers = Vec::from_iter(markers);
        if markers.is_empty() {
            return Ok(());
        }
        let mut stored = Vec::new();
        for (_, marker) in &markers {
            let journal = self.0.get(&marker.journal_id);
            if !journal.is_some_and(OldJournal::is_complete) {
                tracing::error!(dir = %dir.display(), "a journal file is missing, shortened or unreadable");
                state.write_damage_marker(dir, marker.first_segment)?;
            }
            let entries = journal.and_then(|journal| journal.entries.get(&marker.number));
            stored.extend(marker.valid(entries.map_or(&[], Vec::as_slice), &files));
        }
        tracing::info!(dir = %dir.display(), entries = stored.len(), "replaying the journal of an earlier release");
        write_to_segments(state, dir, &files, stored)?;
        free_reserved_space(state, dir, &files);
        // A damage marker must be durable before the evidence for it goes.
        state.sync_dir(dir)?;
        for (name, _) in markers {
            state.remove_file(&dir.join(name))?;
        }
        state.sync_dir(dir)
    }
}

impl OldJournal {
    fn add_blocks(&mut self, id: u64, file: &Bytes) {
        for format in [JOURNAL_BLOCK, JOURNAL_BLOCK_V2] {
            for mut body in block_bodies(id, file, format) {
                while let Some((marker, entry)) = OldEntry::take(&mut body, format) {
                    self.entries.entry(marker).or_default().push(entry);
                }
            }
        }
    }

    /// Returns whether no file that can hold entries is missing, shortened or unreadable.
    fn is_complete(&self) -> bool {
        let size_of = |number| self.sizes.get(&number).copied().flatten();
        if let Some(Size { files, file_bytes }) = self.recorded {
            return (0..files).all(|number| size_of(number) == Some(file_bytes));
        }
        // A release that wrote `JRN2` blocks recorded the size. Without it, only a gap shows a loss.
        let mut entries = self.entries.values().flatten();
        entries.all(|entry| entry.segment.is_none())
            && (0..self.sizes.len()).all(|number| size_of(number).is_some())
    }
}

impl OldEntry {
    /// Decodes the next entry of a block, and the number of its marker.
    fn take(body: &mut Bytes, format: ottla_format::Format) -> Option<(u64, OldEntry)> {
        let marker = body.try_get_u64().ok()?;
        let segment = match format {
            JOURNAL_BLOCK => None,
            _ => Some(Offset::new(body.try_get_i64().ok()?)?),
        };
        let position = body.try_get_u64().ok()?;
        let length = body.try_get_u32().ok()? as usize;
        let bytes = (length <= body.len()).then(|| body.split_to(length))?;
        let entry = OldEntry {
            segment,
            position,
            bytes,
        };
        Some((marker, entry))
    }

    fn to_batches(&self, segment: Offset) -> Option<StoredBatches> {
        let headers = || batches(&self.bytes).map_while(|batch| Some(batch.ok()?.0));
        let first = headers().next()?;
        Some(StoredBatches {
            segment,
            position: self.position,
            leader_epoch: first.partition_leader_epoch,
            first_offset: first.first_offset(),
            end_offset: headers().last()?.next_offset(),
            bytes: self.bytes.clone(),
        })
    }
}

impl Marker {
    fn parse(name: &str) -> Option<Marker> {
        let (first_segment, suffix) = names::parse_segment_file(name)?;
        let (journal_id, number) = suffix.strip_prefix(MARKER_INFIX)?.split_once('.')?;
        Some(Marker {
            first_segment,
            journal_id: u64::from_str_radix(journal_id, 16).ok()?,
            number: number.parse().ok()?,
        })
    }

    /// Returns those of this marker's `entries` that still apply to the log with these `files`.
    fn valid(&self, entries: &[OldEntry], files: &[Entry]) -> Vec<StoredBatches> {
        // A segment was durable before it got `JRNL` entries, so a missing one was deleted.
        let name = names::segment_file(self.first_segment, names::LOG);
        let own = files.iter().any(|file| file.name == name);
        let own = own.then_some(self.first_segment);
        let valid = entries.iter().filter_map(|entry| {
            let segment = entry.segment.or(own);
            entry.to_batches(segment.filter(|segment| *segment >= self.first_segment)?)
        });
        valid.collect()
    }
}

/// Frees the space that an old release has reserved beyond the end of the last segment. A failure
/// only wastes it.
fn free_reserved_space(state: &DirState, dir: &Path, files: &[Entry]) {
    let names = files.iter().map(|file| file.name.as_str());
    let segments = names.filter_map(names::parse_segment_file);
    if let Some((last, _)) = segments.filter(|(_, suffix)| *suffix == names::LOG).max() {
        let path = dir.join(names::segment_file(last, names::LOG));
        let file = state.files.open(&path, Access::ReadWrite);
        let _ = file.and_then(|file| file.set_size(file.size()?));
    }
}

/// Removes the files of old journals from a log directory.
pub(crate) fn remove(dir: &DirState, successor: &Journal) -> Result<(), DiskError> {
    let entries = dir.check_read("list", &dir.path, dir.files.list(&dir.path))?;
    let files = entries.iter();
    let files = Vec::from_iter(files.filter(|entry| is_file(entry)));
    if files.is_empty() {
        return Ok(());
    }
    // A directory with neither journal would look as if it had lost one.
    successor.create_control_file()?;
    // The directory of a deleted partition still has its markers. Make the deletion durable first,
    // so that a power loss cannot bring back markers without their journal.
    dir.sync_dir(&dir.path)?;
    for file in files {
        dir.remove_file(&dir.path.join(&file.name))?;
    }
    dir.sync_dir(&dir.path)
}

pub(super) fn is_file(entry: &Entry) -> bool {
    parse_file(&entry.name).is_some()
}

/// Returns the journal id and the kind of a file in the log directory.
fn parse_file(name: &str) -> Option<(u64, FileKind)> {
    let (id, rest) = name.strip_prefix(names::JOURNAL_PREFIX)?.split_once('.')?;
    let kind = match rest.split_once('x') {
        None => FileKind::Blocks(rest.parse().ok()?),
        Some((files, file_bytes)) => FileKind::Size(Size {
            files: files.parse().ok()?,
            file_bytes: file_bytes.parse().ok()?,
        }),
    };
    Some((u64::from_str_radix(id, 16).ok()?, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_blocks_of_both_old_formats_stay_readable() {
        for (format, segment) in [(JOURNAL_BLOCK, None), (JOURNAL_BLOCK_V2, Offset::new(7))] {
            let mut journal = OldJournal::default();
            let block = ottla_golden::read_bytes(format.level, "journal-block");
            journal.add_blocks(1, &block.into());
            let [entry] = &journal.entries[&2][..] else {
                panic!("the block has one entry");
            };
            assert_eq!((entry.segment, entry.position), (segment, 3));
            assert_eq!(entry.bytes, "batch");
        }
    }
}
