"""A mirrored topic equals its source, follows it and is read-only. If it cannot follow, it stops and reports why."""

import os
import shutil
from pathlib import Path

import pytest

from features.mirror.rig import COPY_AGAIN, KAFKA, OTTLA, SETTINGS_LIMIT_S, Start, described, of
from harness import requests, topics, waiting
from harness.bucket.mirror import Mirror, contents
from harness.bucket.rig import Rig, Site, until
from harness.bucket.topic import PLAIN, TIERED, Topic, await_retention
from harness.cli import Cli
from harness.clients import librdkafka
from harness.codec import errors
from harness.codes import Code
from harness.protocol.partition import COMPACT, EARLIEST, GroupOffset, batch
from harness.protocol.producer import Producer
from harness.protocol.versions import V1, V2

pytestmark = pytest.mark.full

#: Ends compaction, so that both sides keep the batches that they have.
_FROZEN = {"cleanup.policy": "delete"}


@pytest.mark.quick
def test_a_mirrored_topic_is_readable_and_becomes_writable_when_promoted(source: Site, here: Site) -> None:
    topic = Topic(source)
    keys = topic.fill(10)
    mirror = Mirror(source, here, topic)
    copy = mirror.check(topic)
    mirror.promote()
    keys += copy.fill(10, "new")
    assert copy.keys() == keys


@of(KAFKA, OTTLA)
def test_a_mirror_keeps_the_sources_batches_log_start_offsets_and_topic_ids(source: Site, here: Site) -> None:
    mixed, compacted, trimmed, empty = copied = [Topic(source, it) for it in ({}, COMPACT, {}, {})]
    for versions in (V1, V2):
        producer = Producer(source, versions).start()
        for topic in (mixed, compacted):
            producer.send(topic, "a=aborted")
            producer.abort()
            producer.send(topic, "a=committed", "b=committed")
            producer.commit()
    producer.send(mixed, "a=open")
    compacted.append("a=last")
    compacted.compact_until("gaps", lambda: compacted.read(committed=False) == ["b=committed", "a=last"])
    compacted.configure(_FROZEN)
    for topic, start in ((trimmed, 150), (empty, 300)):
        topic.fill(300)
        topic.delete_records(start)

    mirror = Mirror(source, here, *copied)
    for topic in copied:
        copy = mirror.check(topic)
        assert (described(copy)["TopicId"], copy.read()) == (described(topic)["TopicId"], topic.read())
    producer.abort()
    mirror.promote()
    assert contents(mixed.at(here)) == contents(mixed)
    assert (empty.at(here).fill(1), trimmed.at(here).offset(EARLIEST)) == (["k300"], 150)


@of(KAFKA, OTTLA)
def test_a_mirror_follows_new_topics_partitions_and_configs_but_keeps_local_overrides(source: Site, here: Site) -> None:
    topic, other = Topic(source, PLAIN), Topic(source)
    mirror = Mirror(source, here, topic)
    copy, own = mirror.check(topic), {"max.message.bytes": "1000", "retention.bytes": "1"}
    copy.configure(own)
    source.cli.run(f"topic create {topic.topic}-new -p 1 -c cleanup.policy=compact")
    source.cli.run(f"topic alter {topic.topic} -p 2 --yes")
    topic.configure({"retention.ms": "987654321", "max.message.bytes": "654321"})
    topic.fill(2500)
    (new := topic.at(source, f"{topic.topic}-new")).fill(1)

    assert mirror.check(new).configs()["cleanup.policy"] == "compact"
    waiting.until("the config", SETTINGS_LIMIT_S, lambda: copy.configs()["retention.ms"] == "987654321", poll_s=0.25)
    mirror.reports("notices", f"max.message.bytes of the topic {topic.topic} differs", SETTINGS_LIMIT_S)
    assert (own | PLAIN).items() <= copy.configs().items()
    assert {it["name"]: it["partitions"] for it in mirror.status()["topics"]} == {topic.topic: 2, new.topic: 1}
    assert other.topic not in topics.describe_all(here.admin)
    # Neither the target cluster's message size limit nor its retention applies to a mirrored topic.
    await_retention(here)
    mirror.check(topic)


def test_a_mirrored_topic_is_read_only_and_is_deleted_with_its_mirror(source: Site, here: Site) -> None:
    topic = Topic(source)
    keys = topic.fill(10)
    mirror = Mirror(source, here, topic)
    copy = mirror.check(topic)
    for api, version, fields in (
        ("Produce", 11, copy.produce_request(batch(["a"]))),
        ("DeleteRecords", 1, dict(Topics=copy.entry(Offset=5), TimeoutMs=20_000)),
        ("CreatePartitions", 3, dict(Topics=[dict(Name=copy.topic, Count=2, Assignments=None)], TimeoutMs=20_000)),
    ):
        assert errors(here.call(copy.leader, api, version, **fields)) == {Code.POLICY_VIOLATION}, api
    mirror.check(topic)
    mirror.run("delete", "--yes")
    until("the deletion", lambda: topic.topic not in topics.describe_all(here.admin))
    assert not any(mirror.name in it for it in topics.describe_all(here.admin))
    assert Mirror(source, here, topic).check(topic).keys() == keys


@of(KAFKA, OTTLA)
def test_a_mirror_follows_the_sources_log_start_offset_when_idle_and_across_a_failover(
    source: Site, start: Start
) -> None:
    topic, here = Topic(source), start()
    topic.fill(300)
    mirror = Mirror(source, here, topic)
    mirror.wait()
    for offset in (150, 300):
        topic.delete_records(offset)
        copy = mirror.check(topic)
        topics.wait_in_sync(here.cluster, topic.topic)
        here.cluster.kill(victim := copy.leader())
        mirror.check(topic)
        here.cluster.restart(victim)
    topic.fill(10)
    mirror.check(topic)


@of(KAFKA, OTTLA)
def test_a_paused_mirror_shows_its_lag_and_reports_records_that_expired_at_the_source(source: Site, here: Site) -> None:
    topic = Topic(source)
    topic.fill(10)
    mirror = Mirror(source, here, topic).wait()
    mirror.pause()
    topic.fill(200)
    gauge = "ottla_mirror_lag_records"
    until("the lag", lambda: mirror.status()["lag_records"] == here.cluster.metric_sum(gauge) == 200)
    until("the age of the cut", lambda: 0 < here.cluster.metric_sum("ottla_mirror_lag_seconds") < float("inf"))
    assert (topic.at(here).offset(), here.cluster.metric_sum("ottla_mirror_problems")) == (10, 0)
    topic.delete_records(150)
    mirror.run("resume")
    mirror.reports("problems", f"{topic.topic} before they were copied")
    here.crash()
    mirror.run("promote", "--no-wait")
    mirror.reports("waiting_for", "the problems to be solved")
    mirror.run("accept-gaps")
    mirror.reports("state", "promoted")
    mirror.check(topic)


def test_a_mirror_throttle_applies_until_it_is_removed(source: Site, here: Site) -> None:
    topic = Topic(source)
    topic.fill(3000)
    mirror = Mirror(source, here, topic, options="--throttle 30000")
    until("the first records", lambda: 0 < (mirror.status()["lag_records"] or 0) < 3000)
    assert (mirror.status()["throttle_bytes"], mirror.status()["lag_ms"]) == (30_000, None)
    mirror.run("status", "--wait=2s", code=1)
    mirror.run("alter", "--throttle 0")
    mirror.check(topic)


def test_a_mirror_copies_records_from_the_tiered_storage_of_its_source(rig: Rig, here: Site) -> None:
    topic = Topic(rig.start(brokers=1), TIERED)
    topic.fill(2500)
    topic.settle()
    mirror = Mirror(topic.brokers, here, topic)
    mirror.check(topic)
    mirror.reports("notices", "this cluster has no bucket")


@of(KAFKA, OTTLA)
def test_mirror_check_lists_what_would_be_copied_and_mirror_create_overwrites_nothing(
    source: Site, here: Site, binary: Path
) -> None:
    topic = Topic(source)
    topic.fill(200)
    topic.delete_records(50)
    selection = f"--source {source.bootstrap} --topics {topic.topic}"
    report = Cli(binary).json(f"mirror check {selection}")
    (row,) = report["topics"]
    assert (row["name"], row["partitions"], row["records"], report["problems"]) == (topic.topic, 1, 150, [])
    assert row["bytes"] > 150_000 and report["cluster_id"]

    here.cli.run(f"topic create {topic.topic} -p 1")
    assert f"this cluster has a topic {topic.topic}" in here.cli.run(f"mirror create taken {selection}", code=1).err
    assert "this cluster itself" in here.cli.run(f"mirror create own --source {here.bootstrap}", code=1).err
    assert "reserved" in here.cli.run("topic create __mirror_taken_consumer_offsets -p 1", code=1).err
    assert "on the source" in here.cli.run("mirror create unreachable --source 127.0.0.1:1", code=1).err
    assert here.cli.json("mirror status") == []


def test_mirror_check_reports_a_dead_letter_topic_that_would_not_be_copied(
    source: Site, here: Site, binary: Path
) -> None:
    source.cli.run("config set group/failing errors.deadletterqueue.topic.name=dlq.later")
    done = Cli(binary).attempt(f"mirror check --source {source.bootstrap} --topics {Topic(source).topic}")
    source.cli.run("config unset group/failing errors.deadletterqueue.topic.name")
    assert "need topic dlq.later, which is not copied" in done.all


def _stops_and_refills(mirror: Mirror, topic: Topic, problem: str, kept: list[str]) -> None:
    """Checks that the mirror reports `problem` and leaves the copy at `kept`, until that is deleted."""
    mirror.reports("problems", problem)
    until("the metric", lambda: mirror.here.cluster.metric_sum("ottla_mirror_problems") > 0)
    assert mirror.name in mirror.here.health()
    assert topic.at(mirror.here).read() == kept
    mirror.here.cli.run(f"topic delete {topic.topic} --yes")
    mirror.check(topic)


@of(KAFKA)
def test_a_source_that_lost_its_latest_records_stops_the_mirror(source: Site, here: Site) -> None:
    topic = Topic(source)
    topic.append("kept")
    (segment,) = source.cluster.data_dir(1).glob(f"{topic.topic}-0/*.log")
    size = segment.stat().st_size
    topic.append("lost")
    mirror = Mirror(source, here, topic).wait()
    source.kill()
    os.truncate(segment, size)
    source.cluster.restart(1)
    topic.append("other", "more")
    _stops_and_refills(mirror, topic, COPY_AGAIN, ["kept", "lost"])


def test_a_source_on_an_old_copy_of_its_disk_stops_the_mirror(start: Start, here: Site, tmp_path: Path) -> None:
    source = start(brokers=1)
    topic, disk = Topic(source), source.cluster.data_dir(1)
    topic.append("kept")
    source.cluster.stop(1)
    shutil.copytree(disk, tmp_path / "old")
    source.cluster.restart(1)
    topic.append("lost")
    mirror = Mirror(source, here, topic).wait()
    mirror.pause()
    source.cluster.stop(1)
    shutil.rmtree(disk)
    shutil.move(tmp_path / "old", disk)
    source.cluster.restart(1)
    # These get the leader epoch of the lost record.
    topic.append("else")
    topic.append("more")
    mirror.run("resume")
    _stops_and_refills(mirror, topic, "diverged", ["kept", "lost"])


@pytest.mark.kafka_home
def test_a_mirror_reports_a_problem_if_its_source_lost_its_consumer_groups(start: Start, here: Site) -> None:
    source = start(KAFKA, brokers=1)
    GroupOffset(topic := Topic(source)).commit(0)
    mirror = Mirror(source, here, topic).wait()
    source.cli.run("topic delete __consumer_offsets --yes")
    mirror.reports("problems", "the source has lost __consumer_offsets")


def test_an_undeleted_mirror_topic_has_all_records_and_no_open_transaction(source: Site, start: Start) -> None:
    topic, here = Topic(source), start(extra={"log.segment.delete.delay.ms": "600000"}, brokers=1)
    (producer := Producer(source, V2).start()).send(topic, "open")
    topic.append("plain")
    Mirror(source, here, topic).wait().run("delete", "--yes")
    producer.abort()
    here.cli.run(f"topic undelete {topic.topic}")
    (copy := topic.at(here)).wait_stable()
    copy.append("new")
    assert copy.read() == ["plain", "new"]


def test_the_topic_selection_of_a_mirror_can_be_changed(source: Site, here: Site) -> None:
    first, second = Topic(source), Topic(source)
    keys = first.fill(1)
    second.fill(10)
    (group := GroupOffset(second)).commit(9)
    mirror = Mirror(source, here, first).wait()
    mirror.run("alter", f"--topics {second.topic}")
    assert GroupOffset(mirror.check(second), group.group).stable() == 9
    first.fill(1)
    mirror.promote()
    assert first.at(here).keys() == keys


def test_an_unclean_election_at_the_source_stops_the_mirror(start: Start, here: Site) -> None:
    source = start(brokers=2, controllers=1)
    topic = Topic(source, {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"})
    topic.append("kept")
    source.cluster.stop(2)
    topic.append("lost")
    mirror = Mirror(source, here, topic).wait()
    source.cluster.kill(1)
    source.cluster.restart(2)
    topic.append("other", "more")
    source.cluster.restart(1)
    _stops_and_refills(mirror, topic, "diverged", ["kept", "lost"])


@of(KAFKA, OTTLA)
def test_a_topic_recreated_at_the_source_stops_the_mirror(source: Site, here: Site) -> None:
    topic, other = Topic(source, {"retention.ms": "-1"}), Topic(source)
    topic.append("old")
    (group := GroupOffset(topic)).commit(1)
    mirror = Mirror(source, here, topic, other).wait()
    source.cli.run(f"topic delete {topic.topic} --yes")
    mirror.reports("notices", "its copy stays")
    mirror.wait().wait()
    source.cli.run(f"topic create {topic.topic} -p 1 -c retention.ms=60000")
    topic.append("new", "newer")
    other.configure({"retention.ms": "987654321"})
    waiting.until(
        "the config", SETTINGS_LIMIT_S, lambda: other.at(here).configs()["retention.ms"] == "987654321", poll_s=0.25
    )
    assert (topic.at(here).configs()["retention.ms"], GroupOffset(topic.at(here), group.group).stable()) == ("-1", 1)
    _stops_and_refills(mirror, topic, "recreated", ["old"])


@of(KAFKA, OTTLA)
def test_a_pause_longer_than_delete_retention_ms_stops_the_mirror(source: Site, here: Site) -> None:
    topic = Topic(source, COMPACT)
    topic.append("a=1")
    mirror = Mirror(source, here, topic).wait()
    mirror.pause()
    librdkafka.produce(source.bootstrap, topic.topic, [librdkafka.Record(b"a", None)])
    topic.compact_until("the end of the tombstone", lambda: all(
        record.key != b"a" for found in topic.stored_batches() for record in found
    ))
    topic.configure(_FROZEN)
    mirror.run("resume")
    _stops_and_refills(mirror, topic, "has missed a deletion", ["a=1"])


@of(KAFKA)
def test_an_idle_mirrored_topic_is_copied_again_each_time_its_copy_is_deleted(source: Site, here: Site) -> None:
    topic = Topic(source)
    topic.append("first")
    topic.append("second")
    # Kafka serves only the last entry for a partition, so a deleted copy that still fetched would starve the new copy.
    twice = requests.fetch(topic.topic, offset=0)
    (wanted,) = twice["Topics"]
    wanted["Partitions"].append(wanted["Partitions"][0] | {"FetchOffset": 2})
    (row,) = source.call(topic.leader, "Fetch", 12, **twice)["Responses"][0]["Partitions"]
    assert (row["ErrorCode"], len(row["Records"])) == (0, 0)
    mirror = Mirror(source, here, topic).wait()
    for _ in range(5):
        here.cli.run(f"topic delete {topic.topic} --yes")
        assert topic.at(mirror.wait().here).read() == ["first", "second"]
