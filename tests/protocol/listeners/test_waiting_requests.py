"""Requests that are waiting when their replica is removed get the same error as a new request would."""

import struct
from collections.abc import Callable
from contextlib import ExitStack

import pytest
from confluent_kafka.admin import NewTopic

from harness import raw, topics
from harness.ottla import OttlaProcesses
from harness.waiting import until
from protocol.hostile import wire

DELETE_RECORDS, ALTER_REASSIGNMENTS, NOT_LEADER = 21, 45, 6
WAIT_MS = 30_000
#: A topic array with partition 0 of topic `t`. It starts the partition's entry in requests and responses alike.
PARTITION = struct.pack(">i", 1) + raw.text("t") + struct.pack(">ii", 1, 0)
FETCH = struct.pack(">iiiib", -1, WAIT_MS, 1, 1 << 20, 0) + PARTITION + struct.pack(">qqi", 2, -1, 1 << 20)

#: API, version, body, and the offset of the error code in the partition's entry of the response.
REQUESTS = {
    "Fetch": (wire.FETCH, 6, FETCH, 0),
    "Produce": (wire.PRODUCE, 7, wire.produce("t", {0: wire.valid_batch().encode()}, timeout_ms=WAIT_MS), 0),
    "DeleteRecords": (DELETE_RECORDS, 1, PARTITION + struct.pack(">qi", 1, WAIT_MS), 8),
}


@pytest.fixture
def pair(start_cluster: Callable[..., OttlaProcesses]) -> OttlaProcesses:
    """Broker 1 leads topic `t` with two records. Broker 2 follows, and stays in the ISR when it is paused."""
    patient = {"broker.session.timeout.ms": "60000", "replica.lag.time.max.ms": "60000"}
    cluster = start_cluster(patient, brokers=2, controllers=1)
    admin = topics.admin(cluster.bootstrap)
    admin.create_topics([NewTopic("t", 1, replica_assignment=[[1, 2]])])["t"].result(30)
    until(
        "two records", 30, lambda: wire.try_produce(leader(cluster), "t", {0: wire.valid_batch().encode()})[0] == (0, 0)
    )
    return cluster


def leader(cluster: OttlaProcesses) -> tuple[str, int]:
    return cluster.nodes[1].host, cluster.nodes[1].kafka_port


def errors_after(cluster: OttlaProcesses, names: list[str], change: Callable[[], object]) -> dict[str, int]:
    """Sends these requests, checks that they wait, and returns their error codes after the change."""
    with ExitStack() as stack:
        connections = {name: stack.enter_context(raw.RawConnection(leader(cluster))) for name in names}
        for name, connection in connections.items():
            connection.send(*REQUESTS[name][:3])
            with pytest.raises(TimeoutError):
                connection.receive(0.2)
        change()
        entries = {name: connection.receive(10).partition(PARTITION)[2] for name, connection in connections.items()}
    return {name: struct.unpack_from(">h", entry, REQUESTS[name][3])[0] for name, entry in entries.items()}


def test_a_deleted_topic_is_unknown(pair: OttlaProcesses) -> None:
    pair.pause(2)
    errors = errors_after(pair, list(REQUESTS), lambda: raw.change_topic(leader(pair), "t", 10))
    pair.resume(2)
    assert errors == dict.fromkeys(REQUESTS, raw.UNKNOWN_TOPIC)


def test_a_reassigned_partition_has_another_leader(pair: OttlaProcesses) -> None:
    # A flexible version: the header's tagged fields, the timeout, then t-0 with replicas [2].
    move = b"\0" + struct.pack(">i", WAIT_MS) + b"\2\2t\2" + struct.pack(">ibi", 0, 2, 2) + b"\0\0\0"
    errors = errors_after(pair, ["Fetch"], lambda: wire.call(leader(pair), ALTER_REASSIGNMENTS, 0, move))
    assert errors == {"Fetch": NOT_LEADER}
