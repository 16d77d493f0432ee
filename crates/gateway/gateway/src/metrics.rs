//! Gateway metrics: request counts, errors and latency per API, and connection counters.
//!
//! The values are plain atomics. The server's exporter assigns the metric names and labels.

mod logins;
mod requests;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use ottla_ledger::Usage;
use ottla_wire::Api;

use crate::quota::{QuotaClient, QuotaMetrics, QuotaUsage, ThrottleSnapshot};

pub use logins::LoginCounts;
use logins::LoginMetrics;
use requests::ApiMetrics;
pub use requests::{ApiSnapshot, LATENCY_BUCKETS_SECONDS, LatencyBuckets, Stage};

pub(crate) trait BudgetOwner: Send + Sync {
    fn usage(&self) -> Vec<Usage>;
}

/// The live counters of one gateway, which all of its connections update.
#[derive(Debug)]
pub struct GatewayMetrics {
    apis: Vec<(Api, ApiMetrics)>,
    listeners_pending: AtomicUsize,
    connections: BTreeMap<String, AtomicI64>,
    pub(crate) logins: LoginMetrics,
    pub(crate) connections_opened: AtomicU64,
    pub(crate) connections_refused: AtomicU64,
    pub(crate) requests_refused: AtomicU64,
    pub(crate) idle_closed: AtomicU64,
    pub(crate) denials: AtomicU64,
    pub(crate) quotas: Arc<QuotaMetrics>,
    pub(crate) bytes_read: AtomicU64,
    pub(crate) bytes_written: AtomicU64,
    pub(crate) gateway: OnceLock<Weak<dyn BudgetOwner>>,
}

impl GatewayMetrics {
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
            quotas: Arc::default(),
            bytes_read: AtomicU64::new(0),
            bytes_written: AtomicU64::new(0),
            gateway: OnceLock::new(),
        }
    }

    pub(crate) fn listener_opened(&self) {
        self.listeners_pending.fetch_sub(1, Relaxed);
    }

    /// Returns the usage of the gateway's shared resources, or nothing once it has stopped.
    pub fn budgets(&self) -> Vec<Usage> {
        let shared = self.gateway.get().and_then(Weak::upgrade);
        shared.map(|shared| shared.usage()).unwrap_or_default()
    }

    pub fn is_open(&self) -> bool {
        self.listeners_pending.load(Relaxed) == 0
    }
}

/// A copy of a gateway's counters and gauges, for the metrics exporter.
#[derive(Clone, Debug, PartialEq)]
pub struct GatewaySnapshot {
    /// Metrics of each served API, sorted by API key.
    pub apis: Vec<ApiSnapshot>,
    /// Number of currently open client connections, by listener name.
    pub connections: Vec<(String, i64)>,
    pub logins: LoginCounts,
    pub connections_opened: u64,
    pub connections_refused: u64,
    /// Number of malformed or unsupported requests that closed their connection (guarantee
    /// `malformed-input-rejected`).
    pub requests_refused: u64,
    /// Connections closed for being idle or stalled.
    pub idle_closed: u64,
    pub denials: u64,
    pub throttles: Vec<ThrottleSnapshot>,
    /// The usage of the quotas that clients have recently used.
    pub clients: BTreeMap<QuotaClient, QuotaUsage>,
    pub bytes_read: u64,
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

    pub(crate) fn connection_closed(&self, listener: &str) {
        if let Some(open) = self.connections.get(listener) {
            open.fetch_sub(1, Relaxed);
        }
    }

    pub fn snapshot(&self) -> GatewaySnapshot {
        let api = |(api, metrics): &(Api, ApiMetrics)| metrics.snapshot(*api);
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
            throttles: self.quotas.throttles(),
            clients: self.quotas.clients(),
            bytes_read: self.bytes_read.load(Relaxed),
            bytes_written: self.bytes_written.load(Relaxed),
        }
    }
}
