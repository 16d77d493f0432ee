"""F-4: one node restarted; F-5: all killed; F-6: a node that was away; F-7: a change seen everywhere."""

import itertools
import time
from collections.abc import Iterator

from bench.figures.figure import PARTITIONS, RATE, TOPIC, Bench, Figure, Sample
from faults.flow import run_for, slowest, warm_up
from harness import raw, topics
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.waiting import until

#: F-5: so many partitions, and so much that was never flushed.
_MANY, _UNFLUSHED_BYTES = 1_000, 1 << 30
_RECORD_BYTES = 16 << 10
_NEVER = str(2**63 - 1)


def _restarted(bench: Bench) -> Iterator[Sample]:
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


def _all_killed(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary) as cluster:
        for number in range(bench.repeat):
            name = f"unflushed-{number}"
            topics.create(cluster.bootstrap, name, _MANY, {"flush.messages": _NEVER})
            _fill(cluster.bootstrap, name)
            cluster.kill(*cluster.node_ids)
            began = time.monotonic()
            for node in cluster.node_ids:
                cluster.start_node(node)
            # Metadata names the old leaders at once: an acknowledgement says that one is back.
            with SteadyLoad(cluster.bootstrap, name, _MANY, 2 * _MANY) as load:
                until("acknowledgements everywhere", 120, lambda: len(load.first_acks_after(began, 0)) == _MANY)
                yield Sample(max(load.first_acks_after(began, 0).values()) * 1000)
            topics.wait_in_sync(cluster, name)
            client = topics.admin(cluster.bootstrap)
            client.delete_topics([name])[name].result(30)


def _fill(bootstrap: str, topic: str) -> None:
    records = _UNFLUSHED_BYTES // _RECORD_BYTES
    client = {"linger.ms": 5, "queue.buffering.max.kbytes": 256 << 10}
    with SteadyLoad(bootstrap, topic, _MANY, 1_000_000, size=_RECORD_BYTES, client=client) as load:
        until("1 GiB", 300, lambda: load.acks.acked >= records, poll_s=0.1)


def _away(bench: Bench) -> Iterator[Sample]:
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


def _seen(bench: Bench) -> Iterator[Sample]:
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
    Figure("F-4", "longest stall while a node is restarted", "ms", 500, 3_000, _restarted),
    Figure("F-5", "all killed, 1,000 partitions, 1 GiB unflushed, to all led", "ms", 15_000, 60_000, _all_killed),
    Figure("F-6", "start of a node that was away 5 s to every ISR full", "ms", 15_000, 60_000, _away),
    Figure("F-7", "a topic's creation answered to seen by every broker", "ms", 500, 5_000, _seen),
)
