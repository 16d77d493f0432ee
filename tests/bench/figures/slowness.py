"""F-8: a disk that stalls; F-9: a network that is cut or slow; F-11: what flushing costs."""

import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from confluent_kafka import ElectionType, TopicPartition

from bench.figures.figure import PARTITIONS, RATE, TOPIC, Bench, Figure, Sample
from bench.perf import produce
from faults.flow import run_for, warm_up
from harness import raw, topics
from harness.kafka import kafka_home
from harness.load import SteadyLoad
from harness.network import Network
from harness.ottla import OttlaProcesses
from harness.scenario import Skipped
from harness.shim import Shim
from harness.waiting import until

_NODES = (1, 2, 3)
_VICTIM = 3
_TROUBLE_S = 8.0
#: Of a connection over one late wire, at least.
_ROUND_TRIP_S = 0.02
_MIB = 48
_NEVER = str(2**63 - 1)


def _stalled(bench: Bench) -> Iterator[Sample]:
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
                # The balance of leaderships would come by itself, minutes later.
                until("a leadership to give up", 60, lambda: _leads_again(cluster.bootstrap, addresses), poll_s=0.2)
                topics.wait_in_sync(cluster, TOPIC)
                began = time.monotonic()
                shim.plan("sync-delay=120000")
                until("no leadership", 60, lambda: _led(addresses) == 0)
                yield Sample((time.monotonic() - began) * 1000)
                shim.clear()
                topics.wait_in_sync(cluster, TOPIC)


def _leads_again(bootstrap: str, addresses: list[tuple[str, int]]) -> bool:
    partitions = [TopicPartition(TOPIC, number) for number in range(PARTITIONS)]
    client = topics.admin(bootstrap)  # Its requests end with it.
    client.elect_leaders(ElectionType.PREFERRED, partitions).result(30)
    return _led(addresses) > 0


def _led(addresses: list[tuple[str, int]]) -> int:
    return sum(partition.leader == _VICTIM for partition in raw.describe(addresses, TOPIC).values())


def _unsettled(bench: Bench) -> Iterator[Sample]:
    network = Network(_NODES)
    cluster = OttlaProcesses(bench.binary, hosts=network.hosts)
    cluster.launch = {node: network.launch(node) for node in _NODES}
    with cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            warm_up(load, PARTITIONS)
            for _ in range(bench.repeat):
                for name, trouble in (("two brokers are cut apart", _cut), ("all comes 20 to 100 ms late", _late)):
                    topics.wait_in_sync(cluster, TOPIC)
                    with trouble(network, cluster):
                        yield Sample(_most_changes(cluster, load), name)


@contextmanager
def _cut(network: Network, cluster: OttlaProcesses) -> Iterator[None]:
    active = until("an active controller", 30, cluster.active_controller)
    one, other = (node for node in _NODES if node != active)
    network.cut_from(one, other)
    yield
    dropped = network.dropped(one)
    network.heal(one)
    if dropped == 0:
        raise RuntimeError(f"nodes {one} and {other} were not cut apart: no packet was dropped")


@contextmanager
def _late(network: Network, cluster: OttlaProcesses) -> Iterator[None]:
    with ExitStack() as wires:
        for node in _NODES:  # From one node to another it is two wires.
            wires.enter_context(network.bad_wire(node, delay_s=0.03, jitter_s=0.02, twice=0.0))
        for node in cluster.nodes.values():
            began = time.monotonic()
            socket.create_connection((node.host, node.kafka_port), timeout=5).close()
            if time.monotonic() - began < _ROUND_TRIP_S:
                raise RuntimeError(f"node {node.id} is not late")
        yield


def _most_changes(cluster: OttlaProcesses, load: SteadyLoad) -> int:
    """How often the leader of one partition was another one, within some seconds."""
    addresses = [(node.host, node.kafka_port) for node in cluster.nodes.values()]
    changes, leaders = dict.fromkeys(range(PARTITIONS), 0), _leaders(addresses)
    end = time.monotonic() + _TROUBLE_S
    while time.monotonic() < end:
        now = _leaders(addresses)
        for number, leader in now.items():
            changes[number] += leader != leaders.get(number, leader)
        leaders |= now
        run_for(load, 0.1)
    return max(changes.values())


def _leaders(addresses: list[tuple[str, int]]) -> dict[int, int]:
    return {n: partition.leader for n, partition in raw.describe(addresses, TOPIC).items() if partition.leader >= 0}


def _flushing(bench: Bench) -> Iterator[Sample]:
    home = kafka_home()
    if home is None:
        raise Skipped("it produces with Apache Kafka's own tool, and KAFKA_HOME is not set")
    with OttlaProcesses(bench.binary) as cluster:
        for mode, messages in (("ack", "1"), ("page", _NEVER)):
            topics.create(cluster.bootstrap, mode, PARTITIONS, {"flush.messages": messages})
            produce(home, cluster.bootstrap, mode, _MIB << 10, 1024)  # To warm up both sides.
        for _ in range(bench.repeat):
            ack, page = (produce(home, cluster.bootstrap, mode, _MIB << 10, 1024) for mode in ("ack", "page"))
            yield Sample(100 * ack.records_per_s / page.records_per_s)


FIGURES = (
    Figure("F-8", "syncs hang to all leaderships given up", "ms", 10_000, 20_000, _stalled),
    Figure("F-9", "leader changes of a partition", "times", 1, 3, _unsettled, ("net", "mount")),
    Figure("F-11", "records a second in mode ack, of those in mode page", "%", 50, None, _flushing,
           more_is_better=True),
)
