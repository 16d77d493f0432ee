"""Clusters with unusual settings recover by themselves, or `ottla cluster health` says what is wrong."""

import shutil
from pathlib import Path

import pytest
from confluent_kafka import Producer

from faults.operations.scenario import LIMIT_S
from harness import codec, requests, tagged, topics
from harness.batches import batch_of
from harness.clients import librdkafka
from harness.codec import Client
from harness.codes import Code
from harness.disks import SmallDisk
from harness.ottla import OttlaProcesses, Start
from harness.ports import free_block
from harness.waiting import until

MIB = 1 << 20


def await_problem(cluster: OttlaProcesses, text: str) -> list[str]:
    """Waits until health reports a problem with this text, and returns its partitions."""

    def partitions() -> list[str] | None:
        problems = cluster.cli.attempt("cluster health -o json").json["problems"]
        return next((problem["partitions"] for problem in problems if text in problem["message"]), None)

    return until(text, LIMIT_S, partitions)


def produce(cluster: OttlaProcesses, value: bytes, count: int) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "message.max.bytes": 10**9, **topics.CLIENT})
    for _ in range(count):
        librdkafka.send(producer, "t", [dict(value=value)], 2 * LIMIT_S)


def test_two_of_three_nodes_serve_after_a_crash_of_all(cluster: OttlaProcesses) -> None:
    for topic, replicas, min_isr in [("three", 3, "1"), ("two", 2, "1"), ("one", 1, "1"), ("new", 3, "2")]:
        topics.create(cluster.bootstrap, topic, 3, {"min.insync.replicas": min_isr}, replicas=replicas)
    written = tagged.write(cluster, "three", "before")
    cluster.kill(1, 2, 3)
    for node in (1, 2):
        for directory in cluster.data_dir(node).glob("new-*"):
            shutil.rmtree(directory)  # As if the crash had come before its creation.
        cluster.start_node(node)
    client = topics.admin(cluster.bootstrap)

    def is_served(topic: str) -> bool:
        found = topics.describe(client, topic)
        return bool(found) and all(set(each.isr) == set(each.replicas) - {3} for each in found.values())

    until("leaders", LIMIT_S, lambda: all(map(is_served, ["three", "two", "new"])))
    (waiting,) = await_problem(cluster, "the election waits for the log of broker 3")
    assert waiting.startswith("one-")
    damaged = "ottla_broker_damaged_replicas_found_total"
    until("a scrape without damaged replicas", LIMIT_S, lambda: cluster.metric(1, damaged) == 0)
    cluster.restart(3)
    assert tagged.read(cluster, "three") == written


def test_a_log_that_cannot_be_created_fails_the_health_check_with_the_reason(start_cluster: Start) -> None:
    cluster = start_cluster(brokers=1)
    (cluster.data_dir(1) / "t-1").touch()
    topics.create(cluster.bootstrap, "t", 2, replicas=1)
    assert await_problem(cluster, "broker 1 cannot open the log") == ["t-1"]


def test_a_listener_that_one_broker_lacks_fails_the_health_check_once_a_client_uses_it(start_cluster: Start) -> None:
    cluster = start_cluster(brokers=2, controllers=1)
    topics.create(cluster.bootstrap, "t", 1, replicas=2)
    port = free_block(1)
    listeners = f"PLAINTEXT://127.0.0.1:{cluster.nodes[1].kafka_port},CLIENTS://127.0.0.1:{port}"
    protocols = {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT"}
    cluster.restart_with(1, {"listeners": listeners, "advertised.listeners": listeners} | protocols)
    cluster.cli.run("cluster health --wait")
    with Client(("127.0.0.1", port)) as client:
        client.call("Metadata", 12, Topics=[])
    assert await_problem(cluster, "broker 2 lacks the listener CLIENTS") == ["t-0"]


def test_an_internal_topic_with_too_many_replicas_fails_the_health_check(start_cluster: Start) -> None:
    await_problem(start_cluster({"offsets.topic.replication.factor": "3"}, brokers=1), "replication.factor=3 exceeds")


def test_delete_records_needs_no_timeout_without_followers(start_cluster: Start) -> None:
    cluster = start_cluster(brokers=1)
    topics.create(cluster.bootstrap, "t", 1, replicas=1)
    produce(cluster, b"value", 2)
    with Client(cluster.address(1)) as client:
        deleted = [dict(Name="t", Partitions=[dict(PartitionIndex=0, Offset=1)])]
        client.succeed("DeleteRecords", 2, Topics=deleted, TimeoutMs=0)


@pytest.mark.full
@pytest.mark.alone
def test_followers_replicate_any_record_that_the_leader_accepts(start_cluster: Start) -> None:
    limits = dict.fromkeys(["message.max.bytes", "socket.request.max.bytes"], str(300 * MIB))
    cluster = start_cluster(limits | {"broker.session.timeout.ms": "15000"}, brokers=2)
    topics.create(cluster.bootstrap, "t", 1, replicas=2)
    produce(cluster, bytes(256 * MIB - 100), 1)
    leader = topics.describe(topics.admin(cluster.bootstrap), "t")[0].leader
    request = requests.produce_batches("t", {0: batch_of([bytes(256 * MIB)]).encode()})
    with Client(cluster.address(leader)) as client:
        assert Code.MESSAGE_TOO_LARGE in codec.errors(client.call("Produce", 7, **request))


@pytest.mark.full
@pytest.mark.root
@pytest.mark.isolated("mount")
@pytest.mark.parametrize(("volume_mib", "records_mib"), [(64, 25), (512, 400)])
def test_most_of_a_small_volume_is_available_for_records(
    start_cluster: Start, workspace: Path, volume_mib: int, records_mib: int
) -> None:
    disk = SmallDisk(workspace, "disk", volume_mib)
    cluster = start_cluster({"log.dirs": str(disk.path / "logs")}, brokers=1)
    topics.create(cluster.bootstrap, "t", 1, replicas=1)
    # Batches of this size make the journal grow.
    produce(cluster, bytes(MIB // 10), 10 * records_mib)
