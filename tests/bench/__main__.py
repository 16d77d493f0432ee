"""Compares the throughput, latency and CPU use of Ottla and Apache Kafka with the same clients on one machine.

Each round runs all workloads on each three-node cluster, in alternating order so that machine noise affects all.
The inactive clusters are paused, because they would use CPU even when idle. Kafka gets extra rounds to warm up.
Its JVMs may still be compiling after those, so the table has its best round, and the median of the other systems.
"""

import argparse
import fnmatch
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench import librdkafka, page, systems
from bench.measured import Measured
from bench.turns import turns
from bench.workloads import BROKER_SETTINGS, DURATION_S, MODES, WITH_LIBRDKAFKA, WORKLOADS, Bench
from harness.console import Console
from harness.local import run_directory
from harness.scenario import Skipped

#: The attributes of `Measured` that the table shows.
_MEASURES = {"per second": "records_per_s", "CPU µs each": "cpu_us_each", "p50, ms": "p50_ms", "p99, ms": "p99_ms"}


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench", description=__doc__)
    systems.add_arguments(parser)
    parser.add_argument(
        "--workloads", type=_workloads, default=",".join(WORKLOADS), help="names or patterns (default: %(default)s)"
    )
    parser.add_argument("--mode", choices=MODES, help="default: each system's own, page on Kafka and flush on Ottla")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--warm-up", type=int, default=3, help="Kafka's extra rounds (default: %(default)s)")
    parser.add_argument("--mebibytes", type=int, default=512, help="MiB produced per run (default: %(default)s)")
    parser.add_argument("--seconds", type=int, default=DURATION_S, help="of a timed run (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    names = systems.selected(arguments)
    try:
        is_needed = WITH_LIBRDKAFKA.intersection(arguments.workloads)
        rdkafka = librdkafka.compiled(run_directory("bench")) if is_needed else Path()
    except Skipped as reason:
        print(f"!! SKIPPED: {reason}", flush=True)
        return 0
    console = Console()
    found: dict[str, dict[str, list[Measured]]] = defaultdict(lambda: defaultdict(list))
    order = [(number, name) for number in range(1, arguments.rounds + 1) for name in names[:: 1 if number % 2 else -1]]
    with ExitStack() as stack:
        clusters = {name: stack.enter_context(systems.create(name, arguments, BROKER_SETTINGS)) for name in names}
        take_turn = stack.enter_context(turns(clusters))
        for number, system in [(0, "Kafka")] * arguments.warm_up * ("Kafka" in names) + order:
            take_turn(system)
            console.step(f"round {number} of {arguments.rounds}: {system}")
            mode = arguments.mode or ("page" if system == "Kafka" else "flush")
            bench = Bench(clusters[system], mode, arguments.mebibytes, arguments.binary, rdkafka, arguments.seconds)
            for name in arguments.workloads:
                for what, measured in WORKLOADS[name](bench):
                    console.step(f"  {what}: {_line(measured)}")
                    if number:
                        found[what][system].append(measured)
    header, rows = ("workload", "measure", *page.columns(names)), list(_rows(found, names))
    console.table(header, rows)
    if arguments.page:
        how = f"median of {arguments.rounds} rounds" + " (Kafka: the best)" * ("Kafka" in names)
        page.replace(arguments.page, "bench", how, "bench", header, rows)
    return 0


def _rows(found: Mapping[str, Mapping[str, list[Measured]]], names: list[str]) -> Iterator[tuple[str, ...]]:
    def summary(runs: Mapping[str, list[Measured]], attribute: str) -> dict[str, float]:
        best = max if attribute == "records_per_s" else min
        values = {system: [getattr(run, attribute) for run in runs[system]] for system in runs}
        return {system: (best if system == "Kafka" else median)(values[system]) for system in values}

    for what, runs in found.items():
        for number, (measure, attribute) in enumerate(_MEASURES.items()):
            # Consumers report no latency.
            if any((values := summary(runs, attribute)).values()):
                yield "" if number else what, measure, *page.compared(values, names)
    *_, last = found.values()
    yield "after the last workload", "largest node, MiB", *page.compared(summary(last, "rss_mib"), names)


def _workloads(patterns: str) -> list[str]:
    matches = [fnmatch.filter(WORKLOADS, pattern) for pattern in patterns.split(",")]
    if not all(matches):
        raise argparse.ArgumentTypeError(f"choose from {', '.join(WORKLOADS)}")
    return [name for names in matches for name in names]


def _line(run: Measured) -> str:
    return f"{run.records_per_s:,.0f}/s, p99 {run.p99_ms:,.1f} ms, {run.cpu_us_each:,.1f} CPU µs each"


if __name__ == "__main__":
    sys.exit(main())
