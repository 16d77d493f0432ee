"""Draws an episode's timeline: produce throughput, active faults and partition stalls."""

from collections.abc import Iterator, Mapping, Sequence
from html import escape
from itertools import pairwise
from typing import Any

from faults.chaos.fault import FAULTS, Resource

_WIDTH, _LEFT, _RIGHT = 1130, 74, 20
_FLOW, _LANE, _GAP = 130, 17, 10
_COLOURS = {Resource.PROCESS: "process", Resource.NETWORK: "network", Resource.DISK: "disk"}
_LEGEND = (
    ("ours", "acknowledged (Ottla client)"), ("theirs", "acknowledged (librdkafka)"), ("process", "processes"),
    ("network", "network"), ("disk", "disks and clock"), ("other", "moves"), ("stall", "stalled partitions"),
)


def draw(figures: Mapping[str, Any]) -> str:
    """Returns the timeline as an SVG with an HTML legend."""
    seconds = max(1, figures["seconds"])
    lanes = _lanes(figures["faults"], seconds)
    bottom = _FLOW + _GAP + len(lanes) * _LANE + _GAP + _LANE
    parts = [
        *_grid(seconds, bottom), *_flow(figures["series"], seconds), *_bars(lanes, seconds),
        *_stalls(figures["stalls"], seconds, bottom - _LANE),
    ]
    keys = "".join(f'<li><i style="background:var(--{colour})"></i>{label}</li>' for colour, label in _LEGEND)
    return (
        f'<svg viewBox="0 0 {_WIDTH} {bottom + 20}" role="img" aria-label="Throughput, faults and stalls over time">'
        f'{"".join(parts)}</svg><ul class="legend">{keys}</ul>'
    )


def _x(second: float, seconds: int) -> float:
    return round(_LEFT + min(second, seconds) / seconds * (_WIDTH - _LEFT - _RIGHT), 1)


def _grid(seconds: int, bottom: int) -> Iterator[str]:
    step = next(step for step in (5, 10, 30, 60, 120, 300, 600, 3600) if seconds / step <= 12)
    for second in range(0, seconds + 1, step):
        x = _x(second, seconds)
        yield f'<line x1="{x}" x2="{x}" y1="0" y2="{bottom}" stroke="var(--line)"/>'
        yield f'<text x="{x}" y="{bottom + 14}" text-anchor="middle">{second // 60}:{second % 60:02}</text>'


def _flow(series: Mapping[str, Sequence[int]], seconds: int) -> Iterator[str]:
    lines = {name: counts for name, counts in series.items() if name.startswith("acknowledged")}
    # Scale to the 90th percentile, because a burst after a stall can be ten times the steady rate.
    usual = sorted(count for counts in lines.values() for count in counts)
    top = max(10, usual[int(len(usual) * 0.9)] * 1.6 if usual else 10)
    yield f'<text x="{_LEFT - 8}" y="12" text-anchor="end">{top:.0f}/s</text>'
    yield f'<text x="{_LEFT - 8}" y="{_FLOW}" text-anchor="end">0</text>'
    for name, counts in lines.items():
        colour = "ours" if "writer-" in name else "theirs"
        heights = [_FLOW - min(1.0, count / top) * (_FLOW - 6) for count in counts]
        points = [f"{_x(at, seconds)},{height:.1f}" for at, height in enumerate(heights)]
        area = f"{_LEFT},{_FLOW} {' '.join(points)} {_x(len(counts) - 1, seconds)},{_FLOW}"
        yield f'<polygon points="{area}" fill="var(--{colour})" opacity=".12"/>'
        yield f'<polyline points="{" ".join(points)}" fill="none" stroke="var(--{colour})" stroke-width="1.6"/>'
    failed = [sum(at) for at in zip(*(c for name, c in series.items() if name.startswith("failed")), strict=True)]
    for second, count in enumerate(failed):
        if count:
            x = _x(second, seconds)
            yield f'<circle cx="{x}" cy="8" r="3" fill="var(--bad)"><title>{count} failed</title></circle>'


def _lanes(faults: Sequence[Mapping[str, Any]], seconds: int) -> list[list[Mapping[str, Any]]]:
    """Assigns faults to chart rows so that no bars or labels overlap."""
    lanes: list[list[Mapping[str, Any]]] = []
    for fault in faults:
        for lane in lanes:
            if _x(fault["at"], seconds) > _right(lane[-1], seconds) + 2:
                lane.append(fault)
                break
        else:
            lanes.append([fault])
    return lanes


def _right(fault: Mapping[str, Any], seconds: int) -> float:
    """Returns the x coordinate of the right edge of a fault's bar, including its label."""
    return max(_x(fault["end"], seconds), _x(fault["at"], seconds) + 6.4 * len(fault["fault"]) + 8)


def _bars(lanes: Sequence[Sequence[Mapping[str, Any]]], seconds: int) -> Iterator[str]:
    yield f'<text x="{_LEFT - 8}" y="{_FLOW + _GAP + 12}" text-anchor="end">faults</text>'
    for number, lane in enumerate(lanes):
        y = _FLOW + _GAP + number * _LANE
        for fault in lane:
            resources = FAULTS[fault["fault"]].resources
            colour = next((_COLOURS[resource] for resource in _COLOURS if resource in resources), "other")
            left, right = _x(fault["at"], seconds), _x(fault["end"], seconds)
            probes = "; ".join(probe["seen"] for probe in fault["probes"]) or "no probe"
            title = escape(f"{fault['fault']} on {fault['target']}, stall {fault['stall_s']:.1f} s: {probes}")
            wide = max(right - left, _right(fault, seconds) - left)
            yield f"<g><title>{title}</title>{_bar(left, y, wide, colour, 0.55)}"
            yield _bar(left, y, max(2.0, right - left), colour, 1.0)
            yield f'<text class="label" x="{left + 4}" y="{y + 11}">{escape(fault["fault"])}</text></g>'


def _bar(x: float, y: int, width: float, colour: str, opacity: float) -> str:
    place = f'x="{x}" y="{y}" width="{width:.1f}" height="{_LANE - 3}" rx="3"'
    return f'<rect {place} fill="var(--{colour})" opacity="{opacity}"/>'


def _stalls(stalls: Sequence[Mapping[str, Any]], seconds: int, y: int) -> Iterator[str]:
    """Draws the row of stalls, darker when more partitions are stalled."""
    yield f'<text x="{_LEFT - 8}" y="{y + 11}" text-anchor="end">stalls</text>'
    edges = sorted({edge for stall in stalls for edge in (stall["at"], stall["end"])})
    for left, right in pairwise(edges):
        still = [stall for stall in stalls if stall["at"] <= left and stall["end"] >= right]
        if still:
            share = min(1.0, 0.25 + len(still) / 12)
            width = max(1.0, _x(right, seconds) - _x(left, seconds))
            yield f'<rect x="{_x(left, seconds)}" y="{y}" width="{width:.1f}" height="{_LANE - 3}" fill="var(--stall)"'
            yield f' opacity="{share:.2f}"><title>{len(still)} partitions</title></rect>'
