//! The gauges that Kafka computes over a recent window: idle ratios, raft rates and quantiles.
//!
//! They are differences between the counters of this scrape and of one 30 to 60 seconds earlier, so
//! they cost nothing between scrapes.

use std::{fmt, mem, time::Duration};

use ottla_controller::{ControllerMetrics, RaftTraffic};
use ottla_gateway::{ApiSnapshot, GatewaySnapshot, LATENCY_BUCKETS_SECONDS};
use parking_lot::Mutex;
use prometheus_client::encoding::DescriptorEncoder;
use tokio::{runtime::Handle, time::Instant};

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
}

/// Two readings.
#[derive(Debug, Default)]
pub(crate) struct Window {
    start: Reading,
    end: Reading,
}

impl Window {
    /// Slides this window forward if it is due, and returns the one from its start until `now`.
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
        let mut series = Vec::new();
        for (index, api) in self
            .end
            .apis
            .iter()
            .enumerate()
            .filter(|(_, api)| api.requests > 0)
        {
            let mut buckets = api.buckets.clone();
            let earlier = self
                .start
                .apis
                .get(index)
                .into_iter()
                .flat_map(|api| &api.buckets);
            for (count, earlier) in buckets.iter_mut().zip(earlier) {
                *count = count.saturating_sub(*earlier);
            }
            // Kafka also reports fetches by kind. Followers do not use Fetch here.
            for name in [api.api]
                .into_iter()
                .chain((api.api == "Fetch").then_some("FetchConsumer"))
            {
                series.extend(QUANTILES.map(|(label, rank)| {
                    (
                        [("request", name), ("quantile", label)],
                        1000.0 * quantile(&buckets, rank),
                    )
                }));
            }
        }
        gauge_family(
            encoder,
            "kafka_network_requestmetrics_totaltimems",
            "Recent request latency in milliseconds, interpolated from the histogram.",
            series,
        )?;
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
        metrics! { encoder;
            gauge "kafka_server_raftmetrics_append_records_rate" = commits,
                "Recent metadata log entries per second committed as the leader.";
            gauge "kafka_server_raftmetrics_fetch_records_rate"
                = self.rate(|at| at.raft.entries_received as f64),
                "Recent metadata log entries per second received as a follower.";
            gauge "kafka_server_raftmetrics_commit_latency_avg"
                = 1000.0 * self.rate(|at| at.raft.commit_time.as_secs_f64()) / commits,
                "Recent milliseconds per metadata commit, or NaN if there was none.";
        }
    }

    /// Returns a counter's increase per second.
    fn rate(&self, counter: fn(&Reading) -> f64) -> f64 {
        let elapsed = self.end.uptime.saturating_sub(self.start.uptime);
        (counter(&self.end) - counter(&self.start)) / elapsed.as_secs_f64()
    }
}

/// Interpolates a quantile in seconds, as Prometheus does. Like Kafka, returns 0 without requests.
fn quantile(buckets: &[u64], rank: f64) -> f64 {
    let (mut remaining, mut lower) = (rank * buckets.iter().sum::<u64>() as f64, 0.0);
    for (upper, &count) in LATENCY_BUCKETS_SECONDS.into_iter().zip(buckets) {
        if remaining <= count as f64 {
            return lower + (upper - lower) * remaining / count.max(1) as f64;
        }
        (remaining, lower) = (remaining - count as f64, upper);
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
        (buckets[12], buckets[16]) = (2, 2);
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
