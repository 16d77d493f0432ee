"""Compaction with absent replicas, damage, limits and the offsets topic."""

import contextlib
import time

import pytest
from confluent_kafka import Consumer, TopicPartition

from harness import topics
from harness.compacted import EAGER, LIMIT_S, SETTINGS, Topic
from harness.ottla import OttlaProcesses, Start
from harness.waiting import until


def metric(cluster: OttlaProcesses, node: int, name: str) -> float:
    return cluster.metric(node, name) or 0


def test_a_key_deleted_while_a_replica_was_away_stays_deleted_when_it_leads(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS)
    topic = Topic(cluster, EAGER)
    topic.put([(b"customer-7", b"address"), (b"kept", b"1")])
    cluster.kill(2)
    topic.put([(b"customer-7", None)] + [(b"counter", b"%d" % n) for n in range(100)])
    topic.wait_erased(b"customer-7", 1, 3)
    cluster.restart(2)
    topics.wait_in_sync(cluster, topic.name)
    cluster.stop(1)
    until("broker 2 leads", LIMIT_S, lambda: (seen := topics.describe(topic.admin, topic.name)) and seen[0].leader == 2)
    until("no deleted key", LIMIT_S, lambda: topic.read() == [(1, b"kept", b"1"), (102, b"counter", b"99")])
    assert metric(cluster, 2, "ottla_cleaner_refills_total") >= 1
    topic.wait_erased(b"customer-7", 2)


@pytest.mark.full
@pytest.mark.parametrize("replicas", [(1, 3, 2), (1, 3)], ids=["returns-as-follower", "returns-as-leader"])
def test_a_deleted_key_stays_deleted_after_a_broker_has_lost_its_marks_and_its_segment_list(
    start_cluster: Start, replicas: tuple[int, ...]
) -> None:
    cluster = start_cluster(SETTINGS, controllers=1)
    topic = Topic(cluster, EAGER | {"min.insync.replicas": "1"}, replicas)
    others = replicas[2:]

    def partition() -> topics.Partition:
        return until("the metadata", LIMIT_S, lambda: topics.describe(topic.admin, topic.name))[0]

    topic.put([(b"customer-7", b"address"), (b"kept", b"1")], batch=1)
    cluster.kill(3)
    topic.put([(b"customer-7", None), (b"counter", b"1")], batch=1)
    topic.wait_erased(b"customer-7", 1, *others)
    cluster.stop(1)
    for name in ("cleaner-marks", "ottla-segments"):
        (topic.directory(1) / name).unlink()
    if others:
        # Broker 1 will adopt the marks of a leader that has compacted beyond its log end.
        topic.put([(b"counter", b"replaced"), (b"counter", b"2")], batch=1)
        topic.wait_erased(b"replaced", *others)
    cluster.reconfigure(1, {"log.cleaner.threads": "0"})
    cluster.restart(1)
    until("broker 1 is in sync", LIMIT_S, lambda: 1 in partition().isr)
    for node in others:
        cluster.stop(node)
    until("broker 1 leads", LIMIT_S, lambda: partition().leader == 1)
    cluster.restart(3)
    until("broker 3 is in sync", LIMIT_S, lambda: 3 in partition().isr)
    cluster.stop(1)
    until("broker 3 leads", LIMIT_S, lambda: partition().leader == 3)
    assert {key for _, key, _ in topic.read()} == {b"kept", b"counter"}


def test_a_damaged_segment_stops_the_cleaning_of_its_partition_only(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=1)
    damaged, healthy = (Topic(cluster, {**EAGER, "cleanup.policy": "delete"}, [1]) for _ in range(2))
    for topic in (damaged, healthy):
        topic.put([(b"key", b"first"), (b"key", b"second")])
    segment = next(damaged.directory(1).glob("*.log"))
    with segment.open("r+b") as file:
        file.write(segment.read_bytes().replace(b"second", b"sec0nd"))
    damaged.configure("cleanup.policy", "compact")
    name = "kafka_log_logcleanermanager_uncleanable_partitions_count"
    until("an uncleanable partition", LIMIT_S, lambda: metric(cluster, 1, name) == 1)
    healthy.configure("cleanup.policy", "compact")
    healthy.wait_erased(b"first", 1)
    assert b"first" in segment.read_bytes()


def test_retention_applies_only_with_delete_in_the_policy(start_cluster: Start) -> None:
    settings = {"log.retention.check.interval.ms": "1000", "log.cleanup.policy": ""}
    cluster = start_cluster(SETTINGS | settings, brokers=1)
    short = {"retention.ms": "1", "file.delete.delay.ms": "0"}
    policies = ({}, {"cleanup.policy": "compact"}, {"cleanup.policy": "compact,delete"})
    empty, compact, both = (Topic(cluster, short | policy, [1]) for policy in policies)
    for topic in (empty, compact, both):
        topic.put([(b"key", b"value")])
    both.wait_erased(b"value", 1)
    assert empty.read() == compact.read() == [(0, b"key", b"value")]


@pytest.mark.full
def test_the_cleaner_respects_its_memory_and_io_limits(start_cluster: Start) -> None:
    limits = {"dedupe.buffer.size": "10000", "io.max.bytes.per.second": "1e6", "io.buffer.size": "20000"}
    cluster = start_cluster(SETTINGS | {f"log.cleaner.{key}": value for key, value in limits.items()}, brokers=1)
    topic = Topic(cluster, {**EAGER, "cleanup.policy": "delete"}, [1])
    topic.put((b"%d" % key, value * 50) for value in (b"old", b"new") for key in range(1000))
    began = time.monotonic()
    topic.configure("cleanup.policy", "compact")
    topic.wait_erased(b"oldold", 1)
    moved = sum(metric(cluster, 1, f"ottla_cleaner_{what}_bytes_total") for what in ("read", "written"))
    assert moved / (time.monotonic() - began) < 1.1e6
    assert metric(cluster, 1, "ottla_cleaner_passes_total") >= 7
    assert [offset for offset, _, _ in topic.read()] == list(range(1000, 2000))


@pytest.mark.full
def test_the_consumer_offsets_topic_stays_bounded_over_a_million_commits(start_cluster: Start) -> None:
    cluster = start_cluster({**SETTINGS, "offsets.topic.segment.bytes": "1048576", "offsets.topic.num.partitions": "1"})
    topics.create(cluster.bootstrap, "orders", partitions=100)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "billing", "log_level": 2})
    sizes = []
    for offset in range(1, 10_001):
        offsets = [TopicPartition("orders", partition, offset) for partition in range(100)]
        consumer.commit(offsets=offsets, asynchronous=False)
        with contextlib.suppress(FileNotFoundError):  # The cleaner replaced a segment during the scan.
            files = (cluster.data_dir(offset % 3 + 1) / "__consumer_offsets-0").iterdir()
            sizes.append(sum(file.stat().st_size for file in files))
    print(f"largest replica: {max(sizes):,} bytes, at the end {sizes[-1]:,}")
    assert max(sizes) < 12 << 20  # The commits total 55 MB before compaction.
    cluster.kill(1, 2, 3)
    for node in cluster.node_ids:
        (cluster.data_dir(node) / "__consumer_offsets-0/groups.checkpoint").unlink(missing_ok=True)
    cluster.start()
    assert {found.offset for found in consumer.committed(offsets, LIMIT_S)} == {10_000}
    consumer.close()
