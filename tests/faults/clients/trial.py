"""Takes all clients through one fault."""

import itertools
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import NewTopic

from faults.clients import fleet
from faults.clients.cells import Cell, measure
from faults.clients.events import FEED, PARTITIONS, ROUND_S, Role
from faults.clients.fleet import LIBRARIES, Client, Library
from faults.clients.kinds import Fault
from harness import raw, requests, topics
from harness.chaos.rig import Rig
from harness.load import SteadyLoad
from harness.waiting import LimitExceeded, until

#: Twice the longest default timeout of a request.
_LIMIT_S = 120
#: Settings of the producer that feeds the group members. It leaves an unresponsive leader at once, so that a measured
#: stall is due to the member and not to this producer.
_FEEDER = {
    "socket.timeout.ms": 1000, "socket.connection.setup.timeout.ms": 1000, "api.version.request.timeout.ms": 1000,
}


@dataclass(frozen=True)
class Outcome:
    """The result of a trial."""

    cells: list[Cell]
    #: The clients that did not resume after the fault.
    stuck: list[Client]
    has_leader_changed: bool


def run(rig: Rig, fault: Fault, workspace: Path) -> Outcome:
    """Aims the fault at the active controller, which also leads a partition of each client and is its coordinator."""
    cluster = rig.cluster
    victim = until("an active controller", _LIMIT_S, cluster.active_controller)
    clients = [_client(rig, victim, library, role) for library in LIBRARIES for role in library.roles]
    outputs = [client.name for client in clients if not client.role.is_member]
    _create(cluster.bootstrap, [FEED, *outputs])
    feed = SteadyLoad(cluster.bootstrap, FEED, PARTITIONS, PARTITIONS / ROUND_S, client=_FEEDER)
    with feed, fleet.running(clients, cluster.bootstrap, workspace):
        idle = _wait_for_progress(clients)
        assert not idle, f"{[client.name for client in idle]} did not start"
        until("a commit of every group", _LIMIT_S, lambda: _have_committed(rig, clients), ROUND_S)
        epochs = _leader_epochs(rig)
        began = time.monotonic()
        fault.inject(rig, victim, fault.seconds)
        until("the return of the leaderships", _LIMIT_S, lambda: _is_restored(rig), ROUND_S)
        stuck = _wait_for_progress(clients)
        ended = time.monotonic()
        # A transaction is certain to be readable once the next one has committed.
        stuck += _wait_for_progress([client for client in clients if client not in stuck])
    stored = _read(cluster.bootstrap, outputs)
    cells = [measure(client, began, ended, stored[client.name]) for client in clients]
    return Outcome(cells, stuck, has_leader_changed=_leader_epochs(rig) != epochs)


def _client(rig: Rig, coordinator: int, library: Library, role: Role) -> Client:
    def find(name: str) -> int | None:
        key_type = 0 if role.is_member else 1
        response = raw.try_call(rig.cluster.address(1), "FindCoordinator", 1, Key=name, KeyType=key_type)
        return response["NodeId"] if response and not response["ErrorCode"] else None

    for suffix in range(100):
        name = f"{library.slug}-{role}-{suffix}"
        if until("a coordinator", _LIMIT_S, lambda: find(name), ROUND_S) == coordinator:
            return Client(library, role, name)
    raise AssertionError(f"node {coordinator} coordinates nothing")


def _create(bootstrap: str, names: Sequence[str]) -> None:
    admin = topics.admin(bootstrap)
    replicas = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
    new = [NewTopic(name, PARTITIONS, replica_assignment=replicas) for name in names]
    for creation in admin.create_topics(new, operation_timeout=_LIMIT_S).values():
        creation.result(_LIMIT_S)


def _wait_for_progress(clients: Sequence[Client]) -> list[Client]:
    """Waits for every client to make progress, and returns the clients that made none."""
    since = time.monotonic()

    def idle() -> list[Client]:
        return [client for client in clients if not client.has_worked_since(since)]

    with suppress(LimitExceeded):
        until("progress", _LIMIT_S, lambda: not idle(), ROUND_S)
    return idle()


def _have_committed(rig: Rig, clients: Sequence[Client]) -> bool:
    def has_committed(group: str) -> bool:
        node = raw.coordinator(rig.cluster.address(1), group)
        response = node and raw.call(rig.cluster.address(node), "OffsetFetch", 5, GroupId=group, Topics=None)
        return bool(response and response["Topics"])

    return all(has_committed(client.name) for client in clients if client.role.is_member)


def _is_restored(rig: Rig) -> bool:
    views = [raw.describe([rig.cluster.address(node)], FEED) for node in rig.cluster.node_ids]
    partitions = [partition for view in views for partition in view.values()]
    return all(views) and all(
        partition.leader == partition.replicas[0] and len(partition.isr) == len(partition.replicas)
        for partition in partitions
    )


def _leader_epochs(rig: Rig) -> dict[int, int]:
    response = raw.call(rig.cluster.address(1), "Metadata", 12, **requests.metadata(FEED))
    return {row["PartitionIndex"]: row["LeaderEpoch"] for row in requests.partition_rows(response)}


def _read(bootstrap: str, names: Sequence[str]) -> dict[str, list[list[int]]]:
    """Returns the committed values of each topic, by partition."""
    stored: dict[str, list[list[int]]] = defaultdict(lambda: [[] for _ in range(PARTITIONS)])
    unread = set(itertools.product(names, range(PARTITIONS)))
    config = {"bootstrap.servers": bootstrap, "group.id": "audit", "enable.auto.commit": False}
    with closing(Consumer(config | {"enable.partition.eof": True, "isolation.level": "read_committed"})) as consumer:
        consumer.assign([TopicPartition(name, partition, OFFSET_BEGINNING) for name, partition in unread])

        def has_read_all() -> bool:
            for message in consumer.consume(10_000, ROUND_S):
                if message.error() is None:
                    stored[message.topic()][message.partition()].append(int(message.value()))
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unread.discard((message.topic(), message.partition()))
            return not unread

        until("the end of every partition", _LIMIT_S, has_read_all)
    return stored
