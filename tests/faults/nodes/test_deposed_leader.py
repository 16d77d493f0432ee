"""A leader that was replaced without its knowledge reports to producers whether their batches survived.

See docs/internals/replication.md#no-worse-than-kafka.
"""

from collections.abc import Callable
from pathlib import Path

import pytest

from harness import raw, requests, topics
from harness.batches import valid_batch
from harness.codec import Client, errors
from harness.codes import Code
from harness.network import Network
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timed]

TOPIC = "deposed"
_CONTROLLER = 101
_LIMIT_S = 30


@pytest.mark.isolated("net", "mount")
@pytest.mark.parametrize(("acks", "flush"), [(1, "1"), (1, "1000000"), (-1, "1")])
def test_a_deposed_leader_fails_a_pending_batch_that_the_new_leader_lacks(binary: Path, acks: int, flush: str) -> None:
    links = Network((1, 2, 3, _CONTROLLER))
    cluster = OttlaProcesses(binary, controllers=1, hosts=links.hosts, extra={"log.flush.interval.messages": flush})
    cluster.launch = {node: links.launch(node) for node in links.hosts}
    with cluster:
        leader, successor, _ = _create_topic(cluster)
        links.cut(leader)
        _wait_for_leader(cluster, successor)
        # The successor commits another batch at the same offset.
        _write(cluster, successor)
        with links.inside(leader), Client(cluster.address(leader)) as client:
            _send(cluster, client, acks, until_on=leader)
            links.heal(leader)
            assert errors(client.receive(_LIMIT_S)) == {Code.NOT_LEADER_OR_FOLLOWER}


def test_a_deposed_leader_acknowledges_a_pending_batch_that_the_new_leader_committed(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster({"broker.session.timeout.ms": "60000", "replica.lag.time.max.ms": "60000"}, controllers=1)
    leader, successor, laggard = _create_topic(cluster)
    with Client(cluster.address(leader)) as client, Client(cluster.address(successor)) as admin:
        reordered = [{"Name": TOPIC, "Partitions": [{"Replicas": [successor, leader, laggard]}]}]
        admin.succeed("AlterPartitionReassignments", 0, Topics=reordered, TimeoutMs=_LIMIT_S * 1000)
        _, end_offset = raw.end_offset(cluster.address(leader), TOPIC, 0)
        # The laggard never acknowledges the batch to the old leader.
        _pause(cluster, laggard)
        _send(cluster, client, acks=-1, until_on=successor)
        _pause(cluster, leader)
        partitions = [{"Topic": TOPIC, "Partitions": [0]}]
        admin.succeed("ElectLeaders", 2, TopicPartitions=partitions, TimeoutMs=_LIMIT_S * 1000)
        cluster.kill(laggard)
        until("a smaller ISR", _LIMIT_S, lambda: laggard not in _partition(cluster, successor).isr)
        cluster.resume(leader)
        assert requests.produced(client.receive(_LIMIT_S)) == {0: (Code.NONE, end_offset)}


def _create_topic(cluster: OttlaProcesses) -> tuple[int, ...]:
    """Creates one partition with one batch, and returns its replicas."""
    topics.create(cluster.bootstrap, TOPIC, 1)
    partition = topics.wait_in_sync(cluster, TOPIC)[0]
    _write(cluster, partition.leader)
    return partition.replicas


def _write(cluster: OttlaProcesses, node: int) -> None:
    batches = {0: valid_batch().encode()}
    until("a write", _LIMIT_S, lambda: raw.produce(cluster.address(node), TOPIC, batches)[0][0] == Code.NONE)


def _partition(cluster: OttlaProcesses, node: int) -> topics.Partition:
    return raw.describe([cluster.address(node)], TOPIC)[0]


def _pause(cluster: OttlaProcesses, node: int) -> None:
    cluster.pause(node)
    until("a stopped process", _LIMIT_S, lambda: cluster.is_paused(node))


def _send(cluster: OttlaProcesses, client: Client, acks: int, until_on: int) -> None:
    """Sends a batch, and waits until it is in the log of node `until_on`."""

    def size() -> int:
        response = raw.call(cluster.address(until_on), "DescribeLogDirs", 1, Topics=None)
        (topic,) = (topic for topic in response["Results"][0]["Topics"] if topic["Name"] == TOPIC)
        return topic["Partitions"][0]["PartitionSize"]

    before = size()
    request = requests.produce_batches(TOPIC, {0: valid_batch().encode()})
    client.send("Produce", 10, **request | {"Acks": acks, "TimeoutMs": 120_000})
    until("the append", _LIMIT_S, lambda: size() > before)


def _wait_for_leader(cluster: OttlaProcesses, node: int) -> None:
    until("a new leader", _LIMIT_S, lambda: _partition(cluster, node).leader == node)
