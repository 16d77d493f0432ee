"""Helpers for confluent-kafka, the Python binding of librdkafka."""

from collections.abc import Sequence
from typing import Any

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition

from harness.assertions import equal
from harness.clients.librdkafka import send
from harness.waiting import until
from protocol.compat.cases import World

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


def produce(world: World, topic: str, values: Sequence[bytes | None], **config: Any) -> list[Message]:
    """Produces the values to partition 0 and returns the acknowledged messages."""
    producer = Producer({"bootstrap.servers": world.bootstrap, "acks": "all", "linger.ms": 5, **config})
    return send(producer, topic, (dict(value=it, key=b"key", partition=0, headers=[("h", b"1")]) for it in values))


def consume(consumer: Consumer, count: int, limit_s: float = 30) -> list[Message]:
    """Returns exactly the next `count` messages."""
    got: list[Message] = []

    def more() -> bool:
        for message in consumer.consume(count - len(got), timeout=0.2):
            if message.error() is not None:
                raise KafkaException(message.error())
            got.append(message)
        return len(got) >= count

    until(f"{count} messages", limit_s, more)
    return got


def group_consumer(world: World, group: str, **config: Any) -> Consumer:
    """Creates a group consumer with auto.offset.reset=earliest and auto-commit disabled."""
    return Consumer({
        "bootstrap.servers": world.bootstrap, "group.id": group, "auto.offset.reset": "earliest",
        "enable.auto.commit": False, "heartbeat.interval.ms": 500, **config,
    })


def assigned_consumer(world: World, topic: str, offset: int = 0, **config: Any) -> Consumer:
    """Creates a consumer manually assigned to partition 0 at `offset`."""
    consumer = group_consumer(world, "nobody", **config)
    consumer.assign([TopicPartition(topic, 0, offset)])
    return consumer


def values(messages: Sequence[Message]) -> list[bytes | None]:
    """Returns the values of the messages."""
    return [message.value() for message in messages]


def failure(call: Any) -> str:
    """Calls a function or awaits an admin future, and returns the name of its error or NO_ERROR."""
    try:
        call() if callable(call) else call.result(30)
    except KafkaException as error:
        return str(error.args[0].name())
    return "NO_ERROR"


def transactional_producer(world: World, transactional_id: str, **config: Any) -> Producer:
    """Creates a producer and initializes its transactions."""
    producer = Producer({"bootstrap.servers": world.bootstrap, "transactional.id": transactional_id, **config})
    producer.init_transactions(60)
    return producer


def begin(producer: Producer, topic: str, value: bytes, partitions: int = 1) -> None:
    """Begins a transaction and writes the value to each partition."""
    producer.list_topics(topic, 30)  # Otherwise the first record waits for the periodic metadata refresh.
    producer.begin_transaction()
    for partition in range(partitions):
        producer.produce(topic, value, partition=partition)
    equal(producer.flush(30), 0, "undelivered messages")
