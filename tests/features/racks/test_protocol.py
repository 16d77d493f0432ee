"""When a leader redirects a Fetch request, and when a follower sends it back."""

import re
from collections.abc import Callable, Mapping
from typing import Any

import pytest

from features.racks.layout import RACKS, metric, reassign
from harness import requests, topics
from harness.batches import valid_batch
from harness.clients.web_console import Site
from harness.codec import Client, Message, errors
from harness.codes import Code
from harness.ottla import OttlaProcesses
from harness.ports import free_block
from harness.properties import SELECTOR
from harness.waiting import until

pytestmark = pytest.mark.full


def start(start_cluster: Callable[..., OttlaProcesses], settings: Mapping[str, str]) -> OttlaProcesses:
    """Broker 1 leads topic `t` with two records, which broker 2 serves too."""
    cluster = start_cluster(settings, controllers=1, only=RACKS)
    topics.assign(cluster.bootstrap, "t", [[1, 2]])
    with Client(cluster.address(1)) as leader:
        produce = requests.produce_batches("t", {0: valid_batch().encode()}, TimeoutMs=30_000)
        until("two records", 30, lambda: not errors(leader.call("Produce", 7, **produce)))
    until("records on the follower", 30, lambda: fetch(cluster, 2)["Records"])
    return cluster


def fetch(cluster: OttlaProcesses, node: int, version: int = 12, **fields: Any) -> Message:
    with Client(cluster.address(node)) as client:
        return requests.only_partition(client.call("Fetch", version, **requests.fetch("t", **fields)))


def wait_for_redirect(cluster: OttlaProcesses) -> None:
    until("a redirect", 30, lambda: fetch(cluster, 1, RackId="b")["PreferredReadReplica"] == 2)


def test_the_leader_redirects_to_a_replica_in_the_rack(start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start(start_cluster, SELECTOR)
    wait_for_redirect(cluster)
    # At the log end too, and without waiting: the client's timeout is 30 s.
    row = fetch(cluster, 1, offset=2, RackId="b", MinBytes=1, MaxWaitMs=60_000)
    assert (row["ErrorCode"], row["PreferredReadReplica"], row["HighWatermark"], row["Records"]) == (0, 2, 2, b"")
    assert metric(cluster, 1, "ottla_broker_fetch_redirects_total") == 2
    assert fetch(cluster, 1, offset=3, RackId="b")["ErrorCode"] == Code.OFFSET_OUT_OF_RANGE
    records = fetch(cluster, 1)["Records"]
    for node, rack in [(1, "a"), (1, "c"), (1, "unknown"), (2, "a"), (2, "b")]:
        row = fetch(cluster, node, RackId=rack)
        assert (row["PreferredReadReplica"], row["Records"]) == (-1, records), (node, rack)
    assert fetch(cluster, 2, version=10)["ErrorCode"] == Code.NOT_LEADER_OR_FOLLOWER

    with Client(cluster.address(1)) as client:
        full = client.succeed("Fetch", 12, **requests.fetch("t", offset=2, RackId="b", SessionEpoch=0))
        session = dict(ReplicaId=-1, SessionId=full["SessionId"], RackId="b")
        for epoch in (1, 2):
            again = client.succeed("Fetch", 12, **session, SessionEpoch=epoch)
            assert requests.only_partition(again)["PreferredReadReplica"] == 2


def test_a_former_follower_redirects_a_consumer_to_the_leader_unless_its_leader_epoch_is_stale(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start(start_cluster, SELECTOR)

    def ask(node: int, leader_epoch: int, rack: str = "b") -> tuple[int, int]:
        request = requests.fetch("t", RackId=rack)
        request["Topics"][0]["Partitions"][0]["CurrentLeaderEpoch"] = leader_epoch
        with Client(cluster.address(node)) as client:
            row = requests.only_partition(client.call("Fetch", 12, **request))
        return row["ErrorCode"], row["PreferredReadReplica"]

    reassign(cluster, {0: [1]})
    until("the removal", 30, lambda: not (cluster.data_dir(2) / "t-0").exists())
    until("the redirect", 30, lambda: ask(2, leader_epoch=1) == (Code.NOT_LEADER_OR_FOLLOWER, 1))
    assert ask(2, leader_epoch=-1) == (Code.NOT_LEADER_OR_FOLLOWER, 1)
    # A consumer with stale metadata must handle the error, which makes it refresh them.
    assert ask(2, leader_epoch=0) == (Code.NOT_LEADER_OR_FOLLOWER, -1)
    assert ask(2, leader_epoch=1, rack="") == (Code.NOT_LEADER_OR_FOLLOWER, -1)


def test_the_console_shows_what_a_follower_serves(start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start(start_cluster, SELECTOR)
    site = Site(cluster.nodes[1].http)

    def is_shown() -> bool:
        fetch(cluster, 2)
        (text,) = site.get("brokers/2").texts("#consumed")
        return re.fullmatch(r"([1-9].*), of which \1 served as a follower", text) is not None

    until("the traffic", 30, is_shown, poll_s=0.2)


def test_without_a_replica_selector_the_leader_serves_every_rack(start_cluster: Callable[..., OttlaProcesses]) -> None:
    row = fetch(start(start_cluster, {}), 1, RackId="b")
    assert row["PreferredReadReplica"] == -1 and row["Records"]


def test_a_fetch_is_not_redirected_to_a_broker_without_the_clients_listener(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start(start_cluster, SELECTOR)
    cluster.stop(2)
    node, port = cluster.nodes[2], free_block(1)
    listeners = f"OTHER://{node.host}:{port}"
    cluster.reconfigure(2, {
        "listeners": listeners, "advertised.listeners": listeners, "inter.broker.listener.name": "OTHER",
        "listener.security.protocol.map": "OTHER:PLAINTEXT,CONTROLLER:PLAINTEXT",
    })
    cluster.restart(2)
    with Client((node.host, port)) as follower:
        until("the follower", 30, lambda: not errors(follower.call("Fetch", 12, **requests.fetch("t"))))
    # The acknowledgement of this record carries the follower's offer.
    with Client(cluster.address(1)) as leader:
        leader.succeed("Produce", 7, **requests.produce("t"))
    row = fetch(cluster, 1, RackId="b")
    assert row["PreferredReadReplica"] == -1 and row["Records"]


def test_without_a_controller_quorum_consumers_fall_back_to_the_leader(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start(start_cluster, SELECTOR)
    wait_for_redirect(cluster)
    cluster.kill(101)
    until("a refusal", 30, lambda: fetch(cluster, 2, offset=2)["ErrorCode"] == Code.NOT_LEADER_OR_FOLLOWER)
    # Broker 2 still counts itself in the ISR, and its metadata may name a former leader.
    refusal = fetch(cluster, 2, offset=2, RackId="b")
    assert (refusal["ErrorCode"], refusal["PreferredReadReplica"]) == (Code.NOT_LEADER_OR_FOLLOWER, -1)
    row = fetch(cluster, 1, RackId="b")
    assert row["PreferredReadReplica"] == -1 and row["Records"]
    cluster.restart(101)
    wait_for_redirect(cluster)
