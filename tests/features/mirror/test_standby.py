"""A standby that also has tiering or a backup."""

import shutil
from pathlib import Path

import pytest

from features.bucket.rig import Rig, until
from features.bucket.topic import EARLIEST_LOCAL, TIERED, Topic
from features.mirror.rig import Mirror, Start

pytestmark = pytest.mark.full


def test_a_copy_that_is_wholly_in_the_bucket_notices_a_diverged_source(start: Start, rig: Rig, tmp_path: Path) -> None:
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
