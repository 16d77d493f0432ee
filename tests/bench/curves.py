"""How the cost of work grows with partitions, connections, groups and the sizes of records and requests.

Every point is measured on both systems in turn, as in `bench`. A curve that bends says where something grows faster
than the work.
"""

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
from bench.measured import Answer, measure
from bench.turns import turns
from bench.workloads import Bench, forget_pages
from harness import target
from harness.console import Console
from harness.kafka import KafkaNodes, kafka_home
from harness.local import LocalCluster, run_directory
from harness.ottla import OttlaProcesses
from harness.waiting import LimitExceeded, until

_LIMIT_S = 300.0


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.curves", description=__doc__)
    parser.add_argument("--binary", type=Path, default=target.default_binary(), help="default: %(default)s")
    parser.add_argument("--curves", default=",".join(CURVES), help="default: %(default)s")
    parser.add_argument("--systems", default="Kafka,Ottla", help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--mebibytes", type=int, default=256, help="written for a point at most (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="bring the tables and plots of this page up to date")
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
            (f"{point:,}", *(_shown(medians[s][at][unit]) for unit in range(len(curve.units)) for s in systems))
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


def _shown(value: float) -> str:
    return "–" if math.isnan(value) else f"{value:,.2f}"


@dataclass(frozen=True)
class Curve:
    """What grows, and what is measured at each point: the first value is drawn."""

    points: tuple[int, ...]
    units: tuple[str, ...]
    run: Callable[[Bench, int], tuple[float, ...]]


def _written(
    bench: Bench, size: int, mebibytes: float, partitions: int = 12, **config: object
) -> tuple[float, float, float]:
    """librdkafka writes so much to a new topic."""
    records = int(mebibytes * 2**20 / size)
    with bench.topic(partitions, max_message_bytes=str(2 << 20)) as topic:
        def client(count: int) -> Answer:
            bootstrap = bench.cluster.bootstrap
            return librdkafka.run(
                bench.rdkafka, "produce", bootstrap, topic, count, size, message_max_bytes=2 << 20, **config
            )

        client(records // 8 + 1)
        measured = measure(bench.cluster, size, lambda: client(records))
    us_per_record = measured.cpu_s_per_gib * size / 2**30 * 1e6
    return measured.records_per_s, us_per_record, measured.cpu_s_per_gib


def _partitions(bench: Bench, count: int) -> tuple[float, ...]:
    return _written(bench, 1024, bench.mebibytes, count)


def _record_bytes(bench: Bench, size: int) -> tuple[float, ...]:
    return _written(bench, size, min(bench.mebibytes, size * 5_000_000 / 2**20))


def _records_a_request(bench: Bench, count: int) -> tuple[float, ...]:
    return _written(bench, 100, min(bench.mebibytes, count * 10_000 * 100 / 2**20), batch_num_messages=count)


def _connections(bench: Bench, count: int) -> tuple[float, ...]:
    """10,000 records a second of 100 B, from so many producers."""
    words = ("produce", "--rate", "10000", "--linger", "0ms", "--record-bytes", "100", "--clients", str(count))
    # Each opens three connections first, on the cores that the brokers need.
    measured = measure(bench.cluster, 100, lambda: bench.own(*words, warm_up_s=3 + count // 200))
    cores = measured.cpu_s_per_gib * measured.records_per_s * 100 / 2**30
    return measured.p99_ms, measured.p50_ms, cores


def _members(bench: Bench, count: int) -> tuple[float, ...]:
    """So many members in groups of ten, each with a share of the topic, and nothing to read."""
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
        while time.monotonic() < began + 10:  # Members must poll, or they are out.
            for member in members:
                member.poll(0)
            time.sleep(0.1)
        return (bench.cluster.cpu_seconds() - cpu) / (time.monotonic() - began), joined


def _readers_behind(bench: Bench, count: int) -> tuple[float, ...]:
    """1,000 records a second, read at once, while so many others read what is only on the disk."""
    records, ended = bench.records(1024), threading.Event()
    with bench.topic() as topic:
        def client(action: str) -> Answer:
            return librdkafka.run(bench.rdkafka, action, bench.cluster.bootstrap, topic, records, 1024)

        def read() -> int:
            times = 0
            while not ended.is_set():
                forget_pages()
                client("consume")
                times += 1
            return times

        client("produce")
        with ThreadPoolExecutor(count + 1) as pool:
            began, readers = time.monotonic(), [pool.submit(read) for _ in range(count)]
            try:
                head = bench.own("e2e", "--rate", "1000", "--linger", "0ms")
            finally:
                ended.set()
            behind = sum(reader.result() for reader in readers) * records / (time.monotonic() - began)
    return head.p99_ms, head.p50_ms, behind


_WRITTEN = ("records/s", "CPU µs a record", "CPU s/GiB")
#: By the names that `--curves` takes.
CURVES = {
    "partitions": Curve((1, 10, 100, 1_000, 10_000), _WRITTEN, _partitions),
    "record bytes": Curve((10, 100, 1 << 10, 10 << 10, 100 << 10, 1 << 20), _WRITTEN, _record_bytes),
    "records a request": Curve((1, 10, 100, 1_000, 10_000), _WRITTEN, _records_a_request),
    "connections": Curve((10, 100, 1_000, 5_000), ("p99 ms", "p50 ms", "cores"), _connections),
    "readers behind": Curve((0, 1, 4, 16), ("p99 ms", "p50 ms", "records/s behind"), _readers_behind),
    "members": Curve((10, 100, 300), ("cores", "s to join"), _members),
}


if __name__ == "__main__":
    sys.exit(main())
