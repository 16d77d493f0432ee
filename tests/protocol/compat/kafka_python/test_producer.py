"""Tests the kafka-python producer."""

import pytest
from kafka.errors import KafkaError, MessageSizeTooLargeError

from harness.assertions import equal
from protocol.compat.kafka_python.common import assigned, fresh, new_topic, producer, read, send

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

#: The partition that the Java client picks for each key in a topic with seven partitions.
_JAVA_PARTITIONS = {b"a": 5, b"b": 6, b"kafka": 3, b"21": 3}


@pytest.mark.quick
def test_every_codec_round_trips(servers: str) -> None:
    topic, codecs = new_topic(servers, 1), (None, "gzip", "snappy", "lz4", "zstd")
    for codec in codecs:
        send(servers, topic, [f"{codec}-{n}".encode() * 20 for n in range(50)], compression_type=codec, linger_ms=5)
    with assigned(servers, topic, check_crcs=True) as client:
        got = read(client, 50 * len(codecs))
    equal([r.value for r in got], [f"{c}-{n}".encode() * 20 for c in codecs for n in range(50)], "values")
    equal([r.offset for r in got], list(range(len(got))), "offsets")


def test_nulls_headers_and_timestamps_round_trip(servers: str) -> None:
    topic, headers = new_topic(servers, 1), [("a", b"1"), ("a", b"2")]
    with producer(servers) as client:
        client.send(topic, None, key=b"k", headers=headers, partition=0, timestamp_ms=1_700_000_000_123)
        client.send(topic, b"", key=None, partition=0)
        client.flush(30)
    with assigned(servers, topic) as client:
        first, second = read(client, 2)
    equal((first.key, first.value, list(first.headers)), (b"k", None, headers), "the first record")
    equal((first.timestamp, first.timestamp_type), (1_700_000_000_123, 0), "its timestamp")
    equal((second.key, second.value), (None, b""), "the second record")


@pytest.mark.versions(3)
def test_records_produced_with_acks_0_are_stored(servers: str) -> None:
    """Version 2.3 is excluded: it never flushes acks=0 requests from its send buffer, with any broker."""
    topic = new_topic(servers, 1)
    with producer(servers, acks=0) as sender, assigned(servers, topic) as client:
        for _ in range(20):
            sender.send(topic, b"x", partition=0)
        equal(len(read(client, 20)), 20, "records sent with acks=0")


def test_records_produced_with_acks_1_or_idempotence_are_stored(servers: str) -> None:
    topic = new_topic(servers, 1)
    send(servers, topic, [b"x"] * 20, acks=1)
    offsets = [m.offset for m in send(servers, topic, [b"x"] * 20, enable_idempotence=True)]
    equal(offsets, list(range(offsets[0], offsets[0] + 20)), "offsets of the idempotent producer")
    with assigned(servers, topic) as client:
        equal(len(read(client, 40)), 40, "records")


def test_keys_choose_the_partition_as_in_java(servers: str) -> None:
    topic = new_topic(servers, 7)
    with producer(servers) as client:
        equal(sorted(client.partitions_for(topic)), list(range(7)), "partitions")
        found = {key: client.send(topic, b"x", key=key).get(30).partition for key in _JAVA_PARTITIONS}
    equal(found, _JAVA_PARTITIONS, "partitions")


def test_an_oversized_record_is_rejected(servers: str) -> None:
    topic = new_topic(servers, 1, {"max.message.bytes": "1000"})
    try:
        send(servers, topic, [b"x" * 5000])
    except MessageSizeTooLargeError:
        pass
    else:
        raise AssertionError("5000 bytes were accepted with max.message.bytes=1000")
    send(servers, topic, [b"x" * 100])


def test_big_records_round_trip(servers: str) -> None:
    # Keep the records modest in size, because this client computes checksums in Python.
    topic, sizes = new_topic(servers, 1, {"max.message.bytes": "5000000"}), [1_200_000, 1, 100_000]
    send(servers, topic, [b"x" * size for size in sizes], max_request_size=5_000_000)
    with assigned(servers, topic, max_partition_fetch_bytes=1000) as client:
        equal([len(r.value) for r in read(client, len(sizes))], sizes, "sizes")


def test_producing_creates_a_topic(servers: str) -> None:
    topic = fresh("automatic")
    equal(send(servers, topic, [b"x"])[0].offset, 0, "the first offset")


def test_an_invalid_topic_name_is_rejected(servers: str) -> None:
    try:
        send(servers, "no/slashes", [b"x"], max_block_ms=3000)
    except (KafkaError, ValueError, AssertionError):
        return
    raise AssertionError("a topic name with a slash was accepted")
