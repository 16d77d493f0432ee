//! Expires idle producers, and expires records by uptime while the wall clock cannot be trusted.

use std::sync::atomic::Ordering;

use tracing::warn;

use ottla_storage::Log;
use ottla_types::{CLOCK_TOLERANCE_MS, ClusterTime, MonotonicMs, Offset};

use super::log::OpenLog;
use crate::partition::{env::Env, log_limits::LogLimit};

/// The retention timers of one log.
pub(super) struct Retention {
    /// Set while the cluster does not confirm this node's time.
    held: Option<Held>,
    producers_checked_at: MonotonicMs,
}

/// A high watermark and when it was observed. All records below it are at least that old.
#[derive(Clone, Copy)]
struct Held {
    since: MonotonicMs,
    below: Offset,
    /// The log generation, because records below the offset may be replaced after a truncation.
    generation: u64,
}

impl Retention {
    pub(super) fn new() -> Retention {
        Retention {
            held: None,
            producers_checked_at: MonotonicMs(0),
        }
    }

    /// Applies `retention.ms` by the monotonic clock while the cluster does not confirm this node's
    /// wall clock. Returns the offset below which this process has had the records for at least
    /// `retention.ms`. A wrong clock thus delays retention by at most two retention periods instead
    /// of filling the disk (guarantee `no-early-expiry`).
    pub(super) fn expired_by_uptime(
        &mut self,
        now: MonotonicMs,
        time: ClusterTime,
        log: &Log,
        high_watermark: Offset,
    ) -> Option<Offset> {
        let is_lagging = time.expiry_lag_ms() > CLOCK_TOLERANCE_MS;
        let Some(retention_ms) = log.config().retention_ms.filter(|_| is_lagging) else {
            self.held = None;
            return None;
        };
        let current = Held {
            since: now,
            below: high_watermark,
            generation: log.generation(),
        };
        let held = self.held.get_or_insert(current);
        if held.generation != current.generation {
            *held = current;
            return None;
        }
        (now.ms_since(held.since) > retention_ms)
            .then(|| std::mem::replace(held, current).below.min(current.below))
    }

    /// Returns when to expire idle producers next, or `None` if the log has no producers.
    pub(super) fn next_producer_check(&self, env: &Env, log: &Log) -> Option<MonotonicMs> {
        let interval_ms = producer_check_interval_ms(env, log);
        log.has_producers()
            .then(|| self.producers_checked_at.plus_ms(interval_ms))
    }

    /// Expires idle producers at `time` if a check is due. Returns whether the log has a producer
    /// snapshot to flush.
    pub(super) fn expire_producers(
        &mut self,
        env: &Env,
        now: MonotonicMs,
        time: ClusterTime,
        log: &mut Log,
    ) -> bool {
        if now.ms_since(self.producers_checked_at) < producer_check_interval_ms(env, log) {
            return false;
        }
        self.producers_checked_at = now;
        log.expire_producers(now, time.bounds)
    }
}

/// Applies the log's share of the broker-wide limits on producers and segments, and publishes its
/// current counts. Returns the number of evicted producers.
pub(super) fn enforce_limit(env: &Env, open: &mut OpenLog<'_>, limit: LogLimit) -> usize {
    let OpenLog { log, handle, .. } = open;
    let segments = log.segment_count();
    handle.segment_count.store(segments, Ordering::Relaxed);
    let is_over = limit.segments.is_some_and(|max| segments > max);
    log.hold_early_rolls(is_over);
    env.metrics.held_rolls.add_len(usize::from(is_over));
    let evicted = log.evict_producers(limit.producers.unwrap_or(usize::MAX));
    if evicted > 0 && env.metrics.evicted_producers.get() == 0 {
        warn!(topic = %handle.topic, evicted,
            "too many producers: evicting the least recently active, whose next batches will be refused");
    }
    env.metrics.evicted_producers.add_len(evicted);
    let count = log.producer_count();
    handle.producer_count.store(count, Ordering::Relaxed);
    evicted
}

fn producer_check_interval_ms(env: &Env, log: &Log) -> u64 {
    (log.config().producer_id_expiration_ms / 10)
        .min(env.config.server.storage.log_retention_check_interval_ms)
}
