//! The metrics that clients have pushed to this broker (KIP-714), and their risky settings.

use std::{collections::BTreeMap, fmt, sync::Arc};

use prometheus_client::{
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
};

use ottla_config::MetricsConfig;
use ottla_gateway::telemetry::{Clients, Connected, Risk, Sample};
use ottla_types::{MonotonicMs, TopicId};

use super::encode::{gauge_family, metrics};

/// The size of a typical line on the metrics page. A longer line counts as several series towards
/// the limit.
const LINE_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct ClientMetrics {
    risky: [usize; Risk::ALL.len()],
    dropped: u64,
    hidden: usize,
    /// Each instance's id in Kafka's notation, its connection and its values.
    instances: Vec<(String, Arc<Connected>, Vec<Sample>)>,
}

impl ClientMetrics {
    pub(crate) fn read(
        clients: &Clients,
        now: MonotonicMs,
        config: &MetricsConfig,
    ) -> ClientMetrics {
        let is_excluded = |(key, value): &(String, String)| match key.as_str() {
            "topic" => config.exclude_topics.matches(value),
            "partition" => !config.partitions_enable,
            _ => false,
        };
        let pushing = clients.pushing(now);
        // Each tenant gets an equal share of `ottla.metrics.series.max`.
        let tenants = pushing
            .iter()
            .map(|(_, connected)| (connected.identity.tenant.clone(), 0));
        let mut shown = BTreeMap::from_iter(tenants);
        let mut hidden = 0;
        let share = config.series_max / shown.len().max(1);
        let instances = Vec::from_iter(pushing.into_iter().filter_map(|(id, connected)| {
            let mut samples = connected.samples();
            samples.retain(|(series, _)| !series.labels.iter().any(is_excluded));
            let shown = shown.get_mut(&connected.identity.tenant)?;
            let identity = connected.identity.client_id.len() + connected.identity.principal.len();
            samples.retain(|(series, _)| {
                *shown += (series.text_bytes() + identity).div_ceil(LINE_BYTES);
                hidden += usize::from(*shown > share);
                *shown <= share
            });
            Some((TopicId::new(id)?.to_string(), connected, samples))
        }));
        let all = clients.all();
        ClientMetrics {
            risky: Risk::ALL.map(|risk| {
                all.iter()
                    .filter(|connected| connected.client.has(risk))
                    .count()
            }),
            dropped: clients.dropped(),
            hidden,
            instances,
        }
    }

    pub(super) fn hide_names(&mut self) {
        self.instances.clear();
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        gauge_family(
            encoder,
            "ottla_client_risky_connections",
            "Open connections whose requests have shown a risky setting.",
            Risk::ALL.map(|risk| ([("risk", risk.name())], self.risky[risk as usize])),
        )?;
        metrics! { encoder;
            counter "ottla_client_metrics_dropped_total" = self.dropped,
                "Values that clients pushed, and that were dropped for a limit.";
            gauge "ottla_client_metrics_omitted_series" = self.hidden,
                "Series of clients that this page omits for ottla.metrics.series.max.";
        }?;
        let mut families = BTreeMap::<&str, Vec<_>>::new();
        for (id, connected, samples) in &self.instances {
            for sample in samples {
                families
                    .entry(&sample.0.name)
                    .or_default()
                    .push((id, &connected.identity, sample));
            }
        }
        for (name, rows) in families {
            let counter = name.strip_suffix("_total");
            let kind = counter.map_or(MetricType::Gauge, |_| MetricType::Counter);
            let mut metric = encoder.encode_descriptor(
                counter.unwrap_or(name),
                "Pushed by clients.",
                None,
                kind,
            )?;
            for (id, identity, (series, value)) in rows {
                let own = [
                    ("client_id", &identity.client_id),
                    ("client_instance_id", id),
                    ("user", &identity.principal),
                ];
                let pushed = series
                    .labels
                    .iter()
                    .map(|(key, value)| (key.as_str(), value));
                let labels = Vec::from_iter(
                    own.into_iter()
                        .chain(pushed)
                        .map(|(key, value)| (key, value.as_str())),
                );
                let mut sample = metric.encode_family(&labels)?;
                match counter {
                    Some(_) => sample.encode_counter::<NoLabelSet, _, u64>(value, None)?,
                    None => sample.encode_gauge(value)?,
                }
            }
        }
        Ok(())
    }
}
