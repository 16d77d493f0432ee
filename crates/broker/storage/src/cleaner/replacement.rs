//! The segment that the cleaner writes in place of one or more adjacent segments.
//!
//! The new segment's files have temporary names and are removed at startup. Renaming the log file
//! to `.swap` is the commit point: `segment/swap.rs` has the steps after it.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchError, BatchHeader};

use crate::config::SEGMENT_BYTES_MAX;
use crate::derived::DerivedFiles;
use crate::error::{CleanError, DiskError};
use crate::files::names;
use crate::files::{Access, File, release_gradually, write_bytes_at};
use crate::reader::Shared;
use crate::segment::Segment;
use crate::segment::index::{IndexFiles, Indexes};
use crate::segment::indexer::{Indexer, NewEntry};

/// The cleaner fsyncs after this many bytes, which limits how long it can delay a produce fsync.
const SYNC_BYTES: u64 = 256 << 10;
const SUFFIXES: [&str; 3] = [names::LOG, names::OFFSET_INDEX, names::TIME_INDEX];

/// A new segment and the segments that it replaces.
#[derive(Debug)]
pub(crate) struct Replacement {
    /// The segments being replaced, oldest first. Never empty.
    pub(crate) inputs: Vec<Arc<Segment>>,
    shared: Arc<Shared>,
    log: Output,
    offset_index: Output,
    time_index: Output,
    indexer: Indexer,
    index_interval_bytes: u32,
    synced_bytes: u64,
}

/// A file that is written from its start to its end.
#[derive(Debug)]
struct Output {
    file: Arc<dyn File>,
    written_bytes: u64,
    unwritten: Vec<u8>,
}

impl Output {
    fn write(&mut self) -> io::Result<()> {
        write_bytes_at(&*self.file, &self.unwritten, self.written_bytes)?;
        self.written_bytes += self.unwritten.len() as u64;
        self.unwritten.clear();
        Ok(())
    }
}

impl Replacement {
    pub(super) fn create(
        shared: &Arc<Shared>,
        first: Arc<Segment>,
        index_interval_bytes: u32,
    ) -> Result<Replacement, DiskError> {
        let state = &shared.state;
        let create = |suffix| {
            let path = path(shared, &first, suffix, names::TEMPORARY);
            let file = state.files.open(&path, Access::Replace);
            state.check_read("create", &path, file).map(|file| Output {
                file,
                written_bytes: 0,
                unwritten: Vec::new(),
            })
        };
        Ok(Replacement {
            log: create(names::LOG)?,
            offset_index: create(names::OFFSET_INDEX)?,
            time_index: create(names::TIME_INDEX)?,
            indexer: Indexer::new(first.base_offset),
            inputs: vec![first],
            shared: Arc::clone(shared),
            index_interval_bytes,
            synced_bytes: 0,
        })
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.indexer.end().position
    }

    /// Buffers one batch and returns its record count.
    pub(super) fn push(&mut self, batch: &[u8]) -> Result<i32, BatchError> {
        let header = BatchHeader::parse(batch)?;
        self.indexer
            .push(&header, self.index_interval_bytes, |entry| match entry {
                NewEntry::Offset(entry) => self.offset_index.unwritten.extend(entry.encode()),
                NewEntry::Time(entry) => self.time_index.unwritten.extend(entry.encode()),
            });
        self.log.unwritten.extend_from_slice(batch);
        Ok(header.record_count)
    }

    /// Writes the buffered batches and returns their size in bytes.
    pub(super) fn write(&mut self, free_bytes_min: u64) -> Result<u64, CleanError> {
        let Shared { state, dir, .. } = &*self.shared;
        let len = self.log.unwritten.len() as u64;
        let end = self.size_bytes();
        if len == 0 {
            return Ok(0);
        }
        if end > SEGMENT_BYTES_MAX {
            return Err(CleanError::SegmentTooLarge);
        }
        if state
            .files
            .space(&state.path)
            .is_ok_and(|space| space.usable_bytes < free_bytes_min + len)
        {
            return Err(DiskError::NoSpace.into());
        }
        check_write(&self.shared, self.log.write())?;
        for index in [&mut self.offset_index, &mut self.time_index] {
            if index.unwritten.len() as u64 >= SYNC_BYTES {
                check_write(&self.shared, index.write())?;
                state.check_sync("sync", dir, index.file.sync())?;
            }
        }
        if end - self.synced_bytes >= SYNC_BYTES {
            state.check_sync("sync", dir, self.log.file.sync())?;
            self.synced_bytes = end;
        }
        Ok(len)
    }

    /// Writes the indexes and makes all three files durable. Also syncs the directory, so that
    /// after a crash no outdated `.swap` file covers the input segments.
    pub(super) fn complete(&mut self) -> Result<(), CleanError> {
        if let Some(entry) = self.indexer.take_latest_time() {
            self.time_index.unwritten.extend(entry.encode());
        }
        for index in [&mut self.offset_index, &mut self.time_index] {
            check_write(&self.shared, index.write())?;
        }
        for output in [&self.offset_index, &self.time_index, &self.log] {
            self.shared
                .state
                .check_sync("sync", &self.shared.dir, output.file.sync())?;
        }
        Ok(self.shared.state.sync_dir_if_present(&self.shared.dir)?)
    }

    /// Commits the swap, and returns the segment that the log reads from now on. Syncs nothing.
    ///
    /// # Errors
    /// Fails if the output cannot be renamed. The input segments then stay in use.
    pub(crate) fn commit(&self, derived: &DerivedFiles) -> Result<Segment, DiskError> {
        let Shared { state, dir, .. } = &*self.shared;
        if active(Mutant::SwapNotAtomic) {
            for input in &self.inputs {
                state.mark_deleted(&path(&self.shared, input, names::LOG, ""))?;
            }
        }
        let output = |ending| path(&self.shared, &self.inputs[0], names::LOG, ending);
        let renamed = state
            .files
            .rename(&output(names::TEMPORARY), &output(names::SWAP));
        state.check_write("rename", dir, renamed)?;
        let inputs = Vec::from_iter(self.inputs.iter().map(|input| input.base_offset));
        derived.swap.begin(state, dir, &inputs);
        let base_offset = self.inputs[0].base_offset;
        let indexes = IndexFiles::new(&*state.files, dir, base_offset, names::TEMPORARY);
        let file = Arc::clone(&self.log.file);
        let output = Segment::new(
            base_offset,
            file,
            Indexes::in_files(indexes),
            self.indexer.end(),
        );
        Ok(output.with_max_timestamp(self.indexer.newest_timestamp()))
    }

    /// Completes the swap and removes the replaced segments, or the output if it was never swapped
    /// in. Readers with an open file can continue reading.
    pub(super) fn remove_leftovers(self, derived: &DerivedFiles) -> Result<(), DiskError> {
        let state = &self.shared.state;
        state.ensure_online()?;
        derived.swap.complete(state)?;
        let remove = |segment, ending| {
            let mut suffixes = SUFFIXES.into_iter().chain([names::TXN_INDEX]);
            suffixes.try_for_each(|suffix| {
                state.remove_file(&path(&self.shared, segment, suffix, ending))
            })
        };
        // The slow part, freeing the blocks, happens outside the lock when the files are closed.
        let removed = derived.while_current(None, || {
            remove(&self.inputs[0], names::TEMPORARY)?;
            self.inputs
                .iter()
                .try_for_each(|input| remove(input, names::DELETED))
        });
        for input in self.inputs.into_iter().filter_map(Arc::into_inner) {
            release_gradually(input.file);
        }
        removed.unwrap_or(Ok(()))
    }
}

fn check_write(log: &Shared, result: io::Result<()>) -> Result<(), CleanError> {
    match result {
        // The partition was deleted. This is not a disk failure.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(CleanError::Interrupted),
        result => Ok(log.state.check_write("write", &log.dir, result)?),
    }
}

fn path(log: &Shared, segment: &Segment, suffix: &str, ending: &str) -> PathBuf {
    log.dir
        .join(names::segment_file(segment.base_offset, suffix) + ending)
}
