//! The counters and gauges of share consumption on one broker.

/// Counters of share consumption since the broker started, in records.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareCounters {
    /// Records sent to consumers, including redeliveries.
    pub delivered: u64,
    /// Records sent with a delivery count above one.
    pub redelivered: u64,
    /// Applied acknowledgements, indexed by `AckType`: gap, accept, release, reject, renew.
    pub acknowledged: [u64; 5],
    pub dead_letters: u64,
}

/// The counters and gauges of a broker's share sessions and of the share partitions that it leads.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareMetrics {
    pub counters: ShareCounters,
    pub sessions: usize,
    pub session_partitions: usize,
    pub locked: i64,
    /// Number of offsets that wait to be copied to a dead-letter topic.
    pub dead_letters_pending: i64,
}
