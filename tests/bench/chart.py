"""Draws the SVG charts of the benchmark page with pygal."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import pygal
from pygal.style import Style

_COLORS = {"Kafka": "#9aa0a6", "Ottla": "#1a73e8"}
#: Values by system name; None marks a missing measurement.
Series = Mapping[str, Sequence[float | None]]


def bars(path: Path, title: str, labels: Sequence[str], series: Series) -> None:
    """Draws a horizontal bar chart with one group per label, from top to bottom."""
    series = {name: values[::-1] for name, values in reversed(series.items())}
    chart = pygal.HorizontalBar(**_options(title, series), height=90 + 34 * len(labels), print_values=True)
    _draw(path, chart, labels[::-1], series)


def lines(path: Path, title: str, labels: Sequence[str], series: Series) -> None:
    """Draws one line per series on a logarithmic scale."""
    chart = pygal.Line(**_options(title, series), height=320, logarithmic=True)
    _draw(path, chart, labels, series)


def _options(title: str, series: Series) -> dict[str, object]:
    colors = tuple(_COLORS.get(name, "#5f6368") for name in series)
    style = Style(
        background="#fff", plot_background="#fff", colors=colors, opacity=1.0, value_colors=("#000",) * len(colors)
    )
    return {
        "title": title, "width": 860, "js": (), "style": style, "show_y_guides": True, "legend_at_bottom": True,
        "formatter": lambda value: f"{value:,.0f}" if value >= 100 else f"{value:,.3g}",
    }


def _draw(path: Path, chart: pygal.graph.graph.Graph, labels: Sequence[str], series: Series) -> None:
    chart.x_labels = labels
    for name, values in series.items():
        chart.add(name, list(values))
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(chart.render() + b"\n")
