//! Decides how often a partition needs timer ticks: always, once a second, or never (ADR 43).

use ottla_types::MonotonicMs;

use super::Partition;
use crate::log_limits::LogLimit;

/// How often a partition gets a timer tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// It had pending work after its last round, and gets every tick.
    Busy,
    /// It gets a tick once a second.
    Idle,
    /// It gets none until something wakes it.
    Asleep,
}

impl Partition {
    /// Returns whether the partition needs no tick until its next input.
    pub(crate) fn may_sleep(&self) -> bool {
        let is_settled = self.replica.leader().is_none_or(|leader| {
            leader.is_isr_caught_up()
                && (self.is_unwritten() || self.metadata.inherited.missed_markers.is_empty())
        });
        let has_floor = self.log.get().is_some_and(|log| log.has_recovery_floor());
        self.activity == Activity::Idle && is_settled && !has_floor
    }

    /// Returns whether `limit` would evict producers, or begin or end the hold on early rolls.
    pub(crate) fn is_changed_by(&self, limit: LogLimit) -> bool {
        self.log.get().is_some_and(|log| {
            let exceeds = |max: Option<usize>, count| max.is_some_and(|max| count > max);
            exceeds(limit.producers, log.producer_count())
                || exceeds(limit.segments, log.segment_count()) != log.holds_early_rolls()
        })
    }

    /// Returns whether the partition has no pending request, retry or unreplicated record.
    pub(super) fn has_no_work(&self, deadline: Option<MonotonicMs>) -> bool {
        let marks = self.replica.marks();
        let is_leader = self.replica.leader().is_some();
        let is_behind = is_leader && self.replica.high_watermark() < marks.log_end_offset;
        // Kafka's default for `flush.ms` is `i64::MAX`, which means never.
        let has_flush_timer = self.flush.unflushed_since.is_some()
            && self.settings.log.flush_ms < i64::MAX.unsigned_abs();
        let has_retries = self.follower.no_space || self.flush.failed || has_flush_timer;
        let has_requests = !self.produces.is_idle()
            || !self.leading.confirmations.is_idle()
            || !self.log_start.is_idle();
        deadline.is_none()
            && self.damage.report.is_none()
            && !(is_behind || has_retries || has_requests)
    }
}
