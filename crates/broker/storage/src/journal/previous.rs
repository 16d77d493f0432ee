//! Reads the journal of the previous process, and tells a torn end from damage.
//!
//! A crash can tear only the blocks whose sync had not finished. So a missing block is damage if an
//! intact block says that it was durable. The next block's summaries then say how far each of its
//! logs must reach. Without them, or without all of the journal's files, any log may lack records.
//!
//! The control file is empty, so a copy may omit it. The journal's files then speak for themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use bytes::Bytes;

use ottla_mutants::{Mutant, active};
use ottla_types::{Offset, PartitionId};

use super::block::{self, Block, StoredBatches, StoredEntry, Summary};
use super::control::{Control, FileName};
use crate::dir_state::{DirState, check_partition_read};
use crate::error::DiskError;
use crate::files::{Access, Entry, read_full_at, read_zeroing_bad_pages};

/// Read limit for a journal file, far above the size that is written.
const FILE_BYTES_MAX: usize = 64 << 20;

/// The valid entries of the journals that earlier processes have left.
#[derive(Debug, Default)]
pub(super) struct Previous {
    pub(super) logs: BTreeMap<PartitionId, StoredLog>,
    /// Whether entries of unknown logs may be missing.
    pub(super) is_incomplete: bool,
}

/// What the journal has, and knows, of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredLog {
    pub(super) batches: Vec<StoredBatches>,
    /// The log was durable up to this offset.
    pub(super) durable_end: Offset,
    /// Whether some entries of the log are in a damaged block.
    pub(super) has_lost_entries: bool,
}

impl Previous {
    /// Reads the journals that no later one supersedes. `entries` are those of the log directory, and
    /// `files` has each journal file with its directory. `has_lost_control` means that there was a crash,
    /// and no control file is left.
    pub(super) fn read(
        entries: &[Entry],
        files: &[(&DirState, FileName)],
        has_lost_control: bool,
    ) -> Result<Previous, DiskError> {
        let controls = entries
            .iter()
            .filter_map(|entry| Control::parse(&entry.name));
        let controls = Vec::from_iter(controls);
        let mut ids = BTreeSet::from_iter(controls.iter().map(|control| control.journal_id));
        ids.extend(files.iter().map(|(_, name)| name.journal_id));
        ids.retain(|id| !controls.iter().any(|control| control.supersedes(*id)));

        let mut previous = Previous {
            is_incomplete: has_lost_control && ids.len() != 1,
            ..Previous::default()
        };
        for id in ids {
            let mut stored = StoredJournal::read(id, files)?;
            let control = controls.iter().filter(|control| control.journal_id == id);
            let (has_all_files, first_block) = match control.max() {
                Some(control) => (
                    stored.has_files(control.files, control.file_bytes),
                    control.first_block,
                ),
                None if has_lost_control && stored.has_regular_files() => {
                    (true, stored.first_needed_block())
                }
                None => (false, 0),
            };
            previous.is_incomplete |= !has_all_files;
            previous.add(first_block, stored.blocks.split_off(&first_block));
        }
        // Without the control file, freed blocks may be replayed too. A truncation does not cancel their
        // entries. Restoring a truncated end is safe, as in Kafka, but mixing it with later batches is not.
        previous.is_incomplete |=
            has_lost_control && previous.logs.values().any(StoredLog::has_overlap);
        Ok(previous)
    }

    /// Adds the intact `blocks` of one journal, by number, which is needed from `first_block` on.
    fn add(&mut self, first_block: u64, blocks: BTreeMap<u64, Block>) {
        let durable_below = match active(Mutant::DamagedBlockSkipped) {
            true => 0,
            false => durable_below(&blocks),
        };
        let mut expected = first_block;
        for (number, Block { header, entries }) in blocks {
            // An invalidation cancels only the entries that were added before it.
            assert!(
                number >= expected,
                "block {number} is replayed instead of block {expected} or a later one"
            );
            if expected < number {
                let damaged = expected..number.min(durable_below);
                if !damaged.is_empty() {
                    tracing::error!(blocks = ?damaged, "journal is damaged");
                }
                self.is_incomplete |= !damaged.is_empty() && damaged.start < number - 1;
                for summary in header.predecessor {
                    let batches = None;
                    self.apply(StoredEntry { summary, batches }, number - 1 < durable_below);
                }
            }
            for entry in entries {
                self.apply(entry, number < durable_below);
            }
            expected = number.saturating_add(1);
        }
    }

    fn apply(&mut self, entry: StoredEntry, was_durable: bool) {
        let Summary { id, end_offset } = entry.summary;
        let Some(end_offset) = end_offset else {
            // Even a torn invalidation counts, because its log was synced before it was written.
            self.logs.remove(&id);
            return;
        };
        let log = self.logs.entry(id).or_default();
        if was_durable {
            log.durable_end = log.durable_end.max(end_offset);
            log.has_lost_entries |= entry.batches.is_none();
        }
        log.batches.extend(entry.batches);
    }
}

/// The files of one journal.
#[derive(Default)]
struct StoredJournal {
    /// The size of each file by its number, or `None` if it has unreadable pages.
    sizes: BTreeMap<usize, Option<usize>>,
    /// The intact blocks by their number.
    blocks: BTreeMap<u64, Block>,
    /// The numbers of the blocks that begin a file.
    file_starts: BTreeSet<u64>,
}

impl StoredJournal {
    fn read(id: u64, files: &[(&DirState, FileName)]) -> Result<StoredJournal, DiskError> {
        let mut stored = StoredJournal::default();
        for (dir, name) in files.iter().filter(|(_, name)| name.journal_id == id) {
            let FileContents { bytes, is_readable } = read_file(dir, &name.path(dir))?;
            let size = is_readable.then_some(bytes.len());
            stored.sizes.insert(name.number, size);
            let mut start = None;
            for block in block::decode(id, &bytes) {
                let number = block.header.number;
                // A lower number is left from the file's previous use.
                if number >= *start.get_or_insert(number) {
                    stored.blocks.insert(number, block);
                }
            }
            stored.file_starts.extend(start);
        }
        Ok(stored)
    }

    fn has_files(&self, count: usize, bytes: usize) -> bool {
        (0..count).all(|number| self.sizes.get(&number) >= Some(&Some(bytes)))
    }

    /// Returns whether there are several files of one size, with consecutive numbers. Only the saved high
    /// watermarks can show that the last one is missing, as for a torn end.
    fn has_regular_files(&self) -> bool {
        let largest = self.sizes.values().flatten().max();
        let count = self.sizes.len();
        count > 1 && largest.is_some_and(|bytes| *bytes > 0 && self.has_files(count, *bytes))
    }

    /// Returns the first block after the last gap that the reuse of a file explains. Files are freed
    /// oldest first and as a whole, so such a gap ends where a file begins.
    fn first_needed_block(&self) -> u64 {
        let durable_below = durable_below(&self.blocks);
        let mut starts = self.file_starts.range(..=durable_below).rev();
        let after_gap = starts.find(|start| !self.blocks.contains_key(&start.wrapping_sub(1)));
        after_gap
            .or(self.file_starts.first())
            .map_or(0, |start| *start)
    }
}

/// Returns the number below which `blocks` say that all blocks were durable.
fn durable_below(blocks: &BTreeMap<u64, Block>) -> u64 {
    let vouched = blocks.values().map(|block| block.header.durable_below);
    vouched.max().unwrap_or(0)
}

impl StoredLog {
    fn has_overlap(&self) -> bool {
        let mut pairs = self.batches.array_windows();
        pairs.any(|[earlier, later]| later.first_offset < earlier.end_offset)
    }

    pub(super) fn merge(&mut self, other: StoredLog) {
        self.batches.extend(other.batches);
        self.durable_end = self.durable_end.max(other.durable_end);
        self.has_lost_entries |= other.has_lost_entries;
    }
}

/// The contents of a journal file, with zeros for the pages that cannot be read.
pub(crate) struct FileContents {
    pub(crate) bytes: Bytes,
    pub(crate) is_readable: bool,
}

pub(crate) fn read_file(dir: &DirState, path: &Path) -> Result<FileContents, DiskError> {
    let read = || -> io::Result<FileContents> {
        let file = dir.files.open(path, Access::Read)?;
        let size = usize::try_from(file.size()?).unwrap_or(usize::MAX);
        let mut bytes = vec![0; size.min(FILE_BYTES_MAX)];
        let is_readable = read_full_at(&*file, &mut bytes, 0).is_ok();
        if !is_readable {
            read_zeroing_bad_pages(&*file, &mut bytes, 0)?;
        }
        let bytes = bytes.into();
        Ok(FileContents { bytes, is_readable })
    };
    check_partition_read("read", path, read())
}
