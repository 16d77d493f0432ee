//! Client traffic and topic sizes.

use std::ops::AddAssign;

pub const THROUGHPUT_INTERVAL_MS: i64 = 2_000;

/// Client traffic per second, without replication.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    pub records_in: f64,
    /// Bytes produced per second, as stored.
    pub bytes_in: f64,
    /// Bytes consumed per second, as stored.
    pub bytes_out: f64,
    /// The part of `bytes_out` that followers served. It is not measured for topics.
    pub follower_bytes_out: f64,
}

impl AddAssign for Rates {
    fn add_assign(&mut self, other: Rates) {
        self.records_in += other.records_in;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.follower_bytes_out += other.follower_bytes_out;
    }
}

/// The average traffic during one [`THROUGHPUT_INTERVAL_MS`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ThroughputSample {
    /// The end of the interval in Unix milliseconds.
    pub time_ms: i64,
    /// The traffic of one broker, or the sum over all.
    pub rates: Rates,
}

/// The size and recent traffic of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TopicStats {
    /// The high watermarks minus the log start offsets. With compaction or transaction markers this
    /// is more than the number of records.
    pub records: u64,
    /// The size of the leaders' logs, which is one copy of the data.
    pub size_bytes: u64,
    /// The average traffic during the last sampling interval.
    pub rates: Rates,
}

impl AddAssign for TopicStats {
    fn add_assign(&mut self, other: TopicStats) {
        self.records = self.records.saturating_add(other.records);
        self.size_bytes = self.size_bytes.saturating_add(other.size_bytes);
        self.rates += other.rates;
    }
}
