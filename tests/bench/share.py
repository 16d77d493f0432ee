"""`kafka-share-consumer-perf-test.sh` on Ottla and on a warm Apache Kafka: rate, and broker CPU time per record.

Each run is a new share group that consumes a filled topic of three partitions. Both systems have a short heartbeat
interval, because Kafka assigns no partition before a member's second heartbeat and the tool counts that time.
"""

import argparse
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench import page
from bench.workloads import MODES
from features.share.queues import SETTINGS, create_group
from features.transactions.brokers import GROUP, Brokers
from harness import target, topics
from harness.console import Console
from harness.kafka import FULL_JVM, KafkaNodes, kafka_home, tool
from harness.local import LocalCluster
from harness.ottla import OttlaProcesses

_KAFKA, _PAGE, _FLUSH = "Kafka, page", "Ottla, page", "Ottla, flush"
_HEADER = ("what", _KAFKA, _PAGE, "ratio", _FLUSH, "ratio")
_ROWS = ("records/s", "broker CPU, ns/record")
_SETTINGS = {key: value for key, value in SETTINGS.items() if key.startswith("group.share.")}
_TOPIC = "queue"
_LIMIT_S = 300


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.share", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--records", type=int, default=1_500_000, help="default: %(default)s")
    parser.add_argument("--record-bytes", type=int, default=100, help="default: %(default)s")
    parser.add_argument("--consumers", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--warm-up", type=float, default=50, help="seconds of load on Kafka (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    if (home := kafka_home()) is None:
        print("!! SKIPPED: bench.share compares with the Apache Kafka of KAFKA_HOME, which is not set")
        return 0
    clusters = {
        _KAFKA: KafkaNodes(home, _SETTINGS, heap="1g"),
        _PAGE: OttlaProcesses(arguments.binary, extra=_SETTINGS | {"log.flush.interval.messages": MODES["page"]}),
        _FLUSH: OttlaProcesses(arguments.binary, extra=_SETTINGS),
    }
    console = Console()
    runs: dict[str, list[tuple[float, float]]] = {system: [] for system in clusters}
    with ExitStack() as stack:
        for cluster in clusters.values():
            _fill(home, stack.enter_context(cluster), arguments)
        warm_at = time.monotonic() + arguments.warm_up
        while time.monotonic() < warm_at:
            console.step(f"warm-up: {_consume(home, clusters[_KAFKA], arguments)[0]:,.0f} records/s")
        for number in range(arguments.rounds):
            for system in sorted(clusters, reverse=number % 2 == 0):
                runs[system].append(result := _consume(home, clusters[system], arguments))
                console.step(f"{system}: {result[0]:,.0f} records/s, {result[1]:,.0f} ns/record")
    rows = []
    for index, name in enumerate(_ROWS):
        kafka, *ours = (median(result[index] for result in results) for results in runs.values())
        rows.append((name, f"{kafka:,.0f}", *(cell for it in ours for cell in (f"{it:,.0f}", f"{it / kafka:.2f}"))))
    console.table(_HEADER, rows)
    if arguments.page:
        how = f"{arguments.consumers} consumers, {arguments.record_bytes} bytes, median of {arguments.rounds} rounds"
        page.replace(arguments.page, "share", how, "bench.share", _HEADER, rows)
    return 0


def _fill(home: Path, cluster: LocalCluster, arguments: argparse.Namespace) -> None:
    topics.create(cluster.bootstrap, _TOPIC, partitions=3)
    Brokers(cluster).coordinator("any", GROUP)  # Creates the offsets topic outside the measurement.
    _run(home, "producer", cluster, arguments.records, f"--record-size={arguments.record_bytes}", "--throughput=-1")


def _consume(home: Path, cluster: LocalCluster, arguments: argparse.Namespace) -> tuple[float, float]:
    """Returns the records per second that the tool reports, and the brokers' CPU nanoseconds per record."""
    options = f"--group={create_group(Brokers(cluster))}", f"--threads={arguments.consumers}", "--timeout=60000"
    before = cluster.cpu_seconds()
    output = _run(home, "share-consumer", cluster, arguments.records, *options)
    rate, records = map(float, output.splitlines()[-1].split(",")[4:6])
    assert records >= arguments.records, output
    return rate, (cluster.cpu_seconds() - before) * 1e9 / records


def _run(home: Path, client: str, cluster: LocalCluster, records: int, *options: str) -> str:
    common = "--bootstrap-server", cluster.bootstrap, "--topic", _TOPIC, "--num-records", str(records)
    return tool(home, f"kafka-{client}-perf-test.sh", *common, *options, limit_s=_LIMIT_S, jvm=FULL_JVM)


if __name__ == "__main__":
    sys.exit(main())
