//! Coordinates the upkeep of a replica's log in any role: flushes, retention, compaction and the
//! move to another disk.

use std::sync::Arc;

use ottla_storage::{
    CleanError, CleanPass, CleanPlan, CleanStep, DeletedSegment, FlushDone, JournalSyncDone,
    JournalSyncRequest, Log, LogCopy, LogDirError, LogError,
};
use ottla_types::{ClusterTime, FlushMode, MonotonicMs, Offset, TimeBounds};

use crate::{
    Now, Partition,
    cleaning::{Pass, StepOutcome},
    env::{Disk, Env},
    flush::{FlushOutcome, FlushState},
    input::LogStartPersisted,
    log::LogLimit,
    retention::{self, enforce_limit},
};

impl Partition {
    pub(crate) fn start_flush_if_fsync(&mut self, env: &dyn Env) {
        if self.settings.flush_mode == FlushMode::Fsync || self.metadata.leader_flushes {
            self.flush.start(env, &mut self.log);
        }
    }

    /// Takes the appends that the log has left to the journal, if any.
    pub fn begin_journal_sync(&mut self) -> Option<JournalSyncRequest> {
        self.flush.begin_journal_sync(&mut self.log)
    }

    pub fn on_journal_synced(
        &mut self,
        env: &dyn Env,
        now: Now,
        done: &JournalSyncDone,
        micros: u64,
    ) {
        env.metrics().log_flushes.inc();
        env.metrics().log_flush_micros.add(micros);
        match self.log.get_mut().map(|log| log.on_journal_synced(done)) {
            None => {}
            Some(Ok(())) => self.on_durable(env, now),
            Some(Err(error)) => self.on_log_error(env, &error),
        }
    }

    fn on_durable(&mut self, env: &dyn Env, now: Now) {
        self.flush.on_durable(&self.log);
        let is_follower = self.replica.follower().is_some();
        self.log.free_old_pages(now, is_follower);
        self.follower.request_ack();
        self.on_log_changed(env, now);
    }

    pub fn on_flushed(&mut self, env: &dyn Env, now: Now, done: FlushDone, micros: u64) {
        match self.flush.on_flushed(env, &mut self.log, done, micros) {
            FlushOutcome::Ignored => return,
            FlushOutcome::Failed(error) => return self.on_log_error(env, &error),
            FlushOutcome::Flushed => self.on_durable(env, now),
        }
        // Delete the segments that waited for this flush.
        if let Some(log) = self.log.get_mut().filter(|log| log.has_obsolete_segment()) {
            let outcome = log.set_log_start_offset(log.log_start_offset());
            self.on_segments_deleted(env, now, outcome);
        }
    }

    /// Advances the log start offset to `to`, capped at the log end offset.
    pub(crate) fn move_log_start(&mut self, env: &dyn Env, now: Now, to: Offset) {
        let Some(log) = self.log.get_mut() else {
            return;
        };
        let to = to.min(log.log_end_offset());
        if to > log.log_start_offset() {
            let outcome = log.set_log_start_offset(to);
            self.on_segments_deleted(env, now, outcome);
        }
    }

    pub fn on_log_start_persisted(&mut self, done: &LogStartPersisted) {
        if self.log_start.on_persisted(done) {
            self.follower.request_ack();
        }
    }

    /// Returns whether retention and compaction may change the log. They may not before the first
    /// metadata, when the topic's settings are unknown (guarantee `no-early-expiry`). Nor may they
    /// while the log awaits a truncation for its next role, since the records to be truncated must
    /// not count.
    fn may_apply_policies(&self) -> bool {
        self.has_metadata() && !self.is_preparing()
    }

    /// Rolls the active segment, applies retention as of `time`, and writes a missing segment list.
    pub fn maintain(&mut self, env: &dyn Env, now: Now, time: ClusterTime) {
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
        let high_watermark = self.replica.high_watermark();
        if let Some(log) = self.log.get()
            && let Some(below) = self
                .retention
                .expired_by_uptime(now.at, time, log, high_watermark)
        {
            let outcome = self.expire(time.timestamp.into(), below);
            self.on_segments_deleted(env, now, outcome);
        }
    }

    /// Applies retention as of `time` to the records below `below`.
    fn expire(&mut self, time: TimeBounds, below: Offset) -> Result<Vec<DeletedSegment>, LogError> {
        let Some(log) = self.log.get_mut() else {
            return Ok(Vec::new());
        };
        let policy = &self.metadata.policy;
        let start = match &policy.deletion.proposals {
            None if policy.deletion.expires => return log.apply_retention(time, below),
            Some(proposals) if self.replica.leader().is_some() => {
                if policy.deletion.expires {
                    self.retention
                        .propose_expired(log, policy.first_offset, time, below)?;
                }
                retention::local_start(log, proposals, time, below)?
            }
            None | Some(_) => log.log_start_offset(),
        };
        log.set_log_start_offset(start)
    }

    /// Handles the result of deleting old segments. The log start offset may have advanced even on
    /// an error.
    fn on_segments_deleted(
        &mut self,
        env: &dyn Env,
        now: Now,
        outcome: Result<Vec<DeletedSegment>, LogError>,
    ) {
        match outcome {
            Ok(deleted) => {
                // Delay removing the segment files, because fetches may still be reading them.
                let due = now.at.plus_ms(self.settings.log.file_delete_delay_ms);
                self.disk().remove_later(deleted, due);
                if self.log.get().is_some_and(Log::has_obsolete_segment) {
                    self.flush.start(env, &mut self.log);
                }
            }
            Err(error) => self.on_log_error(env, &error),
        }
        let before = self.replica.offsets().log_start_offset;
        self.on_log_changed(env, now);
        self.changes.view |= self.log.refresh_epochs();
        if self.replica.offsets().log_start_offset != before {
            // Wake fetches that may now be out of range, and send the new log start offset to the
            // followers.
            self.changes.readable = true;
            self.changes.offsets = true;
        }
    }

    /// Returns when [`Partition::apply_limit`] must next expire idle producers, or `None` if the
    /// log has no producers.
    pub fn next_producer_check(&self, env: &dyn Env) -> Option<MonotonicMs> {
        self.retention.next_producer_check(env, self.log.get()?)
    }

    /// Expires idle producers at `time` if a check is due, and keeps the log within `limit`.
    pub fn apply_limit(&mut self, env: &dyn Env, now: Now, time: ClusterTime, limit: LogLimit) {
        // The settings are unknown until the first metadata arrives.
        let has_settings = self.has_metadata();
        let Some(mut open) = self.log.get_open() else {
            return;
        };
        let has_snapshot =
            has_settings && self.retention.expire_producers(env, now.at, time, open.log);
        let evicted = enforce_limit(env, &mut open, limit);
        self.transactions.forget_markers(now.at, open.log);
        if has_snapshot || evicted > 0 {
            self.flush.start(env, &mut self.log);
        }
    }

    /// Returns whether the log is compacted and is either corrupt or failed its last compaction
    /// pass.
    pub fn is_uncleanable(&self) -> bool {
        self.settings.log.compaction.is_some()
            && (self.cleaning.has_failed() || self.damage.is_known())
    }

    /// Returns whether compaction must not yield the disk to other work, because the topic sets
    /// `max.compaction.lag.ms` or the disk is nearly full.
    pub fn is_cleaning_urgent(&self) -> bool {
        self.settings
            .log
            .compaction
            .is_some_and(|config| config.max_lag_ms.is_some())
            || self.disk().is_low()
    }

    /// Plans a compaction pass. Returns `None` if the log is not compacted or cannot be cleaned
    /// now.
    pub fn plan_cleaning(&mut self, env: &dyn Env, now: Now) -> Option<CleanPlan> {
        let may_plan = self.settings.log.compaction.is_some()
            && self.metadata.policy.deletion.compacts
            && self.may_apply_policies()
            && self
                .cleaning
                .may_plan(now.at, &self.log, self.log_start.persisted());
        if !may_plan {
            return None;
        }
        let high_watermark = self.replica.high_watermark();
        let copied_from = self.leading.copied_from(env, now.at);
        let open = self.log.get_open()?;
        let plan = self
            .cleaning
            .plan(env, now, open, &self.metadata, high_watermark, copied_from);
        if self.log.get().is_some_and(Log::has_unflushed_segment) {
            self.flush.start(env, &mut self.log);
        }
        plan.inspect_err(|error| self.on_log_error(env, error))
            .ok()?
    }

    pub fn begin_cleaning(&mut self, env: &dyn Env, now: Now) -> Option<CleanPass> {
        let plan = self.plan_cleaning(env, now).filter(|plan| plan.is_due)?;
        self.cleaning.begin(env, &self.log, plan)
    }

    /// Applies the result of a compaction step. Returns whether the pass continues.
    pub fn on_clean_step(
        &mut self,
        env: &dyn Env,
        now: Now,
        running: &mut Pass,
        step: Result<CleanStep, CleanError>,
    ) -> bool {
        let log = &mut self.log;
        let changes = &mut self.changes;
        match self.cleaning.on_step(env, now, log, running, step, changes) {
            StepOutcome::Continues => return true,
            StepOutcome::Ended => {}
            StepOutcome::DirectoryFailed(error) => self.fail(env, &error),
        }
        false
    }

    /// Copies the last records into `copy`, and switches the replica to that copy on the `target`
    /// disk. Does nothing if the copy is too far behind or the log is corrupt.
    ///
    /// The replica keeps its role, its follower sessions and its pending requests, for which the
    /// switch has the effect of a flush. The new log has a new generation, so the results of work
    /// that began on the old log are ignored (docs/internals/storage.md#several-disks).
    ///
    /// # Errors
    /// The switch has failed, and the replica stays on its disk.
    pub fn move_to(
        &mut self,
        env: &dyn Env,
        now: Now,
        target: Arc<dyn Disk>,
        copy: &mut LogCopy,
    ) -> Result<(), LogDirError> {
        let is_moved = target.number() == self.disk().number();
        if is_moved || self.is_under_repair() || self.open_log(env).is_err() {
            return Ok(());
        }
        let high_watermark = self.replica.high_watermark();
        let imported_epoch = self.metadata.policy.last_foreign_epoch;
        let moved = self
            .log
            .move_to(now, target, copy, high_watermark, imported_epoch);
        let Some(start) = moved? else { return Ok(()) };
        self.flush = FlushState::new(env);
        if let Err(error) = self.log_start.persist_reset(&self.log, start) {
            self.on_log_error(env, &error);
        }
        self.follower.request_ack();
        self.changes.view |= self.log.refresh_epochs();
        self.on_log_changed(env, now);
        Ok(())
    }
}
