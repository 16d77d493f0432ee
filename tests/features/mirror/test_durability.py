"""A mirror copies no setting that is less durable than its cluster's default, and says so."""

from pathlib import Path

import pytest

from features.mirror.rig import KAFKA, OTTLA, SETTINGS_LIMIT_S, Start, described, of
from harness import waiting
from harness.bucket.mirror import Mirror
from harness.bucket.rig import Site
from harness.bucket.topic import Topic
from harness.cli import Cli

pytestmark = pytest.mark.full

_WEAK = {
    "file.delete.delay.ms": "0",
    "flush.messages": "10000",
    "min.insync.replicas": "1",
    "unclean.leader.election.enable": "true",
}


def _follow(topic: Topic, copy: Topic, changes: dict[str, str]) -> None:
    """Changes configs on the source, and waits until the mirror has seen that."""
    retention = str(int(topic.configs()["retention.ms"]) + 1)
    topic.configure(changes | {"retention.ms": retention})
    waiting.until("the config", SETTINGS_LIMIT_S, lambda: copy.configs()["retention.ms"] == retention, poll_s=0.25)


@of(KAFKA, OTTLA)
def test_less_durable_settings_are_not_copied_and_check_create_and_status_say_so(
    source: Site, here: Site, binary: Path
) -> None:
    topic = Topic(source, _WEAK | {"flush.ms": "5000"})
    selection = f"--source {source.bootstrap} --topics {topic.topic}"
    outputs = [Cli(binary).run(f"mirror check {selection}").out, here.cli.run(f"mirror create weak {selection}").err]
    outputs.append(here.cli.run("mirror status weak --wait 60s").out)

    copy, defaults = topic.at(here), Topic(here).configs()
    assert {key: copy.configs()[key] for key in _WEAK} == {key: defaults[key] for key in _WEAK}
    assert (copy.configs()["flush.ms"], len(described(copy)["Partitions"][0]["ReplicaNodes"])) == ("5000", 3)
    for setting in ("the replication factor 1", *(f"{key}={value}" for key, value in _WEAK.items())):
        assert [it for it in outputs if f"{setting} is not copied for the topic {topic.topic}" not in it] == []


@of(KAFKA, OTTLA)
def test_a_setting_that_the_source_weakens_later_returns_to_the_default(source: Site, here: Site) -> None:
    topic = Topic(source, {"file.delete.delay.ms": "120000", "flush.messages": "1"})
    mirror = Mirror(source, here, topic).wait()
    copy, defaults = topic.at(here), Topic(here).configs()
    assert copy.configs()["file.delete.delay.ms"] == "120000"
    _follow(topic, copy, _WEAK)
    assert {key: copy.configs()[key] for key in _WEAK} == {key: defaults[key] for key in _WEAK}
    mirror.reports("notices", "flush.messages=10000 is not copied")


def test_a_less_durable_setting_that_was_copied_earlier_stays_until_it_is_removed(source: Site, start: Start) -> None:
    here, topic = start(brokers=1), Topic(source, {"flush.messages": "10000"})
    here.cli.run("config set brokers log.flush.interval.messages=20000")
    mirror, copy = Mirror(source, here, topic).wait(), topic.at(here)
    here.cli.run("config unset brokers log.flush.interval.messages")
    _follow(topic, copy, {})
    assert copy.configs()["flush.messages"] == "10000"
    mirror.reports("notices", "flush.messages=10000 stays set")

    here.cli.run(f"config unset topic/{topic.topic} flush.messages")
    _follow(topic, copy, {})
    assert copy.configs()["flush.messages"] == "1"


def test_a_copy_gets_a_default_replication_factor_above_three(source: Site, start: Start) -> None:
    here, topic = start(extra={"default.replication.factor": "4"}, brokers=4, controllers=1), Topic(source)
    Mirror(source, here, topic).wait()
    assert len(described(topic.at(here))["Partitions"][0]["ReplicaNodes"]) == 4
