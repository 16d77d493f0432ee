//! Appends batches that another log has already stamped with offsets and leader epochs: a
//! leader's on its follower, and an importer's where [`Appender`] allows that.

use std::slice;

use bytes::{Bytes, BytesMut};

use ottla_records::BatchHeader;
use ottla_replication::reset::{Request, Step};
use ottla_storage::{AppendError, CleanerMarks};
use ottla_types::{BrokerId, LeaderEpoch, Offset, WallClockMs};

use crate::{
    Now, Partition,
    context::Context,
    env::{Env, Writer},
    log::LocalLog,
    policy::Appender,
    produce,
};

/// A step in filling a log with the batches of another log.
#[derive(Clone, Debug)]
pub enum Import {
    /// Empties the log, so that it starts at `start`. Compaction may have left offset gaps below
    /// `touched` in the records that follow.
    Begin {
        start: Offset,
        touched: Offset,
        /// The offset at which the import will end.
        end: Offset,
        /// The last leader epoch of the imported records. A log with a later epoch has been in
        /// service since an earlier import, and is kept: the step fails with
        /// [`CopyError::AlreadyInService`]. The same applies to a log that has reached `end` and has
        /// deleted records, since it may have no epoch left.
        last_epoch: Option<LeaderEpoch>,
    },
    /// Appends whole batches after [`Import::Begin`].
    Append(Bytes),
    /// Starts a flush. Repeat this step until the returned flushed offset has reached the end.
    Flush,
    /// Appends batches on the leader, for [`Appender::ExtendingImporter`].
    Pulled(Box<Pulled>),
    /// Appends markers for the transactions that are still open at `end`. Only a leader whose
    /// log ends there and that does not serve clients yet appends them.
    Markers { end: Offset, batches: Vec<BytesMut> },
}

/// Why copied batches were not appended. After any of these errors, an import must start again.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("the replica is not open yet")]
    NotOpen,
    #[error("the log may not be replaced")]
    NotReplaceable,
    #[error("the log has failed")]
    Offline,
    #[error("the disk is full")]
    DiskFull,
    #[error("the disk has stalled")]
    DiskStalled,
    #[error("the log cannot be reset")]
    NotReset,
    #[error("the log has been in service since it was imported")]
    AlreadyInService,
    /// Compaction of the source has removed tombstones or markers that this log still needs
    /// (docs/internals/storage.md#compaction-marks).
    #[error("the log has missed expired tombstones or markers")]
    MissedTombstones,
    /// A replica may have another version of the batches
    /// (docs/internals/copies.md#compacted-sources).
    #[error(
        "the source may have compacted these records, so their copy waits until the replica on broker {0} is back or has been replaced"
    )]
    ReplicaAway(BrokerId),
    /// The log start offset could not be saved.
    #[error(transparent)]
    Checkpoint(ottla_storage::LogError),
    /// The log may have some of the batches.
    #[error(transparent)]
    Append(#[from] ottla_storage::AppendError),
}

/// Whole batches that an importer has fetched from another cluster.
#[derive(Clone, Debug)]
pub struct Pulled {
    /// The local leader epoch at the time of the fetch.
    pub leader_epoch: LeaderEpoch,
    /// The local log end offset at the time of the fetch.
    pub from: Offset,
    pub batches: Bytes,
    pub batch_count: usize,
    pub records: u64,
    /// The source's high watermark if compaction has changed these batches, otherwise zero.
    pub touched: Offset,
    /// Whether an earlier leader may have fetched these batches with more or fewer records, because
    /// the source compacts them.
    pub may_differ: bool,
}

impl Partition {
    /// Performs one step of an import. Returns the log end offset for [`Import::Pulled`] and
    /// [`Import::Markers`], and otherwise the flushed offset.
    ///
    /// # Errors
    /// The policy does not allow the step, or the log cannot take it. The import must start again.
    pub fn on_import(
        &mut self,
        env: &dyn Env,
        now: Now,
        step: Import,
    ) -> Result<Offset, CopyError> {
        let is_bulk =
            matches!(step, Import::Pulled(_) | Import::Append(_)) && !self.metadata.is_internal;
        if is_bulk && !self.disk().has_space_for_import() {
            return Err(CopyError::DiskFull);
        }
        let writer = self.metadata.replica_writer();
        match step {
            Import::Pulled(pulled) => return self.on_pulled(env, now, &pulled),
            Import::Markers { end, batches } => {
                return Ok(self.on_imported_markers(env, now, end, batches));
            }
            Import::Begin {
                start,
                touched,
                end,
                last_epoch,
            } => {
                self.check_may_replace()?;
                if self.log.get().is_some_and(|log| {
                    (last_epoch.is_some() && log.latest_epoch() > last_epoch)
                        || (log.log_start_offset() > start && log.log_end_offset() >= end)
                }) {
                    return Err(CopyError::AlreadyInService);
                }
                // A topic that was created for this import already has its last epoch in the policy, and
                // its log can only hold an earlier attempt. Any other log may have newer records, which are
                // first saved as a stray.
                let is_new_topic = self.metadata.policy.last_foreign_epoch == last_epoch;
                let keep_from = (!is_new_topic).then_some(end);
                let step = self.reset(env, now, Request::Import { start, keep_from });
                if !matches!(step, Step::Apply { .. } | Step::Refused) {
                    return Err(CopyError::NotReset);
                }
                self.perform(env, now);
                let log = self.log.get().ok_or(CopyError::Offline)?;
                if log.size_bytes() > 0 || log.log_end_offset() != start {
                    return Err(CopyError::NotReset);
                }
                let copied = Copied {
                    batches: &[],
                    base_offset: start,
                    cleaner_marks: Some(touched_below(touched)),
                    writer,
                };
                self.append_replacement(env, now, &copied)?;
            }
            Import::Append(batches) => {
                self.check_may_replace()?;
                self.append_replacement(env, now, &Copied::parse(&batches, writer)?)?;
            }
            Import::Flush => {
                self.check_may_replace()?;
                self.log.get().ok_or(CopyError::Offline)?;
            }
        }
        self.flush.start(env, &mut self.log);
        Ok(self.replica.offsets().flushed_offset)
    }

    fn check_may_replace(&self) -> Result<(), CopyError> {
        let disk = self.disk();
        if self.metadata.policy.appender != Appender::ReplacingImporter {
            Err(CopyError::NotReplaceable)
        } else if disk.is_blocked(self.metadata.replica_writer()) {
            Err(CopyError::DiskFull)
        } else if disk.is_stalled() {
            Err(CopyError::DiskStalled)
        } else {
            Ok(())
        }
    }

    fn append_replacement(
        &mut self,
        env: &dyn Env,
        now: Now,
        copied: &Copied<'_>,
    ) -> Result<(), CopyError> {
        let appended = self.append_copied(env, now, copied);
        self.on_log_changed(env, now);
        appended
    }

    /// Appends the batches that an importer has fetched, and returns the log end
    /// offset. Appends nothing if the log end offset or the leader epoch has changed since the
    /// fetch.
    fn on_pulled(&mut self, env: &dyn Env, now: Now, pulled: &Pulled) -> Result<Offset, CopyError> {
        let from = self.replica.offsets().log_end_offset;
        let epoch = self.replica.leader_epoch().unwrap_or_default();
        let is_wanted = self.metadata.policy.appender == Appender::ExtendingImporter
            && (pulled.from, pulled.leader_epoch) == (from, epoch);
        let Some(leader) = self.replica.leader().filter(|_| is_wanted) else {
            return Ok(from);
        };
        // An earlier leader may have sent a replica another version of these batches. Both versions
        // have the same offsets and epochs, so the replica truncates them only while they are beyond
        // this log's end. Otherwise it could keep a value without its tombstone (guarantee
        // `deleted-keys-stay-deleted`).
        if pulled.may_differ
            && let Some(broker) = leader.unreported_replica()
        {
            return Err(CopyError::ReplicaAway(broker));
        }
        if self.disk().is_stalled() {
            return Err(CopyError::DiskStalled);
        }
        let touched = self
            .log
            .get()
            .map_or(Offset::ZERO, |log| log.cleaner_marks().touched);
        let copied = Copied {
            cleaner_marks: (pulled.touched > touched).then(|| touched_below(pulled.touched)),
            ..Copied::parse(&pulled.batches, Writer::Producer)?
        };
        let appended = self.append_copied(env, now, &copied);
        let log = self.log.get();
        let next = log.map_or(from, |log| log.log_end_offset());
        let has_no_gaps = log.is_some_and(|log| log.cleaner_marks().touched <= from);
        let may_push = appended.is_ok() && copied.base_offset == from && has_no_gaps;
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        if appended.is_ok() {
            produce::count_written(cx, pulled.records, pulled.batch_count, pulled.batches.len());
        }
        if may_push {
            self.leading.push_batches(cx, copied.batches, from..next);
        }
        self.on_log_changed(env, now);
        if !may_push && next > from {
            let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
            self.leading.send_from_disk(cx);
        }
        appended.map(|()| next)
    }

    /// See [`Import::Markers`].
    fn on_imported_markers(
        &mut self,
        env: &dyn Env,
        now: Now,
        end: Offset,
        batches: Vec<BytesMut>,
    ) -> Offset {
        if self.replica.leader().is_some()
            && self.metadata.policy.appender == Appender::Nobody
            && self.replica.offsets().log_end_offset == end
        {
            self.append_markers(env, now, batches);
        }
        self.replica.offsets().log_end_offset
    }

    /// Appends copied batches as they are. The caller then calls [`Partition::on_log_changed`],
    /// also after [`CopyError::Append`], which can leave some of the batches in the log.
    pub(crate) fn append_copied(
        &mut self,
        env: &dyn Env,
        now: Now,
        copied: &Copied<'_>,
    ) -> Result<(), CopyError> {
        if self.disk().is_blocked(copied.writer) {
            return Err(CopyError::DiskFull);
        }
        self.open_log(env)?;
        let log_start_offset = self.replica.offsets().log_start_offset;
        let appended = copied.append_to(&mut self.log, log_start_offset, now.wall);
        match &appended {
            Ok(()) => {}
            Err(CopyError::Append(error)) => self.on_append_failed(env, error),
            Err(CopyError::Checkpoint(error)) => {
                self.on_log_error(env, error);
                return appended;
            }
            Err(_) => return appended,
        }
        self.changes.view |= self.log.refresh_epochs();
        let bytes = copied.batches.iter().map(Bytes::len).sum();
        self.flush
            .on_appended(env, now.at, &mut self.log, &self.settings, bytes);
        appended
    }
}

/// Whole batches from another log.
pub(crate) struct Copied<'a> {
    pub(crate) batches: &'a [Bytes],
    /// The offset of the first record. It is below the log start offset if that is inside a batch.
    pub(crate) base_offset: Offset,
    /// The compaction offsets of the source log, if this log must record them to accept offset
    /// gaps.
    pub(crate) cleaner_marks: Option<CleanerMarks>,
    /// The kind of writer, which determines how much disk space must stay free.
    pub(crate) writer: Writer,
}

impl<'a> Copied<'a> {
    /// Wraps a buffer of batches, and reads the base offset from the first batch.
    ///
    /// # Errors
    /// Fails if the buffer does not start with a batch header.
    pub(crate) fn parse(batches: &'a Bytes, writer: Writer) -> Result<Copied<'a>, AppendError> {
        let header = BatchHeader::parse(batches).map_err(AppendError::Corrupt)?;
        Ok(Copied {
            batches: slice::from_ref(batches),
            base_offset: header.first_offset(),
            cleaner_marks: None,
            writer,
        })
    }

    /// Appends the batches as they are to an open log that starts at `log_start_offset`.
    ///
    /// # Errors
    /// [`CopyError::Append`] can leave some of the batches in the log. No other error does.
    pub(crate) fn append_to(
        &self,
        local: &mut LocalLog,
        log_start_offset: Offset,
        now: WallClockMs,
    ) -> Result<(), CopyError> {
        // A batch that starts below the log start offset replaces the first segment. If the disk
        // was too full for a log start file, that segment's name is the only durable record of an
        // acknowledged DeleteRecords. So checkpoint the log start offset first.
        if self.base_offset < log_start_offset {
            if local.disk().is_stalled() {
                return Err(CopyError::DiskStalled);
            }
            let written = local.disk().log_dir().write_log_starts();
            written.map_err(|error| CopyError::Checkpoint(error.into()))?;
        }
        let log = local.get_mut().ok_or(CopyError::Offline)?;
        if let Some(marks) = self.cleaner_marks
            && !log.continue_from(marks).map_err(AppendError::from)?
        {
            return Err(CopyError::MissedTombstones);
        }
        if !self.batches.is_empty() {
            log.append_as_follower(self.batches, now)?;
        }
        let bytes = self.batches.iter().map(Bytes::len).sum();
        local.disk().on_appended(bytes);
        Ok(())
    }
}

/// Returns the compaction offsets for a source log of which we only know that compaction may have
/// removed records below `touched`.
fn touched_below(touched: Offset) -> CleanerMarks {
    CleanerMarks {
        touched,
        ..CleanerMarks::default()
    }
}
