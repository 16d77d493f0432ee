//! A replica that has never had a record takes part in replication without a log, and opens it for
//! its first append (ADR 43).
//!
//! # Invariant
//! While `is_unwritten` is set, `log` is `None`, all offsets are zero, and `epochs` holds the only
//! state that the log will need.

use std::io;

use ottla_records::BatchHeader;
use ottla_storage::{AppendError, DiskError, LogError};
use ottla_types::Offset;

use super::{Now, Partition};
use crate::env::Env;

impl Partition {
    pub(crate) fn is_unwritten(&self) -> bool {
        self.is_unwritten
    }

    /// Returns whether appending this batch would create a segment, be it the first or a later one.
    pub(crate) fn needs_segment(&self, header: &BatchHeader, now: Now) -> bool {
        (self.log.as_ref()).map_or(self.is_unwritten, |log| log.would_roll(header, now.wall))
    }

    /// Returns whether the log has failed or was closed.
    pub(super) fn is_offline(&self) -> bool {
        self.log.is_none() && !self.is_unwritten
    }

    /// Opens the log if it is unwritten. Like a segment roll, this creates files but syncs nothing.
    ///
    /// # Errors
    /// After a transient error the log stays unwritten. Any other takes the replica offline.
    pub(super) fn open_log(&mut self, env: &Env) -> Result<(), AppendError> {
        if !self.is_unwritten {
            return Ok(());
        }
        let (config, now) = (self.settings.log.clone(), env.link.time().timestamp);
        let error = match (self.disk.log_dir).open_log(&self.handle.topic, self.id, config, now) {
            Ok((mut log, found))
                if log.log_end_offset() == Offset::ZERO && !found.damaged_below_durable =>
            {
                log.set_imported_epoch(self.metadata.imported_epoch);
                for (epoch, start) in self.epochs.iter() {
                    log.assign_epoch(*epoch, *start);
                }
                self.log_start.generation = log.generation();
                (self.log, self.is_unwritten) = (Some(Box::new(log)), false);
                self.changes.view = true;
                return Ok(());
            }
            Ok(_) => self.open_error("files were put into the directory of an empty log"),
            Err(LogError::Disk(error)) => error,
            // Another topic of this name is inspecting the directory, which is still ours.
            Err(LogError::TopicIdMismatch { .. })
                if !matches!(
                    self.disk.log_dir.has_partition(&self.handle.topic, self.id),
                    Ok(false)
                ) =>
            {
                DiskError::Busy
            }
            Err(error) => self.open_error(&error.to_string()),
        };
        match &error {
            DiskError::NoSpace => self.disk.space.mark_full(),
            DiskError::TooManyFiles | DiskError::Busy => {}
            DiskError::DirectoryFailed | DiskError::Io { .. } => self.fail(env, &error),
        }
        Err(error.into())
    }

    fn open_error(&self, reason: &str) -> DiskError {
        DiskError::Io {
            operation: "open",
            path: self.disk.log_dir.path().to_owned(),
            source: io::Error::other(reason),
        }
    }
}
