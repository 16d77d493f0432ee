"""Measures a stalled disk, a partitioned or slow network, and the throughput cost of fsync.

The limits are those of the guarantees `slow-nodes-demoted` and `majority-stays-writable`.
"""

import os
import socket
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path

from confluent_kafka import ElectionType, TopicPartition

from bench.clients import java, steady
from bench.clients.steady import PARTITIONS, TOPIC
from bench.measurement import Measurement
from bench.run import Run
from bench.systems import NO_FSYNC
from harness import demotions, raw, topics
from harness.network import Network
from harness.ottla import OttlaProcesses
from harness.scenario import Skipped
from harness.shim import Shim
from harness.waiting import until

_NODES = (1, 2, 3)
_VICTIM = 3
_FAULT_S = 8.0
#: Minimum round-trip time over one delayed link.
_ROUND_TRIP_S = 0.02
_MEBIBYTES = 48


def setup_disk(run: Run) -> Shim:
    """Starts a cluster in which one node's log directory can stall, but not its metadata log."""
    directory = Path(tempfile.mkdtemp(dir=run.directory))
    only = {"log.dirs": str(directory / "log"), "metadata.log.dir": str(directory / "metadata")}
    cluster = run.create(only={_VICTIM: only})
    shim = Shim(directory, directory / "log")
    cluster.launch[_VICTIM] = shim.launch
    run.launch(cluster)
    steady.create_topic(run)
    return shim


def disk_stalled(run: Run) -> Iterator[Measurement]:
    """Measures the time from a stall of fsync until the node leads no partition."""
    cluster = run.cluster
    shim: Shim = run.fixture
    addresses = [node.address for node in cluster.nodes.values() if node.id != _VICTIM]
    with steady.producer(run):
        # Trigger a preferred election instead of waiting minutes for the automatic one.
        until("a leadership to give up", 60, lambda: _leads_again(cluster.bootstrap, addresses), poll_s=0.2)
        topics.wait_in_sync(cluster, TOPIC)
        began = time.monotonic()
        shim.plan("sync-delay=120000")
        until("no leadership", 60, lambda: _led(addresses) == 0)
        yield Measurement("handover, ms", (time.monotonic() - began) * 1000, target=10_000, hard_limit=20_000)
        shim.clear()
        # A restart ends the demotion, whose healthy period would double with each round.
        cluster.kill(_VICTIM)
        cluster.restart(_VICTIM)
        topics.wait_in_sync(cluster, TOPIC)


def _leads_again(bootstrap: str, addresses: list[tuple[str, int]]) -> bool:
    partitions = [TopicPartition(TOPIC, number) for number in range(PARTITIONS)]
    client = topics.admin(bootstrap)  # Dropping the client would cancel its requests.
    client.elect_leaders(ElectionType.PREFERRED, partitions).result(30)
    return _led(addresses) > 0


def _led(addresses: list[tuple[str, int]]) -> int:
    return sum(partition.leader == _VICTIM for partition in raw.describe(addresses, TOPIC).values())


def _start_in_namespaces(run: Run) -> None:
    """Starts each node in a network namespace of its own."""
    if os.geteuid() != 0:
        raise Skipped("network namespaces need root")
    # The faults would also hit another system's nodes, so no cluster outlives its round.
    network = _network()
    cluster = run.create(hosts=network.hosts)
    cluster.launch = {node: network.launch(node) for node in _NODES}
    run.launch(cluster)
    steady.create_topic(run)


def network_faults(run: Run) -> Iterator[Measurement]:
    """Measures the most leader changes of any partition during a network fault. Needs root."""
    _start_in_namespaces(run)
    with steady.producer(run):
        for name, fault in (("two brokers partitioned", _partition), ("20 to 100 ms delay", _delay)):
            demotions.reinstate(run.cluster, TOPIC)
            with fault(_network(), run.cluster):
                yield Measurement(f"{name}: leader changes", _most_changes(run.cluster), target=1, hard_limit=3)


@cache
def _network() -> Network:
    return Network(_NODES)


@contextmanager
def _partition(network: Network, cluster: OttlaProcesses) -> Iterator[None]:
    active = until("an active controller", 30, cluster.active_controller)
    one, other = (node for node in _NODES if node != active)
    network.cut_from(one, other)
    yield
    dropped = network.dropped(one)
    network.heal(one)
    if dropped == 0:
        raise RuntimeError(f"nodes {one} and {other} were not partitioned: no packet was dropped")


@contextmanager
def _delay(network: Network, cluster: OttlaProcesses) -> Iterator[None]:
    with ExitStack() as wires:
        for node in _NODES:  # Traffic between two nodes crosses both of their links.
            wires.enter_context(network.bad_wire(node, delay_s=0.03, jitter_s=0.02, twice=0.0))
        for node in cluster.nodes.values():
            began = time.monotonic()
            socket.create_connection(node.address, timeout=5).close()
            if time.monotonic() - began < _ROUND_TRIP_S:
                raise RuntimeError(f"traffic to node {node.id} is not delayed")
        yield


def _most_changes(cluster: OttlaProcesses) -> int:
    """Returns the highest number of leader changes of any partition during the fault."""
    addresses = [node.address for node in cluster.nodes.values()]
    changes = dict.fromkeys(range(PARTITIONS), 0)
    leaders = _leaders(addresses)
    end = time.monotonic() + _FAULT_S
    while time.monotonic() < end:
        now = _leaders(addresses)
        for number, leader in now.items():
            changes[number] += leader != leaders.get(number, leader)
        leaders |= now
        time.sleep(0.1)
    return max(changes.values())


def _leaders(addresses: list[tuple[str, int]]) -> dict[int, int]:
    return {n: partition.leader for n, partition in raw.describe(addresses, TOPIC).items() if partition.leader >= 0}


def setup_fsync(run: Run, *, mebibytes: int = _MEBIBYTES) -> None:
    """Starts a cluster, and warms up one topic for each mode."""
    cluster = run.start()
    for mode, messages in (("ack", "1"), ("page", NO_FSYNC)):
        topics.create(cluster.bootstrap, mode, PARTITIONS, {"flush.messages": messages})
        java.produce(run, mode, mebibytes << 10, 1024)


def fsync_cost(run: Run, *, mebibytes: int = _MEBIBYTES) -> Iterator[Measurement]:
    """Measures the rate of `kafka-producer-perf-test.sh` with fsync, relative to that without."""
    ack = java.produce(run, "ack", mebibytes << 10, 1024)
    page = java.produce(run, "page", mebibytes << 10, 1024)
    yield Measurement("rate with fsync relative to without, %", 100 * ack / page, more_is_better=True, target=50)
