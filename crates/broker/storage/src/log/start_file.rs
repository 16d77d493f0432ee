//! Records the log start offset in the name of an empty file in the partition directory (ADR 31).
//!
//! # Invariants
//! * The file is renamed before any segment is removed. Changes to one directory become durable in
//!   order, so a first segment that begins above the recorded offset proves a loss (S-24).
//! * The file never names an outdated offset. If it cannot be renamed it is removed, and recovery
//!   uses `log-start-offset-checkpoint` instead.

use std::io;

use ottla_types::Offset;

use super::Log;
use crate::error::DiskError;
use crate::files::{Access, is_no_space};
use crate::names;

impl Log {
    /// Records `offset` as the log start offset. It is durable after the next sync of the partition
    /// directory, such as that of [`crate::LogDir::write_log_starts`].
    pub(super) fn record_log_start(&mut self, offset: Offset) -> Result<(), DiskError> {
        if self.recorded_start == Some(offset) {
            return Ok(());
        }
        self.state.ensure_online()?;
        let to = self.dir.join(names::log_start_file(offset));
        if let Some(recorded) = self.recorded_start {
            let from = self.dir.join(names::log_start_file(recorded));
            match self.state.files.rename(&from, &to) {
                Ok(()) => {
                    self.on_start_file_changed(Some(offset));
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if is_no_space(&error) => self.state.remove_file(&from)?,
                failed => self.state.check_write("rename", &from, failed)?,
            }
            self.on_start_file_changed(None);
        }
        let created = self.state.files.open(&to, Access::Create);
        match self.state.check_read("create", &to, created) {
            Ok(_) => self.on_start_file_changed(Some(offset)),
            // Retention must go on, because it frees space (P-23). Its next run tries again.
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn on_start_file_changed(&mut self, recorded: Option<Offset>) {
        self.recorded_start = recorded;
        self.mark.set_start_file_unsynced(true);
    }
}
