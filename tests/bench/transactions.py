"""Transactions on Ottla and on a warm Apache Kafka in one run: commit rate, latency and coordinator failover.

Each transaction writes 10 records of 100 bytes to 3 partitions. The flush mode is set for a whole cluster, so that it
also applies to `__transaction_state`. Idle clusters are not suspended, because that would move their leaders.
"""

import argparse
import itertools
import json
import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

from bench import page
from bench.workloads import MODES
from features.transactions.brokers import TRANSACTION, Brokers, unique
from harness import target, topics
from harness.console import Console
from harness.kafka import FULL_JVM, KafkaNodes, kafka_home
from harness.local import LocalCluster
from harness.ottla import OttlaProcesses
from harness.waiting import until
from protocol.compat.program import Program

_KAFKA, _PAGE, _FLUSH = "Kafka, page", "Ottla, page", "Ottla, flush"
_HEADER = ("client", "producers", "what", _KAFKA, _PAGE, "ratio", _FLUSH, "ratio")
_JAVA, _OURS = "Java, version 2", "Ottla's, version 1"
_WORKLOADS = list(itertools.product((_JAVA, _OURS), (1, 32)))
_TOPIC = "transactions"
_LIMIT_S = 120


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.transactions", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=2, help="duration of each run (default: %(default)s)")
    parser.add_argument("--warm-up", type=float, default=60, help="seconds of load on Kafka (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    if (home := kafka_home()) is None:
        print("!! SKIPPED: bench.transactions compares with the Apache Kafka of KAFKA_HOME, which is not set")
        return 0
    clusters = {
        _KAFKA: KafkaNodes(home, heap="1g"),
        _PAGE: OttlaProcesses(arguments.binary, extra={"log.flush.interval.messages": MODES["page"]}),
        _FLUSH: OttlaProcesses(arguments.binary),
    }
    console = Console()
    runs: dict[tuple[str, ...], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with ExitStack() as stack:
        for cluster in clusters.values():
            topics.create(stack.enter_context(cluster).bootstrap, _TOPIC, partitions=3)
        load = stack.enter_context(closing(_Load(home, arguments.binary)))
        for system, name, value in _measure(clusters, load, arguments):
            console.step(f"{system}: {', '.join(name)}: {value:,.1f}")
            runs[name][system].append(value)
    rows = []
    for name, values in runs.items():
        kafka, *ours = (median(values[system]) for system in clusters)
        cells = [(f"{value:,.1f}", f"{value / kafka:.2f}" if kafka else "–") for value in ours]
        rows.append((*name, f"{kafka:,.1f}", *itertools.chain(*cells)))
    console.table(_HEADER, rows)
    if arguments.page:
        how = f"median of {arguments.rounds} rounds"
        page.replace(arguments.page, "transactions", how, "bench.transactions", _HEADER, rows)
    return 0


class _Load:
    """The two load generators: Kafka's Java producer, and `ottla bench transactions`."""

    def __init__(self, home: Path, binary: Path) -> None:
        source = Path(__file__).with_name("TransactionLoad.java")
        self._java, self._binary = Program([home / "bin/kafka-run-class.sh", source], FULL_JVM), binary

    def run(self, cluster: LocalCluster, client: str, producers: int, seconds: float) -> dict[str, float]:
        if client == _JAVA:
            return self.java(cluster, [f"java-{number}" for number in range(producers)], seconds)
        command = [
            self._binary, "bench", "transactions", "--bootstrap-server", cluster.bootstrap, "--topic", _TOPIC,
            f"--clients={producers}", f"--duration={seconds * 1000:.0f}ms", "--warm-up=500ms", "--record-bytes=100",
            "--transaction-version=1", "--output=json",
        ]
        return json.loads(subprocess.check_output(command, timeout=seconds + _LIMIT_S))

    def java(self, cluster: LocalCluster, ids: list[str], seconds: float) -> dict[str, float]:
        request = {"bootstrap": cluster.bootstrap, "topic": _TOPIC, "ids": ids, "seconds": seconds}
        return self._java.call(request, seconds + _LIMIT_S)

    def close(self) -> None:
        self._java.close()


def _measure(
    clusters: Mapping[str, LocalCluster], load: _Load, arguments: argparse.Namespace
) -> Iterator[tuple[str, tuple[str, ...], float]]:
    """Yields the system, row name and value of each measurement."""
    for client, share in ((_OURS, 0.35), (_JAVA, 0.65)):
        load.run(clusters[_KAFKA], client, 32, arguments.warm_up * share)
    # These runs open the connections, and give the JIT compilers of Kafka and of the Java client time to finish.
    for system in (_PAGE, _FLUSH):
        load.run(clusters[system], _JAVA, 32, arguments.warm_up / 10)
    order = [system for number in range(arguments.rounds) for system in sorted(clusters, reverse=number % 2 == 0)]
    for system, (client, producers) in itertools.product(order, _WORKLOADS):
        result = load.run(clusters[system], client, producers, arguments.seconds)
        yield system, (client, str(producers), "commits/s"), result["commits_per_s"]
        yield system, (client, str(producers), "p99, ms"), result["p99_ms"]
    # Failovers come last, because a restarted Kafka node is cold.
    for system in order:
        yield system, (_JAVA, "1", "pause after SIGKILL of the coordinator, ms"), _failover_ms(clusters[system], load)


def _failover_ms(cluster: LocalCluster, load: _Load) -> float:
    """Kills a coordinator that is not the active controller, and returns the longest time between two commits."""
    brokers, controller = Brokers(cluster), until("an active controller", _LIMIT_S, cluster.active_controller)

    def candidate() -> tuple[str, int] | None:
        node = brokers.coordinator(name := unique("failover"), TRANSACTION)
        return (name, node) if node != controller else None

    transactional_id, victim = until("a coordinator on another node", _LIMIT_S, candidate)
    load.java(cluster, [transactional_id], 0)
    killer = threading.Timer(0.3, cluster.kill, [victim])
    killer.start()
    gap = load.java(cluster, [transactional_id], 1)["longest_gap_ms"]
    killer.join()
    cluster.restart(victim)
    for topic in (_TOPIC, "__transaction_state"):
        topics.wait_in_sync(cluster, topic)
    return gap


if __name__ == "__main__":
    sys.exit(main())
