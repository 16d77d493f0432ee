"""docs/operations/procedures.md, "Stray partitions": a log is deleted only on evidence of deletion (S-20)."""

import re
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import Producer

from faults.operations.steps import Operator
from harness import http
from harness.ottla import OttlaProcesses
from harness.waiting import until

CONTROLLER = 101


class Site(Operator):
    """Two brokers and one controller, with helpers to restore the controller from an older backup."""

    def back_up_controller(self) -> None:
        self.cluster.stop(CONTROLLER)
        shutil.copytree(self.cluster.data_dir(CONTROLLER), self.cluster.directory / "backup")
        self.cluster.restart(CONTROLLER)

    def restore_controller(self, starts: bool = True) -> None:
        self.stop_all()
        shutil.rmtree(self.cluster.data_dir(CONTROLLER))
        shutil.copytree(self.cluster.directory / "backup", self.cluster.data_dir(CONTROLLER))
        if starts:
            self.cluster.start()

    def directories(self, broker: int, pattern: str) -> list[str]:
        return sorted(path.name for path in self.cluster.data_dir(broker).glob(pattern))

    def wait_for_strays(self, count: int) -> None:
        name = "kafka_server_replicamanager_straypartitionscount"
        brokers = [self.cluster.nodes[broker].http for broker in self.cluster.broker_ids]
        until(f"{count} strays", 20, lambda: sum(http.metric(broker, name) or 0 for broker in brokers) == count)

    def move(self, placement: str) -> None:
        self.run(f"topic reassign execute {placement} --wait 1m")


@pytest.fixture
def site(binary: Path, start_cluster: Callable[..., OttlaProcesses]) -> Site:
    settings = {"min.insync.replicas": "1", "offsets.topic.num.partitions": "2", "log.segment.delete.delay.ms": "500"}
    return Site(binary, start_cluster(settings, brokers=2, controllers=1))


def test_a_forgotten_topic_is_kept_imported_and_purged(site: Site) -> None:
    site.back_up_controller()
    site.run("topic create orders -p 2 -r 2")
    written = site.write("orders", "before")
    site.run("topic delete-records -y orders --before-offset 3")
    written = {place: value for place, value in written.items() if place[1] >= 3}
    site.restore_controller()

    site.wait_for_strays(4)
    assert re.fullmatch(r"orders-0\.[0-9a-f]{32}-stray", site.directories(1, "orders*")[0])
    assert re.search("WARN.*marked stray", site.cluster.log_path(1).read_text())
    assert [(row["log_start_offset"], row["log_end_offset"]) for row in site.json("stray list")] == [(3, 20)] * 4
    site.run("stray purge orders")
    site.run("stray import orders")
    site.cluster.stop(2)
    assert "broker 2" in site.run("stray import orders --execute", code=1)
    site.cluster.restart(2)
    site.wait_for_strays(4)

    site.run("stray import orders -r 2 --config min.insync.replicas=2 --execute")
    more = site.write("orders", "after")
    assert not more.keys() & written.keys(), "a producer id was reused"
    site.wait_for_strays(2)
    site.run("stray purge orders --execute")
    site.wait_for_strays(0)
    assert site.directories(1, "orders*") == ["orders-0", "orders-1"]
    assert site.read("orders") == written | more


def test_deletions_and_moves_free_the_space_of_a_broker_that_was_down(site: Site) -> None:
    site.run("topic create t.deleted t.recreated t.moved --replicas 1,2")
    site.write("t.recreated", "old")
    site.cluster.kill(2)
    (site.cluster.data_dir(2) / "t.backup.do-not-delete").mkdir()
    site.run("topic delete t.deleted t.recreated")
    site.run("topic create t.recreated --replicas 1,2")
    site.move("t.moved:0=1")
    site.cluster.restart(2)
    assert site.read("t.recreated") == {}
    until("free space", 20, lambda: site.directories(2, "t.*") == ["t.backup.do-not-delete", "t.recreated-0"])


@pytest.mark.full
@pytest.mark.parametrize("case", ["written again", "only read", "purged before its broker starts"])
def test_a_forgotten_undelete_leaves_a_stray(site: Site, case: str) -> None:
    site.run("topic create orders --replicas 1 --config file.delete.delay.ms=3600000")
    written = site.write("orders", "before")
    assert site.read("orders") == written  # Creates the offsets topic before the backup.
    site.run("topic delete orders")
    site.back_up_controller()
    site.run("topic undelete orders")
    assert site.read("orders") == written
    if case == "written again":
        written |= site.write("orders", "after")
    site.restore_controller(starts=not case.startswith("purged"))
    if case.startswith("purged"):
        site.cluster.restart(CONTROLLER)
        site.cluster.restart(2)
        site.run("topic purge -y orders")
        site.cluster.restart(1)

    site.wait_for_strays(1)
    site.run("stray import orders --execute")
    assert site.read("orders") == written


@pytest.mark.full
def test_a_deletion_is_remembered_after_a_thousand_others(site: Site) -> None:
    site.run("topic create orders --replicas 2")
    site.write("orders", "old")
    site.cluster.stop(2)
    site.run("topic delete orders")
    others = " ".join(f"other{number}" for number in range(1100))
    site.run(f"topic create {others} --replicas 1")
    site.run(f"topic delete {others}")
    site.cluster.restart(2)
    until("free space", 120, lambda: not site.directories(2, "orders*") + site.directories(1, "other*"), poll_s=0.5)


def test_forgotten_partitions_moves_and_epochs(site: Site) -> None:
    site.run("topic create grown moved returned --replicas 1")
    written = {topic: site.write(topic, "before") for topic in ("moved", "returned")}
    site.move("returned:0=2")
    site.back_up_controller()
    site.move("moved:0=2 returned:0=1")
    site.run("topic alter grown --partitions 2")
    for _ in range(3):  # Raise the leader epoch above the one in the backup.
        site.cluster.stop(1)
        site.cluster.restart(1)
    grown = site.write("grown", "before")
    site.restore_controller()

    site.wait_for_strays(3)
    site.run("stray import grown --execute")
    more = site.write("grown", "after")
    assert not more.keys() & grown.keys(), "a producer id was reused"
    assert site.read("grown") == grown | more
    for topic, records in written.items():
        assert "never replaces" in site.run(f"stray import {topic} --execute", code=1)
        site.run(f"stray import {topic} --as {topic}-recovered --execute")
        assert site.read(f"{topic}-recovered") == records


@pytest.mark.full
def test_records_and_group_offsets_outlive_the_loss_of_all_controllers(site: Site) -> None:
    site.run("topic create orders -p 2 -r 2")
    written = site.write("orders", "before")
    site.run("group reset-offsets billing --topic orders --to-offset 15 --execute")
    site.stop_all()
    shutil.rmtree(site.cluster.data_dir(CONTROLLER))
    for broker in site.cluster.broker_ids:
        (site.cluster.data_dir(broker) / "meta.properties").unlink()
    site.cluster.start()

    site.wait_for_strays(8)
    site.run("stray import __consumer_offsets --execute")
    until("the group is loaded while its topic is unknown", 30, lambda: "billing" in site.run("group list"))
    site.run("stray import orders --execute")
    assert site.read("orders") == written
    assert len(site.run("consume orders --group billing --until-end").splitlines()) == 10


@pytest.mark.full
def test_running_brokers_stop_when_the_metadata_goes_back_in_time(site: Site) -> None:
    site.run("topic create orders --replicas 1,2")
    site.back_up_controller()
    site.run("topic create later --replicas 1,2")
    written = site.write("orders", "before")
    site.cluster.stop(CONTROLLER)
    shutil.rmtree(site.cluster.data_dir(CONTROLLER))
    shutil.copytree(site.cluster.directory / "backup", site.cluster.data_dir(CONTROLLER))
    site.cluster.start_node(CONTROLLER)
    for broker in site.cluster.broker_ids:
        assert site.cluster.wait_for_exit(broker, 20) == 3
        assert "metadata went back in time" in site.cluster.log_path(broker).read_text()
    for broker in site.cluster.broker_ids:
        site.cluster.start_node(broker)
    written |= site.write("orders", "after")
    assert len(written) == 40 and site.read("orders") == written


@pytest.mark.full
def test_another_clusters_log_drops_no_record_of_a_running_producer(
    binary: Path, site: Site, start_cluster: Callable[..., OttlaProcesses]
) -> None:
    def first_producer(cluster: OttlaProcesses) -> Producer:
        return Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "log_level": 2})

    def send(producer: Producer, topic: str, value: bytes) -> None:
        producer.produce(topic, value)
        assert producer.flush(30) == 0

    other = Operator(binary, start_cluster(brokers=1))
    other.run("topic create orders -p 1")
    send(first_producer(other.cluster), "orders", b"old")
    other.stop_all()
    site.run("topic create own --replicas 1")
    producer = first_producer(site.cluster)
    send(producer, "own", b"takes producer id 0")
    shutil.copytree(other.cluster.data_dir(1) / "orders-0", site.cluster.data_dir(1) / f"orders-0.{'1' * 32}-stray")
    site.run("stray import orders -r 2 --execute")
    site.move("orders:0=2")
    send(producer, "orders", b"new")
    assert site.read("orders") == {(0, 0): b"old", (0, 1): b"new"}
