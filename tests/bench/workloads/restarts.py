"""Measures a rolling restart, a crash of the whole cluster, catching up after downtime, and metadata propagation.

The limits are those of the guarantees `safe-rolling-restart`, `recovery-after-faults` and `consistent-metadata`.
"""

import time
from collections.abc import Iterator

from bench.clients import steady
from bench.measurement import Measurement
from bench.run import Run
from bench.systems import NO_FSYNC
from harness import raw, topics
from harness.flow import slowest
from harness.load import SteadyLoad
from harness.waiting import until

_RECORD_BYTES = 16 << 10


def rolling_restart(run: Run) -> Iterator[Measurement]:
    """Measures the longest produce stall while a node is stopped and restarted."""
    cluster = run.cluster
    with steady.producer(run) as load:
        topics.wait_in_sync(cluster, steady.TOPIC)
        began = time.monotonic()
        cluster.stop(_victim(run))
        cluster.restart(_victim(run))
        topics.wait_in_sync(cluster, steady.TOPIC)
        time.sleep(0.5)
    yield Measurement("longest stall, ms", slowest(load, began) * 1000, target=500, hard_limit=3_000)


def cluster_killed(run: Run, *, partitions: int = 1_000, mebibytes: int = 1024) -> Iterator[Measurement]:
    """Kills all nodes with `mebibytes` unflushed, and measures the time until every partition acknowledges writes."""
    cluster = run.cluster
    client = {"linger.ms": 5, "queue.buffering.max.kbytes": 256 << 10}
    with run.topic({"flush.messages": NO_FSYNC}, partitions) as topic:
        with SteadyLoad(cluster.bootstrap, topic, partitions, 1_000_000, size=_RECORD_BYTES, client=client) as load:
            until("the unflushed data", 300, lambda: load.acks.acked * _RECORD_BYTES >= mebibytes << 20, poll_s=0.1)
        cluster.kill(*cluster.node_ids)
        began = time.monotonic()
        for node in cluster.node_ids:
            cluster.start_node(node)
        # Metadata still lists the old leaders, so only an acknowledgement proves that a partition is available.
        with SteadyLoad(cluster.bootstrap, topic, partitions, 2 * partitions) as load:
            until("acknowledgements everywhere", 120, lambda: len(load.first_acks_after(began, 0)) == partitions)
        recovery_s = max(load.first_acks_after(began, 0).values())
        yield Measurement("crash recovery, ms", recovery_s * 1000, target=15_000, hard_limit=60_000)
        topics.wait_in_sync(cluster, topic)


def catch_up(run: Run) -> Iterator[Measurement]:
    """Measures the time from a node's restart after 5 s of downtime until all ISRs are full."""
    with steady.producer(run):
        run.cluster.kill(_victim(run))
        time.sleep(5)
        began = time.monotonic()
        run.cluster.restart(_victim(run))
        topics.wait_in_sync(run.cluster, steady.TOPIC)
        yield Measurement("ISRs full, ms", (time.monotonic() - began) * 1000, target=15_000, hard_limit=60_000)


def metadata_propagation(run: Run) -> Iterator[Measurement]:
    """Measures the time from a topic's creation until every broker describes the topic."""
    addresses = [node.address for node in run.cluster.nodes.values()]
    name = f"seen-{run.round}"
    error = raw.create(addresses[run.round % len(addresses)], name, 3, 10)
    answered = time.monotonic()
    assert not error, f"{name}: {error}"
    for address in addresses:
        until(f"{name} at {address}", 30, lambda: len(raw.describe([address], name)) == 3, poll_s=0.001)
    yield Measurement("topic visible, ms", (time.monotonic() - answered) * 1000, target=500, hard_limit=5_000)


def _victim(run: Run) -> int:
    return run.cluster.broker_ids[(run.round - 1) % len(run.cluster.broker_ids)]
