"""Stalled disk (F-8), partitioned or slow network (F-9), and the throughput cost of fsync (F-11)."""

import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from confluent_kafka import ElectionType, TopicPartition

from bench.figures.figure import PARTITIONS, RATE, TOPIC, Bench, Figure, Sample
from bench.perf import produce
from faults.nodes.flow import run_for, warm_up
from harness import demotions, raw, topics
from harness.kafka import kafka_home
from harness.load import SteadyLoad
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
_MIB = 48
_NEVER = str(2**63 - 1)


def disk_stalled(bench: Bench) -> Iterator[Sample]:
    directory = bench.directory / "log"
    only = {"log.dirs": str(directory), "metadata.log.dir": str(bench.directory / "metadata")}
    cluster = OttlaProcesses(bench.binary, only={_VICTIM: only})
    shim = Shim(bench.directory, directory)
    cluster.launch[_VICTIM] = shim.launch
    with cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        addresses = [(n.host, n.kafka_port) for n in cluster.nodes.values() if n.id != _VICTIM]
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            warm_up(load, PARTITIONS)
            for _ in range(bench.repeat):
                # Trigger a preferred election instead of waiting minutes for the automatic one.
                until("a leadership to give up", 60, lambda: _leads_again(cluster.bootstrap, addresses), poll_s=0.2)
                topics.wait_in_sync(cluster, TOPIC)
                began = time.monotonic()
                shim.plan("sync-delay=120000")
                until("no leadership", 60, lambda: _led(addresses) == 0)
                yield Sample((time.monotonic() - began) * 1000)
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


def network_faults(bench: Bench) -> Iterator[Sample]:
    network = Network(_NODES)
    cluster = OttlaProcesses(bench.binary, hosts=network.hosts)
    cluster.launch = {node: network.launch(node) for node in _NODES}
    with cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            warm_up(load, PARTITIONS)
            for _ in range(bench.repeat):
                for name, fault in (("two brokers partitioned", _partition), ("20 to 100 ms delay", _delay)):
                    demotions.reinstate(cluster, TOPIC)
                    with fault(network, cluster):
                        yield Sample(_most_changes(cluster, load), name)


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
            socket.create_connection((node.host, node.kafka_port), timeout=5).close()
            if time.monotonic() - began < _ROUND_TRIP_S:
                raise RuntimeError(f"traffic to node {node.id} is not delayed")
        yield


def _most_changes(cluster: OttlaProcesses, load: SteadyLoad) -> int:
    """Returns the highest number of leader changes of any partition during the fault."""
    addresses = [(node.host, node.kafka_port) for node in cluster.nodes.values()]
    changes, leaders = dict.fromkeys(range(PARTITIONS), 0), _leaders(addresses)
    end = time.monotonic() + _FAULT_S
    while time.monotonic() < end:
        now = _leaders(addresses)
        for number, leader in now.items():
            changes[number] += leader != leaders.get(number, leader)
        leaders |= now
        run_for(load, 0.1)
    return max(changes.values())


def _leaders(addresses: list[tuple[str, int]]) -> dict[int, int]:
    return {n: partition.leader for n, partition in raw.describe(addresses, TOPIC).items() if partition.leader >= 0}


def fsync_cost(bench: Bench) -> Iterator[Sample]:
    home = kafka_home()
    if home is None:
        raise Skipped("needs kafka-producer-perf-test, but KAFKA_HOME is not set")
    with OttlaProcesses(bench.binary) as cluster:
        for mode, messages in (("ack", "1"), ("page", _NEVER)):
            topics.create(cluster.bootstrap, mode, PARTITIONS, {"flush.messages": messages})
            produce(home, cluster.bootstrap, mode, _MIB << 10, 1024)  # Warm-up run.
        for _ in range(bench.repeat):
            ack, page = (produce(home, cluster.bootstrap, mode, _MIB << 10, 1024) for mode in ("ack", "page"))
            yield Sample(100 * ack.records_per_s / page.records_per_s)


FIGURES = (
    Figure("F-8", "fsync stall until all leadership is transferred", "ms", 10_000, 20_000, disk_stalled),
    Figure("F-9", "leader changes of a partition", "times", 1, 3, network_faults, ("net", "mount")),
    Figure("F-11", "throughput in mode ack relative to mode page", "%", 50, None, fsync_cost,
           more_is_better=True),
)
