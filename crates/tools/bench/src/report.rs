//! The results of a benchmark run.

use serde::Serialize;

use crate::{measurements::Measurements, run::Run};

/// Results for the measurement window, which excludes the warm-up. One MB is 1,000,000 bytes of
/// record values.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Length of the measurement window in seconds.
    pub seconds: f64,
    /// Records acknowledged or consumed in the measurement window.
    pub records: u64,
    pub records_per_s: f64,
    pub mb_per_s: f64,
    pub p50_ms: f64,
    /// 90th percentile latency.
    pub p90_ms: f64,
    /// 99th percentile latency.
    pub p99_ms: f64,
    /// 99.9th percentile latency.
    pub p99_9_ms: f64,
    pub max_ms: f64,
    /// Records that could not be produced or consumed, including during the warm-up.
    pub failed: u64,
    /// Error message of the first failed record.
    pub failure: Option<String>,
    /// Records that were scheduled but never sent, because the target rate was too high.
    pub missed: u64,
    #[serde(flatten)]
    pub transactions: Option<TransactionReport>,
    pub percentiles: Vec<Percentile>,
    pub timeline: Vec<ThroughputSample>,
}

/// How many transactions the producers committed, and how steadily.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct TransactionReport {
    pub commits: u64,
    pub commits_per_s: f64,
    /// Longest time that any one producer went without a commit.
    pub longest_gap_ms: f64,
}

/// One point of the latency distribution.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Percentile {
    /// Percentile, from 0 to 100.
    pub percentile: f64,
    /// Latency in milliseconds.
    pub ms: f64,
}

/// The throughput during one interval of the measurement.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ThroughputSample {
    /// End of the interval, in seconds since measurement began.
    pub seconds: f64,
    pub records_per_s: f64,
    pub mb_per_s: f64,
}

impl Report {
    pub(crate) fn new(run: &Run, measured: Measurements) -> Report {
        let seconds = seconds(run.window_ns());
        let records: u64 = measured.intervals.iter().map(|amount| amount.records).sum();
        let bytes: u64 = measured.intervals.iter().map(|amount| amount.bytes).sum();
        let latencies = &measured.latencies;
        let curve = latencies.curve().into_iter();
        Report {
            seconds,
            records,
            records_per_s: records as f64 / seconds,
            mb_per_s: bytes as f64 / 1e6 / seconds,
            p50_ms: latencies.at_ms(50.0),
            p90_ms: latencies.at_ms(90.0),
            p99_ms: latencies.at_ms(99.0),
            p99_9_ms: latencies.at_ms(99.9),
            max_ms: latencies.max_ms(),
            percentiles: curve
                .map(|(percentile, ms)| Percentile { percentile, ms })
                .collect(),
            timeline: timeline(run, &measured),
            failed: measured.failed,
            failure: measured.failure,
            missed: measured.missed,
            transactions: measured.longest_gap_ns.map(|gap_ns| TransactionReport {
                commits: measured.commits,
                commits_per_s: measured.commits as f64 / seconds,
                longest_gap_ms: gap_ns as f64 / 1e6,
            }),
        }
    }
}

/// Returns the throughput of every complete interval, including those without records.
fn timeline(run: &Run, measured: &Measurements) -> Vec<ThroughputSample> {
    let interval_s = seconds(run.interval_ns());
    let complete_intervals = run.window_ns() / run.interval_ns();
    let amounts = measured.intervals.iter().copied();
    let amounts = amounts.chain(std::iter::repeat_with(Default::default));
    (1..=complete_intervals)
        .zip(amounts)
        .map(|(number, amount)| ThroughputSample {
            seconds: number as f64 * interval_s,
            records_per_s: amount.records as f64 / interval_s,
            mb_per_s: amount.bytes as f64 / 1e6 / interval_s,
        })
        .collect()
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::measurements::Amount;

    #[tokio::test]
    async fn the_timeline_includes_intervals_without_records() {
        let run = Run::new(Duration::ZERO, Duration::from_secs(1), u64::MAX);
        let mut measured = Measurements::new();
        let amount = Amount {
            records: 10,
            bytes: 5_000_000,
        };
        measured.add(&run, 0, 250_000_000, amount);
        let report = Report::new(&run, measured);
        let rates: Vec<f64> = report.timeline.iter().map(|m| m.records_per_s).collect();
        assert_eq!(rates, [0.0, 0.0, 100.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0]);
        assert_eq!((report.records, report.mb_per_s), (10, 5.0));
    }
}
