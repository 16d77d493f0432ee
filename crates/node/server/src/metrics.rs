//! The `/metrics` page in Prometheus text format.
//!
//! Metrics that Kafka also has are named after its MBeans, as the JMX exporter does: lower case,
//! underscores, and `…PerSec` as a counter ending in `_total`. Ottla's own start with `ottla_`.
//!
//! To add a metric, add a row to the table in its role's module. The tests compare all names with
//! `metrics/names.txt`, and regenerate that file when `OTTLA_WRITE_DOCS=1` is set.

mod broker;
mod budgets;
mod clients;
mod controller;
mod encode;
mod exporter;
mod gateway;
mod group_types;
mod mirror;
mod named;
mod pages;
mod probes;
mod process;
mod recent;
mod registry;
mod remote;
mod series;
mod share;
mod tasks;
mod topics;

use std::{collections::BTreeMap, fmt, time::Duration};

use ottla_broker::{BrokerState, LogDirInfo, MetricsSnapshot};
use ottla_controller::ControllerMetrics;
use ottla_coordinator_runtime::{
    groups::GroupMetrics, share::ShareMetrics, transactions::TransactionMetrics,
};
use ottla_events::Kind;
use ottla_gateway::GatewaySnapshot;
use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};

pub(crate) use clients::ClientMetrics;
pub(crate) use mirror::MirrorMetrics;
pub(crate) use named::{ClusterMetricsError, NamedMetrics};
pub(crate) use pages::Pages;
pub(crate) use probes::ProbeMetrics;
pub(crate) use recent::Recent;
pub(crate) use remote::RemoteMetrics;

/// A node's statistics for one scrape. Components that are not running are `None`.
#[derive(Debug, Default)]
pub(crate) struct NodeMetrics {
    pub(crate) started_at_seconds: f64,
    /// For how long the metadata has been stale. While it is, gauges that depend on current
    /// metadata are left out.
    pub(crate) stale_for: Option<Duration>,
    /// The level of `ottla.version` in this node's metadata; zero until it has any.
    pub(crate) finalized_level: i16,
    pub(crate) supported_level_max: i16,
    /// The certificate expiry of each TLS listener, in Unix seconds.
    pub(crate) certificate_expiries: Vec<(String, i64)>,
    pub(crate) budgets: Vec<ottla_ledger::Usage>,
    pub(crate) tasks: BTreeMap<&'static str, ottla_tasks::TaskStatus>,
    /// The events recorded since the start, by kind.
    pub(crate) events: Option<[u64; Kind::ALL.len()]>,
    pub(crate) recent: recent::Window,
    pub(crate) named: Option<NamedMetrics>,
    pub(crate) health: Option<(BrokerState, Vec<LogDirInfo>)>,
    /// See [`ottla_broker::brokers_without_authorizer`]; `None` without a broker.
    pub(crate) open_brokers: Option<usize>,
    pub(crate) probes: ProbeMetrics,
    pub(crate) broker: Option<MetricsSnapshot>,
    pub(crate) groups: Option<GroupMetrics>,
    pub(crate) transactions: Option<TransactionMetrics>,
    pub(crate) shares: Option<ShareMetrics>,
    pub(crate) registry: Option<ottla_registry::RegistryMetrics>,
    pub(crate) remote: Option<RemoteMetrics>,
    pub(crate) mirrors: Vec<MirrorMetrics>,
    pub(crate) clients: Option<ClientMetrics>,
    pub(crate) gateway: Option<GatewaySnapshot>,
    pub(crate) controller: Option<ControllerMetrics>,
}

impl NodeMetrics {
    /// Drops the series that name topics, groups, users or clients.
    pub(crate) fn hide_names(&mut self) {
        self.named = None;
        self.recent.hide_clients();
        self.clients.iter_mut().for_each(ClientMetrics::hide_names);
    }
}

impl Collector for NodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let encoder = &mut encoder;
        process::encode(encoder, self.started_at_seconds)?;
        encode::metrics! { encoder;
            gauge "ottla_feature_level_finalized" = i32::from(self.finalized_level),
                "Finalized level of ottla.version, as far as this node knows.";
            gauge "ottla_feature_level_supported_max" = i32::from(self.supported_level_max),
                "Highest level of ottla.version that this node supports.";
            gauge "ottla_metadata_stale_seconds" = self.stale_for.unwrap_or_default().as_secs_f64(),
                "Time since this node's metadata was last known to be current; 0 if it is (guarantee accurate-health).";
        }?;
        encode::gauge_family(
            encoder,
            "ottla_tls_certificate_expiry_timestamp_seconds",
            "Earliest expiry in the certificate chain of a listener, in Unix time.",
            self.certificate_expiries
                .iter()
                .map(|(name, expiry)| ([("listener", name.as_str())], *expiry)),
        )?;
        budgets::encode(encoder, &self.budgets)?;
        tasks::encode(encoder, &self.tasks)?;
        if let Some(counts) = self.events {
            encode::counter_family(
                encoder,
                "ottla_events_total",
                "Events that this broker added to its history, by kind.",
                Kind::ALL.map(|kind| ([("kind", kind.name())], counts[kind as usize])),
            )?;
        }
        if let Some(stats) = &self.broker {
            broker::encode(encoder, stats)?;
            if self.stale_for.is_none() {
                broker::isr_sizes(encoder, stats)?;
            }
            self.recent.broker(encoder)?;
        }
        if let Some((state, log_dirs)) = &self.health {
            broker::health(encoder, *state, log_dirs)?;
        }
        if let Some(count) = self.open_brokers {
            encode::metrics! { encoder;
                gauge "ottla_cluster_brokers_without_authorizer" = count,
                    "Brokers that enforce no ACLs, although another broker does.";
            }?;
        }
        self.probes.encode(encoder)?;
        if let Some(named) = &self.named {
            named.encode_into(encoder)?;
        }
        if let Some(stats) = &self.groups {
            broker::groups(encoder, stats)?;
            group_types::encode(encoder, stats)?;
        }
        if let Some(stats) = &self.shares {
            share::encode(encoder, stats)?;
        }
        if let Some(stats) = &self.transactions {
            broker::transactions(encoder, stats)?;
        }
        if let Some(stats) = &self.gateway {
            gateway::encode(encoder, stats)?;
        }
        if let Some(clients) = &self.clients {
            clients.encode(encoder)?;
        }
        if let Some(stats) = &self.registry {
            registry::encode(encoder, stats)?;
        }
        if let Some(stats) = &self.remote {
            remote::encode(encoder, stats)?;
        }
        mirror::encode(encoder, &self.mirrors)?;
        if let Some(stats) = &self.controller {
            controller::encode(encoder, stats)?;
            if self.stale_for.is_none() || stats.active {
                controller::availability(encoder, stats)?;
            }
            self.recent.controller(encoder)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
