//! Throttling and quota usage metrics, for the server's metrics exporter.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

use ottla_access::QuotaKind;

use crate::quota::clients::{ClientMetrics, QuotaClient, QuotaUsage};

/// Live counters of the throttling by kind of quota, and of the usage of each client's quotas.
#[derive(Debug, Default)]
pub struct QuotaMetrics {
    /// The number of throttles and their total microseconds, by kind of quota.
    throttles: [(AtomicU64, AtomicU64); QuotaKind::ALL.len()],
    pub(crate) clients: ClientMetrics,
}

/// How often, and for how long in total, one kind of quota has throttled clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThrottleSnapshot {
    /// The quota's config key, such as `producer_byte_rate`.
    pub quota: &'static str,
    pub count: u64,
    /// Sum of the throttle times in milliseconds.
    pub total_ms: u64,
}

impl QuotaMetrics {
    pub(crate) fn record_throttle(&self, kind: QuotaKind, delay: Duration) {
        let (count, micros) = &self.throttles[kind as usize];
        count.fetch_add(1, Relaxed);
        micros.fetch_add(
            u64::try_from(delay.as_micros()).unwrap_or(u64::MAX),
            Relaxed,
        );
    }

    pub fn throttles(&self) -> Vec<ThrottleSnapshot> {
        let throttle = |kind: QuotaKind| {
            let (count, micros) = &self.throttles[kind as usize];
            ThrottleSnapshot {
                quota: kind.name(),
                count: count.load(Relaxed),
                total_ms: micros.load(Relaxed) / 1000,
            }
        };
        QuotaKind::ALL.map(throttle).into()
    }

    /// Returns the usage of the quotas that clients have recently used.
    pub fn clients(&self) -> BTreeMap<QuotaClient, QuotaUsage> {
        self.clients.snapshot(Instant::now())
    }
}
