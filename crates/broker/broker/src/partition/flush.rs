//! Log flushing with group commit: one flush per log is in flight, and the next starts when it
//! completes.

use std::sync::atomic::Ordering;

use ottla_storage::{FlushDone, FlushJob, Log};
use ottla_types::{FlushMode, MonotonicMs};

use crate::{env::Env, journal::submit_flush};

use super::{Now, Partition};

#[derive(Default)]
pub(super) struct FlushState {
    /// The log generation for which a flush is in flight, if any.
    in_flight: Option<u64>,
    /// Whether the next flush was left to the shard's journal sync.
    awaits_journal: bool,
    /// Whether the last flush failed with a transient error. The next tick retries it.
    pub(super) failed: bool,
    /// When the oldest unflushed byte was written. Tracked only in flush mode `page`.
    pub(super) unflushed_since: Option<MonotonicMs>,
}

impl Partition {
    pub(crate) fn on_flushed(&mut self, env: &Env, now: Now, done: FlushDone, micros: u64) {
        // Ignore a flush completion from an earlier log generation.
        if self.flush.in_flight != Some(done.generation()) {
            return;
        }
        self.flush.in_flight = None;
        env.metrics.log_flushes.inc();
        env.metrics.log_flush_micros.add(micros);
        let Some(log) = self.log.get_mut() else {
            return;
        };
        if let Err(error) = log.on_flushed(done) {
            // Delay the retry until the next tick, so that a transient error does not cause a busy
            // loop.
            self.flush.failed = true;
            self.on_log_error(env, &error);
            return;
        }
        if log.flushed_offset() >= log.log_end_offset() {
            self.flush.unflushed_since = None;
        }
        // Free the page cache of a follower without consumers (ADR 42).
        if let Some(pages) = log.take_old_pages()
            && self.replica.follower().is_some()
            && now.at.0 >= self.handle.keep_cache_until_ms.load(Ordering::Relaxed)
        {
            self.disk.io_pool.submit(|| pages.free());
        }
        self.follower.ack_due = true;
        self.on_log_changed(env, now);
        self.delete_obsolete_segments(env, now);
    }

    pub(super) fn start_flush_in_mode_ack(&mut self, env: &Env) {
        if self.settings.flush_mode == FlushMode::Ack || self.metadata.leader_flushes {
            self.start_flush(env);
        }
    }

    /// Starts a flush of the log's own files, unless the shard's next journal sync will do.
    pub(crate) fn start_flush(&mut self, env: &Env) {
        self.flush.awaits_journal = self.log.get().is_some_and(Log::can_journal);
        if !self.flush.awaits_journal
            && let Some(job) = self.begin_flush()
        {
            submit_flush(&self.disk, &env.clock, &env.mailbox, self.id, job);
        }
    }

    /// Returns whether the log has appends for the shard's next journal sync.
    pub(crate) fn awaits_journal(&self) -> bool {
        self.flush.awaits_journal
    }

    /// Returns the job for a journal sync, or starts a flush if the log no longer qualifies.
    pub(crate) fn begin_journaled_flush(&mut self, env: &Env) -> Option<FlushJob> {
        self.start_flush(env);
        std::mem::take(&mut self.flush.awaits_journal).then(|| self.begin_flush())?
    }

    fn begin_flush(&mut self) -> Option<FlushJob> {
        if self.flush.in_flight.is_some() || self.flush.failed {
            return None;
        }
        let job = self.log.get_mut()?.begin_flush()?;
        self.flush.in_flight = Some(job.generation());
        Some(job)
    }

    /// Tracks unflushed data in flush mode `page`, and starts a flush when `flush.messages` is
    /// reached.
    pub(super) fn track_unflushed(&mut self, env: &Env, now: Now) {
        if self.settings.flush_mode == FlushMode::Ack {
            return;
        }
        self.flush.unflushed_since.get_or_insert(now.at);
        let Some(log) = self.log.get() else { return };
        let unflushed = log.log_end_offset().since(log.flushed_offset());
        let limit = i64::try_from(self.settings.log.flush_messages).unwrap_or(i64::MAX);
        // A rolled segment is flushed in the background, or the recovery point would never move.
        if unflushed >= limit || log.has_unflushed_segment() {
            self.start_flush(env);
        }
    }
}
