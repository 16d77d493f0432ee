//! Counts, errors and latencies of the requests of one Kafka API.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use ottla_wire::Api;

/// Upper bounds of the request latency histogram buckets, excluding the final +Inf bucket.
pub const LATENCY_BUCKETS_SECONDS: [f64; 20] = [
    0.000_001, 0.000_01, 0.000_025, 0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005,
    0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// Non-cumulative counts per [`LATENCY_BUCKETS_SECONDS`] bound, followed by the +Inf bucket.
pub type LatencyBuckets = [u64; LATENCY_BUCKETS_SECONDS.len() + 1];

/// A part of a request's latency, named as in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Received, and waiting for request memory or for the earlier requests of its connection.
    RequestQueue,
    /// Decoding, validating, handling and encoding in the gateway.
    Local,
    /// Waiting for shards, disks, followers, coordinators, the controller or new records.
    Remote,
    /// Waiting for the earlier responses of its connection to be written.
    ResponseQueue,
    /// Writing the response to the socket.
    ResponseSend,
    /// The sum of the other stages.
    Total,
}

const STAGES: usize = Stage::Total as usize + 1;

/// The live counters of one Kafka API.
#[derive(Debug, Default)]
pub(crate) struct ApiMetrics {
    requests: AtomicU64,
    errors: AtomicU64,
    total_micros: AtomicU64,
    buckets: [[AtomicU64; LATENCY_BUCKETS_SECONDS.len() + 1]; STAGES],
}

/// A snapshot of one Kafka API's request metrics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ApiSnapshot {
    /// Kafka's name for the API, such as `Produce`.
    pub api: &'static str,
    pub requests: u64,
    /// Number of error codes returned. One response can contain several.
    pub errors: u64,
    /// The sum of the latencies of [`Stage::Total`], in seconds.
    pub total_seconds: f64,
    /// The latencies, indexed by [`Stage`].
    pub buckets: [LatencyBuckets; STAGES],
}

impl ApiMetrics {
    /// Counts a completed request and the errors in its response.
    pub(crate) fn record(&self, errors: usize) {
        self.requests.fetch_add(1, Relaxed);
        if errors > 0 {
            self.errors
                .fetch_add(u64::try_from(errors).unwrap_or(u64::MAX), Relaxed);
        }
    }

    pub(crate) fn record_time(&self, stage: Stage, elapsed: Duration) {
        if stage == Stage::Total {
            let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
            self.total_micros.fetch_add(micros, Relaxed);
        }
        let seconds = elapsed.as_secs_f64();
        let bucket = LATENCY_BUCKETS_SECONDS.partition_point(|bound| *bound < seconds);
        self.buckets[stage as usize][bucket].fetch_add(1, Relaxed);
    }

    pub(super) fn snapshot(&self, api: Api) -> ApiSnapshot {
        let stages = self.buckets.each_ref();
        ApiSnapshot {
            api: api.name(),
            requests: self.requests.load(Relaxed),
            errors: self.errors.load(Relaxed),
            total_seconds: Duration::from_micros(self.total_micros.load(Relaxed)).as_secs_f64(),
            buckets: stages.map(|stage| stage.each_ref().map(|bucket| bucket.load(Relaxed))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_recorded_in_the_matching_bucket() {
        let metrics = ApiMetrics::default();
        for (micros, errors) in [(100, 0), (3_000, 2), (60_000_000, 0)] {
            metrics.record(errors);
            metrics.record_time(Stage::Total, Duration::from_micros(micros));
        }
        let snapshot = metrics.snapshot(Api::Metadata);
        assert_eq!((snapshot.requests, snapshot.errors), (3, 2));
        let buckets = snapshot.buckets[Stage::Total as usize];
        assert_eq!([buckets[4], buckets[9], buckets[20]], [1, 1, 1]);
        assert!(snapshot.total_seconds > 60.0);
    }
}
