//! Records the partition index and the active segment in the name of an empty file
//! (docs/internals/storage.md#log-start-offset).
//!
//! After a crash, only this file shows that the last segment is missing. It is also the only
//! content of a partition directory that shows which partition the directory holds.
//!
//! # Invariant (guarantee `corruption-detected`)
//! If the file name has a base offset, a segment begins at or above that offset. So the name gets a
//! segment's base offset only after a directory sync has made the segment durable, and the offset
//! is durably removed from the name before the segment is deleted. All segments below that offset
//! are synced, so a replay of the journal skips them.

use std::io;
use std::path::{Path, PathBuf};

use ottla_types::{Offset, PartitionIndex};

use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::names;
use crate::files::{Access, is_no_space};

/// The empty file whose name records a partition's index and the base offset of its active segment.
#[derive(Debug)]
pub(crate) struct ActiveFile {
    partition: PartitionIndex,
    /// The base offset in the file's name. `None` if there is no file, and `Some(None)` if the name
    /// has no base offset.
    recorded: Option<Option<Offset>>,
}

impl ActiveFile {
    pub(crate) fn new(partition: PartitionIndex, recorded: Option<Option<Offset>>) -> ActiveFile {
        ActiveFile {
            partition,
            recorded,
        }
    }

    pub(crate) fn base_offset(&self) -> Option<Offset> {
        self.recorded.flatten()
    }

    /// Drops the base offset from the name, and syncs the directory.
    pub(crate) fn clear(&mut self, state: &DirState, dir: &Path) -> Result<(), DiskError> {
        let before = self.base_offset();
        self.record(state, dir, None)?;
        state.sync_dir(dir).inspect_err(|_| {
            // The sync failed, so the old file name may still be the durable one. Restore that
            // name, so that a retry clears it again.
            let _ = self.record(state, dir, before);
        })
    }

    /// Records `base_offset` in the file's name, by renaming or creating the file. On a full disk,
    /// the log continues without the file.
    pub(crate) fn record(
        &mut self,
        state: &DirState,
        dir: &Path,
        base_offset: Option<Offset>,
    ) -> Result<(), DiskError> {
        if self.recorded == Some(base_offset) {
            return Ok(());
        }
        let to = self.path(dir, base_offset);
        if let Some(recorded) = self.recorded {
            let from = self.path(dir, recorded);
            match state.files.rename(&from, &to) {
                Ok(()) => {
                    self.recorded = Some(base_offset);
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if is_no_space(&error) => state.remove_file(&from)?,
                failed => state.check_write("rename", &from, failed)?,
            }
            self.recorded = None;
        }
        match state.check_read("create", &to, state.files.open(&to, Access::Create)) {
            Ok(_) => self.recorded = Some(base_offset),
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn path(&self, dir: &Path, base_offset: Option<Offset>) -> PathBuf {
        dir.join(names::log_active_file(self.partition, base_offset))
    }
}
