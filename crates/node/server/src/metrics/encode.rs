//! Shorthands for passing snapshot values to `prometheus-client`, which escapes label values.

use std::fmt;

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, NoLabelSet},
    metrics::MetricType,
};

/// Encodes a table of unlabelled metrics. Each row is `counter|gauge "name" = value, "help";`.
macro_rules! metrics {
    ($encoder:ident; $($kind:ident $name:literal = $value:expr, $help:literal;)*) => {{
        $($crate::metrics::encode::$kind($encoder, $name, $help, $value)?;)*
        std::fmt::Result::Ok(())
    }};
}
pub(super) use metrics;

pub(super) fn gauge(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    value: impl EncodeGaugeValue,
) -> fmt::Result {
    gauge_family(encoder, name, help, [([], value)])
}

pub(super) fn counter(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    value: impl EncodeCounterValue,
) -> fmt::Result {
    counter_family(encoder, name, help, [([], value)])
}

/// Encodes a gauge with one series per `(labels, value)` pair.
pub(super) fn gauge_family<'a, const N: usize>(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = ([(&'a str, &'a str); N], impl EncodeGaugeValue)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in series {
        metric.encode_family(&labels)?.encode_gauge(&value)?;
    }
    Ok(())
}

/// Encodes a counter with one series per `(labels, value)` pair. `name` includes `_total`.
pub(super) fn counter_family<'a, const N: usize>(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = ([(&'a str, &'a str); N], impl EncodeCounterValue)>,
) -> fmt::Result {
    // The library appends `_total` itself. Callers spell it out so that names can be searched for.
    let name = name.strip_suffix("_total").unwrap_or(name);
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (labels, value) in series {
        metric
            .encode_family(&labels)?
            .encode_counter::<NoLabelSet, _, u64>(&value, None)?;
    }
    Ok(())
}
