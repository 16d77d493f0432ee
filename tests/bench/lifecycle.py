"""What a cluster takes that has nothing to do, and how fast it starts, grows, fails over and heals.

Ottla and Apache Kafka one after the other on this machine, three nodes each, replication factor 3: start to the first
acknowledged record, CPU time at rest, memory, the creation of thousands of partitions, and one SIGKILL among them.
"""

import argparse
import itertools
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from statistics import median

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from bench import page
from bench.prober import Prober
from bench.workloads import MODES
from harness import target, topics
from harness.console import Console
from harness.kafka import KafkaNodes, kafka_home
from harness.local import LocalCluster, remove_behind
from harness.ottla import OttlaProcesses
from harness.waiting import until

#: Partitions of one topic: more in one request than a client waits for are no use to anybody.
_IN_ONE = 1_000
_LIMIT_S = 600.0
_OTTLA_STARTUP_LIMIT_S = 60.0
_MIB = 2**20
#: Kafka's defaults, and what producers need who lose nothing.
_CONFIG = {"min.insync.replicas": "2", "flush.messages": MODES["page"]}

_HEADER = ("what", "unit", "Kafka", "Ottla", "ratio")

#: What was measured, in which unit, and the value.
Found = tuple[str, str, float]


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.lifecycle", description=__doc__)
    parser.add_argument("--binary", type=Path, default=target.default_binary(), help="default: %(default)s")
    parser.add_argument("--systems", default="Kafka,Ottla", help="default: %(default)s")
    parser.add_argument(
        "--partitions", default="1000,10000",
        help="partition counts to grow to; empty measures only startup and idle usage (default: %(default)s)",
    )
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--rest", type=float, default=20, help="seconds measured at rest (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="bring the table of this page up to date: docs/reference/benchmarks.md")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    home = kafka_home()
    systems = arguments.systems.split(",")
    if home is None and "Kafka" in systems:
        print("!! SKIPPED: bench.lifecycle compares with the Apache Kafka of KAFKA_HOME, which is not set", flush=True)
        return 0
    make: dict[str, Callable[[], LocalCluster]] = {
        "Kafka": partial(KafkaNodes, home, heap="1g"), "Ottla": partial(OttlaProcesses, arguments.binary),
    }
    console = Console()
    found: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    steps = [int(number) for number in arguments.partitions.split(",") if number]
    # Removed at the end: ext4 is slow to make files for minutes after so many others were deleted.
    left: list[Path] = []
    try:
        for number in range(1, arguments.rounds + 1):
            for system in systems:
                console.step(f"round {number} of {arguments.rounds}: {system}")
                nodes = make[system]()
                nodes.remove = left.append
                for what, unit, value in _life(nodes, steps, arguments.rest):
                    console.step(f"  {what}: {value:,.2f} {unit}")
                    found[what, unit][system].append(value)
            rows = [(what, unit, *_compared(runs)) for (what, unit), runs in found.items()]
            console.table(_HEADER, rows)
            if arguments.page:
                page.replace(arguments.page, "life", f"median of {number} rounds", "bench.lifecycle", _HEADER, rows)
    finally:
        remove_behind(*left)
    return 0


def _compared(runs: dict[str, list[float]]) -> tuple[str, str, str]:
    kafka, ottla = (median(runs[system]) if runs[system] else None for system in ("Kafka", "Ottla"))
    ratio = f"{ottla / kafka:.3f}" if kafka and ottla is not None else "–"
    return *("–" if value is None else f"{value:,.2f}" for value in (kafka, ottla)), ratio


def _life(cluster: LocalCluster, steps: list[int], rest_s: float) -> Iterator[Found]:
    with Prober(cluster) as prober, cluster:
        limit_s = _LIMIT_S if isinstance(cluster, KafkaNodes) else _OTTLA_STARTUP_LIMIT_S
        acked = until("the first acknowledgement", limit_s, prober.first_ack)
        yield "start to the first acknowledged record", "s", acked - cluster.began
        yield from _at_rest(cluster, "12 partitions", rest_s)
        if not steps:
            return
        client, names = topics.admin(cluster.bootstrap), []
        # One for all that comes: a client's own start would hide how fast a cluster fails over.
        producer = Producer({
            "bootstrap.servers": cluster.bootstrap, "acks": "all", "enable.idempotence": True, "linger.ms": 5,
            "log_level": 0, "delivery.timeout.ms": int(_LIMIT_S * 1000),
        })
        for partitions in steps:
            began, before = time.monotonic(), len(names) * _IN_ONE
            while len(names) * _IN_ONE < partitions:
                names.append(f"life-{len(names)}")
                _create(client, names[-1], min(_IN_ONE, partitions))
            _acknowledged(producer, names, partitions)
            what = f"{partitions - before:,} partitions more, until they acknowledge"
            yield what, "s", time.monotonic() - began
            yield from _at_rest(cluster, f"{partitions:,} partitions", rest_s)
        yield from _one_dies(cluster, client, producer, names, steps[-1])


def _at_rest(cluster: LocalCluster, when: str, rest_s: float) -> Iterator[Found]:
    time.sleep(rest_s / 2)  # Rest is the absence of events: there is none to wait for.
    began, cpu = time.monotonic(), cluster.cpu_seconds()
    time.sleep(rest_s)
    yield f"at rest, {when}: CPU of all nodes", "cores", (cluster.cpu_seconds() - cpu) / (time.monotonic() - began)
    yield f"at rest, {when}: largest node", "MiB", max(cluster.rss_bytes(node) for node in cluster.node_ids) / _MIB


def _create(client: AdminClient, name: str, partitions: int) -> None:
    request = NewTopic(name, partitions, 3, config=_CONFIG)
    client.create_topics([request], operation_timeout=_LIMIT_S, request_timeout=_LIMIT_S)[name].result(_LIMIT_S)


def _acknowledged(producer: Producer, names: list[str], partitions: int) -> None:
    """Returns once a hundredth of the partitions, spread over all and the last of each topic, has acknowledged."""
    failed: list[str] = []

    def done(error: KafkaError | None, _: Message) -> None:
        if error:
            failed.append(str(error))

    count = min(_IN_ONE, partitions)
    for name, partition in itertools.product(names, range(count - 1, 0, -100)):
        producer.produce(name, b"alive", partition=partition, on_delivery=done)
    if producer.flush(_LIMIT_S) or failed:
        raise RuntimeError(f"partitions that do not answer: {failed[:3]}")


def _one_dies(
    cluster: LocalCluster, client: AdminClient, producer: Producer, names: list[str], partitions: int,
) -> Iterator[Found]:
    victim = cluster.node_ids[-1]
    killed = cluster.kill(victim)
    _acknowledged(producer, names, partitions)
    yield "SIGKILL of one node, until all partitions acknowledge", "s", time.monotonic() - killed
    began = time.monotonic()
    cluster.start_node(victim)
    cluster.wait_ready(victim, _LIMIT_S)
    _whole(client, names)
    yield "its start, until all are in sync again", "s", time.monotonic() - began


def _whole(client: AdminClient, names: list[str]) -> None:
    def whole() -> bool:
        found = topics.describe_all(client) or {}
        return all(name in found and all(len(p.isr) == 3 for p in found[name].values()) for name in names)

    until("every replica in sync", _LIMIT_S, whole, poll_s=0.1)


if __name__ == "__main__":
    sys.exit(main())
