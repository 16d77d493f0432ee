//! Log flushing with group commit: one flush per log is in flight, and the next starts when it
//! completes.

use std::sync::Arc;

use ottla_storage::{FlushDone, Log};
use ottla_types::{FlushMode, MonotonicMs};

use crate::{env::Env, mailbox::Input};

use super::{Now, Partition};

/// The flush progress of one log.
#[derive(Default)]
pub(super) struct FlushState {
    /// The log generation for which a flush is in flight, if any.
    in_flight: Option<u64>,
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
        let Some(log) = self.log.as_mut() else { return };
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
        self.follower.ack_due = true;
        self.on_log_changed(env, now);
    }

    pub(super) fn start_flush_in_mode_ack(&mut self, env: &Env) {
        if self.settings.flush_mode == FlushMode::Ack || self.metadata.leader_flushes {
            self.start_flush(env);
        }
    }

    pub(crate) fn start_flush(&mut self, env: &Env) {
        if self.flush.in_flight.is_some() || self.flush.failed {
            return;
        }
        let Some(job) = self.log.as_mut().and_then(Log::begin_flush) else {
            return;
        };
        self.flush.in_flight = Some(job.generation());
        let (id, mailbox, clock) = (self.id, Arc::clone(&env.mailbox), env.clock.clone());
        let flushes = Arc::clone(&env.disk.flushes);
        env.disk.flush_pool.submit(move || {
            let begun = clock.micros();
            let done = flushes.during(clock.now(), || job.run());
            let micros = clock.micros().saturating_sub(begun);
            mailbox.post(Input::Flushed { id, done, micros });
        });
    }

    /// Tracks unflushed data in flush mode `page`, and starts a flush when `flush.messages` is
    /// reached.
    pub(super) fn track_unflushed(&mut self, env: &Env, now: Now) {
        if self.settings.flush_mode == FlushMode::Ack {
            return;
        }
        self.flush.unflushed_since.get_or_insert(now.at);
        let Some(log) = self.log.as_ref() else { return };
        let unflushed = log.log_end_offset().since(log.flushed_offset());
        let limit = i64::try_from(self.settings.log.flush_messages).unwrap_or(i64::MAX);
        // A rolled segment is flushed in the background, or the recovery point would never move.
        if unflushed >= limit || log.has_unflushed_segment() {
            self.start_flush(env);
        }
    }
}
