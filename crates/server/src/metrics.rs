//! The `/metrics` page in Prometheus text format (M-1 to M-13).
//!
//! Metrics that Kafka also has are named after its MBeans, as the JMX exporter does: lower case,
//! underscores, and `…PerSec` as a counter ending in `_total`. Ottla's own start with `ottla_`.
//!
//! To add a metric, add a row to the table in its role's module. The tests compare all names with
//! `metrics/names.txt`, and regenerate that file when `OTTLA_WRITE_DOCS=1` is set.

mod broker;
mod controller;
mod encode;
mod gateway;
mod process;

use std::fmt;

use ottla_broker::MetricsSnapshot;
use ottla_controller::ControllerMetrics;
use ottla_coordinator_runtime::{groups::GroupMetrics, transactions::TransactionMetrics};
use ottla_gateway::GatewaySnapshot;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, prometheus_text},
    registry::Registry,
};

/// A node's statistics for one scrape. Components that are not running are `None`.
#[derive(Debug, Default)]
pub(crate) struct NodeMetrics {
    pub(crate) started_at_seconds: f64,
    /// The certificate expiry of each TLS listener, in Unix seconds.
    pub(crate) certificate_expiries: Vec<(String, i64)>,
    pub(crate) broker: Option<MetricsSnapshot>,
    pub(crate) groups: Option<GroupMetrics>,
    pub(crate) transactions: Option<TransactionMetrics>,
    pub(crate) gateway: Option<GatewaySnapshot>,
    pub(crate) controller: Option<ControllerMetrics>,
}

impl NodeMetrics {
    /// Renders these statistics and the current process statistics as the `/metrics` page.
    pub(crate) fn render(self) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut page = String::new();
        prometheus_text::encode(&mut page, &registry)?;
        Ok(page)
    }
}

impl Collector for NodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let encoder = &mut encoder;
        process::encode(encoder, self.started_at_seconds)?;
        encode::gauge_family(
            encoder,
            "ottla_tls_certificate_expiry_timestamp_seconds",
            "Earliest expiry in the certificate chain of a listener, in Unix time.",
            self.certificate_expiries
                .iter()
                .map(|(name, expiry)| ([("listener", name.as_str())], *expiry)),
        )?;
        if let Some(stats) = &self.broker {
            broker::encode(encoder, stats)?;
        }
        if let Some(stats) = &self.groups {
            broker::groups(encoder, stats)?;
        }
        if let Some(stats) = &self.transactions {
            broker::transactions(encoder, stats)?;
        }
        if let Some(stats) = &self.gateway {
            gateway::encode(encoder, stats)?;
        }
        if let Some(stats) = &self.controller {
            controller::encode(encoder, stats)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
