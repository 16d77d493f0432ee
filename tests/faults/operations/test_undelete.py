"""docs/guide/retention.md, "Undeleting a topic" (guarantee `complete-undelete`)."""

import shutil
from pathlib import Path

import pytest

from harness import tagged
from harness.disks import LARGE_VOLUME_RESERVES, SmallDisk
from harness.ottla import OttlaProcesses, Start
from harness.protocol.brokers import Brokers
from harness.protocol.partition import GroupOffset, Partition
from harness.protocol.producer import Producer
from harness.protocol.versions import V1, V2, Versions
from harness.waiting import until

pytestmark = pytest.mark.full

SETTINGS = {
    "log.segment.delete.delay.ms": "3600000", "offsets.topic.num.partitions": "1", "auto.create.topics.enable": "false",
    "transaction.state.log.num.partitions": "1",
}


def directories(cluster: OttlaProcesses, pattern: str) -> list[Path]:
    return [path for node in cluster.broker_ids for path in cluster.data_dir(node).glob(pattern)]


@pytest.mark.quick
def test_an_undeleted_topic_has_its_id_records_configs_and_group_offsets(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=1)
    cluster.cli.run("topic create orders -p 2 --config segment.ms=123456")
    written = tagged.write(cluster, "orders", "before")
    cluster.cli.run("topic delete-records -y orders --before-offset 3")
    cluster.cli.run("group reset-offsets billing --topic orders --to-offset 15 --execute")
    (before,) = cluster.cli.json("topic list --topic orders")
    cluster.cli.run("topic delete orders")
    assert GroupOffset(Partition(Brokers(cluster), topic="orders"), "billing").fetch() == -1
    cluster.cli.run("topic create orders")
    cluster.kill(1)
    cluster.restart(1)

    assert "has taken the name" in cluster.cli.run("topic undelete orders", code=1).err
    cluster.cli.run("topic delete orders")
    assert "--topic-id" in cluster.cli.run("topic undelete orders", code=1).err
    (undeleted,) = cluster.cli.json(f"topic undelete orders --topic-id {before['id']}")
    assert [(it["start_offset"], it["end_offset"]) for it in undeleted["partitions"]] == [(3, 20)] * 2
    assert cluster.cli.json("topic list --topic orders") == [before]
    assert "123456" in cluster.cli.run("topic describe orders").out
    assert tagged.read(cluster, "orders") == {place: value for place, value in written.items() if place[1] >= 3}
    assert len(cluster.cli.run("consume orders --group billing --until-end").out.splitlines()) == 10

    cluster.cli.run("topic purge -y orders")
    assert cluster.cli.json("topic list --deleted") == []
    until("the files are removed", 20, lambda: len(directories(cluster, "orders*")) == 2)


def test_after_an_undelete_only_complete_replicas_lead_and_the_others_catch_up(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=3, controllers=1)
    cluster.cli.run("topic create orders --replicas 1,2,3")
    written = tagged.write(cluster, "orders", "before")
    cluster.stop(1)
    Partition(Brokers(cluster), topic="orders").append("missed-by-1")
    cluster.cli.run("topic delete orders")
    until("two retained logs", 20, lambda: len(directories(cluster, "orders*-retained")) == 2)
    cluster.stop(3)
    shutil.rmtree(*cluster.data_dir(2).glob("orders*"))
    cluster.restart(1)
    assert "broker 3" in cluster.cli.run("topic undelete orders", code=1).err

    cluster.stop(1)
    cluster.restart(3)
    cluster.cli.run("topic undelete orders")
    cluster.restart(1)
    assert tagged.read(cluster, "orders") == written | {(0, 20): b"missed-by-1"}
    cluster.cli.run("cluster debug-check")
    assert [path.name for path in directories(cluster, "orders*")] == ["orders-0"] * 3


def test_a_topic_with_a_missing_file_is_not_undeleted(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=1)
    cluster.cli.run("topic create orders -p 2")
    tagged.write(cluster, "orders", "before")
    cluster.cli.run("topic delete orders")
    until("the retained log", 20, lambda: directories(cluster, "orders-1.*-retained/*.log"))[0].write_bytes(b"")
    assert "complete log of partition 1" in cluster.cli.run("topic undelete orders", code=1).err


@pytest.mark.parametrize("versions", [V1, V2], ids=["v1", "v2"])
def test_transactions_that_ended_while_a_topic_was_deleted_keep_their_outcome(
    start_cluster: Start, versions: Versions
) -> None:
    cluster = start_cluster(SETTINGS, brokers=1)
    brokers = Brokers(cluster)
    partition = Partition(brokers)
    committed, aborted, ongoing = (Producer(brokers, versions).start() for _ in range(3))
    for producer, value in ((committed, "committed"), (aborted, "aborted"), (ongoing, "ongoing")):
        producer.send(partition, value)
    cluster.cli.run(f"topic delete {partition.topic}")
    committed.commit()
    aborted.abort()
    cluster.cli.run(f"topic undelete {partition.topic}")

    ongoing.commit()
    aborted.send(partition, "next")
    cluster.stop(1)  # The next leader must not apply the old abort to the new transaction.
    cluster.restart(1)
    aborted.commit()
    assert partition.read() == ["committed", "ongoing", "next"]


def test_a_deleted_topic_is_purged_after_its_delete_delay_retention_or_compaction_lag(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=1)
    cluster.cli.run("topic create t.kept")
    cluster.cli.run("topic create t.delay --config file.delete.delay.ms=1000")
    cluster.cli.run("topic create t.retention --config retention.ms=1000")
    cluster.cli.run("topic create t.lag --config cleanup.policy=compact --config max.compaction.lag.ms=1000")
    cluster.cli.run("topic delete t.kept t.delay t.retention t.lag")
    until("the purges", 20, lambda: [path.name[:6] for path in directories(cluster, "t.*")] == ["t.kept"])
    assert "purged" in cluster.cli.run("topic undelete t.delay", code=3).err


@pytest.mark.isolated("mount")
def test_an_almost_full_disk_purges_soft_deleted_topics_early(start_cluster: Start, workspace: Path) -> None:
    disk = SmallDisk(workspace, "log", 256)
    settings = {**SETTINGS, **LARGE_VOLUME_RESERVES, "log.dirs": str(disk.path)}
    cluster = start_cluster(settings, brokers=1)
    cluster.cli.run("topic create orders")
    cluster.cli.run("topic delete orders")
    assert len(cluster.cli.json("topic list --deleted")) == 1
    disk.fill(leave_mib=70)
    until("the purge", 20, lambda: not list(disk.path.glob("orders*")))


def test_the_undelete_command_fails_if_a_partition_has_no_leader_afterwards(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=2, controllers=1)
    cluster.cli.run("topic create orders --replicas 1,2 --config min.insync.replicas=1")
    written = tagged.write(cluster, "orders", "before")
    cluster.stop(2)
    cluster.stop(1)
    shutil.rmtree(cluster.data_dir(1))
    cluster.restart(1)
    cluster.restart(2)
    cluster.cli.run("topic delete orders --yes")
    assert "not every partition has a leader" in cluster.cli.run("topic undelete orders", code=1).err
    cluster.cli.run("topic elect-leaders orders:0 --unclean --yes")
    assert tagged.read(cluster, "orders") == written
