//! Decides when a disk gathers its appends into rounds (docs/internals/storage.md#a-saturated-volume).
//!
//! Rounds cost latency, and on a disk that seeks also throughput. So they begin only when appends
//! queue for the disk, and last only while it takes more than it did without them.
//!
//! Pure: the time and the disk's counter are inputs.

use tracing::info;

use ottla_types::MonotonicMs;

/// A sync has queued if it takes this long, and [`QUEUED_FACTOR`] times as long as the fastest.
const QUEUED_MICROS_MIN: u64 = 8_000;
const QUEUED_FACTOR: u64 = 4;
/// A rate is measured over at least this long, and the time of [`PERIOD_SYNCS_MIN`] syncs. Rounds get
/// twice as long.
const PERIOD_MS_MIN: u64 = 1_000;
const PERIOD_SYNCS_MIN: u64 = 6;
/// The bounds of the pause after rounds that did not pay, unless the ones before had.
const PAUSE_MS_MIN: u64 = 4_000;
const PAUSE_MS_MAX: u64 = 64_000;
/// How long a round waits at most for more appends.
const GATHER_MS_MAX: u64 = 150;
/// A disk that has no sync for this long is not saturated.
const IDLE_MS: u64 = 500;

/// One sync of the journal, or one round.
#[derive(Clone, Copy)]
pub(super) struct Ended {
    pub(super) micros: u64,
    pub(super) bytes: u64,
    /// Whether it was large enough to have had a backlog that could be synced in place.
    pub(super) is_large: bool,
}

#[derive(Default)]
pub(super) struct Rounds {
    /// While there are rounds, the disk's rate before the first, in bytes per second.
    rate_before: Option<u64>,
    period: Period,
    /// The largest sync of the previous period.
    largest_before: Largest,
    last_ended: MonotonicMs,
    fastest_micros: Option<u64>,
    /// The pause after the last rounds that did not pay, and its end.
    pause_ms: u64,
    paused_until: MonotonicMs,
}

/// The time since the mode was last chosen.
#[derive(Default)]
struct Period {
    since: MonotonicMs,
    progress_before: u64,
    bytes: u64,
    /// The bytes of the large syncs that have queued.
    queued_bytes: u64,
    largest: Largest,
}

/// The largest of some syncs. Its size is about what the producers have in flight.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Largest {
    bytes: u64,
    micros: u64,
}

impl Rounds {
    pub(super) fn are_on(&self) -> bool {
        self.rate_before.is_some()
    }

    /// Returns the time from which a round of `bytes` may begin, or `None` if there are no rounds.
    pub(super) fn next_begin(&self, bytes: u64) -> Option<MonotonicMs> {
        self.rate_before?;
        // The producers whom the last round has acknowledged need time to send again.
        let largest = self.largest_before.max(self.period.largest);
        let gather_ms = match bytes >= largest.bytes {
            true => 0,
            false => (largest.micros * 3 / 4 / 1_000).min(GATHER_MS_MAX),
        };
        Some(self.last_ended.plus_ms(gather_ms))
    }

    /// `progress` returns the bytes of records that the disk has taken so far.
    pub(super) fn on_ended(
        &mut self,
        now: MonotonicMs,
        sync: Ended,
        progress: impl FnOnce() -> u64,
    ) {
        let was_idle = now.ms_since(self.last_ended) >= sync.micros / 1_000 + IDLE_MS;
        self.last_ended = now;
        let fastest = self.fastest_micros.unwrap_or(u64::MAX).min(sync.micros);
        self.fastest_micros = Some(fastest);
        self.period.bytes += sync.bytes;
        if sync.is_large && sync.micros >= QUEUED_MICROS_MIN.max(QUEUED_FACTOR * fastest) {
            self.period.queued_bytes += sync.bytes;
        }
        let Ended { bytes, micros, .. } = sync;
        self.period.largest = self.period.largest.max(Largest { bytes, micros });
        let elapsed_ms = now.ms_since(self.period.since);
        let period_ms = PERIOD_MS_MIN.max(PERIOD_SYNCS_MIN * self.period.largest.micros / 1_000);
        let period_ms = if self.are_on() {
            2 * period_ms
        } else {
            period_ms
        };
        if elapsed_ms < period_ms && !was_idle {
            return;
        }
        let progress = progress();
        if was_idle {
            self.stop();
        } else {
            let taken = progress.saturating_sub(self.period.progress_before);
            self.choose(now, taken * 1_000 / elapsed_ms);
        }
        self.largest_before = self.period.largest;
        self.period = Period {
            since: now,
            progress_before: progress,
            ..Period::default()
        };
    }

    /// Chooses the mode after a period in which the disk has taken `rate` bytes per second.
    fn choose(&mut self, now: MonotonicMs, rate: u64) {
        let is_saturated = self.period.queued_bytes > self.period.bytes / 4 * 3;
        match self.rate_before {
            None if is_saturated && now >= self.paused_until => {
                info!("a volume is saturated: syncing in rounds");
                self.rate_before = Some(rate);
            }
            None => {}
            Some(before) if rate > before => self.pause_ms = 0,
            Some(_) => {
                self.stop();
                self.paused_until = now.plus_ms(self.pause_ms);
                self.pause_ms = (2 * self.pause_ms).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            }
        }
    }

    fn stop(&mut self) {
        if self.rate_before.take().is_some() {
            info!("no longer syncing in rounds");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Rig {
        rounds: Rounds,
        now: MonotonicMs,
        total_bytes: u64,
    }

    impl Rig {
        fn new(fastest_ms: u64) -> Rig {
            let mut rig = Rig {
                rounds: Rounds::default(),
                now: MonotonicMs(0),
                total_bytes: 0,
            };
            rig.sync(fastest_ms, 1);
            rig
        }

        fn sync(&mut self, ms: u64, kib: u64) {
            self.now = self.now.plus_ms(ms);
            self.total_bytes += kib << 10;
            let ended = Ended {
                micros: ms * 1_000,
                bytes: kib << 10,
                is_large: kib >= 40,
            };
            self.rounds.on_ended(self.now, ended, || self.total_bytes);
        }

        /// Runs syncs of `ms` each, of `kib[0]` without rounds and `kib[1]` with them. Returns the
        /// percentage of those that were rounds.
        fn run(&mut self, seconds: u64, ms: u64, kib: [u64; 2]) -> u64 {
            let count = seconds * 1_000 / ms;
            let mut rounds = 0;
            for _ in 0..count {
                let is_round = self.rounds.are_on();
                rounds += u64::from(is_round);
                self.sync(ms, kib[usize::from(is_round)]);
            }
            rounds * 100 / count
        }
    }

    #[test]
    fn a_disk_that_keeps_up_has_no_rounds() {
        assert_eq!(Rig::new(1).run(60, 5, [2_000; 2]), 0);
    }

    #[test]
    fn a_disk_that_is_always_slow_has_no_rounds() {
        assert_eq!(Rig::new(15).run(60, 20, [500; 2]), 0);
    }

    #[test]
    fn small_syncs_that_queue_behind_other_work_begin_no_rounds() {
        assert_eq!(Rig::new(1).run(60, 50, [4; 2]), 0);
    }

    #[test]
    fn rounds_last_while_they_pay_and_end_with_the_load() {
        let mut rig = Rig::new(1);
        assert!(rig.run(60, 50, [500, 800]) >= 98);
        rig.run(5, 1, [4; 2]);
        assert_eq!(rig.run(60, 1, [4; 2]), 0);
    }

    #[test]
    fn a_round_begins_as_soon_as_all_that_is_in_flight_has_arrived() {
        let mut rig = Rig::new(1);
        rig.run(10, 40, [500, 800]);
        let next_begin = |kib: u64| rig.rounds.next_begin(kib << 10);
        assert_eq!(next_begin(800), Some(rig.now));
        assert_eq!(next_begin(700), Some(rig.now.plus_ms(30)));
    }

    #[test]
    fn a_pause_of_the_load_ends_the_rounds() {
        let mut rig = Rig::new(1);
        rig.run(10, 40, [500, 800]);
        assert!(rig.rounds.are_on());
        rig.now = rig.now.plus_ms(IDLE_MS);
        rig.sync(40, 800);
        assert!(!rig.rounds.are_on());
    }

    #[test]
    fn rounds_that_do_not_pay_are_tried_ever_more_rarely() {
        let mut rig = Rig::new(1);
        assert!(rig.run(120, 50, [500, 300]) > 0);
        assert!((1..=4).contains(&rig.run(600, 50, [500, 300])));
    }
}
