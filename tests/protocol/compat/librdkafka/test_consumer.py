"""Tests the librdkafka consumer's fetching, seeking and metadata calls."""

import pytest
from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, IsolationLevel, KafkaException, Producer, TopicPartition

from harness import topics
from harness.assertions import equal
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World
from protocol.compat.librdkafka import assigned_consumer, consume, failure, group_consumer, produce, values

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.quick
def test_offsets_are_found_by_timestamp(world: World) -> None:
    topic = unique("times")
    topics.create(world.bootstrap, topic, 1)
    producer = Producer({"bootstrap.servers": world.bootstrap, "acks": "all", "linger.ms": 0})
    for n in range(10):
        producer.produce(topic, b"v", partition=0, timestamp=1_700_000_000_000 + n * 1000)
        producer.flush(10)
    consumer = group_consumer(world, unique("g"))

    def at(timestamp: int) -> int:
        return int(consumer.offsets_for_times([TopicPartition(topic, 0, timestamp)], timeout=10)[0].offset)

    equal(at(1_700_000_000_000), 0, "at the first timestamp")
    equal(at(1_700_000_004_500), 5, "between two timestamps")
    equal(at(1_700_000_099_000), -1, "after the last (the end)")
    consumer.close()


def test_assign_seek_and_position(world: World) -> None:
    topic, partition = unique("seek"), 0
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"%d" % n for n in range(20)])
    consumer = assigned_consumer(world, topic, OFFSET_BEGINNING)
    equal(values(consume(consumer, 3)), [b"0", b"1", b"2"], "from the beginning")
    equal(consumer.position([TopicPartition(topic, partition)])[0].offset, 3, "position")
    consumer.seek(TopicPartition(topic, partition, 17))
    equal(values(consume(consumer, 3)), [b"17", b"18", b"19"], "after a seek")
    consumer.seek(TopicPartition(topic, partition, OFFSET_BEGINNING))
    equal(values(consume(consumer, 1)), [b"0"], "after a seek to the beginning")
    consumer.seek(TopicPartition(topic, partition, OFFSET_END))
    until("the consumer is at the log end", 10, lambda: _at_end(world, consumer, topic))
    consumer.close()


def _at_end(world: World, consumer: object, topic: str) -> bool:
    produce(world, topic, [b"new"])
    message = consumer.poll(0.5)  # type: ignore[attr-defined]
    return message is not None and message.value() == b"new"


def test_an_out_of_range_offset_resets_or_raises(world: World) -> None:
    topic = unique("range")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"0", b"1"])
    resetting = assigned_consumer(world, topic, 99)
    equal(values(consume(resetting, 2)), [b"0", b"1"], "reset to the earliest")
    resetting.close()
    strict = assigned_consumer(world, topic, 99, **{"auto.offset.reset": "error"})
    equal(failure(lambda: consume(strict, 1)), "_AUTO_OFFSET_RESET", "without a reset")
    strict.close()


def test_pauses_and_resumes(world: World) -> None:
    topic = unique("pause")
    topics.create(world.bootstrap, topic, 2)
    producer = Producer({"bootstrap.servers": world.bootstrap})
    for n in range(20):
        producer.produce(topic, b"%d" % (n % 2), partition=n % 2)
    equal(producer.flush(30), 0, "undelivered messages")
    both = [TopicPartition(topic, n, 0) for n in range(2)]
    consumer = group_consumer(world, unique("g"))
    consumer.assign(both)
    consumer.pause(both[:1])
    equal(set(values(consume(consumer, 10))), {b"1"}, "while partition 0 is paused")
    consumer.resume(both[:1])
    equal(set(values(consume(consumer, 10))), {b"0"}, "after resuming partition 0")
    consumer.close()


def test_read_committed_reads_all_acknowledged_records(world: World) -> None:
    topic = unique("committed")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"%d" % n for n in range(50)], **{"enable.idempotence": True})
    for level in ("read_committed", "read_uncommitted"):
        consumer = assigned_consumer(world, topic, **{"isolation.level": level})
        equal(len(consume(consumer, 50)), 50, level)
        consumer.close()


def test_custom_fetch_sizes_and_wait_times(world: World) -> None:
    topic = unique("sizes")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x" * 1000] * 300, **{"batch.num.messages": 5})
    small = {"fetch.max.bytes": 20_000, "max.partition.fetch.bytes": 10_000, "message.max.bytes": 20_000}
    waiting = {"fetch.min.bytes": 100_000, "fetch.wait.max.ms": 200}
    for config in (small, waiting):
        consumer = assigned_consumer(world, topic, **config)
        equal(len(consume(consumer, 300)), 300, f"records with {config}")
        consumer.close()


def test_partition_eof_is_reported(world: World) -> None:
    topic = unique("eof")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x"] * 3)
    consumer = assigned_consumer(world, topic, **{"enable.partition.eof": True})
    try:
        consume(consumer, 4)
    except KafkaException as error:
        equal(error.args[0].name(), "_PARTITION_EOF", "event after the last record")
    equal(consumer.get_watermark_offsets(TopicPartition(topic, 0), cached=True), (0, 3), "watermarks of the fetch")
    consumer.close()


def test_an_unknown_topic_is_reported_and_not_created(world: World) -> None:
    topic = unique("absent")
    consumer = group_consumer(world, unique("g"), **{"topic.metadata.propagation.max.ms": 500})
    consumer.subscribe([topic])
    equal(failure(lambda: consume(consumer, 1, 20)), "UNKNOWN_TOPIC_OR_PART", "subscribing to an unknown topic")
    consumer.close()
    equal(topics.describe(topics.admin(world.bootstrap), topic), None, "the topic")


def test_a_pattern_subscription_finds_new_topics(world: World) -> None:
    prefix = unique("pattern")
    topics.create(world.bootstrap, f"{prefix}-a", 1)
    consumer = group_consumer(world, unique("g"), **{"topic.metadata.refresh.interval.ms": 500})
    consumer.subscribe([f"^{prefix}-.*"])
    produce(world, f"{prefix}-a", [b"a"])
    equal(values(consume(consumer, 1)), [b"a"], "from the first topic")
    consumer.commit(asynchronous=False)
    topics.create(world.bootstrap, f"{prefix}-b", 1)
    produce(world, f"{prefix}-b", [b"b"])
    equal(values(consume(consumer, 1)), [b"b"], "from the new topic")
    consumer.close()


def test_offsets_are_listed_for_every_offset_spec(world: World) -> None:
    from confluent_kafka.admin import OffsetSpec

    topic = unique("specs")
    topics.create(world.bootstrap, topic, 1)
    producer = Producer({"bootstrap.servers": world.bootstrap, "acks": "all"})
    for timestamp in (3000, 9000, 5000):
        producer.produce(topic, b"x", partition=0, timestamp=1_700_000_000_000 + timestamp)
        producer.flush(10)
    admin, partition = topics.admin(world.bootstrap), TopicPartition(topic, 0)
    specs = {
        OffsetSpec.earliest(): 0, OffsetSpec.latest(): 3, OffsetSpec.max_timestamp(): 1,
        OffsetSpec.for_timestamp(1_700_000_004_000): 1,
    }
    for spec, expected in specs.items():
        for level in (IsolationLevel.READ_UNCOMMITTED, IsolationLevel.READ_COMMITTED):
            response = admin.list_offsets({partition: spec}, isolation_level=level)[partition].result(10)
            equal(response.offset, expected, f"offset at {spec}")
