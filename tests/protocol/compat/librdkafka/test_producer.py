"""Tests the librdkafka producer."""

import pytest
from confluent_kafka import KafkaException, Producer, TopicPartition

from harness import topics
from harness.assertions import equal
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World
from protocol.compat.librdkafka import CODECS, assigned_consumer, consume, failure, group_consumer, produce, values

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.quick
def test_every_codec_round_trips(world: World) -> None:
    topic = unique("codecs")
    topics.create(world.bootstrap, topic, 1)
    for codec in CODECS:
        produce(world, topic, [f"{codec}-{n}".encode() * 20 for n in range(100)], **{"compression.type": codec})
    consumer = assigned_consumer(world, topic, **{"check.crcs": True})
    got = consume(consumer, 100 * len(CODECS))
    consumer.close()
    equal(values(got), [f"{c}-{n}".encode() * 20 for c in CODECS for n in range(100)], "values")
    equal([m.offset() for m in got], list(range(len(got))), "offsets")
    equal(got[0].headers(), [("h", b"1")], "headers")
    equal(got[0].key(), b"key", "key")


def test_records_produced_with_acks_0_acks_1_or_idempotence_are_stored(world: World) -> None:
    topic = unique("acks")
    topics.create(world.bootstrap, topic, 1)
    for config in ({"acks": "0"}, {"acks": "1"}, {"enable.idempotence": True}):
        produce(world, topic, [b"x"] * 50, **config)
    consumer = group_consumer(world, unique("g"))
    partition = TopicPartition(topic, 0)
    # Records sent with acks=0 may still be in flight after the flush.
    until("150 records", 10, lambda: consumer.get_watermark_offsets(partition, timeout=10) == (0, 150))
    consumer.close()


def test_null_keys_null_values_headers_and_timestamps(world: World) -> None:
    topic = unique("shapes")
    topics.create(world.bootstrap, topic, 1)
    producer = Producer({"bootstrap.servers": world.bootstrap, "acks": "all"})
    headers = [("a", b"1"), ("a", b"2"), ("none", None), ("empty", b"")]
    producer.produce(topic, None, key=b"k", partition=0, headers=headers, timestamp=1_700_000_000_123)
    producer.produce(topic, b"", key=None, partition=0, timestamp=1)
    producer.produce(topic, "größe".encode(), key=b"", partition=0)
    equal(producer.flush(30), 0, "undelivered messages")
    consumer = assigned_consumer(world, topic)
    first, second, third = consume(consumer, 3)
    consumer.close()
    equal((first.key(), first.value(), first.headers()), (b"k", None, headers), "the first record")
    equal(first.timestamp(), (1, 1_700_000_000_123), "a create time")
    equal((second.key(), second.value(), second.timestamp()[1]), (None, b"", 1), "the second record")
    equal((third.key(), third.value()), (b"", "größe".encode()), "the third record")


def test_log_append_time_is_set_by_the_broker(world: World) -> None:
    topic = unique("appendtime")
    topics.create(world.bootstrap, topic, 1, {"message.timestamp.type": "LogAppendTime"})
    producer = Producer({"bootstrap.servers": world.bootstrap, "acks": "all"})
    producer.produce(topic, b"x", partition=0, timestamp=1)
    equal(producer.flush(30), 0, "undelivered messages")
    consumer = assigned_consumer(world, topic)
    kind, timestamp = consume(consumer, 1)[0].timestamp()
    consumer.close()
    equal((kind, timestamp > 1_700_000_000_000), (2, True), "a current log append time")


def test_the_murmur2_partitioner_matches_java(world: World) -> None:
    topic = unique("partitioner")
    topics.create(world.bootstrap, topic, 7)
    chosen: dict[str, list[int]] = {}
    for partitioner in ("murmur2", "consistent", "fnv1a"):
        found = chosen[partitioner] = []
        producer = Producer({"bootstrap.servers": world.bootstrap, "partitioner": partitioner})
        for key in (b"a", b"b", b"kafka", b"21"):
            producer.produce(topic, b"x", key=key, on_delivery=lambda _, m, found=found: found.append(m))
            producer.flush(30)
        chosen[partitioner] = [message.partition() for message in found]
    # The murmur2 partitioner must pick the same partitions as the Java client.
    equal(chosen["murmur2"], JAVA_PARTITIONS, "partitions by murmur2")
    equal(all(0 <= n < 7 for found in chosen.values() for n in found), True, "partitions in range")


def test_an_oversized_record_is_rejected(world: World) -> None:
    topic = unique("large")
    topics.create(world.bootstrap, topic, 1, {"max.message.bytes": "1000"})
    equal(failure(lambda: produce(world, topic, [b"x" * 5000])), "MSG_SIZE_TOO_LARGE", "an oversized record")
    produce(world, topic, [b"x" * 100])


def test_big_records_round_trip(world: World) -> None:
    topic, sizes = unique("big"), (900_000, 4_000_000, 1, 4_000_000)
    topics.create(world.bootstrap, topic, 1, {"max.message.bytes": "5000000"})
    produce(world, topic, [b"x" * size for size in sizes], **{"message.max.bytes": 5_000_000})
    # A record larger than max.partition.fetch.bytes must still be returned (KIP-74).
    consumer = assigned_consumer(world, topic, **{"max.partition.fetch.bytes": 1000})
    equal([len(value or b"") for value in values(consume(consumer, len(sizes)))], list(sizes), "sizes")
    consumer.close()


def test_producing_creates_a_topic(world: World) -> None:
    topic = unique("automatic")
    produce(world, topic, [b"x"])
    found = topics.describe(topics.admin(world.bootstrap), topic)
    equal(len(found[0].replicas) if found else 0, 3, "replicas of the topic created")


def test_an_invalid_topic_name_is_rejected(world: World) -> None:
    try:
        produce(world, "no/slashes", [b"x"], **{"message.timeout.ms": 5000})
    except KafkaException as error:
        equal(error.args[0].name() in ("TOPIC_EXCEPTION", "_UNKNOWN_TOPIC", "_MSG_TIMED_OUT"), True, f"{error}")
    else:
        raise AssertionError("a topic name with a slash was accepted")


def test_one_flush_delivers_records_to_many_partitions(world: World) -> None:
    topic, count = unique("many"), 2000
    topics.create(world.bootstrap, topic, 24)
    producer = Producer({"bootstrap.servers": world.bootstrap, "enable.idempotence": True, "linger.ms": 20})
    offsets: dict[int, list[int]] = {}

    def delivered(error: object, message: object) -> None:
        equal(error, None, "delivery")
        offsets.setdefault(message.partition(), []).append(message.offset())  # type: ignore[attr-defined]

    for n in range(count):
        producer.produce(topic, b"%d" % n, partition=n % 24, on_delivery=delivered)
    equal(producer.flush(30), 0, "undelivered messages")
    equal(sorted(offsets), list(range(24)), "partitions")
    for partition, found in offsets.items():
        equal(found, list(range(len(found))), f"offsets in partition {partition}")
    equal(sum(map(len, offsets.values())), count, "records")


#: The Java client's partitions for the keys b"a", b"b", b"kafka" and b"21" in a topic with seven partitions.
JAVA_PARTITIONS = [5, 6, 3, 3]
