//! A latency histogram in microseconds, with three significant digits.

use hdrhistogram::Histogram;

const DIGITS: u8 = 3;
/// Points of the percentile curve per additional nine, such as from 99 % to 99.9 %.
pub(crate) const POINTS_PER_NINE: u8 = 10;

#[derive(Clone, Debug)]
pub(crate) struct Latencies {
    micros: Histogram<u64>,
}

impl Latencies {
    pub(crate) fn new() -> Latencies {
        Latencies {
            micros: Histogram::new(DIGITS).expect("histograms have up to 5 digits"),
        }
    }

    pub(crate) fn add_ns(&mut self, latency_ns: u64, count: u64) {
        // Recording cannot fail, because the histogram resizes automatically.
        let _ = self.micros.record_n(latency_ns / 1000, count);
    }

    pub(crate) fn merge(&mut self, other: &Latencies) {
        self.micros += &other.micros;
    }

    pub(crate) fn count(&self) -> u64 {
        self.micros.len()
    }

    pub(crate) fn max_ms(&self) -> f64 {
        self.at_ms(100.0)
    }

    pub(crate) fn at_ms(&self, percentile: f64) -> f64 {
        self.micros.value_at_quantile(percentile / 100.0) as f64 / 1000.0
    }

    /// Returns `(percentile, latency in ms)` pairs on a logarithmic scale, up to the highest
    /// percentile that the sample count supports.
    pub(crate) fn curve(&self) -> Vec<(f64, f64)> {
        let tail = (0..).map(|point| 10_f64.powf(-f64::from(point) / f64::from(POINTS_PER_NINE)));
        let tail = tail.take_while(|tail| tail * self.count() as f64 >= 1.0);
        let points = tail.map(|tail| 100.0 * (1.0 - tail));
        points.map(|at| (at, self.at_ms(at))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uniform(from_us: u64, to_us: u64) -> Latencies {
        let mut latencies = Latencies::new();
        for micros in from_us..to_us {
            latencies.add_ns(micros * 1000 + 999, 1);
        }
        latencies
    }

    fn assert_near(actual: f64, expected: f64) {
        assert!(
            (actual - expected).abs() <= expected / 1000.0,
            "{actual} is not {expected}"
        );
    }

    #[test]
    fn latency_percentiles_are_accurate_to_three_digits() {
        let mut latencies = uniform(1, 50_001);
        latencies.merge(&uniform(50_001, 100_001));
        assert_eq!(latencies.count(), 100_000);
        for (percentile, ms) in [(50.0, 50.0), (90.0, 90.0), (99.0, 99.0), (99.9, 99.9)] {
            assert_near(latencies.at_ms(percentile), ms);
        }
        assert_near(latencies.max_ms(), 100.0);
    }

    #[test]
    fn a_latency_of_one_hour_is_not_clamped() {
        let mut latencies = uniform(1, 1000);
        latencies.add_ns(3_600_000_000_000, 1);
        assert_near(latencies.max_ms(), 3_600_000.0);
    }

    #[test]
    fn the_curve_ends_at_the_resolution_of_the_sample_count() {
        let curve = uniform(1, 1001).curve();
        assert_eq!(curve.len(), 31);
        let (last, ms) = curve[30];
        assert_near(last, 99.9);
        assert!((0.998..=1.0).contains(&ms), "{ms}");
        assert!(curve.is_sorted());
        assert!(Latencies::new().curve().is_empty());
    }
}
