//! The gauges that Kafka computes over a recent window: idle ratios, rates and quantiles.
//!
//! They are differences between the counters of this scrape and of one 30 to 60 seconds earlier, so
//! they cost nothing between scrapes.

use std::{collections::BTreeMap, fmt, mem, time::Duration};

use parking_lot::Mutex;
use prometheus_client::encoding::DescriptorEncoder;
use tokio::{runtime::Handle, time::Instant};

use ottla_access::QuotaKind;
use ottla_controller::{ControllerMetrics, RaftTraffic};
use ottla_gateway::{
    ApiSnapshot, GatewaySnapshot, LATENCY_BUCKETS_SECONDS, Stage,
    quota::{QuotaClient, QuotaUsage},
};

use super::{
    encode::{gauge_family, metrics},
    process,
};

const WINDOW_MIN: Duration = Duration::from_secs(30);
/// The quantiles, with their labels as the JMX exporter writes them.
const QUANTILES: [(&str, f64); 6] = [
    ("0.50", 0.5),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
];

const STAGES: [(Stage, &str, &str); 6] = [
    (
        Stage::Total,
        "kafka_network_requestmetrics_totaltimems",
        "Recent request latency in milliseconds, interpolated from the histogram.",
    ),
    (
        Stage::RequestQueue,
        "kafka_network_requestmetrics_requestqueuetimems",
        "Recent milliseconds of waiting for memory or for a connection's earlier requests.",
    ),
    (
        Stage::Local,
        "kafka_network_requestmetrics_localtimems",
        "Recent milliseconds of decoding, validating, handling and encoding in the gateway.",
    ),
    (
        Stage::Remote,
        "kafka_network_requestmetrics_remotetimems",
        "Recent milliseconds of waiting for shards, disks, other nodes or new records.",
    ),
    (
        Stage::ResponseQueue,
        "kafka_network_requestmetrics_responsequeuetimems",
        "Recent milliseconds of waiting for a connection's earlier responses to be written.",
    ),
    (
        Stage::ResponseSend,
        "kafka_network_requestmetrics_responsesendtimems",
        "Recent milliseconds of writing a response to the socket.",
    ),
];

/// The readings that a node keeps between scrapes.
pub(crate) struct Recent {
    started: Instant,
    network: Handle,
    kept: Mutex<Window>,
}

impl Recent {
    /// Starts the first window. `network` is the runtime that serves client sockets.
    pub(crate) fn new(network: Handle) -> Recent {
        Recent {
            started: Instant::now(),
            network,
            kept: Mutex::default(),
        }
    }

    /// Returns the window that ends with these statistics.
    pub(crate) fn window(
        &self,
        gateway: Option<&GatewaySnapshot>,
        controller: Option<&ControllerMetrics>,
    ) -> Window {
        let network = self.network.metrics();
        let busy =
            (0..network.num_workers()).map(|worker| network.worker_total_busy_duration(worker));
        let now = Reading {
            uptime: self.started.elapsed(),
            network_seconds: busy.sum::<Duration>().as_secs_f64() / network.num_workers() as f64,
            shard_seconds: process::average_cpu_seconds("shard-"),
            raft: controller.map(|stats| stats.traffic).unwrap_or_default(),
            apis: gateway.map(|stats| stats.apis.clone()).unwrap_or_default(),
            clients: gateway
                .map(|stats| stats.clients.clone())
                .unwrap_or_default(),
        };
        self.kept.lock().advance(now)
    }
}

/// The counters at one scrape. The default is their state when the node started.
#[derive(Clone, Debug, Default)]
struct Reading {
    uptime: Duration,
    /// The busy time of the average network thread.
    network_seconds: f64,
    /// The CPU time of the average shard.
    shard_seconds: f64,
    raft: RaftTraffic,
    apis: Vec<ApiSnapshot>,
    clients: BTreeMap<QuotaClient, QuotaUsage>,
}

/// The counters at the start and at the end of the window over which rates are computed.
#[derive(Debug, Default)]
pub(crate) struct Window {
    start: Reading,
    end: Reading,
}

impl Window {
    pub(super) fn hide_clients(&mut self) {
        self.start.clients.clear();
        self.end.clients.clear();
    }

    /// Slides the stored window forward if it is due, and returns the window from its start until
    /// `now`.
    fn advance(&mut self, now: Reading) -> Window {
        if now.uptime >= self.end.uptime + WINDOW_MIN {
            self.start = mem::replace(&mut self.end, now.clone());
        }
        Window {
            start: self.start.clone(),
            end: now,
        }
    }

    pub(super) fn broker(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        for (stage, name, help) in STAGES {
            gauge_family(encoder, name, help, self.quantiles(stage))?;
        }
        self.quotas(encoder)?;
        metrics! { encoder;
            gauge "kafka_network_socketserver_networkprocessoravgidle_percent"
                = (1.0 - self.rate(|at| at.network_seconds)).clamp(0.0, 1.0),
                "Recent share of time that the network threads were idle, from 0 to 1.";
            gauge "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent"
                = (1.0 - self.rate(|at| at.shard_seconds)).clamp(0.0, 1.0),
                "Recent share of time that the shard threads used no CPU, from 0 to 1.";
        }
    }

    pub(super) fn controller(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let commits = self.rate(|at| at.raft.commits as f64);
        // Kafka reports NaN without commits, which makes Kafka UI 1.5.0 show no metrics at all.
        let commit_time = self.rate(|at| at.raft.commit_time.as_secs_f64());
        metrics! { encoder;
            gauge "kafka_server_raftmetrics_append_records_rate" = commits,
                "Recent metadata log entries per second committed as the leader.";
            gauge "kafka_server_raftmetrics_fetch_records_rate"
                = self.rate(|at| at.raft.entries_received as f64),
                "Recent metadata log entries per second received as a follower.";
            gauge "kafka_server_raftmetrics_commit_latency_avg"
                = if commits > 0.0 { 1000.0 * commit_time / commits } else { 0.0 },
                "Recent milliseconds per metadata commit, or 0 if there was none.";
        }
    }

    /// Returns the milliseconds of one stage, for each API that has been used.
    fn quantiles(&self, stage: Stage) -> Vec<([(&str, &str); 2], f64)> {
        let mut series = Vec::new();
        let apis = self.end.apis.iter().enumerate();
        for (index, api) in apis.filter(|(_, api)| api.requests > 0) {
            let mut buckets = api.buckets[stage as usize];
            let earlier = self.start.apis.get(index).into_iter();
            let earlier = earlier.flat_map(|api| api.buckets[stage as usize]);
            for (count, earlier) in buckets.iter_mut().zip(earlier) {
                *count = count.saturating_sub(earlier);
            }
            // Kafka also reports fetches as FetchConsumer and FetchFollower. In Ottla every Fetch
            // is a consumer's.
            let alias = (api.api == "Fetch").then_some("FetchConsumer");
            for name in [api.api].into_iter().chain(alias) {
                series.extend(QUANTILES.map(|(label, rank)| {
                    let labels = [("request", name), ("quantile", label)];
                    (labels, 1000.0 * quantile(&buckets, rank))
                }));
            }
        }
        series
    }

    fn quotas(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        // Clamp the rate at zero, because a counter restarts from zero when its client has been
        // idle.
        let rate = |client: &QuotaClient, counter: fn(&QuotaUsage) -> f64| {
            self.rate(|at| at.clients.get(client).map_or(0.0, counter))
                .max(0.0)
        };
        let clients = || self.end.clients.keys();
        for (name, help, kinds) in [
            (
                "kafka_server_quota_byte_rate",
                "Recent bytes per second of a client with a quota.",
                &[QuotaKind::Produce, QuotaKind::Fetch][..],
            ),
            (
                "kafka_server_quota_request_time",
                "Recent percent of a thread used by a client with a quota.",
                &[QuotaKind::Request],
            ),
            (
                "kafka_server_quota_mutation_rate",
                "Recent partitions created or deleted per second by a client with a quota.",
                &[QuotaKind::ControllerMutation],
            ),
        ] {
            let series = clients()
                .filter(|client| kinds.contains(&client.kind))
                .map(|client| (labels(client), rate(client, |usage| usage.used)));
            gauge_family(encoder, name, help, series)?;
        }
        let average_ms = |client| {
            let throttles = rate(client, |usage| usage.throttles as f64);
            let seconds = rate(client, |usage| usage.throttle_time.as_secs_f64());
            if throttles > 0.0 {
                1000.0 * seconds / throttles
            } else {
                0.0
            }
        };
        gauge_family(
            encoder,
            "kafka_server_quota_throttle_time",
            "Recent milliseconds per throttle of a client, or 0 if there was none.",
            clients().map(|client| (labels(client), average_ms(client))),
        )?;
        let limits = self.end.clients.iter();
        gauge_family(
            encoder,
            "ottla_quota_limit",
            "The quota that applies to a client on this broker.",
            limits.filter_map(|(client, usage)| Some((labels(client), usage.limit?))),
        )
    }

    /// Returns a counter's increase per second.
    fn rate(&self, counter: impl Fn(&Reading) -> f64) -> f64 {
        let elapsed = self.end.uptime.saturating_sub(self.start.uptime);
        (counter(&self.end) - counter(&self.start)) / elapsed.as_secs_f64()
    }
}

/// Returns the labels of a quota as the JMX exporter writes them.
fn labels(client: &QuotaClient) -> [(&str, &str); 3] {
    let resource = match client.kind {
        QuotaKind::Produce => "Produce",
        QuotaKind::Fetch => "Fetch",
        QuotaKind::Request => "Request",
        QuotaKind::ControllerMutation => "ControllerMutation",
        QuotaKind::ConnectionCreation => "ConnectionCreation",
    };
    [
        ("resource", resource),
        ("user", &client.user),
        ("clientId", &client.client_id),
    ]
}

/// Interpolates a quantile in seconds, as Prometheus does. Like Kafka, returns 0 without requests.
fn quantile(buckets: &[u64], rank: f64) -> f64 {
    let mut remaining = rank * buckets.iter().sum::<u64>() as f64;
    let mut lower = 0.0;
    for (upper, &count) in LATENCY_BUCKETS_SECONDS.into_iter().zip(buckets) {
        if remaining <= count as f64 {
            return lower + (upper - lower) * remaining / count.max(1) as f64;
        }
        remaining -= count as f64;
        lower = upper;
    }
    lower
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_interpolated_and_capped_at_the_last_bound() {
        let mut buckets = [0; LATENCY_BUCKETS_SECONDS.len() + 1];
        assert_eq!(quantile(&buckets, 0.99), 0.0);
        buckets[16] = 2;
        buckets[20] = 2;
        assert_eq!(
            [0.25, 0.5, 0.99].map(|rank| quantile(&buckets, rank)),
            [0.75, 1.0, 10.0]
        );
    }

    #[test]
    fn a_second_scraper_does_not_shorten_the_window() {
        let mut window = Window::default();
        let starts = [15, 30, 31, 60, 61, 90].map(|seconds| {
            let now = Reading {
                uptime: Duration::from_secs(seconds),
                ..Reading::default()
            };
            window.advance(now).start.uptime.as_secs()
        });
        assert_eq!(starts, [0, 0, 0, 30, 30, 60]);
    }
}
