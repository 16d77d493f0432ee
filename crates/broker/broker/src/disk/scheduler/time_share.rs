//! Limits background work to a share of a disk's time while acknowledgements wait for that disk.
//!
//! Deferred flushes and compaction leave the time share once they are overdue, and a pause is short. So
//! the time share spreads out bursts without building up a backlog.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Background work may use `1 / PARTS` of the disk's time.
const PARTS: u64 = 4;
/// How long background work stays limited after a sync that acknowledgements waited for.
const ACTIVE_MICROS: u64 = 1_000_000;
/// The longest pause of background work. Without it, a step that ran into a disk stall would pause
/// the work for a multiple of that stall.
const PAUSE_MICROS_MAX: u64 = 100_000;

/// The disk time that background work has used. All times are in microseconds.
#[derive(Default)]
pub(super) struct TimeShare {
    limited_until: AtomicU64,
    spent_until: AtomicU64,
}

impl TimeShare {
    /// Records a sync that acknowledgements wait for, which limits background work for a while.
    pub(super) fn on_awaited_sync(&self, now: u64) {
        self.limited_until
            .store(now + ACTIVE_MICROS, Ordering::Relaxed);
    }

    /// Returns whether background work is limited, because acknowledgements recently waited for a
    /// sync.
    pub(super) fn is_limited(&self, now: u64) -> bool {
        now < self.limited_until.load(Ordering::Relaxed)
    }

    /// Charges a step that ran from `begun` to `now`.
    pub(super) fn charge(&self, begun: u64, now: u64) {
        if self.is_limited(now) {
            let cost = PARTS * now.saturating_sub(begun);
            let spend = |until: u64| (until.max(begun) + cost).min(now + PAUSE_MICROS_MAX);
            self.spent_until
                .update(Ordering::Relaxed, Ordering::Relaxed, spend);
        }
    }

    /// Returns how long the next step has to wait.
    pub(super) fn pause(&self, now: u64) -> Duration {
        Duration::from_micros(self.spent_until.load(Ordering::Relaxed).saturating_sub(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_background_work_gets_a_quarter_of_the_disk_while_producers_wait_for_syncs() {
        let time_share = TimeShare::default();
        let pause = |begun, now| {
            time_share.charge(begun, now);
            time_share.pause(now).as_micros()
        };
        assert_eq!(pause(0, 100), 0);
        time_share.on_awaited_sync(1_000);
        assert_eq!([pause(1_000, 1_100), pause(1_000, 1_100)], [300, 700]);
        assert_eq!(pause(2_000, 900_000), 100_000);
        assert_eq!(pause(2_000_000, 2_000_100), 0);
    }
}
