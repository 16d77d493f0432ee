//! The index files of the newest segment, written behind its entries in memory.

use std::sync::Arc;

use super::ActiveSegment;
use crate::error::DiskError;
use crate::files::{Access, File, write_bytes_at};
use crate::index::{OFFSET_ENTRY, OffsetEntry, TIME_ENTRY, TimeEntry};
use crate::names;

impl ActiveSegment {
    /// Cuts entries off the index files that are not in memory. A file that cannot be opened now
    /// goes, and is written anew.
    pub(crate) fn cut_index_files(&mut self) -> Result<(), DiskError> {
        if self.cut_index_file(0, names::OFFSET_INDEX, self.offsets_written * OFFSET_ENTRY)? {
            self.offsets_written = 0;
        }
        if self.cut_index_file(1, names::TIME_INDEX, self.times_written * TIME_ENTRY)? {
            self.times_written = 0;
        }
        Ok(())
    }

    /// True if the file is gone.
    fn cut_index_file(
        &mut self,
        which: usize,
        suffix: &str,
        size: usize,
    ) -> Result<bool, DiskError> {
        let path = self.path(suffix);
        if size > 0 {
            let cut = self.index_file(which, suffix).and_then(|file| {
                self.state
                    .written("truncate", &path, file.set_size(size as u64))
            });
            match cut {
                Err(error) if error.is_transient() => {}
                cut => return cut.map(|()| false),
            }
        }
        self.index_files[which] = None;
        self.state.remove_file(&path)?;
        Ok(true)
    }

    /// Writes the index entries that are not in the files yet, and cuts off whatever follows them.
    pub(crate) fn write_indexes(&mut self) -> Result<(), DiskError> {
        let (offsets, times) = (self.indexes.offset_count(), self.indexes.time_count());
        // First the times: a process that ends here leaves no offsets whose greatest timestamp is lost.
        if times > self.times_written {
            let bytes: Vec<u8> = (self.times_written..times)
                .filter_map(|at| self.indexes.time(at))
                .flat_map(TimeEntry::encode)
                .collect();
            self.append_entries(
                1,
                names::TIME_INDEX,
                &bytes,
                self.times_written * TIME_ENTRY,
            )?;
            self.times_written = times;
        }
        if offsets > self.offsets_written {
            let bytes: Vec<u8> = (self.offsets_written..offsets)
                .filter_map(|at| self.indexes.offset(at))
                .flat_map(OffsetEntry::encode)
                .collect();
            self.append_entries(
                0,
                names::OFFSET_INDEX,
                &bytes,
                self.offsets_written * OFFSET_ENTRY,
            )?;
            self.offsets_written = offsets;
        }
        Ok(())
    }

    /// The content of both index files, as sealing would write them.
    pub(crate) fn encode_sealed_indexes(&self) -> [Vec<u8>; 2] {
        self.push_latest_time();
        let offsets = (0..).map_while(|at| self.indexes.offset(at));
        let times = (0..).map_while(|at| self.indexes.time(at));
        [
            offsets.flat_map(OffsetEntry::encode).collect(),
            times.flat_map(TimeEntry::encode).collect(),
        ]
    }

    fn append_entries(
        &mut self,
        which: usize,
        suffix: &str,
        bytes: &[u8],
        position: usize,
    ) -> Result<(), DiskError> {
        let file = self.index_file(which, suffix)?;
        let written = write_bytes_at(&*file, bytes, position as u64);
        self.state.written("write", &self.path(suffix), written)
    }

    pub(super) fn index_file(
        &mut self,
        which: usize,
        suffix: &str,
    ) -> Result<Arc<dyn File>, DiskError> {
        if let Some(file) = &self.index_files[which] {
            return Ok(Arc::clone(file));
        }
        let path = self.path(suffix);
        let file = self.state.read(
            "create",
            &path,
            self.state.files.open(&path, Access::Create),
        )?;
        self.index_files[which] = Some(Arc::clone(&file));
        Ok(file)
    }
}
