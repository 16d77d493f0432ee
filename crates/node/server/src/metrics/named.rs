//! Collects the metrics that name topics and groups, for one broker or the whole cluster.

use std::{fmt, sync::Arc};

use ottla_broker::BrokerHandle;
use ottla_config::MetricsConfig;
use ottla_metadata::Image;
use ottla_monitor::Monitor;
use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};

use super::{exporter::Exporter, series::Limited, topics::LocalTopics};

/// The metrics whose number grows with the topics, partitions and groups.
#[derive(Debug)]
pub(crate) struct NamedMetrics {
    pub(super) config: MetricsConfig,
    pub(super) local: Option<(LocalTopics, Arc<Image>)>,
    pub(super) exporter: Option<Exporter>,
}

/// Why `/metrics/cluster` cannot be served.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClusterMetricsError {
    #[error("{reason}")]
    NotServing { reason: String },
    #[error("this node is not a broker")]
    NotABroker,
    #[error("brokers {0:?} did not respond")]
    Unreachable(Vec<i32>),
}

impl NamedMetrics {
    /// Reads a broker's share of `/metrics`.
    pub(crate) fn local(
        config: MetricsConfig,
        broker: &BrokerHandle,
        monitor: &Monitor,
        is_stale: bool,
    ) -> NamedMetrics {
        // A broker that has lost the controller would duplicate the series of its successors.
        let exporter = (broker.is_ready() && !is_stale).then(|| Exporter {
            image: broker.image(),
            offsets: monitor.local_offsets(),
            broker: Some(broker.broker_id()),
        });
        // With stale metadata, pass an empty image, so that the gauges of ISR sizes are left out.
        let image = if is_stale {
            Arc::default()
        } else {
            broker.image()
        };
        NamedMetrics {
            config,
            local: Some((LocalTopics::read(broker, monitor), image)),
            exporter,
        }
    }

    /// Gathers `/metrics/cluster`. Fails if any broker does not respond, because the sums would be
    /// too low.
    pub(crate) async fn cluster(
        config: MetricsConfig,
        broker: BrokerHandle,
        monitor: Monitor,
    ) -> Result<NamedMetrics, ClusterMetricsError> {
        let gathered = monitor.cluster_offsets().await;
        if !gathered.unreachable.is_empty() {
            return Err(ClusterMetricsError::Unreachable(gathered.unreachable));
        }
        let exporter = Exporter {
            image: broker.image(),
            offsets: gathered.value,
            broker: None,
        };
        Ok(NamedMetrics {
            config,
            local: None,
            exporter: Some(exporter),
        })
    }
    pub(super) fn encode_into(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let mut out = Limited::new(encoder, &self.config);
        if let Some((topics, image)) = &self.local {
            topics.encode(&mut out, image)?;
        }
        if let Some(exporter) = &self.exporter {
            exporter.encode(&mut out)?;
        }
        out.finish()
    }
}

impl Collector for NamedMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        self.encode_into(&mut encoder)
    }
}
