"""Tests the kafka-python consumer without a group."""

import pytest
from kafka import TopicPartition
from kafka.errors import OffsetOutOfRangeError

from harness.assertions import equal
from protocol.compat.kafka_python.common import assigned, consumer, new_topic, producer, read, send

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

_TIME = 1_700_000_000_000


@pytest.mark.quick
def test_seeks_and_looks_up_offsets(servers: str) -> None:
    topic = new_topic(servers, 1)
    with producer(servers) as client:
        for n in range(10):
            client.send(topic, b"%d" % n, partition=0, timestamp_ms=_TIME + n * 1000).get(30)
    partition = TopicPartition(topic, 0)
    with assigned(servers, topic) as client:
        equal(client.beginning_offsets([partition])[partition], 0, "beginning")
        equal(client.end_offsets([partition])[partition], 10, "end")
        found = client.offsets_for_times({partition: _TIME + 3500})[partition]
        equal((found.offset, found.timestamp), (4, _TIME + 4000), "by time")
        equal(client.offsets_for_times({partition: _TIME + 99_000})[partition], None, "by a time after the last")
        client.seek(partition, 7)
        equal([r.value for r in read(client, 3)], [b"7", b"8", b"9"], "after the seek")
        equal(client.position(partition), 10, "position")
        client.seek_to_beginning(partition)
        equal(client.position(partition), 0, "position at the beginning")
        equal(read(client, 10)[0].value, b"0", "from the beginning")
        client.seek_to_end(partition)
        equal(client.position(partition), 10, "position at the end")
        equal(client.highwater(partition), 10, "the high watermark of the fetch")


def test_an_out_of_range_offset_resets_or_raises(servers: str) -> None:
    topic = new_topic(servers, 1)
    send(servers, topic, [b"0", b"1"])
    partition = TopicPartition(topic, 0)
    with assigned(servers, topic) as client:
        client.seek(partition, 99)
        equal([r.value for r in read(client, 2)], [b"0", b"1"], "reset to the earliest")
    with assigned(servers, topic, auto_offset_reset="none") as client:
        client.seek(partition, 99)
        try:
            read(client, 1, 10)
        except OffsetOutOfRangeError:
            return
        raise AssertionError("no error for an offset past the end")


def test_pauses_and_resumes(servers: str) -> None:
    topic = new_topic(servers, 2)
    with producer(servers) as client:
        for n in range(20):
            client.send(topic, b"%d" % (n % 2), partition=n % 2)
        client.flush(30)
    with assigned(servers, topic, 2) as client:
        first = TopicPartition(topic, 0)
        client.pause(first)
        equal({r.value for r in read(client, 10)}, {b"1"}, "while partition 0 is paused")
        equal(client.paused(), {first}, "paused partitions")
        client.resume(first)
        equal({r.value for r in read(client, 10)}, {b"0"}, "after resuming partition 0")


def test_read_committed_reads_all_acknowledged_records(servers: str) -> None:
    topic = new_topic(servers, 1)
    send(servers, topic, [b"x"] * 50, enable_idempotence=True)
    for level in ("read_committed", "read_uncommitted"):
        with assigned(servers, topic, isolation_level=level) as client:
            equal(len(read(client, 50)), 50, level)


def test_fetch_sessions_work_with_many_partitions(servers: str) -> None:
    count = 30
    topic = new_topic(servers, count)
    for sessions in (True, False):
        with assigned(servers, topic, count, enable_incremental_fetch_sessions=sessions) as client:
            # Produce to one partition at a time, so that incremental fetches omit most partitions.
            for n in range(6):
                with producer(servers) as sender:
                    sender.send(topic, b"%d" % n, partition=(n * 7) % count).get(30)
                (record,) = read(client, 1)
                equal((record.value, record.partition), (b"%d" % n, (n * 7) % count), "the record")
        topic = new_topic(servers, count)


def test_custom_fetch_sizes_and_wait_times(servers: str) -> None:
    topic = new_topic(servers, 1)
    send(servers, topic, [b"x" * 1000] * 200, batch_size=5000)
    small = {"fetch_max_bytes": 20_000, "max_partition_fetch_bytes": 10_000}
    waiting = {"fetch_min_bytes": 100_000, "fetch_max_wait_ms": 200}
    for config in (small, waiting, {"max_poll_records": 7}):
        with assigned(servers, topic, **config) as client:
            equal(len(read(client, 200)), 200, f"records with {config}")


def test_topics_and_partitions_are_listed(servers: str) -> None:
    topic = new_topic(servers, 3)
    with consumer(servers) as client:
        equal(topic in client.topics(), True, "the list of topics")
        equal(client.partitions_for_topic(topic), {0, 1, 2}, "the partitions")
