//! Encodes the metrics with topic, partition and group labels within the configured limits.

use std::fmt;

use ottla_config::MetricsConfig;
use ottla_stats::Diagnosis;
use ottla_types::Reported;
use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeLabel as _, EncodeLabelSet, LabelSetEncoder, NoLabelSet},
    metrics::MetricType,
};

use super::encode::metrics;

/// The longest group id that is exported. Clients may choose ids of 32 KiB, which every series of
/// the group would repeat.
const GROUP_BYTES_MAX: usize = 512;

/// Encodes a table of metrics over `(Labels, row)` pairs. Each line is `"name" = value, "help";`,
/// where the value is an `f64`, or an `Option<f64>` if it can be unknown.
macro_rules! families {
    ($out:ident, $row:pat in $rows:expr; $($name:literal = $value:expr, $help:literal;)*) => {{
        let rows: Vec<_> = $rows.filter(|(labels, _)| $out.includes(labels)).collect();
        $($out.family($name, $help, &mut rows.iter().map(|(labels, $row)| (labels, $value.into())))?;)*
        std::fmt::Result::Ok(())
    }};
}
pub(super) use families;

#[derive(Clone, Copy, Default)]
pub(super) struct Labels<'a> {
    name: Option<&'a str>,
    group: Option<&'a str>,
    topic: Option<&'a str>,
    partition: Option<i32>,
    diagnosis: Option<&'a Diagnosis>,
}

impl<'a> Labels<'a> {
    pub(super) fn topic(name: &'a str) -> Labels<'a> {
        Labels {
            topic: Some(name),
            ..Labels::default()
        }
    }

    pub(super) fn partition(self, index: i32) -> Labels<'a> {
        Labels {
            partition: Some(index),
            ..self
        }
    }

    /// Adds the label `name`, which in the JMX exporter's default naming tells Kafka's meters apart.
    pub(super) fn name(self, name: &'a str) -> Labels<'a> {
        Labels {
            name: Some(name),
            ..self
        }
    }

    /// Adds the labels `status` and `cause`.
    pub(super) fn diagnosis(self, diagnosis: &'a Diagnosis) -> Labels<'a> {
        Labels {
            diagnosis: Some(diagnosis),
            ..self
        }
    }

    pub(super) fn group(self, id: &'a str) -> Labels<'a> {
        Labels {
            group: Some(id),
            ..self
        }
    }
}

impl EncodeLabelSet for Labels<'_> {
    fn encode(&self, encoder: &mut LabelSetEncoder) -> fmt::Result {
        if let Some(name) = self.name {
            ("name", name).encode(encoder.encode_label())?;
        }
        if let Some(group) = self.group {
            ("consumergroup", group).encode(encoder.encode_label())?;
        }
        if let Some(topic) = self.topic {
            ("topic", topic).encode(encoder.encode_label())?;
        }
        if let Some(partition) = self.partition {
            ("partition", partition).encode(encoder.encode_label())?;
        }
        if let Some(diagnosis) = self.diagnosis {
            let cause = diagnosis.cause.as_ref().map_or("none", Reported::name);
            ("status", diagnosis.status.name()).encode(encoder.encode_label())?;
            ("cause", cause).encode(encoder.encode_label())?;
        }
        Ok(())
    }
}

/// An encoder that applies the `ottla.metrics.*` limits.
pub(super) struct Limited<'a, 'e> {
    pub(super) encoder: &'a mut DescriptorEncoder<'e>,
    config: &'a MetricsConfig,
    dropped: usize,
}

impl<'a, 'e> Limited<'a, 'e> {
    pub(super) fn new(encoder: &'a mut DescriptorEncoder<'e>, config: &'a MetricsConfig) -> Self {
        Limited {
            encoder,
            config,
            dropped: 0,
        }
    }

    /// Returns whether the configuration asks for series with these labels.
    pub(super) fn includes(&self, labels: &Labels) -> bool {
        (self.config.partitions_enable || labels.partition.is_none())
            && !labels
                .topic
                .is_some_and(|name| self.config.exclude_topics.matches(name))
            && !labels
                .group
                .is_some_and(|id| self.config.exclude_groups.matches(id))
    }

    /// Encodes the known values of one metric, which is a counter if its name ends in `_total`.
    pub(super) fn family(
        &mut self,
        name: &str,
        help: &str,
        series: &mut dyn Iterator<Item = (&Labels, Option<f64>)>,
    ) -> fmt::Result {
        let counter = name.strip_suffix("_total");
        let kind = counter.map_or(MetricType::Gauge, |_| MetricType::Counter);
        let mut metric =
            self.encoder
                .encode_descriptor(counter.unwrap_or(name), help, None, kind)?;
        let mut remaining = self.config.series_max;
        for (labels, value) in series {
            let Some(value) = value else { continue };
            if remaining == 0 || labels.group.is_some_and(|id| id.len() > GROUP_BYTES_MAX) {
                self.dropped += 1;
                continue;
            }
            remaining -= 1;
            let mut sample = metric.encode_family(labels)?;
            match counter {
                Some(_) => sample.encode_counter::<NoLabelSet, _, u64>(&value, None)?,
                None => sample.encode_gauge(&value)?,
            }
        }
        Ok(())
    }

    pub(super) fn finish(self) -> fmt::Result {
        let encoder = self.encoder;
        metrics! { encoder;
            gauge "ottla_metrics_dropped_series" = self.dropped,
                "Series omitted for ottla.metrics.series.max or for a group id over 512 bytes.";
        }
    }
}
