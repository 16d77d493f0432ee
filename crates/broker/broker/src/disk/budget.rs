//! Limits background work to a share of a disk's time while acknowledgements wait for that disk.
//!
//! The budget applies to syncs of rolled segments, deletions, compaction (ADR 61) and the
//! directories of large topics. Syncs, deletions and compaction ignore it once they are overdue, so
//! it spreads out bursts without building up a backlog.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::runtime::clock::Clock;

/// Background work may use `1 / PARTS` of the disk's time.
const PARTS: u64 = 4;
/// How long background work stays limited after a sync that acknowledgements waited for.
const ACTIVE_MICROS: u64 = 1_000_000;
/// The longest pause of background work. Without it, a step that ran into a disk stall would pause
/// the work for a multiple of that stall.
const PAUSE_MICROS_MAX: u64 = 100_000;

/// The disk time that background work has used. All times are in microseconds of [`Clock::micros`].
#[derive(Default)]
pub(crate) struct Budget {
    limited_until: AtomicU64,
    spent_until: AtomicU64,
}

impl Budget {
    /// Records a sync that acknowledgements wait for, which limits background work for a while.
    pub(crate) fn on_awaited_sync(&self, now: u64) {
        self.limited_until
            .store(now + ACTIVE_MICROS, Ordering::Relaxed);
    }

    /// Returns whether background work is limited, because acknowledgements recently waited for a
    /// sync.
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

    /// Charges a step that began at `begun`, and parks this thread for the pause. In the simulator
    /// a step takes no time, and so has no pause.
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
    fn all_background_work_gets_a_quarter_of_the_disk_while_producers_wait_for_syncs() {
        let budget = Budget::default();
        let pause = |begun, now| budget.charge(begun, now).as_micros();
        assert_eq!(pause(0, 100), 0);
        budget.on_awaited_sync(1_000);
        assert_eq!([pause(1_000, 1_100), pause(1_000, 1_100)], [300, 700]);
        assert_eq!(pause(2_000, 900_000), 100_000);
        assert_eq!(pause(2_000_000, 2_000_100), 0);
    }
}
