"""A large consumer group (KIP-848): CPU time and coordinator failover."""

import itertools
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from bench.measurement import Measurement
from bench.run import Run
from harness import requests, topics
from harness.codec import Client, errors
from harness.local import LocalCluster
from harness.protocol.brokers import GROUP, Brokers
from harness.protocol.consumer_group import Member
from harness.waiting import until

_CONNECTIONS = 16
_TOPICS = 10
_LIMIT_S = 180
#: Slightly more than the default assignment interval, so that each replacement gets its own target assignment.
_PERIOD_S = 1.1
#: Each round needs a new cluster, because members would expire while another system runs. So it warms up Kafka itself.
_WARM_UP_REBALANCES = 40


def measure(run: Run, *, members: int = 1_000, partitions: int = 10_000) -> Iterator[Measurement]:
    """Measures the CPU time of all nodes for a large group, and then kills its coordinator.

    Members send hand-built heartbeats and fetch nothing. In a rebalance one member is replaced, and then all heartbeat
    three times.
    """
    cluster = run.start({"offsets.topic.num.partitions": "6"})

    def cpu_ms(work: Callable[[], object], times: int) -> float:
        before = cluster.cpu_seconds()
        for _ in range(times):
            work()
        return (cluster.cpu_seconds() - before) * 1000 / times

    group = _Group(cluster, members, partitions)
    until("a stable group", _LIMIT_S, group.heartbeat)
    if run.system.is_kafka:
        cpu_ms(group.rebalance, _WARM_UP_REBALANCES)
    yield Measurement("CPU per rebalance, ms", cpu_ms(group.rebalance, 12))
    epoch = until("a stable group", _LIMIT_S, group.heartbeat)
    yield Measurement("CPU per steady heartbeat, µs", cpu_ms(group.heartbeat, 15) * 1000 / members)
    yield Measurement("CPU per idle second, ms", cpu_ms(lambda: time.sleep(1), 3))
    killed_at = cluster.kill(group.coordinator)
    until("a commit", _LIMIT_S, group.commit)
    yield Measurement("first commit after SIGKILL of the coordinator, ms", (time.monotonic() - killed_at) * 1000)
    yield Measurement("rebalances caused by the failover", until("a stable group", _LIMIT_S, group.heartbeat) - epoch)


class _Group:
    """A group whose coordinator is not the active controller."""

    def __init__(self, cluster: LocalCluster, members: int, partitions: int) -> None:
        self._brokers = brokers = Brokers(cluster)
        controller = until("an active controller", _LIMIT_S, cluster.active_controller)
        self._name = brokers.key_on(next(node for node in cluster.node_ids if node != controller), GROUP)
        self._topics = [f"topic-{number}" for number in range(_TOPICS)]
        self._partitions = partitions // _TOPICS * _TOPICS
        admin = Client(brokers.addresses[controller])
        for name in self._topics:
            admin.succeed("CreateTopics", 7, **requests.create_topic(name, partitions // _TOPICS))
            topics.wait_in_sync(cluster, name)
        # A broker opens its logs in order, and the first three partitions are on different brokers.
        last = [dict(Name=self._topics[-1], Partitions=[dict(PartitionIndex=n, Timestamp=-1) for n in range(3)])]
        for client in map(Client, brokers.addresses.values()):
            until("open logs", _LIMIT_S, lambda c=client: not all(
                map(errors, c.call("ListOffsets", 2, ReplicaId=-1, Topics=last)["Topics"][0]["Partitions"])
            ), poll_s=0.5)
        topics.wait_in_sync(cluster, "__consumer_offsets")
        self._members = [Member(admin, self._name, self._topics) for _ in range(members)]
        self._turns = itertools.cycle(range(members))
        self._connect()

    def _connect(self) -> None:
        self.coordinator = self._brokers.coordinator(self._name, GROUP)
        clients = [Client(self._brokers.addresses[self.coordinator]) for _ in range(_CONNECTIONS)]
        for member, client in zip(self._members, itertools.cycle(clients)):
            member.client = client

    def heartbeat(self) -> int | None:
        """Sends one heartbeat per member. Returns the epoch if the partitions are spread evenly."""
        with ThreadPoolExecutor(_CONNECTIONS) as pool:
            lanes = (self._members[first::_CONNECTIONS] for first in range(_CONNECTIONS))
            counts = [*itertools.chain(*pool.map(lambda lane: [len(m.acknowledge()) for m in lane], lanes))]
        is_even = sum(counts) == self._partitions and max(counts) - min(counts) <= 1
        return self._members[0].epoch if is_even else None

    def rebalance(self) -> None:
        """Replaces one member."""
        old = self._members[turn := next(self._turns)]
        old.beat(MemberEpoch=-1)
        self._members[turn] = Member(old.client, self._name, self._topics)
        self._members[turn].acknowledge()
        due = time.monotonic() + _PERIOD_S
        for _ in range(3):
            self.heartbeat()
        time.sleep(max(0.0, due - time.monotonic()))

    def commit(self) -> bool:
        """Finds the coordinator and returns whether it accepts a member's commit."""
        with suppress(ConnectionError):
            self._connect()
            return not self._members[0].commit(self._topics[0], [0])
        return False
