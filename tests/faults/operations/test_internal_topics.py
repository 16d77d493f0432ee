"""docs/guide/retention.md, "Internal topics" (guarantees `no-unrequested-deletion`, `full-disk-tolerance`)."""

from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition

from faults.operations.test_membership import configure
from harness import topics
from harness.clients.rest import avro, nodes
from harness.disks import LARGE_VOLUME_RESERVES, SmallDisk
from harness.ottla import OttlaProcesses, Start
from harness.properties import REGISTRY
from harness.protocol.brokers import Brokers
from harness.protocol.partition import GroupOffset, Partition
from harness.protocol.producer import Producer
from harness.protocol.versions import V2
from harness.waiting import until

pytestmark = pytest.mark.full

OVERRIDE = "ottla.internal.topic.protection"
INTERNAL = ("__consumer_offsets", "__transaction_state", "_schemas")
SETTINGS = {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}


def use_internal_topics(cluster: OttlaProcesses) -> None:
    brokers = Brokers(cluster)
    GroupOffset(Partition(brokers)).commit(1)
    Producer(brokers, V2).start()
    for subject, schema in (("first", "int"), ("second", "long")):
        nodes(cluster)[1].register(subject, avro(schema))


@pytest.mark.config("ottla.internal.topic.protection")
def test_destructive_changes_to_internal_topics_need_an_explicit_override(start_cluster: Start) -> None:
    cluster = start_cluster({**SETTINGS, **REGISTRY, "num.partitions": "3"}, brokers=1)
    assert OVERRIDE in cluster.cli.run("topic create _schemas --config cleanup.policy=delete", code=1).err
    cluster.cli.run("topic create _schemas")
    use_internal_topics(cluster)
    for topic in INTERNAL:
        for line in (
            f"topic delete -y {topic}", f"topic alter {topic} --partitions 2", f"topic delete-records -y {topic} --all",
            f"config set topic/{topic} cleanup.policy=delete", f"config unset topic/{topic} cleanup.policy",
        ):
            assert OVERRIDE in cluster.cli.run(line, code=1).err

    cluster.cli.run(f"config set topic/_schemas {OVERRIDE}=false cleanup.policy=compact,delete")
    cluster.cli.run("topic delete-records -y _schemas --before-offset 1")
    cluster.cli.run(f"config set topic/_schemas {OVERRIDE}=true cleanup.policy=compact")
    cluster.roll(1)
    registry = nodes(cluster)[1]
    assert registry("GET /subjects") == ["second"]
    assert registry.register("third", avro("string")) == 3


def test_the_replication_factor_of_internal_topics_rises_as_brokers_are_added(start_cluster: Start) -> None:
    cluster = start_cluster({**SETTINGS, **REGISTRY}, brokers=1)
    use_internal_topics(cluster)
    configure(cluster, add=[2, 3], roles=("broker",))
    cluster.restart(2)
    cluster.restart(3)
    for topic in INTERNAL:
        until(f"three replicas of {topic}", 60, lambda t=topic: len(topics.wait_in_sync(cluster, t)[0].isr) == 3)


@pytest.mark.isolated("mount")
def test_groups_and_transactions_work_on_a_full_disk(start_cluster: Start, workspace: Path) -> None:
    disk = SmallDisk(workspace, "log", 256)
    settings = {**SETTINGS, **LARGE_VOLUME_RESERVES, "log.dirs": str(disk.path)}
    cluster = start_cluster(settings, brokers=1)
    brokers = Brokers(cluster)
    partition, producer = Partition(brokers), Producer(brokers, V2).start()
    producer.send(partition, "pending")
    disk.fill(leave_mib=40)
    until("the node to notice", 10, lambda: "produce_blocked=true" in cluster.log_tail(1, 200))

    offset = GroupOffset(partition)
    offset.commit(1)
    producer.commit()
    assert (offset.fetch(), partition.read()) == (1, ["pending"])
    disk.fill(leave_mib=20)
    until("the end of the reserve", 10, lambda: "internal_blocked=true" in cluster.log_tail(1, 200))


@pytest.mark.isolated("mount")
def test_compacting_old_offset_commits_frees_the_reserved_space_of_a_full_disk(
    start_cluster: Start, workspace: Path
) -> None:
    disk = SmallDisk(workspace, "log", 256)
    settings = {**SETTINGS, **LARGE_VOLUME_RESERVES, "log.dirs": str(disk.path), "log.cleaner.backoff.ms": "100"}
    cluster = start_cluster(settings, brokers=1)
    cluster.cli.run("topic create orders -p 10")
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "large", "log_level": 2})
    offsets = [TopicPartition("orders", index, 1, "x" * 4000) for index in range(10)]
    for _ in range(100):
        consumer.commit(offsets=offsets, asynchronous=False)
    consumer.close()
    disk.fill(leave_mib=40)
    until("compaction", 20, lambda: disk.free_bytes > 43 << 20)
