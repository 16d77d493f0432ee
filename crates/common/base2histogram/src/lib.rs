//! Replaces the crate `base2histogram` in openraft, through `[patch.crates-io]`.
//!
//! openraft always fills histograms, although only its feature `runtime-stats`, which is off, can
//! read them. The original crate builds 25 MiB of tables for the first one, which was over a third
//! of an idle node. These histograms have the methods that openraft calls, and discard the samples.
//!
//! Delete this crate once the original builds only the table that is used.

use std::{fmt, marker::PhantomData};

/// A stand-in for a histogram, which discards its samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl Histogram {
    pub fn new() -> Histogram {
        Histogram(PhantomData)
    }

    pub fn record(&mut self, _value: u64) {}

    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The percentiles that openraft expects of a histogram. No samples are kept to compute them from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not recorded")
    }
}

/// A stand-in for the text chart of a histogram. It holds no data.
#[derive(Default)]
pub struct AsciiChart;

impl AsciiChart {
    pub fn new() -> AsciiChart {
        AsciiChart
    }

    #[must_use]
    pub fn add(self, _name: &str, _histogram: Histogram) -> AsciiChart {
        self
    }

    pub fn detailed(&self) -> &'static str {
        "not recorded"
    }
}

#[cfg(test)]
mod tests {
    /// Cargo ignores a patch whose version does not satisfy openraft.
    #[test]
    fn the_original_crate_is_not_linked() {
        let packages = include_str!("../../../../Cargo.lock").split("[[package]]");
        let mut named = packages.filter(|package| package.contains("name = \"base2histogram\""));
        assert!(named.all(|package| !package.contains("source = ")));
    }
}
