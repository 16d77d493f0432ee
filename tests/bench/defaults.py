"""Defaults against defaults: Kafka's Java producer with random keys, on Ottla (fsync) and a warm Apache Kafka (none).

A third cluster shows what the journal contributes: the same binary without it, or the binary of `--baseline`.
"""

import argparse
import itertools
import os
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

from bench import page
from bench.measured import ClientResult, Measured, measure
from harness import target, topics
from harness.console import Console
from harness.kafka import FULL_JVM, KafkaNodes, kafka_home
from harness.local import LocalCluster
from harness.ottla import OttlaProcesses
from harness.shim import Shim
from protocol.compat.program import Program

_KAFKA, _BASELINE, _OTTLA = "Kafka", "without journal", "Ottla"
_LIMIT_S = 300
_RATE = 5000


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.defaults", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--baseline", type=Path, help="another Ottla binary to compare with")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=6, help="duration of each run (default: %(default)s)")
    parser.add_argument("--warm-up", type=float, default=60, help="seconds of load on Kafka; 0 omits Kafka")
    parser.add_argument("--partitions", type=int, nargs="+", default=[12, 600], help="default: %(default)s")
    parser.add_argument("--codecs", nargs="+", default=["none", "zstd"], help="default: %(default)s")
    parser.add_argument("--slow-disk", action="store_true", help="give Ottla's nodes 3,000 syncs/s of 2 ms each")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    if (home := kafka_home()) is None:
        print("!! SKIPPED: bench.defaults needs the Apache Kafka of KAFKA_HOME, which is not set")
        return 0
    no_journal = {} if arguments.baseline else {"ottla.journal.bytes": "0"}
    clusters: dict[str, LocalCluster] = {_KAFKA: KafkaNodes(home, heap="1g")} if arguments.warm_up else {}
    clusters[_BASELINE] = _ottla(arguments.baseline or arguments.binary, no_journal, arguments.slow_disk)
    clusters[_OTTLA] = _ottla(arguments.binary, {}, arguments.slow_disk)
    console = Console()
    runs: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with ExitStack() as stack:
        for cluster in clusters.values():
            stack.enter_context(cluster)
            for partitions in arguments.partitions:
                topics.create(cluster.bootstrap, f"keyed-{partitions}", partitions, {}, _LIMIT_S)
        command = [home / "bin/kafka-run-class.sh", Path(__file__).with_name("KeyedLoad.java")]
        java = stack.enter_context(closing(Program(command, FULL_JVM)))
        for system, workload, found in _measure(clusters, java, arguments):
            console.step(f"{system}, {workload}: {[round(value, 1) for value in found.values()]}")
            for what, value in found.items():
                runs[workload, what][system].append(value)
    header = ("workload", "what", *clusters, *(f"Ottla / {other}" for other in clusters if other != _OTTLA))
    rows = []
    for name, values in runs.items():
        *others, ours = (median(values[system]) for system in clusters)
        rows.append((*name, *(f"{v:,.1f}" for v in (*others, ours)), *(f"{ours / other:.2f}" for other in others)))
    console.table(header, rows)
    if arguments.page:
        name = "slow disk" if arguments.slow_disk else "defaults"
        page.replace(arguments.page, name, f"median of {arguments.rounds} rounds", "bench.defaults", header, rows)
    return 0


def _ottla(binary: Path, extra: dict[str, str], slow_disk: bool) -> OttlaProcesses:
    cluster = OttlaProcesses(binary, extra=extra)
    for node in cluster.node_ids if slow_disk else ():
        cluster.launch[node] = Shim(cluster.directory, cluster.data_dir(node)).slow_disk(2000, 3000)
    return cluster


def _measure(
    clusters: dict[str, LocalCluster], java: Program, arguments: argparse.Namespace
) -> Iterator[tuple[str, str, dict[str, float]]]:
    def run(system: str, codec: str, partitions: int, rate: int, seconds: float) -> Measured:
        request = {"topic": f"keyed-{partitions}", "codec": codec, "rate": rate, "seconds": seconds}
        request["bootstrap"] = clusters[system].bootstrap
        os.sync()  # Kafka's unsynced data must not slow down the next system.
        return measure(clusters[system], 1024, lambda: ClientResult(**java.call(request, _LIMIT_S)))

    # Compression is measured with the most partitions only, where batches are smallest.
    shapes = [shape for shape in itertools.product(arguments.codecs, arguments.partitions)
              if shape[0] == "none" or shape[1] == max(arguments.partitions)]
    for system, shape in itertools.product(clusters, shapes):
        run(system, *shape, 0, (arguments.warm_up if system == _KAFKA else arguments.seconds) / len(shapes))
    for rate, number, (codec, partitions) in itertools.product((0, _RATE), range(arguments.rounds), shapes):
        name = f"{partitions} partitions, {f'{rate:,}/s' if rate else 'full speed'}, {codec}".removesuffix(", none")
        for system in sorted(clusters, reverse=number % 2 == 1):
            found = run(system, codec, partitions, rate, arguments.seconds)
            if rate:
                yield system, name, {"p50, ms": found.p50_ms, "p99, ms": found.p99_ms}
            else:
                yield system, name, {"1,000 records/s": found.records_per_s / 1000, "CPU s/GiB": found.cpu_s_per_gib}


if __name__ == "__main__":
    sys.exit(main())
