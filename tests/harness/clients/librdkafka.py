"""Produces, reads and commits with librdkafka."""

import uuid
from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import Any, NamedTuple

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from harness import topics
from harness.cluster import Cluster
from harness.waiting import until

#: Timeout for each wait, which allows for large inputs on a busy machine.
LIMIT_S = 240
COMPACT = {"cleanup.policy": "compact"}


class Record(NamedTuple):
    """A record to produce. The timestamp is in milliseconds; 0 means the current time."""

    key: bytes | None
    value: bytes | None
    timestamp: int = 0


def client_config(bootstrap: str) -> dict[str, object]:
    """Settings for a librdkafka client that does not log about killed brokers."""
    return {"bootstrap.servers": bootstrap, "log_level": 2, **topics.CLIENT}


def send(producer: Producer, topic: str, records: Iterable[Mapping[str, Any]], limit_s: float = 30) -> list[Message]:
    """Produces records, each given as the keyword arguments of `Producer.produce`.

    Returns their delivery reports, or raises the first delivery error.
    """
    reports: list[Message] = []
    for count, record in enumerate(records, 1):
        producer.produce(topic, on_delivery=lambda _, report: reports.append(report), **record)
        if count % 50_000 == 0:  # The client's queue is bounded.
            producer.flush(limit_s)
    assert producer.flush(limit_s) == 0, f"unacknowledged records in {topic} after {limit_s} s"
    for report in reports:
        if report.error():
            raise KafkaException(report.error())
    return reports


def idempotent(bootstrap: str, settings: Mapping[str, object] | None = None) -> Producer:
    """Creates an idempotent producer with `client_config` and further settings."""
    return Producer({**client_config(bootstrap), "enable.idempotence": True, **(settings or {})})


def produce(bootstrap: str, topic: str, records: Iterable[Record]) -> None:
    """Writes each record once, with the Java client's partitioner, and waits for all acknowledgements."""
    producer = idempotent(bootstrap, {"partitioner": "murmur2_random", "queue.buffering.max.messages": 0})
    send(producer, topic, (record._asdict() for record in records), LIMIT_S)


def commit(admin: AdminClient, group: str, topic: str, *offsets: int) -> None:
    """Commits the offsets of partitions 0, 1 and so on, for a group without members."""
    commit_offsets(admin, group, [TopicPartition(topic, *entry) for entry in enumerate(offsets)])


def commit_offsets(admin: AdminClient, group: str, offsets: list[TopicPartition]) -> None:
    """Like `commit`, for any partitions."""
    request = ConsumerGroupTopicPartitions(group, offsets)

    def accepted() -> bool:
        result = admin.alter_consumer_group_offsets([request])[group].result(60)
        errors = {partition.error.name() for partition in result.topic_partitions if partition.error}
        assert all("COORDINATOR" in error for error in errors), errors
        return not errors

    # The admin client does not retry while the coordinator is loading.
    until(f"a commit of {group}", 60, accepted, poll_s=0.1)


def read(bootstrap: str, topic: str) -> list[Message]:
    """Reads all records of a topic, ordered by partition and offset."""
    config = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True}
    with closing(Consumer(client_config(bootstrap) | config | {"fetch.wait.max.ms": 50})) as consumer:
        unfinished = set(_partitions(consumer, topic))
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unfinished])
        messages = []

        def at_end() -> bool:
            for message in consumer.consume(10_000, 0.05):
                if not message.error():
                    messages.append(message)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
                else:
                    raise KafkaException(message.error())
            return not unfinished

        until(f"the end of {topic}", LIMIT_S, at_end, poll_s=0)
    return sorted(messages, key=Message.partition)


def table(messages: Iterable[Message]) -> dict[bytes, bytes]:
    """Returns the last value of each key, omitting deleted keys."""
    latest = {message.key(): message.value() for message in messages}
    return {key: value for key, value in latest.items() if value is not None}


def offsets(bootstrap: str, group: str, topic: str) -> list[tuple[int, int]]:
    """The group's committed offset (0 if none) and the end offset of each partition."""
    with closing(Consumer(client_config(bootstrap) | {"group.id": group})) as consumer:

        def attempt() -> list[tuple[int, int]] | None:
            try:
                committed = consumer.committed([TopicPartition(topic, p) for p in _partitions(consumer, topic)], 5)
                return [(max(p.offset, 0), consumer.get_watermark_offsets(p, 5)[1]) for p in committed]
            except KafkaException as error:  # A leader or the coordinator is moving.
                print(f"offsets of {group}: {error}")
                return None

        return until(f"the offsets of {group} in {topic}", LIMIT_S, attempt, poll_s=0.2)


def caught_up(bootstrap: str, group: str, *names: str) -> bool:
    """Whether the group has committed the end offsets of these topics, which are checked in order."""
    return all(committed == end for topic in names for committed, end in offsets(bootstrap, group, topic))


def written(bootstrap: str, topic: str) -> int:
    """Returns the number of records ever written to a topic: the sum of its end offsets."""
    return sum(end for _, end in offsets(bootstrap, "reader", topic))


def _partitions(consumer: Consumer, topic: str) -> list[int]:
    def known() -> list[int]:
        return sorted(consumer.list_topics(topic, LIMIT_S).topics[topic].partitions)

    return until(f"the topic {topic}", LIMIT_S, known, poll_s=0.5)


def topic_config(bootstrap: str, topic: str) -> dict[str, str]:
    """The effective configs of a topic."""
    admin, resource = topics.admin(bootstrap), ConfigResource("topic", topic)
    return {name: entry.value for name, entry in admin.describe_configs([resource])[resource].result(LIMIT_S).items()}


def compact(cluster: Cluster, topic: str) -> int:
    """Compacts an idle topic to one record per key, checks that no value changed, and returns the record count."""
    before = table(read(cluster.bootstrap, topic))
    topics.configure(cluster.bootstrap, topic, {"max.compaction.lag.ms": "1000"})

    def compacted() -> list[Message] | None:
        messages = read(cluster.bootstrap, topic)
        assert table(messages) == before
        return messages if len({message.key() for message in messages}) == len(messages) else None

    left, total = len(until(f"compaction of {topic}", LIMIT_S, compacted, 0.5)), written(cluster.bootstrap, topic)
    print(f"{topic}: compacted from {total} to {left} records")
    assert left < total
    return left


def leader(cluster: Cluster, topic: str) -> int:
    """The leader of a topic's first partition, once all replicas are in sync."""
    return topics.wait_in_sync(cluster, topic)[0].leader


def round_trip(bootstrap: str, brokers: int = 1) -> None:
    """Writes a record that all brokers must replicate, and reads it in a consumer group."""
    topic, admin = uuid.uuid4().hex, topics.admin(bootstrap)
    until(f"{brokers} brokers", 30, lambda: len(admin.list_topics(timeout=20).brokers) == brokers)
    admin.create_topics([NewTopic(topic, 1, brokers, config={"min.insync.replicas": str(brokers)})])[topic].result(30)
    client = client_config(bootstrap)
    send(Producer(client), topic, [dict(value=b"record")])
    consumer = Consumer({**client, "group.id": topic, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50})
    try:
        consumer.subscribe([topic])
        message = consumer.poll(30)
        assert message is not None and message.value() == b"record"
    finally:
        consumer.close()
