"""Renders the chaos report as a self-contained HTML page."""

from collections.abc import Sequence
from html import escape
from typing import TYPE_CHECKING

from faults.chaos import chart
from faults.chaos.fault import FAULTS

if TYPE_CHECKING:
    from faults.chaos.episode import Outcome
    from faults.chaos.report import FaultStats

_STYLE = """
:root { color-scheme: light dark; --ground: #f6f7f9; --card: #fff; --ink: #1b2430; --faint: #66717f; --line: #dfe3e8;
  --good: #1a7f4b; --bad: #c4314b; --warn: #a15c00; --process: #d9534f; --network: #3b7dd8; --disk: #8e5bc0;
  --other: #6b7a89; --ours: #0f8a8a; --theirs: #e08a1e; --stall: #c4314b; }
@media (prefers-color-scheme: dark) { :root { --ground: #12161c; --card: #1a2029; --ink: #e6eaf0; --faint: #93a0af;
  --line: #2c3542; --good: #4cc38a; --bad: #ff6b81; --warn: #f0b055; --process: #ef7a76; --network: #6fa4f0;
  --disk: #b48be0; --other: #91a0b0; --ours: #35bdbd; --theirs: #f0a94a; --stall: #ff6b81; } }
* { box-sizing: border-box; }
body { margin: 0; background: var(--ground); color: var(--ink); font: 15px/1.5 system-ui, "Segoe UI", sans-serif; }
main { max-width: 1180px; margin: 0 auto; padding: 32px 24px 64px; }
h1 { font-size: 26px; margin: 0 0 4px; letter-spacing: -.01em; } h2 { font-size: 18px; margin: 0; }
p.lead { margin: 0 0 24px; color: var(--faint); }
section { background: var(--card); border: 1px solid var(--line); border-radius: 12px; padding: 20px;
  margin-top: 20px; }
.tiles { display: grid; grid-template-columns: repeat(auto-fit, minmax(150px, 1fr)); gap: 12px; }
.tile { background: var(--card); border: 1px solid var(--line); border-radius: 12px; padding: 14px 16px; }
.tile b { display: block; font-size: 24px; font-variant-numeric: tabular-nums; } .tile span { color: var(--faint); }
.tile.good b { color: var(--good); } .tile.bad b { color: var(--bad); }
.head { display: flex; gap: 12px; align-items: center; flex-wrap: wrap; margin-bottom: 12px; }
.badge { border-radius: 99px; padding: 2px 12px; font-weight: 600; font-size: 13px; color: #fff;
  background: var(--good); }
.badge.bad { background: var(--bad); } .faint { color: var(--faint); }
table { border-collapse: collapse; width: 100%; font-variant-numeric: tabular-nums; }
th, td { text-align: right; padding: 6px 10px; border-bottom: 1px solid var(--line); } th { color: var(--faint); }
th:first-child, td:first-child, td.text, th.text { text-align: left; }
td:first-child { white-space: nowrap; } tr:last-child td { border-bottom: 0; }
td.slow { color: var(--bad); font-weight: 600; }
ul.legend { list-style: none; display: flex; flex-wrap: wrap; gap: 4px 18px; padding: 0; margin: 8px 0 0;
  color: var(--faint); font-size: 13px; }
ul.legend i { display: inline-block; width: 12px; height: 12px; border-radius: 3px; margin-right: 6px;
  vertical-align: -1px; }
svg { display: block; width: 100%; height: auto; } svg text { fill: var(--faint); font-size: 11px; }
svg .label { fill: #fff; font-size: 10.5px; font-weight: 600; }
ul.findings { color: var(--bad); padding-left: 20px; } details { margin-top: 12px; }
pre { white-space: pre-wrap; font-size: 12.5px; color: var(--faint); margin: 8px 0 0; max-height: 420px;
  overflow: auto; }
"""


_TITLES = {"valid": "all guarantees held", "unproven": "not enough evidence", "FAILED": "guarantees violated"}


def render(outcomes: Sequence["Outcome"], fault_stats: Sequence["FaultStats"], operations: int) -> str:
    """Returns the HTML of the report."""
    words = {outcome.word for outcome in outcomes}
    good = words == {"valid"}
    verdict = next(word for word in ("FAILED", "unproven", "valid") if word in words)
    title = f"Chaos: {_TITLES[verdict]}"
    minutes = sum(outcome.seconds for outcome in outcomes) / 60
    worst = max((stall["s"] for outcome in outcomes for stall in outcome.figures.get("stalls", [])), default=0.0)
    tiles = (
        ("verdict", verdict), ("minutes", f"{minutes:.0f}"),
        ("faults", f"{sum(stats.times for stats in fault_stats):,}"), ("kinds of fault", f"{len(fault_stats)}"),
        ("operations", f"{operations:,}"), ("longest stall", f"{worst:.1f} s"),
    )
    body = "".join(f'<div class="tile"><b>{escape(value)}</b><span>{name}</span></div>' for name, value in tiles)
    body = body.replace('class="tile"', f'class="tile {"good" if good else "bad"}"', 1)
    return (
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{title}</title>'
        f'<meta name="viewport" content="width=device-width"><style>{_STYLE}</style><main><h1>{title}</h1>'
        f'<p class="lead">{escape(outcomes[0].rig)}. Two clients produce and consume during the faults.</p>'
        f'<div class="tiles">{body}</div>{"".join(map(_episode, outcomes))}{_faults(fault_stats)}</main></html>\n'
    )


def _faults(fault_stats: Sequence["FaultStats"]) -> str:
    """Renders the table of the longest stalls by fault."""
    rows = []
    for stats in fault_stats:
        slow = ' class="slow"' if stats.is_slow else ""
        rows.append(
            f'<tr><td>{escape(stats.name)}</td><td class="text faint">{escape(FAULTS[stats.name].description)}</td>'
            f"<td>{stats.times}</td><td>{stats.seen}</td><td{slow}>{_longest(stats.alone_s)}</td>"
            f"<td>{_longest(stats.mixed_s)}</td><td>{stats.limit_s:.0f}</td></tr>"
        )
    return (
        '<section><h2>Unavailability by fault</h2><p class="faint">The longest time in which a partition acknowledged '
        "none of its pending records, in seconds: with this fault alone, and mixed with other faults.</p>"
        '<table><tr><th>fault</th><th class="text">description</th><th>times</th><th>confirmed</th><th>alone</th>'
        f'<th>mixed</th><th>limit</th></tr>{"".join(rows)}</table></section>'
    )


def _longest(stalls: Sequence[float]) -> str:
    return f"{max(stalls):.1f}" if stalls else "–"


def _episode(outcome: "Outcome") -> str:
    badge = f'<span class="badge{"" if outcome.is_good else " bad"}">{outcome.word.lower()}</span>'
    findings = "".join(f"<li>{escape(finding)}</li>" for finding in outcome.findings[:20])
    events = ", ".join(f"{count} × {name}" for name, count in sorted(outcome.events.items()))
    return (
        f'<section><div class="head"><h2>Seed {outcome.settings.seed}</h2>{badge}'
        f'<span class="faint">{outcome.seconds:.0f} s; {escape(events) or "no events"}</span></div>'
        f'{chart.draw(outcome.figures) if outcome.figures.get("series") else ""}'
        f'{f"<ul class=findings>{findings}</ul>" if findings else ""}'
        f"<details><summary>Verifier output</summary><pre>{escape(outcome.output[:20_000])}</pre></details>"
        "</section>"
    )
