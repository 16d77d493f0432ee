//! Time series drawn as inline SVG.

use askama::Template;

use ottla_stats::{Rates, ThroughputSample};

use crate::format::Figure;

/// A card with the latest value and an area chart that starts at zero.
#[derive(Template)]
#[template(path = "chart.html")]
pub(super) struct Chart {
    title: &'static str,
    latest: String,
    peak: String,
    span_ms: i64,
    /// The points of the chart, as SVG coordinates in a 100 by 100 box.
    points: String,
}

impl Chart {
    /// Creates a chart of samples, given as (Unix milliseconds, value) with the oldest first.
    /// `label` formats a value.
    pub(super) fn new(
        title: &'static str,
        samples: Vec<(i64, f64)>,
        label: fn(&Option<f64>) -> String,
    ) -> Chart {
        let start = samples.first().map_or(0, |(time, _)| *time);
        let span_ms = samples.last().map_or(0, |(time, _)| time - start);
        let peak = samples.iter().map(|(_, value)| *value).reduce(f64::max);
        let top = peak.filter(|peak| *peak > 0.0).unwrap_or(1.0);
        let points = samples.iter().map(|(time, value)| {
            let x = (time - start) as f64 / span_ms.max(1) as f64;
            format!("{:.1},{:.1} ", 100.0 * x, 100.0 * (1.0 - value / top))
        });
        Chart {
            title,
            latest: label(&samples.last().map(|(_, value)| *value)),
            peak: label(&peak),
            span_ms,
            points: points.collect(),
        }
    }
}

/// Returns three charts: bytes produced, bytes consumed and records produced per second.
pub(super) fn throughput(samples: &[ThroughputSample]) -> Vec<Chart> {
    let series = |pick: fn(Rates) -> f64| {
        samples
            .iter()
            .map(|sample| (sample.time_ms, pick(sample.rates)))
            .collect()
    };
    vec![
        Chart::new(
            "Produced per second",
            series(|rates| rates.bytes_in),
            Figure::byte_size,
        ),
        Chart::new(
            "Consumed per second",
            series(|rates| rates.bytes_out),
            Figure::byte_size,
        ),
        Chart::new(
            "Records produced per second",
            series(|rates| rates.records_in),
            Figure::grouped,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_points_are_placed_by_time_and_scaled_to_the_peak() {
        let points = |samples| Chart::new("", samples, Figure::grouped).points;
        assert_eq!(
            points(vec![(10, 0.0), (20, 8.0), (50, 2.0)]),
            "0.0,100.0 25.0,0.0 100.0,75.0 "
        );
        assert_eq!(points(vec![(10, 0.0)]), "0.0,100.0 ");
    }
}
