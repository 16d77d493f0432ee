//! Plots a report as SVG: latency by percentile, and throughput over time.

use std::io;

use plotters::{coord::Shift, prelude::*};

use crate::{latencies::POINTS_PER_NINE, report::Report};

const WIDTH: u32 = 1000;
const HEIGHT: u32 = 730;

/// Renders `report` as an SVG document.
///
/// # Errors
/// The plotting library cannot draw one of the charts.
pub fn plot(title: &str, report: &Report) -> io::Result<String> {
    let mut svg = String::new();
    draw(&mut svg, title, report).map_err(io::Error::other)?;
    Ok(svg)
}

fn draw(
    svg: &mut String,
    title: &str,
    report: &Report,
) -> Result<(), DrawingAreaErrorKind<io::Error>> {
    let root = SVGBackend::with_string(svg, (WIDTH, HEIGHT)).into_drawing_area();
    root.fill(&WHITE)?;
    let panels = root.margin(12, 0, 0, 0).titled(title, ("sans-serif", 17))?;
    let (top, bottom) = panels.split_vertically(50.percent());
    // The x axis counts nines (99.9 % is 3), so that the tail is visible.
    let latency: Vec<_> = report
        .percentiles
        .iter()
        .map(|point| (-(1.0 - point.percentile / 100.0).log10(), point.ms))
        .collect();
    let percentile = |nines: &f64| format!("{}%", (1e8 - 10_f64.powf(8.0 - nines)).round() / 1e6);
    let nines = latency.len().div_ceil(POINTS_PER_NINE.into()).max(2);
    line_chart(
        &top,
        "percentile",
        "latency (ms)",
        &latency,
        nines,
        &percentile,
    )?;
    let throughput: Vec<_> = report
        .timeline
        .iter()
        .map(|point| (point.seconds, point.records_per_s))
        .collect();
    line_chart(
        &bottom,
        "time (s)",
        "records/s",
        &throughput,
        11,
        &|seconds| format!("{seconds:.1}"),
    )?;
    root.present()
}

fn line_chart(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    x_title: &str,
    y_title: &str,
    points: &[(f64, f64)],
    x_labels_max: usize,
    x_label: &dyn Fn(&f64) -> String,
) -> Result<(), DrawingAreaErrorKind<io::Error>> {
    let x_max = points.iter().map(|(x, _)| *x).fold(1.0, f64::max);
    let y_max = points.iter().map(|(_, y)| *y).fold(0.1, f64::max);
    let mut chart = ChartBuilder::on(area)
        .margin(20)
        .x_label_area_size(45)
        .y_label_area_size(90)
        .build_cartesian_2d(0.0..x_max, 0.0..y_max * 1.05)?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .label_style(("sans-serif", 15))
        .x_desc(x_title)
        .y_desc(y_title)
        .x_labels(x_labels_max)
        .x_label_formatter(x_label)
        .draw()?;
    chart.draw_series(LineSeries::new(
        points.iter().copied(),
        BLUE.stroke_width(2),
    ))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        measurements::{Amount, Measurements},
        run::Run,
    };

    fn points(svg: &str) -> Vec<Vec<(f64, f64)>> {
        let curves = svg.split("stroke-width=\"2\" points=\"").skip(1);
        let curves = curves.map(|rest| rest.split('"').next().unwrap_or_default());
        let pair = |point: &str| {
            let (x, y) = point.split_once(',').unwrap();
            (x.parse().unwrap(), y.parse().unwrap())
        };
        curves
            .map(|curve| curve.split_whitespace().map(pair).collect())
            .collect()
    }

    #[tokio::test]
    async fn curves_stay_within_their_panels() {
        let run = Run::new(Duration::ZERO, Duration::from_secs(3), u64::MAX);
        let mut measured = Measurements::new();
        for due_ns in (0..3_000_000_000).step_by(1_000_000) {
            let amount = Amount {
                records: 7,
                bytes: 700,
            };
            measured.add(&run, due_ns, due_ns + due_ns / 1000, amount);
        }
        let svg = plot("a < b & c", &Report::new(&run, measured)).unwrap();
        assert!(svg.contains("a &lt; b &amp; c") && svg.ends_with("</svg>\n"));
        let curves = points(&svg);
        assert_eq!(curves.len(), 2);
        assert!(svg.contains("\n99.9%\n"), "{svg}");
        let half = f64::from(HEIGHT / 2);
        for (curve, top) in curves.iter().zip([0.0, half]) {
            assert!(curve.len() > 20);
            for (x, y) in curve {
                assert!((0.0..=f64::from(WIDTH)).contains(x), "{x}");
                assert!((top..=top + half).contains(y), "{y}");
            }
        }
    }

    #[tokio::test]
    async fn the_plot_of_a_run_without_records_has_only_finite_numbers() {
        let run = Run::new(Duration::ZERO, Duration::from_secs(1), u64::MAX);
        let svg = plot("", &Report::new(&run, Measurements::new())).unwrap();
        assert!(!svg.contains("NaN") && !svg.contains("inf"));
    }
}
