"""Periodic restore points, their cost and expiry, and the `ottla backup` commands."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest

from harness import tagged, topics
from harness.bucket.rig import BACKUP, Rig, Site, on, until
from harness.bucket.topic import LATEST_TIERED, PLAIN, TIERED, Topic
from harness.protocol.partition import EARLIEST, GroupOffset
from harness.protocol.producer import Producer
from harness.protocol.versions import V2
from harness.store_proxy import Fault, StoreProxy
from harness.stores import DIRECTORY, MINIO

pytestmark = pytest.mark.full


def test_the_bucket_requests_of_a_backup_do_not_grow_with_the_partition_count(rig: Rig, proxy: StoreProxy) -> None:
    # The deletion of unused objects has its own pace, and is left out.
    site = rig.start(BACKUP | {"log.retention.check.interval.ms": "3600000"})

    def requests_per_round(partitions: int) -> float:
        """Returns the mean while every partition of a new topic is written to five times."""
        topics.create(site.bootstrap, name := f"with-{partitions}", partitions)
        tagged.write(site.cluster, name, "warm-up", count=1)
        rig.next_point()
        requests, points = proxy.requests.total(), len(rig.points())
        for _ in range(5):
            tagged.write(site.cluster, name, "measured", count=1)
            rig.next_point()
        return (proxy.requests.total() - requests) / (len(rig.points()) - points)

    few, many = requests_per_round(3), requests_per_round(300)
    print(f"requests per round: {few:.1f} with 3 partitions, {many:.1f} with 303")
    assert many <= 2 * few + 3


def test_no_erasure_is_promised_in_a_versioned_bucket_until_its_lifecycle_is_stated(
    rig: Rig, proxy: StoreProxy
) -> None:
    proxy.inject(Fault.VERSIONED, "^PUT")
    site, key, day_ms = rig.start(BACKUP, brokers=1), "ottla.remote.storage.versions.retention.ms", 86_400_000
    for name, days in (("short", 5), ("long", 30)):
        topics.create(site.bootstrap, name, 1, {"retention.ms": str(days * day_ms)}, replicas=1)

    def conflicts() -> list[str]:
        rig.next_point()
        return rig.backup("list -o json").json["erasure_conflicts"]

    assert conflicts() == ["long", "short"]
    assert key in site.cli.run("cluster health", code=1).all
    site.cluster.restart_with(1, {key: str(7 * day_ms)})
    assert conflicts() == ["short"]
    site.cli.run("cluster health --wait 1m")


@on(DIRECTORY, MINIO)
def test_backup_list_and_verify_need_no_cluster_and_name_damaged_objects(rig: Rig) -> None:
    site = rig.start(BACKUP)
    topic, short_lived = Topic(site, TIERED), Topic(site, {"retention.ms": "3600000"})
    empty = rig.next_point()
    for count in (1500, 1000):
        topic.fill(count)
        topic.settle()
    rig.next_point()
    corrupt, missing, *_ = topic.objects(rig.store, ".segment")
    until("the age in the metrics", lambda: 0 < site.cluster.metric_sum("ottla_backup_age_seconds") < float("inf"))
    site.destroy()

    listed = rig.backup("list -o json").json
    assert [it["time_ms"] for it in listed["points"] if it["complete"]] == [point.time_ms for point in rig.points()]
    for point in listed["points"]:
        assert abs(datetime.fromisoformat(point["time"]).timestamp() * 1000 - point["time_ms"]) < 1000
    assert listed["erasure_conflicts"] == [short_lived.topic]
    json.loads(rig.backup("verify -o json").out)

    rig.store.corrupt(corrupt)
    rig.store.delete(missing)
    failed = rig.backup("verify", code=1)
    assert [name for name in (corrupt, missing) if name not in failed.all] == []
    rig.backup(f"verify --time {empty.time_ms}")


@pytest.mark.parametrize("config", [PLAIN, TIERED], ids=["plain", "tiered"])
def test_one_topic_is_restored_into_the_running_cluster(rig: Rig, config: dict[str, str]) -> None:
    site = rig.start(BACKUP)
    topic, producer = Topic(site, config | {"max.message.bytes": "654321"}), Producer(site, V2).start()
    written = topic.fill(2500)
    topic.delete_records(100)
    (group := GroupOffset(topic)).commit(700)
    producer.send_offset(group, 800)
    topic.fill(10, "open", producer)
    point = rig.next_point()
    producer.commit()
    topic.delete_records(topic.offset())
    rig.next_point()

    listed = {it["time_ms"]: it["records"] for it in rig.backup(f"list --topic {topic.topic} -o json").json["points"]}
    assert (listed[point.time_ms], listed[max(listed)]) == (2410, 0)
    assert rig.backup(f"list --topic {topic.topic}").rows[-1]["RECORDS"] == "0"
    rig.backup("list --topic unknown", code=3)
    empty = site.cli.run(f"backup restore-topic {topic.topic} --as empty --wait")
    assert "empty-0: no records" in empty.out and "was empty at that point" in empty.err

    (restored,) = site.cli.json(f"backup restore-topic {topic.topic} --as copy --time {point.time_ms} --wait")
    # The restore has added a marker that aborts the open transaction.
    assert [(it["start_offset"], it["records"]) for it in restored["partitions"]] == [(100, 2411)]
    assert restored["groups"] == [{"group": group.group, "partition": 0, "offset": 700}]
    copy = topic.at(site, "copy")
    copy.wait_stable()
    assert (copy.offset(EARLIEST), copy.configs()["max.message.bytes"]) == (100, "654321")
    assert GroupOffset(copy, group.group).stable() == 700
    written += copy.fill(10, "new")
    assert copy.keys() == written[100:]
    assert topic.keys() == []
    assert site.cli.attempt(f"backup restore-topic {topic.topic} --as copy").code != 0
    assert site.cli.attempt("backup restore-topic unknown --as other").code != 0


def test_repeated_delete_records_requests_do_not_invalidate_a_restore_point(rig: Rig) -> None:
    site = rig.start(BACKUP)
    churned = [Topic(site, PLAIN) for _ in range(4)]
    first, is_done = rig.next_point(), threading.Event()

    def churn(topic: Topic) -> None:
        while not is_done.is_set():
            topic.append("k=v")
            topic.delete_records(topic.offset())

    with ThreadPoolExecutor() as pool:
        running = [pool.submit(churn, topic) for topic in churned]
        try:
            rig.next_point(20)
        finally:
            is_done.set()
    assert [it.result() for it in running] == [None] * 4
    assert [name for name in rig.store.names("points/") if name > first.name and "incomplete" in name] == []
    site.destroy()
    rig.backup("verify")


def test_a_long_open_transaction_is_not_uploaded_again_with_every_segment(rig: Rig) -> None:
    site = rig.start(BACKUP)
    topic, older, newer = Topic(site, PLAIN), Producer(site, V2).start(), Producer(site, V2).start()
    written = topic.fill(10_000, "older", older)
    topic.fill(30_000, "newer", newer)
    rig.next_point()
    before = site.cluster.metric_sum("ottla_remote_written_bytes_total")
    older.commit()
    until("the segments", lambda: topic.offset(LATEST_TIERED) >= 8_000)
    rig.next_point()
    assert site.cluster.metric_sum("ottla_remote_written_bytes_total") - before < 20 << 20
    site.destroy()
    topic = topic.at(rig.start(rig.restoring()))
    topic.wait_stable()
    assert topic.keys() == written


def test_restore_points_are_kept_for_the_longest_retention_of_any_broker(rig: Rig) -> None:
    site = rig.start(BACKUP)
    point = rig.next_point()
    site.cluster.restart_with(1, {"ottla.backup.retention.ms": "1000"})
    rig.next_point(16)
    assert point in rig.points()


def test_backups_continue_after_a_topic_restore_fails_on_a_corrupt_object(rig: Rig) -> None:
    site = rig.start(BACKUP)
    topic = Topic(site, TIERED)
    topic.fill(1500)
    topic.settle()
    rig.next_point()
    rig.store.corrupt(name := topic.objects(rig.store, ".segment")[0])
    site.cli.run(f"backup restore-topic {topic.topic} --as copy")
    until("the object's name in a log", lambda: name in site.cluster.logs())
    rig.next_point()


@on(DIRECTORY, MINIO)
def test_expired_restore_points_and_the_objects_that_only_they_need_are_deleted(rig: Rig) -> None:
    site = rig.start(BACKUP | {"ottla.backup.retention.ms": "3000"})
    kept, idle, deleted = Topic(site, TIERED), Topic(site, PLAIN), Topic(site, TIERED)
    written = {kept: kept.fill(2500), idle: idle.fill(10)}
    rig.next_point()
    # The backup stores these records in objects of their own, which no later restore point needs.
    deleted.fill(2500, "erased")
    deleted.settle()
    point = rig.next_point()
    assert rig.store.holds(b"erased0=")
    site.cli.run(f"topic delete {deleted.topic}")
    site.cli.run(f"topic purge {deleted.topic} --yes")
    until("the deletion of the point", lambda: point not in rig.points())
    until("the deletion of its records", lambda: not rig.store.holds(b"erased"))
    site.destroy()

    rig.backup("verify")
    site = rig.start(rig.restoring())
    assert {topic: topic.at(site).keys() for topic in written} == written


def test_with_backups_disabled_restore_points_stay_until_an_operator_removes_them(rig: Rig) -> None:
    site = rig.start(BACKUP | {"ottla.backup.retention.ms": "3000"}, brokers=1)
    topic = Topic(site, TIERED | {"min.insync.replicas": "1"}, replicas=[1])
    written = topic.fill(1500)
    topic.settle()
    rig.next_point()
    site.cluster.stop(1)
    points = rig.points()
    site.cluster.reconfigure(1, {"ottla.backup.interval.ms": "0"})
    site.cluster.start()
    until("the report", lambda: "delete points/" in site.health())
    assert rig.points() == points
    for name in rig.store.names("points/"):
        rig.store.delete(name)
    until("the deletion of the tails", lambda: not rig.store.names("tails/"))
    assert topic.keys() == written


def test_the_health_check_fails_if_the_lowest_broker_has_no_backup_interval(rig: Rig) -> None:
    cluster = rig.define(BACKUP)
    cluster.reconfigure(1, {"ottla.backup.interval.ms": "0"})
    cluster.start()
    until("the report", lambda: "broker 1: ottla.backup.interval.ms is not set" in Site(cluster).health())


def test_a_takeover_erases_the_topics_that_are_newer_than_its_restore_point(rig: Rig) -> None:
    site = rig.start(BACKUP)
    kept = Topic(site, TIERED)
    written = kept.fill(1500)
    kept.settle()
    point, later = rig.next_point(), Topic(site, TIERED)
    later.fill(1500, "abandoned")
    later.settle()
    site.destroy()
    site = rig.start(rig.restoring(point=point) | {"ottla.backup.retention.ms": "2000"})
    until("the erasure", lambda: not rig.store.holds(b"abandoned"))
    assert kept.at(site).keys() == written


def test_an_offline_partition_blocks_only_the_restore_of_its_own_topic(rig: Rig) -> None:
    site = rig.start(BACKUP)
    topic, offline = Topic(site, {"retention.ms": "3600000"}), Topic(site, {"min.insync.replicas": "1"}, replicas=[3])
    offline.fill(1)
    rig.next_point()
    site.cluster.kill(3)
    written, count = topic.fill(100), len(rig.store.names("points/"))
    until("incomplete points", lambda: len(rig.store.names("points/")) > count + 5)
    until("the report", lambda: f"such as {offline.topic}-0" in site.health())
    last = str(rig.points()[-1].time_ms)
    assert last in rig.backup("verify", code=1).err
    assert last in rig.refusal(rig.restoring("read-only"))
    assert last in site.cli.run(f"backup restore-topic {offline.topic} --as old", code=1).err

    site.cli.run(f"backup restore-topic {topic.topic} --as copy --wait")
    site.cluster.restart(3)
    assert len(topics.wait_in_sync(site.cluster, "copy")[0].replicas) == 3
    assert (topic.at(site, "copy").keys(), topic.at(site, "copy").configs()["retention.ms"]) == (written, "-1")
