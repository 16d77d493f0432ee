"""Rolling restart (F-4), full-cluster crash (F-5), catch-up after downtime (F-6) and metadata propagation (F-7)."""

import itertools
import time
from collections.abc import Iterator

from bench.figures.figure import PARTITIONS, RATE, TOPIC, Bench, Figure, Sample
from faults.nodes.flow import run_for, slowest, warm_up
from harness import raw, topics
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.waiting import until

#: Partition count and unflushed bytes at the time of the crash in F-5.
_CRASH_PARTITIONS, _UNFLUSHED_BYTES = 1_000, 1 << 30
_RECORD_BYTES = 16 << 10
_NEVER = str(2**63 - 1)


def rolling_restart(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary) as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            warm_up(load, PARTITIONS)
            for node in itertools.islice(itertools.cycle(cluster.broker_ids), bench.repeat):
                topics.wait_in_sync(cluster, TOPIC)
                began = time.monotonic()
                cluster.stop(node)
                cluster.restart(node)
                topics.wait_in_sync(cluster, TOPIC)
                run_for(load, 0.5)
                yield Sample(slowest(load, began) * 1000)


def cluster_killed(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary) as cluster:
        for number in range(bench.repeat):
            name = f"unflushed-{number}"
            topics.create(cluster.bootstrap, name, _CRASH_PARTITIONS, {"flush.messages": _NEVER})
            _fill(cluster.bootstrap, name)
            cluster.kill(*cluster.node_ids)
            began = time.monotonic()
            for node in cluster.node_ids:
                cluster.start_node(node)
            # Metadata still lists the old leaders, so only an acknowledgement proves that a partition is available.
            with SteadyLoad(cluster.bootstrap, name, _CRASH_PARTITIONS, 2 * _CRASH_PARTITIONS) as load:
                until(
                    "acknowledgements everywhere", 120,
                    lambda: len(load.first_acks_after(began, 0)) == _CRASH_PARTITIONS,
                )
                yield Sample(max(load.first_acks_after(began, 0).values()) * 1000)
            topics.wait_in_sync(cluster, name)
            client = topics.admin(cluster.bootstrap)
            client.delete_topics([name])[name].result(30)


def _fill(bootstrap: str, topic: str) -> None:
    records = _UNFLUSHED_BYTES // _RECORD_BYTES
    client = {"linger.ms": 5, "queue.buffering.max.kbytes": 256 << 10}
    with SteadyLoad(bootstrap, topic, _CRASH_PARTITIONS, 1_000_000, size=_RECORD_BYTES, client=client) as load:
        until("1 GiB", 300, lambda: load.acks.acked >= records, poll_s=0.1)


def catch_up(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary) as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            warm_up(load, PARTITIONS)
            for node in itertools.islice(itertools.cycle(cluster.broker_ids), bench.repeat):
                cluster.kill(node)
                run_for(load, 5)
                began = time.monotonic()
                cluster.start_node(node)
                until("a process that serves", 60, lambda: cluster.is_serving(node))
                topics.wait_in_sync(cluster, TOPIC)
                yield Sample((time.monotonic() - began) * 1000)


def metadata_propagation(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary) as cluster:
        addresses = [(node.host, node.kafka_port) for node in cluster.nodes.values()]
        for number in range(bench.repeat):
            name = f"seen-{number}"
            error = raw.create(addresses[number % len(addresses)], name, 3, 10)
            answered = time.monotonic()
            if error:
                raise RuntimeError(f"{name}: {error}")
            for address in addresses:
                until(f"{name} at {address}", 30, lambda: len(raw.describe([address], name)) == 3, poll_s=0.001)
            yield Sample((time.monotonic() - answered) * 1000)


FIGURES = (
    Figure("F-4", "longest stall while a node is restarted", "ms", 500, 3_000, rolling_restart),
    Figure("F-5", "crash recovery, 1,000 partitions, 1 GiB unflushed", "ms", 15_000, 60_000, cluster_killed),
    Figure("F-6", "restart after 5 s of downtime until all ISRs are full", "ms", 15_000, 60_000, catch_up),
    Figure("F-7", "topic creation until visible on every broker", "ms", 500, 5_000, metadata_propagation),
)
