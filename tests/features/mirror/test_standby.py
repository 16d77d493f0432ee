"""A standby cluster, which mirrors another, that also has tiered storage or a backup."""

import shutil
from pathlib import Path

import pytest

from features.mirror.rig import Start
from harness.bucket.mirror import Mirror
from harness.bucket.rig import BACKUP, Rig, Site, until
from harness.bucket.topic import EARLIEST_LOCAL, TIERED, Topic
from harness.protocol.partition import COMPACT, GroupOffset
from harness.protocol.producer import Producer
from harness.protocol.versions import V2

pytestmark = pytest.mark.full


def test_a_mirror_whose_records_are_all_tiered_detects_that_its_source_diverged(
    start: Start, rig: Rig, tmp_path: Path
) -> None:
    source, here = start(brokers=1), rig.start(brokers=1)
    topic, disk = Topic(source), source.cluster.data_dir(1)
    source.cluster.stop(1)
    shutil.copytree(disk, tmp_path / "old")
    source.cluster.restart(1)
    topic.append("lost")
    mirror = Mirror(source, here, topic).wait()
    topic.at(here).configure(TIERED | {"local.retention.ms": "1"})
    until("an empty local log", lambda: topic.at(here).offset(EARLIEST_LOCAL) == 1)
    mirror.pause()
    source.destroy()
    shutil.move(tmp_path / "old", disk)
    source.cluster.restart(1)
    topic.append("else")
    topic.append("more")
    mirror.run("resume")
    mirror.reports("problems", "diverged")


def test_backups_continue_while_a_mirrored_compacted_topic_lags(source: Site, rig: Rig) -> None:
    topic, here = Topic(source, COMPACT), rig.start(BACKUP, brokers=1)
    topic.append("a=replaced")
    topic.fill(1000)
    topic.append("a=last")
    topic.compact_until("a gap", lambda: "a=replaced" not in topic.read())
    mirror = Mirror(source, here, topic, options="--throttle 1000")
    until("the first records", lambda: 0 < (mirror.status()["lag_records"] or 0) < 1000)
    rig.next_point()
    assert mirror.status()["lag_records"] > 0


def test_a_restored_mirror_cluster_is_truncated_to_its_consistent_cut_when_promoted(source: Site, rig: Rig) -> None:
    topic, here, producer = Topic(source), rig.start(BACKUP, brokers=1), Producer(source, V2).start()
    keys, group = topic.fill(100), GroupOffset(topic)
    group.commit(42)
    mirror = Mirror(source, here, topic, options="--throttle 30000").wait()
    topic.fill(3000, "later", producer)
    producer.commit()
    until("records beyond the cut", lambda: topic.at(here).offset(committed=False) >= 300)
    rig.next_point()
    here.destroy()
    mirror.here = rig.start(rig.restoring(), brokers=1)
    mirror.promote("--force")
    (copy := topic.at(mirror.here)).wait_stable()
    assert (copy.keys(), GroupOffset(copy, group.group).stable()) == (keys, 42)
