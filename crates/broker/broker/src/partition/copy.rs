//! Appends batches that another log has already stamped with offsets and leader epochs: those of the
//! leader, of a mirror's source (ADR 50) and of a restore point (ADR 49).

use std::slice;

use bytes::Bytes;

use ottla_records::BatchHeader;
use ottla_storage::{AppendError, CleanerMarks};
use ottla_types::Offset;

use super::{Now, Partition, session::State};
use crate::{
    api::{CopyError, Download, Pulled},
    disk::Writer,
    env::Env,
};

/// Whole batches from another log.
pub(super) struct Copied<'a> {
    pub(super) batches: &'a [Bytes],
    /// The offset of the first record. It is below the log start offset if that is inside a batch.
    pub(super) base_offset: Offset,
    /// How far their log is compacted, if this log must take note of that.
    pub(super) cleaner_marks: Option<CleanerMarks>,
    /// Decides how much of the disk must stay free.
    pub(super) writer: Writer,
}

impl Partition {
    /// Appends copied batches as they are. The caller then calls [`Partition::on_log_changed`], also
    /// after [`CopyError::Append`], which can leave some of the batches in the log.
    pub(super) fn append_copied(
        &mut self,
        env: &Env,
        now: Now,
        copied: Copied<'_>,
    ) -> Result<(), CopyError> {
        if self.disk.space.is_blocked(copied.writer) {
            return Err(CopyError::DiskFull);
        }
        self.open_log(env)?;
        // The append then replaces the first segment, whose file name is the only durable record of
        // an acknowledged DeleteRecords if the disk was too full for a log start file.
        if copied.base_offset < self.replica.marks().log_start_offset {
            if self.disk.space.stalled() {
                return Err(CopyError::DiskStalled);
            }
            if let Err(error) = self.disk.log_dir.write_log_starts() {
                let error = error.into();
                self.on_log_error(env, &error);
                return Err(CopyError::Checkpoint(error));
            }
        }
        let log = self.log.get_mut().ok_or(CopyError::Offline)?;
        let appended = match copied.cleaner_marks.map(|marks| log.continue_from(marks)) {
            None | Some(Ok(true)) if copied.batches.is_empty() => Ok(()),
            None | Some(Ok(true)) => log.append_as_follower(copied.batches, now.wall),
            Some(Ok(false)) => return Err(CopyError::MissedTombstones),
            Some(Err(error)) => Err(error.into()),
        };
        match &appended {
            Ok(()) => self
                .disk
                .space
                .on_appended(copied.batches.iter().map(Bytes::len).sum()),
            Err(error) => self.on_append_failed(env, error),
        }
        self.refresh_epochs();
        self.track_unflushed(env, now);
        Ok(appended?)
    }

    /// Returns how the disk counts the writes of a replica that does not lead.
    pub(super) fn replica_writer(&self) -> Writer {
        if self.metadata.is_internal {
            Writer::Internal
        } else {
            Writer::Follower
        }
    }

    /// Takes a step of a restore or a mirror: see [`crate::BrokerHandle::download`].
    pub(crate) fn on_download(
        &mut self,
        env: &Env,
        now: Now,
        step: Download,
    ) -> Result<Offset, CopyError> {
        match step {
            Download::Pulled(pulled) => return self.on_pulled(env, now, &pulled),
            _ if !self.metadata.inherited.is_restoring || self.metadata.leader.is_some() => {
                return Err(CopyError::NotRestoring);
            }
            _ if self.is_replication_blocked() => return Err(CopyError::DiskFull),
            _ if self.disk.space.stalled() => return Err(CopyError::DiskStalled),
            Download::Begin { start, touched } => {
                self.restart_at(env, now, start);
                self.perform(env, now);
                let log = self.log.get().ok_or(CopyError::Offline)?;
                if log.size_bytes() > 0 || log.log_end_offset() != start {
                    return Err(CopyError::NotReset);
                }
                self.append_restored(env, now, &[], start, Some(touched_below(touched)))?;
            }
            Download::Append(batches) => {
                let base_offset = first_offset(&batches)?;
                self.append_restored(env, now, &[batches], base_offset, None)?;
            }
            Download::Flush if self.log.get().is_none() => return Err(CopyError::Offline),
            Download::Flush => {}
        }
        self.start_flush(env);
        Ok(self.replica.marks().flushed_offset)
    }

    fn append_restored(
        &mut self,
        env: &Env,
        now: Now,
        batches: &[Bytes],
        base_offset: Offset,
        cleaner_marks: Option<CleanerMarks>,
    ) -> Result<(), CopyError> {
        let writer = self.replica_writer();
        let copied = Copied {
            batches,
            base_offset,
            cleaner_marks,
            writer,
        };
        let appended = self.append_copied(env, now, copied);
        self.on_log_changed(env, now);
        appended
    }

    /// Returns the log end offset. Appends nothing if the log or its leader has changed since the fetch.
    fn on_pulled(&mut self, env: &Env, now: Now, pulled: &Pulled) -> Result<Offset, CopyError> {
        let (from, epoch) = (self.replica.marks().log_end_offset, self.leader_epoch());
        let leads = self.replica.leader().is_some() && self.metadata.inherited.mirror.is_some();
        if !leads || (pulled.from, pulled.leader_epoch) != (from, epoch) {
            return Ok(from);
        }
        if self.disk.space.stalled() {
            return Err(CopyError::DiskStalled);
        }
        let touched = self
            .log
            .get()
            .map_or(Offset::ZERO, |log| log.cleaner_marks().touched);
        let (batches, base_offset) = (
            slice::from_ref(&pulled.batches),
            first_offset(&pulled.batches)?,
        );
        let copied = Copied {
            batches,
            base_offset,
            cleaner_marks: (pulled.touched > touched).then(|| touched_below(pulled.touched)),
            writer: Writer::Producer,
        };
        let appended = self.append_copied(env, now, copied);
        let log = self.log.get();
        let next = log.map_or(from, |log| log.log_end_offset());
        let has_no_gaps = log.is_some_and(|log| log.cleaner_marks().touched <= from);
        let may_push = appended.is_ok() && base_offset == from && has_no_gaps;
        if appended.is_ok() {
            self.count_written(
                env,
                pulled.records,
                pulled.batch_count,
                pulled.batches.len(),
            );
        }
        if may_push {
            self.push_batches(env, batches, from..next);
        }
        self.on_log_changed(env, now);
        if !may_push && next > from {
            self.send_from_disk(env);
        }
        appended.map(|()| next)
    }

    /// Makes all followers catch up by reads of the log, because only those tell them of gaps.
    fn send_from_disk(&mut self, env: &Env) {
        for follower in Vec::from_iter(self.leading.sessions.keys().copied()) {
            match self
                .leading
                .sessions
                .get_mut(&follower)
                .map(|session| &mut session.state)
            {
                Some(state @ State::Live) => *state = State::Waiting,
                Some(State::Reading { overflow, .. }) => *overflow = true,
                Some(State::Draining | State::Waiting) | None => {}
            }
            self.advance_session(env, follower);
        }
    }
}

fn first_offset(batches: &[u8]) -> Result<Offset, AppendError> {
    let header = BatchHeader::parse(batches).map_err(AppendError::Corrupt)?;
    Ok(header.first_offset())
}

/// Returns the marks of a source of which only the end of its gaps is known.
fn touched_below(touched: Offset) -> CleanerMarks {
    CleanerMarks {
        touched,
        ..CleanerMarks::default()
    }
}
