//! The states of a replica's log: unwritten, open or offline, and its move to another disk.
//!
//! A replica that has never had a record takes part in replication without a log, and opens it for
//! its first append (ADR 43).

use std::sync::Arc;

use tracing::warn;

use ottla_metadata::Image;
use ottla_records::BatchHeader;
use ottla_storage::{AppendError, DiskError, Log, LogCopy, LogDirError, LogError};
use ottla_types::Offset;

use super::{FlushState, Now, Partition, damage::Repair};
use crate::{disk::Disk, env::Env};

pub(super) enum LogState {
    /// The log has never had a record. All its offsets are zero, and the partition's `epochs` are the
    /// only state that it will need.
    Unwritten,
    Open(Box<Log>),
    /// The log has failed or was closed.
    Offline,
}

impl LogState {
    #[inline]
    pub(super) fn get(&self) -> Option<&Log> {
        match self {
            LogState::Open(log) => Some(log),
            LogState::Unwritten | LogState::Offline => None,
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self) -> Option<&mut Log> {
        match self {
            LogState::Open(log) => Some(log),
            LogState::Unwritten | LogState::Offline => None,
        }
    }

    /// Returns the log if it was open.
    pub(super) fn take_offline(&mut self) -> Option<Box<Log>> {
        match std::mem::replace(self, LogState::Offline) {
            LogState::Open(log) => Some(log),
            LogState::Unwritten | LogState::Offline => None,
        }
    }
}

impl Partition {
    pub(crate) fn is_unwritten(&self) -> bool {
        matches!(self.log, LogState::Unwritten)
    }

    /// Returns whether appending this batch would create a segment, be it the first or a later one.
    pub(crate) fn needs_segment(&self, header: &BatchHeader, now: Now) -> bool {
        (self.log.get()).map_or(self.is_unwritten(), |log| log.would_roll(header, now.wall))
    }

    /// Returns whether the log has failed or was closed.
    pub(super) fn is_offline(&self) -> bool {
        matches!(self.log, LogState::Offline)
    }

    /// Opens the log if it is unwritten. Like a segment roll, this creates files but syncs nothing.
    ///
    /// # Errors
    /// After a transient error the log stays unwritten. Any other takes the replica offline.
    pub(super) fn open_log(&mut self, env: &Env) -> Result<(), AppendError> {
        if !self.is_unwritten() {
            return Ok(());
        }
        let (config, now) = (self.settings.log.clone(), env.link.time().timestamp);
        let error = match (self.disk.log_dir).open_log(&self.handle.topic, self.id, config, now) {
            Ok((mut log, found))
                if log.log_end_offset() == Offset::ZERO && !found.damaged_below_durable =>
            {
                log.set_imported_epoch(self.metadata.inherited.imported_epoch);
                for (epoch, start) in self.epochs.iter() {
                    log.assign_epoch(*epoch, *start);
                }
                self.log_start.generation = log.generation();
                self.log = LogState::Open(Box::new(log));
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
            source: std::io::Error::other(reason),
        }
    }

    /// Completes `copy` and goes on with it. Does nothing if the copy lags or the log is damaged.
    ///
    /// The replica keeps its role, its sessions and its pending requests. To them, the switch looks like
    /// a flush. The new log has a new generation, so work that began on the old one is ignored (ADR 47).
    pub(crate) fn move_to(
        &mut self,
        env: &Env,
        now: Now,
        target: Arc<Disk>,
        copy: &mut LogCopy,
    ) -> Result<(), LogDirError> {
        let is_moved = target.number == self.disk.number;
        if is_moved || self.damage.repair != Repair::NotNeeded || self.open_log(env).is_err() {
            return Ok(());
        }
        let Some(log) = self.log.get_mut() else {
            return Ok(());
        };
        let (source, high_watermark) = (&*self.disk.log_dir, self.replica.high_watermark());
        let switch = || (target.log_dir).take_over(source, log, copy, high_watermark, now.wall);
        // Either disk can block the shard here, which must count as a stall (P-24).
        let moved = (self.disk.flushes).during(now.at, || target.flushes.during(now.at, switch));
        for disk in [&self.disk, &target]
            .into_iter()
            .filter(|disk| disk.log_dir.failed())
        {
            disk.failed.notify_one();
        }
        let Some(mut log) = moved? else {
            return Ok(());
        };
        log.set_imported_epoch(self.metadata.inherited.imported_epoch);
        // Opening a log drops a last leader epoch that has no records yet.
        if let Some((epoch, start)) = self.epochs.last() {
            log.assign_epoch(*epoch, *start);
        }
        let start = log.log_start_offset();
        self.handle.set_disk(target.number);
        (self.log, self.disk) = (LogState::Open(Box::new(log)), target);
        self.flush = FlushState::default();
        if let Err(error) = self.persist_reset_log_start(start) {
            self.on_log_error(env, &error);
        }
        self.follower.ack_due = true;
        self.refresh_epochs();
        self.on_log_changed(env, now);
        Ok(())
    }

    /// Records on disk that an earlier removal does not apply to this log. A failure is retried when
    /// the partition next changes, as it does when the replica joins the ISR.
    pub(super) fn record_readded(&mut self, env: &Env, image: &Image) {
        if let Some(removal) = image.last_removal(self.id, env.config.broker_id)
            && self.metadata.recorded_removal != Some(removal)
            && !self.disk.space.stalled()
        {
            let (topic, partition) = (&self.handle.topic, self.id.partition);
            match self.disk.log_dir.record_readded(topic, partition, removal) {
                Ok(()) => self.metadata.recorded_removal = Some(removal),
                Err(error) => {
                    warn!(%topic, %partition, %error, "could not record the re-added replica")
                }
            }
        }
    }
}
