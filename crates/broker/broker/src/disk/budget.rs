//! The share of a disk's time that background work may take while acknowledgements wait for that disk.
//!
//! Syncs after a roll, deletions and compaction all draw on it (ADR 61). Each stops doing so once it is
//! overdue, so the budget spreads bursts and builds up no backlog. The directories of large topics draw on it too.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::clock::Clock;

/// Background work gets one part in this many.
const PARTS: u64 = 4;
/// For how long after a commit more of them are expected.
const ACTIVE_MICROS: u64 = 1_000_000;
/// The longest pause, so that one stall of the disk does not cause a longer one.
const PAUSE_MICROS_MAX: u64 = 100_000;

/// Times are those of [`Clock::micros`].
#[derive(Default)]
pub(crate) struct Budget {
    limited_until: AtomicU64,
    spent_until: AtomicU64,
}

impl Budget {
    pub(crate) fn on_commit(&self, now: u64) {
        self.limited_until
            .store(now + ACTIVE_MICROS, Ordering::Relaxed);
    }

    /// Returns whether more commits are expected.
    pub(crate) fn is_limited(&self, now: u64) -> bool {
        now < self.limited_until.load(Ordering::Relaxed)
    }

    /// Charges a step that ran from `begun` to `now`, and returns the pause before the next one.
    pub(crate) fn charge(&self, begun: u64, now: u64) -> Duration {
        if !self.is_limited(now) {
            return Duration::ZERO;
        }
        let spend =
            |until: u64| (until.max(begun) + PARTS * (now - begun)).min(now + PAUSE_MICROS_MAX);
        let (Ok(before) | Err(before)) =
            self.spent_until
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |until| {
                    Some(spend(until))
                });
        Duration::from_micros(spend(before) - now)
    }

    /// Charges a step that began at `begun`, and parks this thread for the pause. In the simulator a step
    /// takes no time, and so has no pause.
    pub(crate) fn pause_after(&self, clock: &Clock, begun: u64) {
        let now = clock.micros();
        if now > begun {
            std::thread::park_timeout(self.charge(begun, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_background_work_together_gets_a_quarter_beside_commits() {
        let budget = Budget::default();
        let pause = |begun, now| budget.charge(begun, now).as_micros();
        assert_eq!(pause(0, 100), 0);
        budget.on_commit(1_000);
        assert_eq!([pause(1_000, 1_100), pause(1_000, 1_100)], [300, 700]);
        assert_eq!(pause(2_000, 900_000), 100_000);
        assert_eq!(pause(2_000_000, 2_000_100), 0);
    }
}
