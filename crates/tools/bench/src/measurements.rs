//! Per-client benchmark measurements, which are merged at the end of a run.

use crate::{latencies::Latencies, pace::Schedule, run::Run};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Measurements {
    /// Latencies of the records scheduled in the measurement window.
    pub(crate) latencies: Latencies,
    /// Records completed in each interval of the measurement window.
    pub(crate) intervals: Vec<Amount>,
    pub(crate) failed: u64,
    /// Error message of the first failed record.
    pub(crate) failure: Option<String>,
    /// Number of records that were scheduled but not sent before the run ended.
    pub(crate) missed: u64,
    /// Number of transactions committed in the measurement window.
    pub(crate) commits: u64,
    /// Longest time that one producer went without a commit; `None` without transactions.
    pub(crate) longest_gap_ns: Option<u64>,
}

impl Measurements {
    pub(crate) fn new() -> Measurements {
        Measurements {
            latencies: Latencies::new(),
            intervals: Vec::new(),
            failed: 0,
            failure: None,
            missed: 0,
            commits: 0,
            longest_gap_ns: None,
        }
    }

    /// Adds records that were scheduled for `due_ns` and completed at `done_ns`.
    pub(crate) fn add(&mut self, run: &Run, due_ns: u64, done_ns: u64, amount: Amount) {
        if run.offset_in_window(due_ns).is_some() {
            let latency_ns = done_ns.saturating_sub(due_ns);
            self.latencies.add_ns(latency_ns, amount.records);
        }
        if let Some(since_ns) = run.offset_in_window(done_ns) {
            let interval = usize::try_from(since_ns / run.interval_ns()).unwrap_or(usize::MAX);
            if interval >= self.intervals.len() {
                self.intervals.resize(interval + 1, Amount::default());
            }
            self.intervals[interval] += amount;
        }
    }

    /// Adds a period without a commit, excluding any part of it in the warm-up.
    pub(crate) fn add_gap(&mut self, run: &Run, from_ns: u64, to_ns: u64) {
        let gap_ns = to_ns.saturating_sub(from_ns.max(run.window_start_ns()));
        self.longest_gap_ns = self.longest_gap_ns.max(Some(gap_ns));
    }

    pub(crate) fn add_failure(&mut self, count: u64, error: &impl ToString) {
        self.failed += count;
        self.failure.get_or_insert_with(|| error.to_string());
    }

    /// Adds the scheduled records from index `number` on that were never sent, as if they had
    /// completed at the end of the run. Omitting them would make an overloaded cluster look faster.
    pub(crate) fn add_missed(&mut self, run: &Run, schedule: Schedule, number: u64) {
        /// Limit on the histogram samples for unsent records; more would not change any percentile.
        const SAMPLES: u64 = 100_000;
        let end_ns = run.end_ns();
        let end = schedule.due_before(end_ns);
        let step = end.saturating_sub(number) / SAMPLES + 1;
        let mut next = number;
        while next < end {
            let count = step.min(end - next);
            let due_ns = schedule.due_ns(next);
            if run.offset_in_window(due_ns).is_some() {
                self.latencies.add_ns(end_ns - due_ns, count);
                self.missed += count;
            }
            next += count;
        }
    }

    pub(crate) fn merge(&mut self, other: Measurements) {
        self.latencies.merge(&other.latencies);
        let longer = self.intervals.len().max(other.intervals.len());
        self.intervals.resize(longer, Amount::default());
        for (own, others) in self.intervals.iter_mut().zip(other.intervals) {
            *own += others;
        }
        self.failed += other.failed;
        self.failure = self.failure.take().or(other.failure);
        self.missed += other.missed;
        self.commits += other.commits;
        self.longest_gap_ns = self.longest_gap_ns.max(other.longest_gap_ns);
    }
}

impl std::ops::AddAssign for Amount {
    fn add_assign(&mut self, other: Amount) {
        self.records += other.records;
        self.bytes += other.bytes;
    }
}

#[cfg(test)]
mod tests {
    use std::{num::NonZeroU64, time::Duration};

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn run() -> Run {
        Run::new(Duration::from_secs(1), Duration::from_secs(10), u64::MAX)
    }

    fn records(records: u64) -> Amount {
        Amount { records, bytes: 0 }
    }

    #[tokio::test]
    async fn a_late_response_counts_for_latency_but_not_throughput() {
        let run = run();
        let mut measured = Measurements::new();
        measured.add(&run, SECOND / 2, SECOND * 3 / 2, records(1)); // Scheduled during the warm-up.
        measured.add(&run, 2 * SECOND, 2 * SECOND, records(2));
        measured.add(&run, 10 * SECOND, 15 * SECOND, records(4)); // Completed after the run ended.
        assert_eq!(measured.latencies.count(), 6);
        assert!((measured.latencies.max_ms() / 5000.0 - 1.0).abs() < 0.001);
        let done: u64 = measured.intervals.iter().map(|amount| amount.records).sum();
        assert_eq!(done, 3);
        assert_eq!(measured.intervals[5], records(1));
    }

    #[tokio::test]
    async fn unsent_records_count_as_delayed_until_the_end() {
        let run = run();
        let mut measured = Measurements::new();
        let schedule = Schedule {
            rate: NonZeroU64::new(1_000_000).unwrap(),
            clients: 1,
            client: 0,
        };
        // Sending stops at second 6, so half of the scheduled records are never sent.
        for number in (1_000_000..6_000_000).step_by(1000) {
            let due_ns = schedule.due_ns(number);
            measured.add(&run, due_ns, due_ns + 1_000_000, records(1000));
        }
        measured.add_missed(&run, schedule, 6_000_000);
        assert_eq!(measured.missed, 5_000_000);
        assert_eq!(measured.latencies.count(), 10_000_000);
        let near = |percentile, ms: f64| {
            let found = measured.latencies.at_ms(percentile);
            assert!((found / ms - 1.0).abs() < 0.01, "{percentile}: {found}");
        };
        near(49.0, 1.0);
        near(75.0, 2500.0);
        near(99.0, 4900.0);
    }
}
