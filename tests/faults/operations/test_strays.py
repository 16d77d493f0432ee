"""docs/operations/recovery.md, "Stray partitions": a log is deleted only on evidence of deletion.

See the guarantee `no-unrequested-deletion`.
"""

import re
import shutil
from collections.abc import Callable

import pytest
from confluent_kafka import Producer

from harness import tagged
from harness.clients import librdkafka
from harness.ottla import OttlaProcesses
from harness.waiting import until

CONTROLLER = 101


def back_up_controller(cluster: OttlaProcesses) -> None:
    cluster.stop(CONTROLLER)
    shutil.copytree(cluster.data_dir(CONTROLLER), cluster.directory / "backup")
    cluster.restart(CONTROLLER)


def restore_controller(cluster: OttlaProcesses, starts: bool = True) -> None:
    cluster.stop_all()
    shutil.rmtree(cluster.data_dir(CONTROLLER))
    shutil.copytree(cluster.directory / "backup", cluster.data_dir(CONTROLLER))
    if starts:
        cluster.start()


def directories(cluster: OttlaProcesses, broker: int, pattern: str) -> list[str]:
    return sorted(path.name for path in cluster.data_dir(broker).glob(pattern))


def wait_for_strays(cluster: OttlaProcesses, count: int) -> None:
    name = "kafka_server_replicamanager_straypartitionscount"
    until(f"{count} strays", 20, lambda: sum(cluster.metric(node, name) or 0 for node in cluster.broker_ids) == count)


def move(cluster: OttlaProcesses, placement: str) -> None:
    cluster.cli.run(f"topic reassign execute {placement} --wait 1m")


@pytest.fixture
def cluster(start_cluster: Callable[..., OttlaProcesses]) -> OttlaProcesses:
    """Two brokers and one controller."""
    settings = {"min.insync.replicas": "1", "offsets.topic.num.partitions": "2", "log.segment.delete.delay.ms": "500"}
    return start_cluster(settings, brokers=2, controllers=1)


def test_a_topic_missing_from_the_metadata_is_kept_as_a_stray_to_import_or_purge(cluster: OttlaProcesses) -> None:
    back_up_controller(cluster)
    cluster.cli.run("topic create orders -p 2 -r 2")
    written = tagged.write(cluster, "orders", "before")
    cluster.cli.run("topic delete-records -y orders --before-offset 3")
    written = {place: value for place, value in written.items() if place[1] >= 3}
    restore_controller(cluster)

    wait_for_strays(cluster, 4)
    assert re.fullmatch(r"orders-0\.[0-9a-f]{32}-stray", directories(cluster, 1, "orders*")[0])
    assert re.search("WARN.*marked stray", cluster.log(1))
    assert [(row["log_start_offset"], row["log_end_offset"]) for row in cluster.cli.json("stray list")] == [(3, 20)] * 4
    cluster.cli.run("stray purge orders")
    cluster.cli.run("stray import orders")
    cluster.stop(2)
    assert "broker 2" in cluster.cli.run("stray import orders --execute", code=1).err
    cluster.restart(2)
    wait_for_strays(cluster, 4)

    cluster.cli.run("stray import orders -r 2 --config min.insync.replicas=2 --execute")
    more = tagged.write(cluster, "orders", "after")
    assert not more.keys() & written.keys(), "a producer id was reused"
    wait_for_strays(cluster, 2)
    assert [it["records"] for it in cluster.cli.json("stray purge orders --execute")] == [17, 17]
    wait_for_strays(cluster, 0)
    assert directories(cluster, 1, "orders*") == ["orders-0", "orders-1"]
    assert tagged.read(cluster, "orders") == written | more


def test_deletions_and_moves_free_the_space_of_a_broker_that_was_down(cluster: OttlaProcesses) -> None:
    cluster.cli.run("topic create t.deleted t.recreated t.moved --replicas 1,2")
    tagged.write(cluster, "t.recreated", "old")
    cluster.kill(2)
    (cluster.data_dir(2) / "t.backup.do-not-delete").mkdir()
    cluster.cli.run("topic delete t.deleted t.recreated")
    cluster.cli.run("topic create t.recreated --replicas 1,2")
    move(cluster, "t.moved:0=1")
    cluster.restart(2)
    assert tagged.read(cluster, "t.recreated") == {}
    until("free space", 20, lambda: directories(cluster, 2, "t.*") == ["t.backup.do-not-delete", "t.recreated-0"])


@pytest.mark.full
@pytest.mark.parametrize("case", ["written again", "only read", "purged before its broker starts"])
def test_an_undelete_that_the_metadata_has_lost_leaves_a_stray_log(cluster: OttlaProcesses, case: str) -> None:
    cluster.cli.run("topic create orders --replicas 1 --config file.delete.delay.ms=3600000")
    written = tagged.write(cluster, "orders", "before")
    assert tagged.read(cluster, "orders") == written  # Creates the offsets topic before the backup.
    cluster.cli.run("topic delete orders")
    back_up_controller(cluster)
    cluster.cli.run("topic undelete orders")
    assert tagged.read(cluster, "orders") == written
    if case == "written again":
        written |= tagged.write(cluster, "orders", "after")
    restore_controller(cluster, starts=not case.startswith("purged"))
    if case.startswith("purged"):
        cluster.restart(CONTROLLER)
        cluster.restart(2)
        cluster.cli.run("topic purge -y orders")
        cluster.restart(1)

    wait_for_strays(cluster, 1)
    cluster.cli.run("stray import orders --execute")
    assert tagged.read(cluster, "orders") == written


@pytest.mark.full
def test_a_topic_deletion_is_remembered_after_a_thousand_later_deletions(cluster: OttlaProcesses) -> None:
    cluster.cli.run("topic create orders --replicas 2")
    tagged.write(cluster, "orders", "old")
    cluster.stop(2)
    cluster.cli.run("topic delete orders")
    others = " ".join(f"other{number}" for number in range(1100))
    cluster.cli.run(f"topic create {others} --replicas 1")
    cluster.cli.run(f"topic delete {others}")
    cluster.restart(2)
    until("free space", 120, lambda: not directories(cluster, 2, "orders*") + directories(cluster, 1, "other*"), 0.5)


def test_records_survive_when_the_metadata_loses_partitions_reassignments_and_epochs(cluster: OttlaProcesses) -> None:
    cluster.cli.run("topic create grown moved returned --replicas 1")
    written = {topic: tagged.write(cluster, topic, "before") for topic in ("moved", "returned")}
    move(cluster, "returned:0=2")
    back_up_controller(cluster)
    move(cluster, "moved:0=2 returned:0=1")
    cluster.cli.run("topic alter grown --partitions 2")
    for _ in range(3):  # Raise the leader epoch above the one in the backup.
        cluster.roll(1)
    grown = tagged.write(cluster, "grown", "before")
    restore_controller(cluster)

    wait_for_strays(cluster, 3)
    cluster.cli.run("stray import grown --execute")
    more = tagged.write(cluster, "grown", "after")
    assert not more.keys() & grown.keys(), "a producer id was reused"
    assert tagged.read(cluster, "grown") == grown | more
    for topic, records in written.items():
        assert "never replaces" in cluster.cli.run(f"stray import {topic} --execute", code=1).err
        cluster.cli.run(f"stray import {topic} --as {topic}-recovered --execute")
        assert tagged.read(cluster, f"{topic}-recovered") == records


@pytest.mark.full
def test_records_and_group_offsets_outlive_the_loss_of_all_controllers(cluster: OttlaProcesses) -> None:
    cluster.cli.run("topic create orders -p 2 -r 2")
    written = tagged.write(cluster, "orders", "before")
    cluster.cli.run("group reset-offsets billing --topic orders --to-offset 15 --execute")
    cluster.stop_all()
    shutil.rmtree(cluster.data_dir(CONTROLLER))
    for broker in cluster.broker_ids:
        (cluster.data_dir(broker) / "meta.properties").unlink()
    cluster.start()

    wait_for_strays(cluster, 8)
    cluster.cli.run("stray import __consumer_offsets --execute")
    until("the group is loaded while its topic is unknown", 30, lambda: "billing" in cluster.cli.run("group list").out)
    cluster.cli.run("stray import orders --execute")
    assert tagged.read(cluster, "orders") == written
    assert len(cluster.cli.run("consume orders --group billing --until-end").out.splitlines()) == 10


@pytest.mark.full
def test_running_brokers_stop_when_the_metadata_goes_back_in_time(cluster: OttlaProcesses) -> None:
    cluster.cli.run("topic create orders --replicas 1,2")
    back_up_controller(cluster)
    cluster.cli.run("topic create later --replicas 1,2")
    written = tagged.write(cluster, "orders", "before")
    cluster.stop(CONTROLLER)
    shutil.rmtree(cluster.data_dir(CONTROLLER))
    shutil.copytree(cluster.directory / "backup", cluster.data_dir(CONTROLLER))
    cluster.start_node(CONTROLLER)
    for broker in cluster.broker_ids:
        assert cluster.wait_for_exit(broker, 20) == 3
        assert "metadata went back in time" in cluster.log(broker)
    for broker in cluster.broker_ids:
        cluster.start_node(broker)
    written |= tagged.write(cluster, "orders", "after")
    assert len(written) == 40 and tagged.read(cluster, "orders") == written


@pytest.mark.full
def test_an_imported_log_with_the_same_producer_id_makes_no_new_record_a_duplicate(
    cluster: OttlaProcesses, start_cluster: Callable[..., OttlaProcesses]
) -> None:
    def first_producer(cluster: OttlaProcesses) -> Producer:
        return Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "log_level": 2})

    def send(producer: Producer, topic: str, value: bytes) -> None:
        librdkafka.send(producer, topic, [dict(value=value)])

    other = start_cluster(brokers=1)
    other.cli.run("topic create orders -p 1")
    send(first_producer(other), "orders", b"old")
    other.stop_all()
    cluster.cli.run("topic create own --replicas 1")
    producer = first_producer(cluster)
    send(producer, "own", b"takes producer id 0")
    shutil.copytree(other.data_dir(1) / "orders-0", cluster.data_dir(1) / f"orders-0.{'1' * 32}-stray")
    cluster.cli.run("stray import orders -r 2 --execute")
    move(cluster, "orders:0=2")
    send(producer, "orders", b"new")
    assert tagged.read(cluster, "orders") == {(0, 0): b"old", (0, 1): b"new"}
