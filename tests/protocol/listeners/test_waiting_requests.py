"""Requests that are waiting when their replica is removed get the same error as a new request would."""

from collections.abc import Callable
from contextlib import ExitStack

import pytest

from harness import raw, requests, topics
from harness.batches import valid_batch
from harness.codec import Client
from harness.codes import Code
from harness.ottla import OttlaProcesses
from harness.waiting import until

WAIT_MS = 30_000
TRIM = dict(Topics=[dict(Name="t", Partitions=[dict(Offset=1)])], TimeoutMs=WAIT_MS)
#: The version and fields of each request.
REQUESTS = {
    "Fetch": (6, requests.fetch("t", offset=2, MaxWaitMs=WAIT_MS, MinBytes=1)),
    "Produce": (7, requests.produce_batches("t", {0: valid_batch().encode()}, TimeoutMs=WAIT_MS)),
    "DeleteRecords": (1, TRIM),
}


@pytest.fixture
def pair(start_cluster: Callable[..., OttlaProcesses]) -> OttlaProcesses:
    """Broker 1 leads topic `t` with two records. Broker 2 follows, and stays in the ISR when it is paused."""
    patient = {"broker.session.timeout.ms": "60000", "replica.lag.time.max.ms": "60000"}
    cluster = start_cluster(patient, brokers=2, controllers=1)
    topics.assign(cluster.bootstrap, "t", [[1, 2]])
    until("two records", 30, lambda: raw.produce(cluster.address(1), "t", {0: valid_batch().encode()})[0] == (0, 0))
    return cluster


def errors_after(cluster: OttlaProcesses, names: list[str], change: Callable[[], object]) -> dict[str, int]:
    """Sends these requests, checks that they wait, and returns their error codes after the change."""
    with ExitStack() as stack:
        connections = {name: stack.enter_context(Client(cluster.address(1))) for name in names}
        for name, connection in connections.items():
            version, fields = REQUESTS[name]
            connection.send(name, version, **fields)
            with pytest.raises(TimeoutError):
                connection.receive(0.2)
        change()
        return {name: requests.only_partition(client.receive(10))["ErrorCode"] for name, client in connections.items()}


def test_requests_waiting_on_a_deleted_topic_get_an_unknown_topic_error(pair: OttlaProcesses) -> None:
    pair.pause(2)
    errors = errors_after(pair, list(REQUESTS), lambda: raw.change_topic(pair.address(1), "t", 10))
    pair.resume(2)
    assert errors == dict.fromkeys(REQUESTS, Code.UNKNOWN_TOPIC_OR_PARTITION)


def test_requests_waiting_on_a_reassigned_partition_get_not_leader_or_follower(pair: OttlaProcesses) -> None:
    move = dict(TimeoutMs=WAIT_MS, Topics=[dict(Name="t", Partitions=[dict(Replicas=[2])])])
    errors = errors_after(pair, ["Fetch"], lambda: raw.call(pair.address(1), "AlterPartitionReassignments", 0, **move))
    assert errors == {"Fetch": Code.NOT_LEADER_OR_FOLLOWER}
