//! Advances and persists the log start offset, for retention and DeleteRecords.
//!
//! # Invariants
//! * DeleteRecords succeeds only after every live replica has persisted the new offset and no
//!   replica outside the ISR is electable.
//! * The checkpoint never exceeds the log start offset. If a new leader forces the offset down, the
//!   checkpoint is rewritten before the next append.

use std::sync::atomic::Ordering;

use ottla_replication::{FrameHeader, FrameKind};
use ottla_storage::{ActiveProducer, DeletedSegment, Log, LogError};
use ottla_types::{CLOCK_TOLERANCE_MS, ClusterTime, MonotonicMs, Offset};
use tokio::sync::oneshot;

use crate::{
    api::{DeleteRecordsError, NotServed},
    env::Env,
    mailbox::{DeleteRecordsInput, LogStartPersisted},
};

use super::{Now, Partition};

/// A DeleteRecords request that waits for every live replica to apply it.
struct Deletion {
    before: Offset,
    reply: oneshot::Sender<Result<Offset, DeleteRecordsError>>,
}

/// The committed records that a log already had at some time.
#[derive(Clone, Copy)]
struct Held {
    since: MonotonicMs,
    below: Offset,
    /// The log generation, because records below the offset may be replaced after a truncation.
    generation: u64,
}

/// The checkpoint state of the log start offset, and the DeleteRecords requests that wait for it.
pub(super) struct LogStart {
    persisted: Offset,
    /// The log start offset whose checkpoint write is in flight.
    in_flight: Option<Offset>,
    /// Whether the last checkpoint write failed. The next tick retries it.
    failed: bool,
    /// The log generation at the last log reset. Checkpoint completions for other generations are
    /// ignored.
    pub(super) generation: u64,
    deletions: Vec<Deletion>,
    /// Set while the cluster does not confirm this node's time.
    held: Option<Held>,
    producers_checked_at: MonotonicMs,
}

impl LogStart {
    /// Creates the state for a recovered log, whose start offset is already durable.
    pub(super) fn new(log: Option<&Log>) -> LogStart {
        LogStart {
            persisted: log.map_or(Offset::ZERO, Log::log_start_offset),
            in_flight: None,
            failed: false,
            generation: log.map_or(0, Log::generation),
            deletions: Vec::new(),
            held: None,
            producers_checked_at: MonotonicMs(0),
        }
    }

    /// Returns whether no DeleteRecords request and no checkpoint retry is pending.
    pub(super) fn is_idle(&self) -> bool {
        self.deletions.is_empty() && !self.failed
    }

    pub(super) fn on_tick(&mut self) {
        self.deletions
            .retain(|deletion| !deletion.reply.is_closed());
        if std::mem::take(&mut self.failed) {
            self.in_flight = None;
        }
    }

    pub(super) fn reject(&mut self, error: &DeleteRecordsError) {
        for deletion in self.deletions.drain(..) {
            let _ = deletion.reply.send(Err(error.clone()));
        }
    }
}

impl Partition {
    /// Handles DeleteRecords. The log start offset advances immediately, and the response waits for
    /// all live replicas.
    pub(crate) fn on_delete_records(&mut self, env: &Env, now: Now, input: DeleteRecordsInput) {
        match self.deletion_offset(input.before) {
            Ok(before) => {
                self.move_log_start(env, now, before);
                self.log_start.deletions.push(Deletion {
                    before,
                    reply: input.reply,
                });
            }
            Err(error) => {
                let _ = input.reply.send(Err(error));
            }
        }
    }

    fn deletion_offset(&self, before: Option<Offset>) -> Result<Offset, DeleteRecordsError> {
        if self.replica.leader().is_none() {
            return Err(self.not_leader_error());
        }
        let high_watermark = self.replica.high_watermark();
        match before {
            None => Ok(high_watermark),
            Some(before) if before <= high_watermark => Ok(before),
            Some(_) => Err(DeleteRecordsError::OffsetOutOfRange { high_watermark }),
        }
    }

    fn not_leader_error(&self) -> DeleteRecordsError {
        match (self.is_offline(), self.metadata.leader) {
            (true, None) => DeleteRecordsError::Storage,
            (_, leader) => NotServed::NotLeader(leader).into(),
        }
    }

    /// Advances the log start offset to `to`, capped at the log end offset.
    pub(super) fn move_log_start(&mut self, env: &Env, now: Now, to: Offset) {
        let Some(log) = self.log.get_mut() else {
            return;
        };
        let to = to.min(log.log_end_offset());
        if to > log.log_start_offset() {
            let outcome = log.set_log_start_offset(to);
            self.on_segments_deleted(env, now, outcome);
        }
    }

    /// Deletes the segments that waited for a flush.
    pub(super) fn delete_obsolete_segments(&mut self, env: &Env, now: Now) {
        if let Some(log) = self.log.get_mut().filter(|log| log.has_obsolete_segment()) {
            let outcome = log.set_log_start_offset(log.log_start_offset());
            self.on_segments_deleted(env, now, outcome);
        }
    }

    /// Applies the leader's log start offset while replication is paused by a full disk. Deleting
    /// records may be the only way to free space (P-23).
    pub(super) fn delete_while_disk_full(&mut self, env: &Env, now: Now, frame: &FrameHeader) {
        let is_current = self.replica.follower().is_some_and(|follower| {
            frame.leader_epoch == follower.leader_epoch()
                && frame.subscription == follower.subscription()
        });
        // Data frames also carry the log start offset, and replace any queued offset-only frame.
        let has_log_start = matches!(frame.kind, FrameKind::Marks | FrameKind::Data { .. });
        if self.follower.no_space && is_current && has_log_start {
            self.move_log_start(env, now, frame.log_start_offset);
        }
    }

    /// Rolls the active segment and applies retention as of `time`.
    pub(crate) fn maintain(&mut self, env: &Env, now: Now, time: ClusterTime) {
        if !self.may_apply_policies() {
            return;
        }
        let high_watermark = self.replica.high_watermark();
        let Some(log) = self.log.get_mut() else {
            return;
        };
        let rolled = log.maybe_roll(now.wall);
        // Apply retention even if the roll failed on a full disk, because retention frees space.
        let outcome = self.expire(time.bounds, high_watermark);
        if let Err(error) = rolled {
            self.on_log_error(env, &error);
        }
        self.on_segments_deleted(env, now, outcome);
        self.expire_by_uptime(env, now, time);
    }

    /// Returns when [`Partition::apply_limit`] must next look for idle producers, if there are any.
    pub(crate) fn next_producer_check(&self, env: &Env) -> Option<MonotonicMs> {
        let log = self.log.get().filter(|log| log.has_producers())?;
        let interval_ms = producer_check_interval_ms(env, log);
        Some(self.log_start.producers_checked_at.plus_ms(interval_ms))
    }

    /// Expires idle producers at `time` if a check is due, and keeps the log within `limit`.
    pub(crate) fn apply_limit(
        &mut self,
        env: &Env,
        now: Now,
        time: ClusterTime,
        limit: crate::log_limits::LogLimit,
    ) {
        let Some(log) = self.log.get_mut() else {
            return;
        };
        let interval_ms = producer_check_interval_ms(env, log);
        let mut has_snapshot = false;
        // The settings are unknown until the first metadata arrives.
        if self.replica.leader_epoch().is_some()
            && now.at.ms_since(self.log_start.producers_checked_at) >= interval_ms
        {
            self.log_start.producers_checked_at = now.at;
            has_snapshot = log.expire_producers(now.at, time.bounds);
        }
        let segments = log.segment_count();
        self.handle.segment_count.store(segments, Ordering::Relaxed);
        let is_over = limit.segments.is_some_and(|max| segments > max);
        log.hold_early_rolls(is_over);
        env.metrics.held_rolls.add_len(usize::from(is_over));
        let evicted = log.evict_producers(limit.producers.unwrap_or(usize::MAX));
        if evicted > 0 && env.metrics.evicted_producers.get() == 0 {
            tracing::warn!(topic = %self.handle.topic, evicted,
                "too many producers: evicting the least recently active, whose next batches will be refused");
        }
        env.metrics.evicted_producers.add_len(evicted);
        let count = log.producer_count();
        self.handle.producer_count.store(count, Ordering::Relaxed);
        self.transactions.forget_markers(now.at, log);
        if has_snapshot || evicted > 0 {
            self.start_flush(env);
        }
    }

    /// Applies retention while the cluster does not confirm this node's time, to the records that
    /// this process has held for `retention.ms` by the monotonic clock. A wrong clock then delays
    /// retention by at most two periods instead of filling the disk (P-35).
    fn expire_by_uptime(&mut self, env: &Env, now: Now, time: ClusterTime) {
        let Some(log) = self.log.get_mut() else {
            return;
        };
        let is_lagging = time.expiry_lag_ms() > CLOCK_TOLERANCE_MS;
        let Some(retention_ms) = log.config().retention_ms.filter(|_| is_lagging) else {
            self.log_start.held = None;
            return;
        };
        let current = Held {
            since: now.at,
            below: self.replica.high_watermark(),
            generation: log.generation(),
        };
        let held = self.log_start.held.get_or_insert(current);
        if held.generation != current.generation {
            *held = current;
        } else if now.at.ms_since(held.since) > retention_ms {
            let below = std::mem::replace(held, current).below.min(current.below);
            let outcome = self.expire(time.timestamp.into(), below);
            self.on_segments_deleted(env, now, outcome);
        }
    }

    /// Handles the result of deleting old segments. The log start offset may have advanced even on
    /// an error.
    fn on_segments_deleted(
        &mut self,
        env: &Env,
        now: Now,
        outcome: Result<Vec<DeletedSegment>, LogError>,
    ) {
        match outcome {
            Ok(deleted) => {
                // Delay removing the segment files, because fetches may still be reading them.
                let due = now.at.plus_ms(self.settings.log.file_delete_delay_ms);
                self.disk.trash.put(deleted, due);
                if self.log.get().is_some_and(Log::has_obsolete_segment) {
                    self.start_flush(env);
                }
            }
            Err(error) => self.on_log_error(env, &error),
        }
        let before = self.replica.marks().log_start_offset;
        self.on_log_changed(env, now);
        self.refresh_epochs();
        if self.replica.marks().log_start_offset != before {
            // Wake fetches that may now be out of range, and send the new log start offset to the
            // followers.
            self.changes.readable = true;
            self.changes.marks = true;
        }
    }

    pub(super) fn persisted_log_start(&self) -> Offset {
        self.log_start.persisted
    }

    /// Records that the log was reset to start at `offset`. Rewrites the checkpoint if it is
    /// higher, because recovery would otherwise treat the new records as deleted.
    pub(super) fn persist_reset_log_start(&mut self, offset: Offset) -> Result<(), LogError> {
        let Some(log) = self.log.get() else {
            return Ok(());
        };
        self.log_start.generation = log.generation();
        self.log_start.in_flight = None;
        if offset < self.log_start.persisted {
            self.disk.log_dir.write_log_starts()?;
        }
        self.log_start.persisted = offset;
        Ok(())
    }

    /// Retries a failed checkpoint of a lowered log start offset. The follower must not subscribe
    /// until this succeeds.
    pub(super) fn persist_lowered_log_start(&mut self) -> Result<(), LogError> {
        match self.log.get().map(Log::log_start_offset) {
            Some(start) if start < self.log_start.persisted => self.persist_reset_log_start(start),
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn on_log_start_persisted(&mut self, done: &LogStartPersisted) {
        let log_start = &mut self.log_start;
        if done.generation != log_start.generation {
            return;
        }
        let Some(persisted) = done.persisted else {
            log_start.failed = true;
            return;
        };
        if log_start.in_flight == Some(persisted) {
            log_start.in_flight = None;
        }
        log_start.persisted = log_start.persisted.max(persisted);
        self.follower.ack_due = true;
    }

    /// Requests a checkpoint if the log start offset has advanced, and completes the DeleteRecords
    /// requests that all live replicas have applied.
    pub(super) fn advance_log_start(&mut self) {
        if let Some(log) = self.log.get() {
            let start = log.log_start_offset();
            if start > self.log_start.persisted && self.log_start.in_flight < Some(start) {
                self.log_start.in_flight = Some(start);
                self.disk
                    .log_starts
                    .persist(self.id, self.log_start.generation, start);
            }
        }
        if self.log_start.deletions.is_empty() {
            return;
        }
        let Some(leader) = self.replica.leader() else {
            let error = self.not_leader_error();
            self.log_start.reject(&error);
            return;
        };
        // An eligible leader replica (KIP-966) could be elected with the deleted records still in
        // its log. Requests wait until the ELR is empty, or time out.
        if !self.metadata.elr.is_empty() {
            return;
        }
        let Some(low_watermark) = leader.low_watermark(self.log_start.persisted) else {
            return;
        };
        let deletions = &mut self.log_start.deletions;
        let completed = deletions.extract_if(.., |deletion| deletion.before <= low_watermark);
        let completed: Vec<Deletion> = completed.collect();
        if completed.is_empty() {
            return;
        }
        self.replica.on_low_watermark_acked(low_watermark);
        for deletion in completed {
            let _ = deletion.reply.send(Ok(low_watermark));
        }
    }

    /// Returns the log's active producers, or `None` if the log has failed.
    pub(crate) fn producers(&self) -> Option<Vec<ActiveProducer>> {
        let producers = self.log.get().map(Log::producers);
        producers.or(self.is_unwritten().then(Vec::new))
    }
}

fn producer_check_interval_ms(env: &Env, log: &Log) -> u64 {
    (log.config().producer_id_expiration_ms / 10)
        .min(env.config.server.storage.log_retention_check_interval_ms)
}
