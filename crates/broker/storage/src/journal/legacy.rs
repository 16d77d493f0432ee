//! Reads the journal that Ottla 0.3.0 or 0.4.0 has left after a crash
//! (docs/internals/storage.md#the-journal). Nothing writes this format any more.
//!
//! ```text
//! ottla-journal.<id>.<number>                a file with blocks
//! ottla-journal.<id>.<files>x<bytes>         an empty file that records the journal's size
//! <topic>-<n>/<offset>.journal.<id>.<marker> an empty file that keeps a log's entries valid, from
//!                                            the segment at that offset on
//! entry: marker u64, base offset of the segment i64, position u64, length u32, batches
//! ```

use std::collections::BTreeMap;
use std::path::Path;

use bytes::{Buf, Bytes};

use ottla_format::JOURNAL_BLOCK_V2;
use ottla_records::batches;
use ottla_types::Offset;

use super::block::{self, StoredBatches};
use super::control;
use super::previous::{FileContents, read_file};
use crate::dir_state::{DirState, check_partition_read};
use crate::error::DiskError;
use crate::files::names;
use crate::files::{Access, Entry};

/// The journals in the old format, by id.
#[derive(Debug, Default)]
pub(super) struct LegacyJournals(BTreeMap<u64, LegacyJournal>);

#[derive(Debug, Default)]
struct LegacyJournal {
    /// The entries by the number of their marker.
    entries: BTreeMap<u64, Vec<StoredBatches>>,
    /// The size of each file that was read without an error, by its number.
    readable: BTreeMap<usize, usize>,
    recorded: Option<Size>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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

impl LegacyJournals {
    /// Reads the journals among the `entries` of a log directory.
    pub(super) fn read(dir: &DirState, entries: &[Entry]) -> Result<LegacyJournals, DiskError> {
        let mut journals = BTreeMap::<u64, LegacyJournal>::new();
        for entry in entries {
            let Some((id, kind)) = parse_file(&entry.name) else {
                continue;
            };
            let journal = journals.entry(id).or_default();
            match kind {
                FileKind::Size(size) => journal.recorded = journal.recorded.max(Some(size)),
                FileKind::Blocks(number) => {
                    let FileContents { bytes, is_readable } =
                        read_file(dir, &dir.path.join(&entry.name))?;
                    journal
                        .readable
                        .extend(is_readable.then_some((number, bytes.len())));
                    journal.add_blocks(id, &bytes);
                }
            }
        }
        Ok(LegacyJournals(journals))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether one of a partition directory's `files` is a marker of these journals.
    pub(super) fn has_marker_among(&self, files: &[Entry]) -> bool {
        let mut markers = files.iter().filter_map(|file| Marker::parse(&file.name));
        markers.any(|marker| self.0.contains_key(&marker.journal_id))
    }

    /// Returns the entries that the markers among `files`, the contents of the partition directory
    /// `dir`, keep valid. Marks the log as damaged if their journal is incomplete.
    pub(super) fn entries_of(
        &self,
        state: &DirState,
        dir: &Path,
        files: &[Entry],
    ) -> Result<Vec<StoredBatches>, DiskError> {
        let mut found = Vec::new();
        for marker in files.iter().filter_map(|file| Marker::parse(&file.name)) {
            let journal = self.0.get(&marker.journal_id);
            if !journal.is_some_and(LegacyJournal::is_complete) {
                tracing::error!(dir = %dir.display(), "a journal file is missing, shortened or unreadable");
                state.write_damage_marker(dir, marker.first_segment)?;
            }
            let entries = journal.and_then(|journal| journal.entries.get(&marker.number));
            let entries = entries.into_iter().flatten();
            found.extend(
                entries
                    .filter(|entry| entry.segment >= marker.first_segment)
                    .cloned(),
            );
        }
        Ok(found)
    }
}

impl LegacyJournal {
    fn add_blocks(&mut self, id: u64, file: &Bytes) {
        for mut body in block::bodies(id, file, JOURNAL_BLOCK_V2) {
            while let Some((marker, entry)) = take_entry(&mut body) {
                self.entries.entry(marker).or_default().push(entry);
            }
        }
    }

    fn is_complete(&self) -> bool {
        self.recorded.is_some_and(|size| {
            (0..size.files).all(|number| self.readable.get(&number) == Some(&size.file_bytes))
        })
    }
}

impl Marker {
    fn parse(name: &str) -> Option<Marker> {
        let (first_segment, suffix) = names::parse_segment_file(name)?;
        let (journal_id, number) = suffix.strip_prefix(names::MARKER_INFIX)?.split_once('.')?;
        Some(Marker {
            first_segment,
            journal_id: u64::from_str_radix(journal_id, 16).ok()?,
            number: number.parse().ok()?,
        })
    }
}

pub(super) fn is_marker(file: &Entry) -> bool {
    Marker::parse(&file.name).is_some()
}

/// Durably removes the markers of the partition directory `dir`, whose entries have been replayed.
pub(super) fn remove_markers(state: &DirState, dir: &Path) -> Result<(), DiskError> {
    let files = check_partition_read("list", dir, state.files.list(dir))?;
    let names = files.iter().map(|file| file.name.as_str());
    let segments = names.filter_map(names::parse_segment_file);
    if let Some(last) = segments.filter(|(_, suffix)| *suffix == names::LOG).max() {
        // Free the space that was reserved beyond the end of the file. A failure only wastes it.
        let path = dir.join(names::segment_file(last.0, names::LOG));
        let file = state.files.open(&path, Access::ReadWrite);
        let _ = file.and_then(|file| file.set_size(file.size()?));
    }
    for marker in files.iter().filter(|file| is_marker(file)) {
        state.remove_file(&dir.join(&marker.name))?;
    }
    state.sync_dir(dir)
}

/// Removes the files of the old journals, unless a partition directory may still have a marker.
/// Returns whether it has removed any.
pub(super) fn remove_unless_needed(state: &DirState) -> Result<bool, DiskError> {
    let entries = control::list(state)?;
    let files = entries
        .iter()
        .filter(|entry| parse_file(&entry.name).is_some());
    let files = Vec::from_iter(files);
    let may_have_marker = |entry: &Entry| {
        entry.is_directory && names::parse_partition_dir(&entry.name).is_some() && {
            let listed = state.files.list(&state.path.join(&entry.name));
            listed.map_or(true, |files| files.iter().any(is_marker))
        }
    };
    if files.is_empty() || entries.iter().any(may_have_marker) {
        return Ok(false);
    }
    // The directory of a deleted partition still has its markers. Make the deletion durable first,
    // so that a power loss cannot bring back markers without their journal.
    state.sync_dir(&state.path)?;
    for file in files {
        state.remove_file(&state.path.join(&file.name))?;
    }
    Ok(true)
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

/// Decodes the next entry of a block, and the number of its marker.
fn take_entry(body: &mut Bytes) -> Option<(u64, StoredBatches)> {
    let marker = body.try_get_u64().ok()?;
    let segment = Offset::new(body.try_get_i64().ok()?)?;
    let position = body.try_get_u64().ok()?;
    let length = body.try_get_u32().ok()? as usize;
    let bytes = (length <= body.len()).then(|| body.split_to(length))?;
    let headers = || batches(&bytes).map_while(|batch| Some(batch.ok()?.0));
    let first = headers().next()?;
    let entry = StoredBatches {
        segment,
        position,
        leader_epoch: first.partition_leader_epoch,
        first_offset: first.first_offset(),
        end_offset: headers().last()?.next_offset(),
        bytes,
    };
    Some((marker, entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_block_of_level_2_stays_readable() {
        let block = ottla_golden::read_bytes(ottla_types::Level::V2, "journal-block").into();
        let mut body = block::bodies(1, &block, JOURNAL_BLOCK_V2).next().unwrap();
        let fields = [body.get_u64(), body.get_u64(), body.get_u64()];
        assert_eq!((fields, body.get_u32()), ([2, 7, 3], 5));
        assert_eq!(body, "batch");
    }
}
