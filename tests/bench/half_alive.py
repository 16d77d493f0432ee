"""Measures the latency of acks=all writes while one node of three is slow (P-66).

Each fault gets a new cluster, which is first measured without it. Every second round hits the active controller's node.
The run fails if, in any round, Ottla's p99 under a fault is more than twice that of the well clusters.
"""

import argparse
import shutil
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from bench import page
from faults.nodes.flow import await_flow, run_for, warm_up
from harness import target, topics
from harness.acks import NEVER
from harness.console import Console
from harness.load import SteadyLoad
from harness.local import run_directory
from harness.ottla import OttlaProcesses
from harness.shim import Shim
from harness.stutter import stuttering
from harness.waiting import until

_TOPIC, _PARTITIONS, _RATE = "half-alive", 12, 500.0
_WELL, _OTTLA = "well", "Ottla"
_P99_RATIO_MAX = 2.0
_HEADER = ("one node of three", "system", "p50, ms", "p99, ms", "p99 of each round, ms", "longest wait, ms")


@dataclass
class _Series:
    """The waits of one system under one fault, in ms."""

    rounds: list[list[float]] = field(default_factory=list)
    #: From the fault's beginning on.
    longest: float = 0.0

    @property
    def waits(self) -> list[float]:
        return [wait for waits in self.rounds for wait in waits]


@contextmanager
def _slow_syncs(delay_ms: int, cluster: OttlaProcesses, node: int, shim: Shim) -> Iterator[None]:
    shim.plan(f"sync-delay={delay_ms}")
    try:
        yield
    finally:
        shim.clear()
    assert shim.hits(), "no sync was delayed"


@contextmanager
def _stutter(cluster: OttlaProcesses, node: int, _: Shim) -> Iterator[None]:
    with stuttering(cluster, node, 0.3) as stops:
        yield
    assert any(stops), "the process was never suspended"


_FAULTS: dict[str, Callable[[OttlaProcesses, int, Shim], AbstractContextManager[None]]] = {
    "each sync takes 50 ms more": partial(_slow_syncs, 50),
    "each sync takes 500 ms more": partial(_slow_syncs, 500),
    "the process stops for 300 ms of every second": _stutter,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.half_alive", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--baseline", type=Path, help="also measure this binary of Ottla")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--after", type=float, default=10, help="seconds before measuring (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=4, help="length of the measurement (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    systems = ({"baseline": arguments.baseline} if arguments.baseline else {}) | {_OTTLA: arguments.binary}
    console, found = Console(), defaultdict(_Series)
    for number in range(arguments.rounds):
        for fault in _FAULTS:
            for system, binary in systems.items():
                hits_controller = number % 2 == 1
                well, sick, longest = _measure(binary, fault, hits_controller, arguments)
                for name, waits, most in ((_WELL, well, max(well)), (fault, sick, longest)):
                    series = found[name, system]
                    series.rounds.append(waits)
                    series.longest = max(series.longest, most)
                console.step(
                    f"{system}, {'active controller' if hits_controller else 'another node'}, {fault}: p99 "
                    f"{_at(sick, 0.99):,.1f} ms, {_at(well, 0.99):,.1f} ms before; longest wait {longest:,.0f} ms"
                )
    rows = [_row(name, system, found[name, system]) for name in (_WELL, *_FAULTS) for system in systems]
    console.table(_HEADER, rows)
    if arguments.page:
        page.replace(arguments.page, "half_alive", f"{arguments.rounds} rounds", "bench.half_alive", _HEADER, rows)
    limit = _P99_RATIO_MAX * _at(found[_WELL, _OTTLA].waits, 0.99)
    worst = {fault: max(_at(waits, 0.99) for waits in found[fault, _OTTLA].rounds) for fault in _FAULTS}
    violations = [f"{fault}: the p99 of a round is {p99:,.1f} ms" for fault, p99 in worst.items() if p99 > limit]
    console.verdict(violations, f"every p99 is at most {limit:,.1f} ms")
    return 1 if violations else 0


def _measure(
    binary: Path, fault: str, hits_controller: bool, arguments: argparse.Namespace
) -> tuple[list[float], list[float], float]:
    """Returns the waits before the fault, those of the measurement, and the longest since the fault began."""
    workspace, cluster = run_directory("half-alive"), OttlaProcesses(binary)
    shims = {node: Shim(workspace, cluster.data_dir(node)) for node in cluster.node_ids}
    cluster.launch = {node: shim.launch for node, shim in shims.items()}
    with cluster:
        topics.create(cluster.bootstrap, _TOPIC, _PARTITIONS)
        with SteadyLoad(cluster.bootstrap, _TOPIC, _PARTITIONS, _RATE) as load:
            active = until("an active controller", 30, cluster.active_controller)
            victim = active if hits_controller else next(node for node in cluster.node_ids if node != active)
            warm_up(load, _PARTITIONS)
            well = _window(load, arguments.seconds / 2)
            first = len(load.acks)
            with _FAULTS[fault](cluster, victim, shims[victim]):
                run_for(load, arguments.after)
                sick = _window(load, arguments.seconds)
        assert not load.acks.errors, load.acks.errors[:3]
    shutil.rmtree(workspace)
    return _waits(load, well), _waits(load, sick), max(_waits(load, range(first, sick.stop)))


def _window(load: SteadyLoad, seconds: float) -> range:
    """Returns the records that are sent in the next `seconds`, once all of them are acknowledged."""
    first, end = len(load.acks), time.monotonic() + seconds
    until("the end of the measurement", seconds + 5, lambda: time.monotonic() >= end)
    records = range(first, len(load.acks))
    await_flow(load, range(_PARTITIONS), 120)
    return records


def _waits(load: SteadyLoad, records: range) -> list[float]:
    log = load.acks
    waits = [(log.acked_at[record] - log.sent_at[record]) * 1000 for record in records]
    assert NEVER not in waits, "a record has no time of acknowledgement"
    return waits


def _at(waits: list[float], share: float) -> float:
    return sorted(waits)[int(share * len(waits))]


def _row(name: str, system: str, series: _Series) -> tuple[str, ...]:
    each = "–" if name == _WELL else ", ".join(f"{_at(waits, 0.99):.0f}" for waits in series.rounds)
    waits = series.waits
    return name, system, f"{_at(waits, 0.5):,.1f}", f"{_at(waits, 0.99):,.1f}", each, f"{series.longest:,.0f}"


if __name__ == "__main__":
    sys.exit(main())
