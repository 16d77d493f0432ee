"""A leader that was replaced during a short pause tells each producer the truth about its batch (ADR 54)."""

from collections.abc import Callable

import pytest

from harness import raw, requests, topics
from harness.batches import valid_batch
from harness.codec import Address, Client, errors
from harness.codes import Code
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.alone]

TOPIC = "deposed"
_LIMIT_S = 30


@pytest.fixture
def cluster(start_cluster: Callable[..., OttlaProcesses]) -> OttlaProcesses:
    """Three brokers and a controller, with one record in a topic of one partition."""
    cluster = start_cluster(controllers=1)
    topics.create(cluster.bootstrap, TOPIC, 1)
    leader = _address(cluster, topics.wait_in_sync(cluster, TOPIC)[0].leader)
    assert raw.produce(leader, TOPIC, {0: valid_batch().encode()}) == {0: (Code.NONE, 0)}
    return cluster


@pytest.mark.parametrize("acks", [1, -1])
def test_a_batch_that_the_successor_lacks_fails(cluster: OttlaProcesses, acks: int) -> None:
    leader, successor, _ = topics.wait_in_sync(cluster, TOPIC)[0].replicas
    with Client(_address(cluster, leader)) as client:
        client.succeed("ApiVersions", 0)
        _pause(cluster, leader)
        _send(client, acks)
        _wait_for_leader(cluster, successor)
        # The successor commits another batch at the same offset.
        other = {0: valid_batch().encode()}
        until("a write", _LIMIT_S, lambda: raw.produce(_address(cluster, successor), TOPIC, other)[0][0] == Code.NONE)
        cluster.resume(leader)
        assert errors(client.receive(_LIMIT_S)) == {Code.NOT_LEADER_OR_FOLLOWER}


def test_a_batch_that_the_successor_committed_succeeds(cluster: OttlaProcesses) -> None:
    leader, successor, laggard = topics.wait_in_sync(cluster, TOPIC)[0].replicas

    def size() -> int:
        response = raw.call(_address(cluster, successor), "DescribeLogDirs", 1, Topics=None)
        (topic,) = (topic for topic in response["Results"][0]["Topics"] if topic["Name"] == TOPIC)
        return topic["Partitions"][0]["PartitionSize"]

    with Client(_address(cluster, leader)) as client:
        before = size()
        # The laggard never acknowledges the batch to the old leader, and meanwhile stays in the ISR.
        _pause(cluster, 101)
        _pause(cluster, laggard)
        _send(client, acks=-1)
        until("the batch on the successor", _LIMIT_S, lambda: size() > before)
        _pause(cluster, leader)
        cluster.kill(laggard)
        cluster.resume(101)
        _wait_for_leader(cluster, successor)
        cluster.restart(laggard)
        cluster.resume(leader)
        assert not errors(client.receive(_LIMIT_S))


def _address(cluster: OttlaProcesses, node: int) -> Address:
    return "127.0.0.1", cluster.nodes[node].kafka_port


def _pause(cluster: OttlaProcesses, node: int) -> None:
    cluster.pause(node)
    until("a stopped process", _LIMIT_S, lambda: cluster.is_paused(node))


def _send(client: Client, acks: int) -> None:
    request = requests.produce_batches(TOPIC, {0: valid_batch().encode()})
    client.send("Produce", 10, **request | {"Acks": acks, "TimeoutMs": 120_000})


def _wait_for_leader(cluster: OttlaProcesses, node: int) -> None:
    until("a new leader", _LIMIT_S, lambda: raw.describe([_address(cluster, node)], TOPIC)[0].leader == node)
