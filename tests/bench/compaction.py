"""The log cleaner of Ottla and of Apache Kafka in one run: rate, memory, and the effect on a producer.

One partition on one broker is filled with random keys, then switched to `cleanup.policy=compact`. Meanwhile a producer
sends 500 records a second with acks=all to another topic on all three brokers. The first round is a warm-up.
"""

import argparse
import random
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from statistics import median, quantiles

from confluent_kafka import Producer

from bench import page
from bench.turns import turns
from features.compaction.topic import SETTINGS, Topic
from harness import target, topics
from harness.console import Console
from harness.kafka import KafkaNodes, kafka_home
from harness.local import LocalCluster
from harness.ottla import OttlaProcesses

_HEADER = ("codec", "what", "Kafka", "Ottla", "ratio")
_RECORD_BYTES = 256
_KEY_BYTES = 16
_LIMIT_S = 600


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.compaction", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--mib", type=int, default=1024, help="MiB before compression (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    if (home := kafka_home()) is None:
        print("!! SKIPPED: bench.compaction compares with the Apache Kafka of KAFKA_HOME, which is not set")
        return 0
    console = Console()
    runs: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    kafka = KafkaNodes(home, {**SETTINGS, "log.segment.delete.delay.ms": "1000"}, heap="1g")
    clusters = {"Kafka": kafka, "Ottla": OttlaProcesses(arguments.binary, extra=SETTINGS)}
    with clusters["Kafka"], clusters["Ottla"], turns(clusters) as take_turn:
        for number in range(arguments.rounds + 1):
            for system in sorted(clusters, reverse=number % 2 == 1):
                take_turn(system)
                if number == 0:
                    topics.create(clusters[system].bootstrap, "probe", partitions=3)
                for codec in ("none", "zstd"):
                    found = _clean(clusters[system], codec, arguments.mib // (1 if number else 4), arguments.keys)
                    console.step(f"round {number}, {system}, {codec}: {[round(value, 1) for value in found.values()]}")
                    for what, value in found.items():
                        runs[codec, what][system].append(value)
    rows = []
    for name, values in runs.items():
        theirs, ours = (median(values[system][1:]) for system in clusters)
        rows.append((*name, f"{theirs:,.1f}", f"{ours:,.1f}", f"{ours / theirs:.2f}"))
    console.table(_HEADER, rows)
    if arguments.page:
        how = f"median of {arguments.rounds} rounds"
        page.replace(arguments.page, "compaction", how, "bench.compaction", _HEADER, rows)
    return 0


def _clean(cluster: LocalCluster, codec: str, mib: int, keys: int) -> dict[str, float]:
    topic, numbers = Topic(cluster, {"segment.bytes": str(128 << 20)}, [1]), random.Random(1)
    # Hexadecimal digits compress to a half.
    values = [numbers.randbytes((_RECORD_BYTES - _KEY_BYTES) // 2).hex().encode() for _ in range(4096)]
    count = (mib << 20) // _RECORD_BYTES
    topic.put(((b"%016d" % int(numbers.random() * keys), values[n % 4096]) for n in range(count)), codec, batch=256)
    topic.configure("segment.ms", "1")
    while not any(int(path.stem) >= count for path in topic.directory(1).glob("*.log")):
        topic.put([(b"roll", b"closes the last segment")])
    producer = Producer({**topic.client, "enable.idempotence": True, "linger.ms": 0})
    for seconds in (2, 3):  # The first period lets the disk finish the fill.
        usual = _p99_ms(producer, lambda elapsed, seconds=seconds: elapsed > seconds)
    memory, checkpoint = [], cluster.data_dir(1) / "cleaner-offset-checkpoint"

    def is_clean(_: float) -> bool:
        memory.append(cluster.rss_bytes(1))
        if isinstance(cluster, KafkaNodes):
            return topic.name in checkpoint.read_text()
        return any("log compacted" in line and topic.name in line for line in cluster.log_tail(1, 20).splitlines())

    topic.configure("cleanup.policy", "compact")
    began = time.monotonic()
    during = _p99_ms(producer, is_clean)
    elapsed = time.monotonic() - began
    left = sum(path.stat().st_size for path in topic.directory(1).glob("*.log"))
    topic.admin.delete_topics([topic.name])[topic.name].result(_LIMIT_S)
    return {
        "cleaning rate, MiB/s": mib / elapsed, "peak memory of the node, MiB": max(memory) / 2**20,
        "log afterwards, MiB": left / 2**20, "producer p99 before, ms": usual,
        "producer p99 while cleaning, ms": during,
    }


def _p99_ms(producer: Producer, is_done: Callable[[float], bool]) -> float:
    """Sends until `is_done(seconds elapsed)`; latency counts from when each record was due."""
    began, latencies = time.monotonic(), []
    for number in range(_LIMIT_S * 500):
        due = began + number / 500
        while time.monotonic() < due:
            producer.poll(0.001)
        producer.produce(
            "probe", b"x" * 100, partition=number % 3,
            on_delivery=lambda _error, _message, due=due: latencies.append(time.monotonic() - due),
        )
        if number % 20 == 19 and is_done(due - began):
            producer.flush(_LIMIT_S)
            return quantiles(latencies, n=100)[-1] * 1000
    raise TimeoutError("the cleaner did not finish")


if __name__ == "__main__":
    sys.exit(main())
