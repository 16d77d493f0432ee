//! The latency of one repeated probe, as a broker measures and reports it.

use std::collections::{BTreeMap, VecDeque};

use uuid::Uuid;

use ottla_types::{BrokerId, MonotonicMs};

use super::load::{DiskLoad, NodeLoad};

/// A disk or link counts as slow only if this many consecutive time slots (a run) were slow.
const RUN_SLOTS: usize = 7;
/// The number of time slots that a gauge keeps, as the baseline against which other brokers are
/// compared.
const HISTORY_SLOTS: usize = 2 * RUN_SLOTS;
/// The maximum number of time slots that one long probe fills. It is below [`RUN_SLOTS`], so that a
/// single slow probe causes no demotion.
const PROBE_SLOTS_MAX: u64 = 4;

/// What a broker reports in each heartbeat about its own progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probes {
    /// The time to write and sync a page, for each log directory that has not failed.
    pub disks: Vec<DiskReading>,
    /// The time until all shards have handled a message.
    pub shards: Reading,
    /// The round trip on the replication path to each other broker in service.
    pub links: BTreeMap<BrokerId, Reading>,
    pub load: NodeLoad,
}

/// The latency of one log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskReading {
    pub directory_id: Uuid,
    pub path: String,
    pub reading: Reading,
    pub load: DiskLoad,
}

/// The state of a [`Gauge`] at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// `None` until the first probe has completed.
    pub recent: Option<Recent>,
    /// For how long the present probe has gone unanswered; zero between two probes.
    pub waiting_ms: u64,
}

/// Statistics of the last completed probes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recent {
    /// The latency that seven consecutive time slots all reached: the minimum of the last seven, or
    /// of the seven before the newest if that is higher. Zero while there are fewer than seven.
    pub least_ms: u64,
    /// The median latency of the last seven time slots.
    pub median_ms: u64,
    /// The second highest latency of the last fourteen time slots; the highest while there are
    /// fewer than seven.
    pub high_ms: u64,
}

impl Reading {
    /// Returns the time that a probe takes at present: the median, or the wait if that is longer.
    pub fn typical_ms(self) -> u64 {
        self.waiting_ms
            .max(self.recent.map_or(0, |recent| recent.median_ms))
    }
}

/// Records the durations of a probe that is repeated, one at a time.
///
/// Time is divided into slots, and each keeps its slowest probe. With several probes in a slot, a
/// process that stops for a part of every slot looks as slow as its stops are long.
#[derive(Clone, Debug)]
pub struct Gauge {
    slot_ms: u64,
    /// The slowest probe of each time slot in milliseconds, newest first. A slot in which no probe
    /// ran is left out.
    slots: VecDeque<u64>,
    /// The number of the newest slot, counted from the clock's origin.
    newest: Option<u64>,
    began: Option<MonotonicMs>,
    /// The statistics of `slots`, which are read more often than they change.
    recent: Option<Recent>,
}

impl Gauge {
    /// Creates a gauge without measurements. `slot_ms` is at least the interval between probes.
    pub fn new(slot_ms: u64) -> Gauge {
        Gauge {
            slot_ms: slot_ms.max(1),
            slots: VecDeque::new(),
            newest: None,
            began: None,
            recent: None,
        }
    }

    /// Records that a probe begins. A retry keeps the time of the first attempt.
    pub fn begin(&mut self, now: MonotonicMs) {
        self.began.get_or_insert(now);
    }

    /// Records that the present probe has succeeded.
    pub fn end(&mut self, now: MonotonicMs) {
        let Some(began) = self.began.take() else {
            return;
        };
        let took_ms = now.ms_since(began);
        let number = now.0 / self.slot_ms;
        let began_in = began.0 / self.slot_ms;
        let previous = self.newest.replace(number);
        // Count the probe also in the time slot in which it began. Otherwise regular pauses that
        // end near slot boundaries would leave some slots looking fast.
        if previous == Some(began_in) && took_ms > self.slots[0] {
            self.slots[0] = took_ms;
            self.recent = self.summarize();
        }
        if previous == Some(number) {
            return;
        }
        let passed = number.saturating_sub(previous.unwrap_or(began_in));
        // A slow probe also fills the time slots that it spanned, in which no other probe could
        // complete.
        let covered = passed.min(1 + 2 * took_ms / self.slot_ms);
        for _ in 0..covered.clamp(1, PROBE_SLOTS_MAX) {
            self.slots.push_front(took_ms);
        }
        self.slots.truncate(HISTORY_SLOTS);
        self.recent = self.summarize();
    }

    /// Ends the present probe without a measurement.
    pub fn cancel(&mut self) {
        self.began = None;
    }

    /// Returns whether a probe has begun and not ended.
    pub fn is_waiting(&self) -> bool {
        self.began.is_some()
    }

    pub fn read(&self, now: MonotonicMs) -> Reading {
        Reading {
            recent: self.recent,
            waiting_ms: self.began.map_or(0, |began| now.ms_since(began)),
        }
    }

    fn summarize(&self) -> Option<Recent> {
        let mut all = Vec::from_iter(self.slots.iter().copied());
        let mut run = all[..all.len().min(RUN_SLOTS)].to_vec();
        // The newest time slot is incomplete and may still get a slow probe, so also consider the
        // seven slots before it.
        let runs = all.windows(RUN_SLOTS).take(2);
        let least_ms = runs.filter_map(|run| run.iter().min().copied()).max();
        all.sort_unstable();
        run.sort_unstable();
        let median_ms = *run.get(run.len() / 2)?;
        let is_full = run.len() == RUN_SLOTS;
        Some(Recent {
            least_ms: least_ms.unwrap_or(0),
            median_ms,
            high_ms: all[all.len() - 1 - usize::from(is_full)],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs probes of these durations, each beginning 200 ms after the one before has ended.
    fn after(durations: impl IntoIterator<Item = u64>) -> Recent {
        let mut gauge = Gauge::new(1_000);
        let mut now = MonotonicMs(5_000);
        for took_ms in durations {
            gauge.begin(now);
            gauge.end(now.plus_ms(took_ms));
            now = now.plus_ms(took_ms + 200);
        }
        gauge.read(now).recent.unwrap()
    }

    #[test]
    fn a_pause_in_every_second_makes_all_slots_slow() {
        let second = [200, 0, 0, 0];
        assert_eq!(after(second.repeat(6)).least_ms, 0);
        assert_eq!(after(second.repeat(7)).least_ms, 200);
    }

    #[test]
    fn pauses_that_end_near_slot_boundaries_make_all_slots_slow() {
        let mut gauge = Gauge::new(1_000);
        for second in 1..=8 {
            let resumed_ms = second * 1_000 + if second % 2 == 0 { 1_010 } else { 990 };
            for (began_ms, ended_ms) in [
                (resumed_ms - 600, resumed_ms - 599),
                (resumed_ms - 200, resumed_ms),
            ] {
                gauge.begin(MonotonicMs(began_ms));
                gauge.end(MonotonicMs(ended_ms));
            }
        }
        assert_eq!(gauge.recent.unwrap().least_ms, 200);
    }

    #[test]
    fn a_regular_pause_keeps_the_reading_slow_wherever_it_falls_in_the_slot() {
        for phase_ms in (0..1_000).step_by(50) {
            let mut gauge = Gauge::new(1_000);
            let mut now = MonotonicMs(0);
            while now.0 < 12_000 {
                gauge.begin(now);
                now = now.plus_ms(300_u64.saturating_sub((now.0 + phase_ms) % 1_000));
                gauge.end(now);
                let least_ms = gauge.recent.unwrap().least_ms;
                assert!(now.0 < 8_000 || least_ms >= 150, "{phase_ms}, {now:?}");
                now = now.plus_ms(150);
            }
        }
    }

    #[test]
    fn one_long_probe_does_not_make_the_reading_slow_but_two_do() {
        let well = [1; 50];
        assert_eq!(after([&well[..], &[60_000]].concat()).least_ms, 1);
        assert_eq!(after([&well[..], &[4_000, 4_000]].concat()).least_ms, 4_000);
    }

    #[test]
    fn slow_probes_of_any_duration_make_the_reading_slow_in_about_seven_slots() {
        for took_ms in [500_u64, 950, 1_400, 1_900, 2_900] {
            let slow = vec![took_ms; usize::try_from(7_000_u64.div_ceil(took_ms + 200)).unwrap()];
            let recent = after([&[1; 50][..], &slow].concat());
            assert_eq!(recent.least_ms, took_ms);
        }
    }

    #[test]
    fn the_high_latency_ignores_one_slow_probe_but_not_two() {
        let well = [1; 20];
        assert_eq!(after([&well[..], &[90], &well].concat()).high_ms, 1);
        assert_eq!(after([&well[..], &[90], &well, &[80]].concat()).high_ms, 80);
    }

    #[test]
    fn the_wait_of_a_retried_probe_counts_from_the_first_attempt() {
        let mut gauge = Gauge::new(1_000);
        gauge.begin(MonotonicMs(1_000));
        gauge.begin(MonotonicMs(2_000));
        let recent = None;
        let waiting_ms = 2_000;
        assert_eq!(
            gauge.read(MonotonicMs(3_000)),
            Reading { recent, waiting_ms }
        );
    }
}
