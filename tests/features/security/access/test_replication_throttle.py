"""Tests the replication throttles that `kafka-reassign-partitions.sh --throttle` sets (guarantee `tenant-fairness`)."""

import time

import pytest

from harness import http, requests
from harness.codec import Client
from harness.ottla import OttlaProcesses
from harness.waiting import until

RATE, BATCH, BATCHES = 500_000, 50_000, 30


class Move:
    """A topic with two partitions on brokers 1 and 2, which gain a replica on broker 3."""

    def __init__(self, cluster: OttlaProcesses, topic: str, leaders: tuple[int, int]) -> None:
        self.topic, self._leaders = topic, leaders
        self._clients = {n: Client(node.address) for n, node in cluster.nodes.items()}
        self._admin = self._clients[1]
        placed = [dict(PartitionIndex=n, BrokerIds=[leader, 3 - leader]) for n, leader in enumerate(leaders)]
        row = dict(Name=topic, NumPartitions=-1, ReplicationFactor=-1, Assignments=placed)
        self._admin.succeed("CreateTopics", 7, Topics=[row], timeoutMs=10_000)

    def throttle(self, side: str, broker: int, replicas: str, rate: str | None) -> None:
        for change in (
            (2, self.topic, f"{side}.replication.throttled.replicas", replicas),
            (4, str(broker), f"{side}.replication.throttled.rate", rate),
        ):
            self._clients[broker].succeed("IncrementalAlterConfigs", 1, **requests.set_config(*change))

    def produce(self, batches: int) -> None:
        for partition, leader in [*enumerate(self._leaders)] * batches:
            self._clients[leader].succeed("Produce", 9, **requests.produce(self.topic, BATCH, partition=partition))

    def start(self) -> None:
        rows = [dict(PartitionIndex=n, Replicas=[leader, 3 - leader, 3]) for n, leader in enumerate(self._leaders)]
        topics = [dict(Name=self.topic, Partitions=rows)]
        self._admin.succeed("AlterPartitionReassignments", 0, TimeoutMs=10_000, Topics=topics)

    def is_done(self) -> bool:
        return not self._admin.succeed("ListPartitionReassignments", 0, Topics=None)["Topics"]


def test_in_sync_replicas_are_not_throttled_and_a_replication_throttle_can_be_removed(
    shared_cluster: OttlaProcesses
) -> None:
    move = Move(shared_cluster, "lifted", (1, 1))
    move.throttle("leader", 1, "*", "1")
    move.produce(3)
    move.start()
    metric = shared_cluster.nodes[1].http, "ottla_broker_throttled_replication_bytes_total"
    until("the first throttled read", 10, lambda: http.metric(*metric))
    move.produce(3)
    assert not move.is_done()
    move.throttle("leader", 1, "*", None)
    until("the reassignment", 10, move.is_done)


@pytest.mark.full
@pytest.mark.config("leader.replication.throttled.replicas")
@pytest.mark.config("follower.replication.throttled.replicas")
@pytest.mark.parametrize(("side", "broker", "leaders"), [("leader", 1, (1, 1)), ("follower", 3, (1, 2))])
def test_a_reassignment_copies_at_the_throttled_rate(
    shared_cluster: OttlaProcesses, side: str, broker: int, leaders: tuple[int, int]
) -> None:
    move = Move(shared_cluster, side, leaders)
    move.produce(BATCHES)
    move.throttle(side, broker, f"0:{broker},1:{broker}", str(RATE))
    began = time.monotonic()
    move.start()
    until("the reassignment", 30, move.is_done)
    rate = 2 * BATCH * BATCHES / (time.monotonic() - began)
    print(f"copied {rate:.0f} bytes per second at a {side} throttle of {RATE}")
    assert rate == pytest.approx(RATE, rel=0.2)
