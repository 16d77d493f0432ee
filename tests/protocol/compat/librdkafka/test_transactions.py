"""Tests transactions with librdkafka, which uses transaction protocol version 1 and defaults to read_committed."""

from contextlib import closing

import pytest
from confluent_kafka import OFFSET_INVALID, TopicPartition

from harness import topics
from harness.names import unique
from protocol.compat.cases import World
from protocol.compat.librdkafka import (
    assigned_consumer,
    begin,
    consume,
    failure,
    group_consumer,
    produce,
    transactional_producer,
    values,
)

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.fixture
def topic(world: World) -> str:
    topics.create(world.bootstrap, name := unique("txn"), 3, {"max.message.bytes": "1000"})
    return name


def _first_value(world: World, topic: str) -> bytes | None:
    with closing(assigned_consumer(world, topic)) as consumer:
        return consume(consumer, 1)[0].value()


@pytest.mark.quick
def test_only_committed_records_are_read(world: World, topic: str) -> None:
    producer = transactional_producer(world, unique("txn"))
    for value in (b"a", b"aborted", b"b"):
        begin(producer, topic, value, partitions=3)
        (producer.abort_transaction if value == b"aborted" else producer.commit_transaction)(30)
    with closing(group_consumer(world, unique("group"))) as consumer:
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(3)])
        assert sorted(values(consume(consumer, 6))) == [b"a"] * 3 + [b"b"] * 3


def test_offsets_commit_with_the_transaction(world: World, topic: str) -> None:
    produce(world, topic, [b"input"] * 2)
    producer, offsets = transactional_producer(world, unique("txn")), [TopicPartition(topic, 0, 2)]
    with closing(group_consumer(world, unique("group"))) as consumer:
        consumer.subscribe([topic])
        consume(consumer, 2)
        for end, expected in ((producer.abort_transaction, OFFSET_INVALID), (producer.commit_transaction, 2)):
            begin(producer, topic, b"output")
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), 30)
            end(30)
            assert consumer.committed(offsets, 30)[0].offset == expected


def test_a_new_instance_fences_the_old_one(world: World, topic: str) -> None:
    old = transactional_producer(world, topic)
    begin(old, topic, b"aborted")
    successor = transactional_producer(world, topic)
    assert failure(lambda: old.commit_transaction(30)) == "_FENCED"
    begin(successor, topic, b"a")
    successor.commit_transaction(30)
    assert _first_value(world, topic) == b"a"


def test_a_timeout_fails_the_commit(world: World, topic: str) -> None:
    producer = transactional_producer(world, unique("txn"), **{"transaction.timeout.ms": 3000})
    begin(producer, topic, b"aborted")
    produce(world, topic, [b"a"])
    assert _first_value(world, topic) == b"a"
    assert failure(lambda: producer.commit_transaction(30)) == "_FENCED"


def test_a_producer_continues_after_a_rejected_record(world: World, topic: str) -> None:
    producer = transactional_producer(world, unique("txn"))
    begin(producer, topic, b"aborted")
    producer.abort_transaction(30)
    # The second error makes the client bump its epoch (tests/findings/librdkafka-abort-leaves-sequence-gap.sh).
    for value, error in ((b"x" * 2000, "MSG_SIZE_TOO_LARGE"), (b"valid", "OUT_OF_ORDER_SEQUENCE_NUMBER")):
        begin(producer, topic, value)
        assert failure(lambda: producer.commit_transaction(30)) == error
        producer.abort_transaction(30)
    begin(producer, topic, b"a")
    producer.commit_transaction(30)
    assert _first_value(world, topic) == b"a"
