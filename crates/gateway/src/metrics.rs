//! Gateway metrics: request counts, errors and latency per API, and connection counters.
//!
//! The values are plain atomics. The server's exporter assigns the metric names and labels.

mod logins;

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use ottla_access::QuotaKind;
use ottla_wire::Api;

pub use logins::LoginCounts;
use logins::LoginMetrics;

/// Upper bounds of the request latency histogram buckets, excluding the final +Inf bucket.
pub const LATENCY_BUCKETS_SECONDS: [f64; 16] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// A response whose error codes can be counted for the request metrics.
pub(crate) trait CountErrors {
    /// Returns the number of non-zero error codes at all levels of the response.
    fn count_errors(&self) -> usize;
}

/// Request, error and latency counters of one Kafka API.
#[derive(Debug, Default)]
pub(crate) struct ApiMetrics {
    requests: AtomicU64,
    errors: AtomicU64,
    total_micros: AtomicU64,
    buckets: [AtomicU64; LATENCY_BUCKETS_SECONDS.len() + 1],
}

impl ApiMetrics {
    /// Records a completed request with its latency and the number of errors in its response.
    pub(crate) fn record(&self, elapsed: Duration, errors: usize) {
        self.requests.fetch_add(1, Relaxed);
        if errors > 0 {
            self.errors
                .fetch_add(u64::try_from(errors).unwrap_or(u64::MAX), Relaxed);
        }
        let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        self.total_micros.fetch_add(micros, Relaxed);
        let seconds = elapsed.as_secs_f64();
        let bucket = LATENCY_BUCKETS_SECONDS.partition_point(|bound| *bound < seconds);
        if let Some(bucket) = self.buckets.get(bucket) {
            bucket.fetch_add(1, Relaxed);
        }
    }
}

/// The gateway's live request and connection counters.
#[derive(Debug)]
pub struct GatewayMetrics {
    apis: Vec<(Api, ApiMetrics)>,
    /// Number of listeners that are not accepting connections yet.
    listeners_pending: AtomicUsize,
    connections: BTreeMap<String, AtomicI64>,
    pub(crate) logins: LoginMetrics,
    pub(crate) connections_opened: AtomicU64,
    pub(crate) connections_refused: AtomicU64,
    pub(crate) requests_refused: AtomicU64,
    pub(crate) idle_closed: AtomicU64,
    pub(crate) denials: AtomicU64,
    /// The number of throttles and their total microseconds, by kind of quota.
    throttles: [(AtomicU64, AtomicU64); QuotaKind::ALL.len()],
    pub(crate) bytes_read: AtomicU64,
    pub(crate) bytes_written: AtomicU64,
}

impl GatewayMetrics {
    /// Creates zeroed metrics for the named listeners and the served APIs.
    pub(crate) fn new(
        listeners: Vec<String>,
        apis: impl IntoIterator<Item = Api>,
    ) -> GatewayMetrics {
        GatewayMetrics {
            apis: apis
                .into_iter()
                .map(|api| (api, ApiMetrics::default()))
                .collect(),
            listeners_pending: AtomicUsize::new(listeners.len()),
            connections: listeners
                .into_iter()
                .map(|name| (name, AtomicI64::new(0)))
                .collect(),
            logins: LoginMetrics::default(),
            connections_opened: AtomicU64::new(0),
            connections_refused: AtomicU64::new(0),
            requests_refused: AtomicU64::new(0),
            idle_closed: AtomicU64::new(0),
            denials: AtomicU64::new(0),
            throttles: Default::default(),
            bytes_read: AtomicU64::new(0),
            bytes_written: AtomicU64::new(0),
        }
    }

    pub(crate) fn listener_opened(&self) {
        self.listeners_pending.fetch_sub(1, Relaxed);
    }

    /// Returns whether all listeners are accepting connections.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.listeners_pending.load(Relaxed) == 0
    }
}

/// A snapshot of one Kafka API's request metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiSnapshot {
    /// Kafka's name for the API, such as `Produce`.
    pub api: &'static str,
    /// Number of completed requests.
    pub requests: u64,
    /// Number of error codes returned. One response can contain several.
    pub errors: u64,
    /// Total latency in seconds, from receiving each request until its response was ready.
    pub total_seconds: f64,
    /// Non-cumulative request counts per [`LATENCY_BUCKETS_SECONDS`] bound, followed by the +Inf
    /// bucket.
    pub buckets: Vec<u64>,
}

/// A snapshot of the throttling that one kind of quota has caused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThrottleSnapshot {
    /// The quota's config key, such as `producer_byte_rate`.
    pub quota: &'static str,
    /// Number of throttled requests or connections.
    pub count: u64,
    /// Sum of the throttle times in milliseconds.
    pub total_ms: u64,
}

/// A snapshot of all gateway metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct GatewaySnapshot {
    /// Metrics of each served API, sorted by API key.
    pub apis: Vec<ApiSnapshot>,
    /// Number of currently open client connections, by listener name.
    pub connections: Vec<(String, i64)>,
    /// Numbers of TLS and SASL logins.
    pub logins: LoginCounts,
    /// Number of connections accepted since startup.
    pub connections_opened: u64,
    /// Number of connections rejected by a connection limit.
    pub connections_refused: u64,
    /// Number of malformed or unsupported requests that closed their connection.
    pub requests_refused: u64,
    /// Connections closed for being idle or stalled.
    pub idle_closed: u64,
    /// Operations that the authorizer denied.
    pub denials: u64,
    /// Throttling by kind of quota.
    pub throttles: Vec<ThrottleSnapshot>,
    /// Bytes read from clients.
    pub bytes_read: u64,
    /// Bytes written to clients.
    pub bytes_written: u64,
}

impl GatewayMetrics {
    pub(crate) fn api(&self, api: Api) -> Option<&ApiMetrics> {
        let (_, metrics) = self.apis.iter().find(|(served, _)| *served == api)?;
        Some(metrics)
    }

    pub(crate) fn connection_opened(&self, listener: &str) {
        self.connections_opened.fetch_add(1, Relaxed);
        if let Some(open) = self.connections.get(listener) {
            open.fetch_add(1, Relaxed);
        }
    }

    pub(crate) fn record_throttle(&self, kind: QuotaKind, delay: Duration) {
        let (count, micros) = &self.throttles[kind as usize];
        count.fetch_add(1, Relaxed);
        micros.fetch_add(
            u64::try_from(delay.as_micros()).unwrap_or(u64::MAX),
            Relaxed,
        );
    }

    pub(crate) fn connection_closed(&self, listener: &str) {
        if let Some(open) = self.connections.get(listener) {
            open.fetch_sub(1, Relaxed);
        }
    }

    /// Returns the current values of all gateway metrics.
    #[must_use]
    pub fn snapshot(&self) -> GatewaySnapshot {
        let api = |(api, metrics): &(Api, ApiMetrics)| ApiSnapshot {
            api: api.name(),
            requests: metrics.requests.load(Relaxed),
            errors: metrics.errors.load(Relaxed),
            total_seconds: Duration::from_micros(metrics.total_micros.load(Relaxed)).as_secs_f64(),
            buckets: metrics
                .buckets
                .iter()
                .map(|bucket| bucket.load(Relaxed))
                .collect(),
        };
        let throttle = |kind: QuotaKind| {
            let (count, micros) = &self.throttles[kind as usize];
            ThrottleSnapshot {
                quota: kind.name(),
                count: count.load(Relaxed),
                total_ms: micros.load(Relaxed) / 1000,
            }
        };
        GatewaySnapshot {
            apis: self.apis.iter().map(api).collect(),
            connections: self
                .connections
                .iter()
                .map(|(name, open)| (name.clone(), open.load(Relaxed)))
                .collect(),
            logins: self.logins.snapshot(),
            connections_opened: self.connections_opened.load(Relaxed),
            connections_refused: self.connections_refused.load(Relaxed),
            requests_refused: self.requests_refused.load(Relaxed),
            idle_closed: self.idle_closed.load(Relaxed),
            denials: self.denials.load(Relaxed),
            throttles: QuotaKind::ALL.map(throttle).into(),
            bytes_read: self.bytes_read.load(Relaxed),
            bytes_written: self.bytes_written.load(Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_recorded_in_the_matching_bucket() {
        let metrics = GatewayMetrics::new(Vec::new(), [Api::Produce, Api::Metadata]);
        let api = metrics.api(Api::Metadata).unwrap();
        api.record(Duration::from_micros(100), 0);
        api.record(Duration::from_millis(3), 2);
        api.record(Duration::from_secs(60), 0);
        let snapshot = metrics.snapshot();
        let metadata = snapshot
            .apis
            .iter()
            .find(|api| api.api == "Metadata")
            .unwrap();
        assert_eq!((metadata.requests, metadata.errors), (3, 2));
        assert_eq!(metadata.buckets[0], 1);
        assert_eq!(metadata.buckets[5], 1);
        assert_eq!(metadata.buckets[16], 1);
        assert!(metadata.total_seconds > 60.0);
    }
}
