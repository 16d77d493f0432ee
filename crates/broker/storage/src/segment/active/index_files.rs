//! Writes the active segment's in-memory index entries to its index files.

use std::sync::Arc;

use super::ActiveSegment;
use crate::error::DiskError;
use crate::files::names;
use crate::files::{Access, File, write_bytes_at};
use crate::segment::index::{OFFSET_ENTRY, OffsetEntry, TIME_ENTRY, TimeEntry};

impl ActiveSegment {
    /// Truncates the index files to match the in-memory indexes. A file that temporarily cannot be
    /// opened is removed and rewritten later.
    pub(crate) fn truncate_index_files(&mut self) -> Result<(), DiskError> {
        if self.truncate_index_file(0, names::OFFSET_INDEX, self.offsets_written * OFFSET_ENTRY)? {
            self.offsets_written = 0;
        }
        if self.truncate_index_file(1, names::TIME_INDEX, self.times_written * TIME_ENTRY)? {
            self.times_written = 0;
        }
        Ok(())
    }

    /// Truncates one index file to `size`. Returns `true` if the file was removed instead.
    ///
    /// Removed offset entries must not return after a power loss: one could name the position of a
    /// later batch, which would then count as misplaced.
    fn truncate_index_file(
        &mut self,
        which: usize,
        suffix: &str,
        size: usize,
    ) -> Result<bool, DiskError> {
        let path = self.path(suffix);
        let stored_bytes = || self.state.files.open(&path, Access::Read)?.size();
        let needs_sync = suffix == names::OFFSET_INDEX
            && stored_bytes().is_ok_and(|stored| stored > size as u64);
        if size > 0 || needs_sync {
            let result = self.index_file(which, suffix).and_then(|file| {
                self.state
                    .check_write("truncate", &path, file.set_size(size as u64))?;
                let synced = if needs_sync { file.sync() } else { Ok(()) };
                self.state.check_sync("sync", &path, synced)
            });
            match result {
                Err(error) if error.is_transient() => {}
                result => return result.map(|()| false),
            }
        }
        self.index_files[which] = None;
        self.state.remove_file(&path)?;
        Ok(true)
    }

    pub(crate) fn write_indexes(&mut self) -> Result<(), DiskError> {
        let offsets = self.indexes.offset_count();
        let times = self.indexes.time_count();
        // Write the time index first. Recovery resumes at the last offset entry, so after a crash
        // between the two writes it could otherwise miss the segment's largest timestamp.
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

    fn append_entries(
        &mut self,
        which: usize,
        suffix: &str,
        bytes: &[u8],
        position: usize,
    ) -> Result<(), DiskError> {
        let file = self.index_file(which, suffix)?;
        let written = write_bytes_at(&*file, bytes, position as u64);
        self.state.check_write("write", &self.path(suffix), written)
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
        let file = self.state.check_read(
            "create",
            &path,
            self.state.files.open(&path, Access::Create),
        )?;
        self.index_files[which] = Some(Arc::clone(&file));
        Ok(file)
    }
}
