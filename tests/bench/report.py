"""Lays out results as a table, with a row for each measurement and a column for each system."""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from bench.result import Result

_LAST_COLUMNS = ("best to worst", "ratio to control", "target", "limit", "hard limit")


@dataclass(frozen=True)
class Table:
    """Formatted results."""

    #: How the rounds were summarized.
    method: str
    header: list[str]
    rows: list[list[str]]


def table(results: Sequence[Result]) -> Table:
    """Formats results that are ordered by workload. Ratios, ranges and bounds are those of a workload's last system."""
    rows = [row for _, group in itertools.groupby(results, lambda it: it.workload) for row in _rows(list(group))]
    used = dict.fromkeys(column for row in rows for column in row)
    header = [column for column in used if column not in _LAST_COLUMNS]
    header += [column for column in _LAST_COLUMNS if column in used]
    counts = " or ".join(map(str, sorted({result.workload.rounds for result in results})))
    method = "one round" if counts == "1" else f"{counts} rounds"
    if any(result.reports_best for result in results):
        method += " (Kafka: the best)"
    return Table(method, header, [[row.get(column, "–") for column in header] for row in rows])


def number(value: float) -> str:
    """Formats a value with about three significant digits."""
    if 0 < abs(value) < 0.1:
        return f"{value:.2g}"
    return f"{value:,.{0 if abs(value) >= 100 else 1 if abs(value) >= 10 else 2}f}"


def _rows(results: Sequence[Result]) -> Iterator[dict[str, str]]:
    last = results[-1]
    for index, name in enumerate(dict.fromkeys(name for result in results for name in result.series)):
        values = {result.system.name: result.value(name) for result in results if name in result.series}
        row = {"workload": "" if index else last.workload.name, "measure": name}
        row |= {system: number(value) for system, value in values.items()}
        if name in last.series:
            own = values.pop(last.system.name)
            row |= {f"{last.system.name} / {peer}": number(own / value) for peer, value in values.items() if value}
            row |= _details(last, name)
        yield row


def _details(result: Result, name: str) -> dict[str, str]:
    first = result.series[name][0]
    bounds = {"target": first.target, "limit": first.limit, "hard limit": first.hard_limit}
    sign = "≥" if first.more_is_better else "≤"
    cells = {column: f"{sign} {bound:,g}" for column, bound in bounds.items() if bound is not None}
    if len(rounds := result.rounds(name)) > 1:
        cells["best to worst"] = f"{number(rounds[0])} to {number(rounds[-1])}"
    if first.control:
        cells["ratio to control"] = number(result.ratio_to_control(name))
    return cells
