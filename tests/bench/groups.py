"""A large consumer group (KIP-848) on Ottla and on a warm Apache Kafka: CPU time and coordinator failover.

Members send hand-built heartbeats and fetch nothing. In a rebalance one member is replaced, and then all heartbeat
three times. CPU time is that of all three nodes, which acknowledge writes from the page cache.
"""

import argparse
import itertools
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from statistics import median

from bench import page
from bench.workloads import MODES
from features.transactions.brokers import GROUP, Brokers
from harness import requests, target, topics
from harness.codec import Client, errors
from harness.console import Console
from harness.kafka import KafkaNodes, kafka_home
from harness.local import LocalCluster
from harness.ottla import OttlaProcesses
from harness.waiting import until
from protocol.contract.members import Member

_CONNECTIONS, _TOPICS, _REBALANCES, _LIMIT_S = 16, 10, 4, 180
#: Slightly more than the default assignment interval, so that each replacement gets its own target assignment.
_PERIOD_S = 1.1
_SETTINGS = {"offsets.topic.num.partitions": "6", "log.flush.interval.messages": MODES["page"]}


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.groups", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--members", type=int, default=1_000, help="default: %(default)s")
    parser.add_argument("--partitions", type=int, default=10_000, help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--warm-up", type=float, default=45, help="seconds of load on Kafka (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    if (home := kafka_home()) is None:
        print("!! SKIPPED: bench.groups compares with the Apache Kafka of KAFKA_HOME, which is not set")
        return 0
    console = Console()
    with OttlaProcesses(arguments.binary, extra=_SETTINGS) as cluster:
        ours = dict(_measure(cluster, arguments, 0))
    console.step(f"Ottla: {ours}")
    with KafkaNodes(home, _SETTINGS, heap="1g") as cluster:
        kafka = dict(_measure(cluster, arguments, arguments.warm_up))
    header = (f"{arguments.members:,} members, {arguments.partitions:,} partitions", "Kafka", "Ottla", "ratio")
    rows = [
        (name, f"{value:,.0f}", f"{ours[name]:,.0f}", f"{ours[name] / value:.2f}" if value else "–")
        for name, value in kafka.items()
    ]
    console.table(header, rows)
    if arguments.page:
        how = f"median of {arguments.rounds} rounds and one failover"
        page.replace(arguments.page, "groups", how, "bench.groups", header, rows)
    return 0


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


def _measure(cluster: LocalCluster, arguments: argparse.Namespace, warm_up_s: float) -> Iterator[tuple[str, float]]:
    def cpu_ms(work: Callable[[], object], times: int) -> float:
        before = cluster.cpu_seconds()
        for _ in range(times):
            work()
        return (cluster.cpu_seconds() - before) * 1000 / times

    group, rounds = _Group(cluster, arguments.members, arguments.partitions), range(arguments.rounds)
    until("a stable group", _LIMIT_S, group.heartbeat)
    warm_at = time.monotonic() + warm_up_s
    while time.monotonic() < warm_at:
        group.rebalance()
    yield "CPU per rebalance, ms", median(cpu_ms(group.rebalance, _REBALANCES) for _ in rounds)
    epoch = until("a stable group", _LIMIT_S, group.heartbeat)
    yield "CPU per steady heartbeat, µs", median(cpu_ms(group.heartbeat, 5) for _ in rounds) * 1000 / arguments.members
    yield "CPU per idle second, ms", median(cpu_ms(lambda: time.sleep(1), 1) for _ in rounds)
    killed_at = cluster.kill(group.coordinator)
    until("a commit", _LIMIT_S, group.commit)
    yield "first commit after SIGKILL of the coordinator, ms", (time.monotonic() - killed_at) * 1000
    yield "rebalances caused by the failover", until("a stable group", _LIMIT_S, group.heartbeat) - epoch


if __name__ == "__main__":
    sys.exit(main())
