"""Measures how Ottla and Apache Kafka scale with partitions, connections, group members, record size and batch size."""

import argparse
import math
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from confluent_kafka import Consumer

from bench import chart, librdkafka, page
from bench.measured import ClientResult, measure
from bench.turns import turns
from bench.workloads import Bench, drop_page_cache
from harness import target
from harness.console import Console
from harness.kafka import KafkaNodes, kafka_home
from harness.local import LocalCluster, run_directory
from harness.ottla import OttlaProcesses
from harness.waiting import LimitExceeded, until

_LIMIT_S = 300.0


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.curves", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--curves", default=",".join(CURVES), help="default: %(default)s")
    parser.add_argument("--systems", default="Kafka,Ottla", help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--mebibytes", type=int, default=256, help="maximum MiB per data point (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the tables and plots in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    home = kafka_home()
    systems = [name for name in arguments.systems.split(",") if name != "Kafka" or home]
    if home is None:
        print("!! SKIPPED: Apache Kafka, since KAFKA_HOME is not set", flush=True)
    rdkafka = librdkafka.compiled(run_directory("curves"))
    console = Console()
    found: dict[tuple[str, int, str], list[tuple[float, ...]]] = defaultdict(list)
    with ExitStack() as stack:
        clusters: dict[str, LocalCluster] = {
            name: stack.enter_context(
                KafkaNodes(home, heap="1g") if name == "Kafka" else OttlaProcesses(arguments.binary)
            )
            for name in systems
        }
        take_turn = stack.enter_context(turns(clusters))
        for number in range(arguments.rounds):
            for system in systems[:: 1 if number % 2 else -1]:
                take_turn(system)
                for name in arguments.curves.split(","):
                    for point in CURVES[name].points:
                        bench = Bench(clusters[system], "page", arguments.mebibytes, home, arguments.binary, rdkafka)
                        try:
                            values = CURVES[name].run(bench, point)
                        except (OSError, RuntimeError, LimitExceeded) as error:
                            console.step(f"{name} {point:,}, {system}: not possible: {error}")
                            continue
                        console.step(f"{name} {point:,}, {system}: {', '.join(f'{value:,.2f}' for value in values)}")
                        found[name, point, system].append(values)
    for name in arguments.curves.split(","):
        curve = CURVES[name]
        impossible = (math.nan,) * len(curve.units)
        medians = {
            system: [
                tuple(map(median, zip(*found[name, at, system] or [impossible], strict=False))) for at in curve.points
            ]
            for system in systems
        }
        header = (name, *(f"{system}, {unit}" for unit in curve.units for system in systems))
        rows = [
            (f"{point:,}", *(_format(medians[s][at][unit]) for unit in range(len(curve.units)) for s in systems))
            for at, point in enumerate(curve.points)
        ]
        console.table(header, rows)
        if arguments.page:
            page.replace(arguments.page, name, f"median of {arguments.rounds} rounds", "bench.curves", header, rows)
            labels = [f"{point:,}" for point in curve.points]
            shown = {
                system: [None if math.isnan(values[0]) else values[0] for values in medians[system]]
                for system in systems
            }
            chart.lines(
                arguments.page.parent / f"plots/{name.replace(' ', '-')}.svg",
                f"{curve.units[0]} by {name}",
                labels,
                shown,
            )
    return 0


def _format(value: float) -> str:
    return "–" if math.isnan(value) else f"{value:,.2f}"


@dataclass(frozen=True)
class Curve:
    """The values of one scaled parameter and the function that measures each. The first result is plotted."""

    points: tuple[int, ...]
    units: tuple[str, ...]
    run: Callable[[Bench, int], tuple[float, ...]]


def _measure_produce(
    bench: Bench, size: int, mebibytes: float, partitions: int = 12, **config: object
) -> tuple[float, float, float]:
    """Produces `mebibytes` to a new topic with librdkafka. Returns records/s, CPU µs per record and CPU s per GiB."""
    records = int(mebibytes * 2**20 / size)
    with bench.topic(partitions, max_message_bytes=str(2 << 20)) as topic:
        def client(count: int) -> ClientResult:
            bootstrap = bench.cluster.bootstrap
            return librdkafka.run(
                bench.rdkafka, "produce", bootstrap, topic, count, size, message_max_bytes=2 << 20, **config
            )

        client(records // 8 + 1)
        measured = measure(bench.cluster, size, lambda: client(records))
    us_per_record = measured.cpu_s_per_gib * size / 2**30 * 1e6
    return measured.records_per_s, us_per_record, measured.cpu_s_per_gib


def _partitions(bench: Bench, count: int) -> tuple[float, ...]:
    return _measure_produce(bench, 1024, bench.mebibytes, count)


def _record_bytes(bench: Bench, size: int) -> tuple[float, ...]:
    return _measure_produce(bench, size, min(bench.mebibytes, size * 5_000_000 / 2**20))


def _records_per_request(bench: Bench, count: int) -> tuple[float, ...]:
    return _measure_produce(bench, 100, min(bench.mebibytes, count * 10_000 * 100 / 2**20), batch_num_messages=count)


def _connections(bench: Bench, count: int) -> tuple[float, ...]:
    """Produces 10,000 records/s of 100 bytes from `count` producers."""
    words = ("produce", "--rate", "10000", "--linger", "0ms", "--record-bytes", "100", "--clients", str(count))
    # Many clients need a longer warm-up: each opens three connections, competing with the brokers for CPU.
    measured = measure(bench.cluster, 100, lambda: bench.ottla_bench(*words, warm_up_s=3 + count // 200))
    cores = measured.cpu_s_per_gib * measured.records_per_s * 100 / 2**30
    return measured.p99_ms, measured.p50_ms, cores


def _members(bench: Bench, count: int) -> tuple[float, ...]:
    """Measures broker CPU use and join time for `count` idle consumers in groups of ten."""
    with bench.topic() as topic, ExitStack() as stack:
        began, members = time.monotonic(), []
        for number in range(count):
            config = {
                "bootstrap.servers": bench.cluster.bootstrap,
                "group.id": f"{topic}-{number // 10}",
                "log_level": 0,
            }
            consumer = Consumer(config)
            stack.callback(consumer.close)
            consumer.subscribe([topic])
            members.append(consumer)

        def all_assigned() -> bool:
            for member in members:
                member.poll(0)
            return all(member.assignment() for member in members)

        until("every member has partitions", _LIMIT_S, all_assigned, poll_s=0.05)
        joined = time.monotonic() - began
        cpu, began = bench.cluster.cpu_seconds(), time.monotonic()
        while time.monotonic() < began + 10:  # Consumers must keep polling to stay in their group.
            for member in members:
                member.poll(0)
            time.sleep(0.1)
        return (bench.cluster.cpu_seconds() - cpu) / (time.monotonic() - began), joined


def _readers_behind(bench: Bench, count: int) -> tuple[float, ...]:
    """Measures end-to-end latency at 1,000 records/s while `count` lagging consumers read from disk."""
    records, ended = bench.records(1024), threading.Event()
    with bench.topic() as topic:
        def client(action: str) -> ClientResult:
            return librdkafka.run(bench.rdkafka, action, bench.cluster.bootstrap, topic, records, 1024)

        def read() -> int:
            times = 0
            while not ended.is_set():
                drop_page_cache()
                client("consume")
                times += 1
            return times

        client("produce")
        with ThreadPoolExecutor(count + 1) as pool:
            began, readers = time.monotonic(), [pool.submit(read) for _ in range(count)]
            try:
                head = bench.ottla_bench("e2e", "--rate", "1000", "--linger", "0ms")
            finally:
                ended.set()
            behind = sum(reader.result() for reader in readers) * records / (time.monotonic() - began)
    return head.p99_ms, head.p50_ms, behind


_PRODUCE_UNITS = ("records/s", "CPU µs a record", "CPU s/GiB")
#: The curves, by their name in `--curves`.
CURVES = {
    "partitions": Curve((1, 10, 100, 1_000, 10_000), _PRODUCE_UNITS, _partitions),
    "record bytes": Curve((10, 100, 1 << 10, 10 << 10, 100 << 10, 1 << 20), _PRODUCE_UNITS, _record_bytes),
    "records a request": Curve((1, 10, 100, 1_000, 10_000), _PRODUCE_UNITS, _records_per_request),
    "connections": Curve((10, 100, 1_000, 5_000), ("p99 ms", "p50 ms", "cores"), _connections),
    "readers behind": Curve((0, 1, 4, 16), ("p99 ms", "p50 ms", "records/s behind"), _readers_behind),
    "members": Curve((10, 100, 300), ("cores", "s to join"), _members),
}


if __name__ == "__main__":
    sys.exit(main())
