//! The log start offset, recorded in the name of an empty file in the partition directory
//! (docs/internals/storage.md#log-start-offset).
//!
//! # Invariants
//! * The file's new name is durable before any segment is removed, so a first segment that begins
//!   above the recorded offset proves a loss (guarantee `corruption-detected`).
//! * The file never names an outdated offset. If it cannot be renamed it is removed, and recovery
//!   uses `log-start-offset-checkpoint` instead.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_types::Offset;

use crate::dir_state::LiveOffsets;
use crate::error::DiskError;
use crate::files::names;
use crate::files::{Access, is_no_space};
use crate::partition_dir::PartitionDir;
use crate::reader::Shared;

/// A log's start offset, and the file that records it.
#[derive(Debug)]
pub(super) struct LogStart {
    offset: Offset,
    /// The offset in the name of the log start file, if that exists.
    recorded: Option<Offset>,
    /// Segments below this offset can be deleted without recovery reporting them as missing.
    deletable_below: Offset,
    /// The copy of the log's offsets that the checkpoint writer reads from another thread.
    live: Arc<LiveOffsets>,
}

impl LogStart {
    pub(super) fn new(
        offset: Offset,
        recorded: Option<Offset>,
        live: Arc<LiveOffsets>,
    ) -> LogStart {
        LogStart {
            offset,
            recorded,
            deletable_below: Offset::ZERO,
            live,
        }
    }

    /// Returns the offset below which segments can be deleted without recovery reporting them as
    /// missing: the durable log start offset, or the base offset of the last durable segment if
    /// that is lower.
    pub(super) fn deletable_below(&self) -> Offset {
        self.deletable_below
    }

    pub(super) fn set_deletable_below(&mut self, offset: Offset) {
        self.deletable_below = offset;
    }

    #[inline]
    pub(super) fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns the offset in the name of the file, if that exists.
    pub(super) fn recorded(&self) -> Option<Offset> {
        self.recorded
    }

    /// Changes the offset for the writer and for checkpoints. Readers see it after
    /// [`LogStart::publish`].
    pub(super) fn set(&mut self, offset: Offset) {
        self.offset = offset;
        self.live.set_log_start(offset);
    }

    pub(super) fn publish(&self, shared: &Shared) {
        shared
            .log_start_offset
            .store(self.offset.get(), Ordering::Release);
    }

    /// Records `offset` as the log start offset. It is durable after the next sync of the partition
    /// directory, such as that of [`crate::LogDir::write_log_starts`].
    pub(super) fn record(&mut self, dir: &PartitionDir, offset: Offset) -> Result<(), DiskError> {
        if self.recorded == Some(offset) {
            return Ok(());
        }
        let state = dir.state();
        state.ensure_online()?;
        let to = dir.join(names::log_start_file(offset));
        if let Some(recorded) = self.recorded {
            let from = dir.join(names::log_start_file(recorded));
            match state.files.rename(&from, &to) {
                Ok(()) => {
                    self.on_file_changed(Some(offset));
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if is_no_space(&error) => state.remove_file(&from)?,
                failed => state.check_write("rename", &from, failed)?,
            }
            self.on_file_changed(None);
        }
        let created = state.files.open(&to, Access::Create);
        match state.check_read("create", &to, created) {
            Ok(_) => self.on_file_changed(Some(offset)),
            // Continue without the log start file on a full disk, because retention must free space
            // (guarantee `full-disk-tolerance`). The next retention run tries again.
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Records that the log start file is durable, so that the directory needs no sync for it.
    pub(super) fn on_file_durable(&self) {
        self.live.set_start_file_unsynced(false);
    }

    fn on_file_changed(&mut self, recorded: Option<Offset>) {
        self.recorded = recorded;
        self.live.set_start_file_unsynced(true);
    }
}
