"""Measures startup time, idle resource use, partition creation and failover on Ottla and Apache Kafka.

The systems run one after the other, each with three nodes and replication factor 3.
"""

import argparse
import itertools
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from statistics import median

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from bench import page, systems
from bench.prober import Prober
from bench.workloads import MODES
from harness import raw, topics
from harness.batches import batch_of
from harness.console import Console
from harness.kafka import KafkaNodes
from harness.local import LocalCluster, remove_behind
from harness.waiting import until

#: Partitions per topic, limited so that one CreateTopics request finishes within the client's timeout.
_PARTITIONS_PER_TOPIC = 1_000
_LIMIT_S = 600.0
_OTTLA_STARTUP_LIMIT_S = 60.0
_MIB = 2**20
#: Kafka's default flush behaviour, with the minimum ISR size of a durable topic.
_CONFIG = {"min.insync.replicas": "2", "flush.messages": MODES["page"]}

#: A measurement's name, unit and value.
NamedResult = tuple[str, str, float]


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.lifecycle", description=__doc__)
    systems.add_arguments(parser)
    parser.add_argument(
        "--partitions", default="1000,10000",
        help="partition counts to grow to; empty measures only startup and idle usage (default: %(default)s)",
    )
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--rest", type=float, default=20, help="idle seconds to measure (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    names = systems.selected(arguments)
    header = ("what", "unit", *page.columns(names))
    console = Console()
    found: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    steps = [int(number) for number in arguments.partitions.split(",") if number]
    # Delete the data directories only at the end: ext4 creates files slowly for minutes after a mass deletion.
    directories: list[Path] = []
    try:
        for number in range(1, arguments.rounds + 1):
            for system in names:
                console.step(f"round {number} of {arguments.rounds}: {system}")
                nodes = systems.create(system, arguments, {})
                nodes.remove = directories.append
                for what, unit, value in _measure(nodes, steps, arguments.rest):
                    console.step(f"  {what}: {value:,.2f} {unit}")
                    found[what, unit][system].append(value)
            rows = [
                (*row, *page.compared({system: median(values) for system, values in runs.items()}, names))
                for row, runs in found.items()
            ]
            console.table(header, rows)
            if arguments.page:
                name, how = f"life {max(steps, default=0)}", f"median of {number} rounds"
                page.replace(arguments.page, name, how, "bench.lifecycle", header, rows)
    finally:
        remove_behind(*directories)
    return 0


def _measure(cluster: LocalCluster, steps: list[int], rest_s: float) -> Iterator[NamedResult]:
    with Prober(cluster) as prober, cluster:
        limit_s = _LIMIT_S if isinstance(cluster, KafkaNodes) else _OTTLA_STARTUP_LIMIT_S
        acked = until("the first acknowledgement", limit_s, prober.first_ack)
        yield "start to the first acknowledged record", "s", acked - cluster.began
        yield from _measure_idle(cluster, "12 partitions", rest_s)
        if not steps:
            return
        client, names = topics.admin(cluster.bootstrap), []
        # Reuse one producer, so that client startup is not counted as failover time.
        producer = Producer({
            "bootstrap.servers": cluster.bootstrap, "acks": "all", "enable.idempotence": True, "linger.ms": 5,
            "log_level": 0, "delivery.timeout.ms": int(_LIMIT_S * 1000),
        })
        for partitions in steps:
            began, before = time.monotonic(), len(names) * _PARTITIONS_PER_TOPIC
            while len(names) * _PARTITIONS_PER_TOPIC < partitions:
                names.append(f"life-{len(names)}")
                _create(client, names[-1], min(_PARTITIONS_PER_TOPIC, partitions))
            _produce_to_sample(producer, names, partitions)
            what = f"create {partitions - before:,} more partitions, until they acknowledge"
            yield what, "s", time.monotonic() - began
            yield from _measure_idle(cluster, f"{partitions:,} partitions", rest_s)
        yield from _measure_failover(cluster, client, producer, names, steps[-1])
        # librdkafka visits all of a broker's partitions for each request, which can take longer than the failover.
        del producer
        killed = cluster.kill(cluster.node_ids[0])
        _produce_without_client(cluster, names, steps[-1])
        yield "SIGKILL of another node, until they acknowledge plain requests", "s", time.monotonic() - killed


def _measure_idle(cluster: LocalCluster, when: str, rest_s: float) -> Iterator[NamedResult]:
    time.sleep(rest_s / 2)  # Let the cluster become idle; there is no event to wait for.
    began, cpu = time.monotonic(), cluster.cpu_seconds()
    time.sleep(rest_s)
    yield f"idle, {when}: CPU of all nodes", "cores", (cluster.cpu_seconds() - cpu) / (time.monotonic() - began)
    yield f"idle, {when}: largest node", "MiB", max(cluster.rss_bytes(node) for node in cluster.node_ids) / _MIB


def _create(client: AdminClient, name: str, partitions: int) -> None:
    request = NewTopic(name, partitions, 3, config=_CONFIG)
    client.create_topics([request], operation_timeout=_LIMIT_S, request_timeout=_LIMIT_S)[name].result(_LIMIT_S)


def _sample(partitions: int) -> range:
    """Returns every hundredth partition of a topic, including the last."""
    return range(min(_PARTITIONS_PER_TOPIC, partitions) - 1, 0, -100)


def _produce_without_client(cluster: LocalCluster, names: list[str], partitions: int) -> None:
    """Offers a record for each sampled partition to all nodes but the first, until one has acknowledged it."""
    survivors = [(host, int(port)) for host, port in (it.split(":") for it in cluster.bootstrap.split(",")[1:])]

    def acknowledged(name: str, pending: dict[int, bytes]) -> bool:
        for address in survivors:
            for partition, (error, _) in (raw.produce(address, name, pending) if pending else {}).items():
                if not error:
                    del pending[partition]
        return not pending

    for name in names:
        batches = dict.fromkeys(_sample(partitions), batch_of([b"alive"]).encode())
        until(f"{name} acknowledges", _LIMIT_S, partial(acknowledged, name, batches))


def _produce_to_sample(producer: Producer, names: list[str], partitions: int) -> None:
    """Produces to the sampled partitions of each topic, and waits for the acknowledgements."""
    pending = set(itertools.product(names, _sample(partitions)))
    errors: list[KafkaError] = []

    def done(error: KafkaError | None, message: Message) -> None:
        if error:
            errors.append(error)
        else:
            pending.discard((message.topic(), message.partition()))

    def acknowledged() -> bool:
        errors.clear()
        for name, partition in sorted(pending):
            try:
                producer.produce(name, b"alive", partition=partition, on_delivery=done)
            except KafkaException as error:
                errors.append(error.args[0])
        # A broker of Kafka can learn of a new topic late, and librdkafka does not retry an unknown partition.
        if producer.flush(_LIMIT_S) or any(error.code() != KafkaError._UNKNOWN_PARTITION for error in errors):
            raise RuntimeError(f"records were not acknowledged: {errors[:3]}")
        for name in {name for name, _ in pending}:
            producer.list_topics(name, timeout=_LIMIT_S)  # Refreshes the producer's metadata.
        return not pending

    until("the sampled partitions acknowledge", _LIMIT_S, acknowledged, poll_s=0.1)


def _measure_failover(
    cluster: LocalCluster, client: AdminClient, producer: Producer, names: list[str], partitions: int,
) -> Iterator[NamedResult]:
    victim = cluster.node_ids[-1]
    killed = cluster.kill(victim)
    _produce_to_sample(producer, names, partitions)
    yield "SIGKILL of one node, until all partitions acknowledge", "s", time.monotonic() - killed
    began = time.monotonic()
    cluster.start_node(victim)
    cluster.wait_ready(victim, _LIMIT_S)
    _wait_in_sync(client, names)
    yield "restart of that node, until all replicas are in sync", "s", time.monotonic() - began


def _wait_in_sync(client: AdminClient, names: list[str]) -> None:
    def in_sync(name: str) -> bool:
        try:
            found = client.list_topics(name, timeout=10).topics[name].partitions
        except KafkaException:
            return False
        return bool(found) and all(len(p.isrs) == 3 for p in found.values())

    # One topic at a time, because polling all of them would take a core from the nodes.
    for name in names:
        until(f"every replica of {name} in sync", _LIMIT_S, partial(in_sync, name), poll_s=0.1)


if __name__ == "__main__":
    sys.exit(main())
