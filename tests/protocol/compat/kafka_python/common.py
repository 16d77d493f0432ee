"""Helpers for the kafka-python tests. They run in a helper process, so they must not import `protocol.compat.cases`."""

import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import kafka
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import KafkaAdminClient, NewTopic

from harness.waiting import until

#: The major version of kafka-python loaded in this process.
VERSION = int(kafka.__version__.partition(".")[0])
#: Poll timeout. Version 3.0 loses its assignment if a poll times out between JoinGroup and SyncGroup.
POLL_MS = 50 if VERSION == 2 else 30_000


def fresh(prefix: str = "kp") -> str:
    """Returns a unique name with the given prefix."""
    return f"{prefix}{VERSION}-{uuid.uuid4().hex[:8]}"


@contextmanager
def admin_client(servers: str) -> Iterator[Any]:
    """Yields an admin client and closes it afterwards."""
    client = KafkaAdminClient(bootstrap_servers=servers.split(","))
    try:
        yield client
    finally:
        client.close()


def new_topic(servers: str, partitions: int, config: Mapping[str, str] | None = None) -> str:
    """Creates a topic, waits for its leaders and returns its name."""
    topic = fresh()
    with admin_client(servers) as admin:
        admin.create_topics([NewTopic(topic, partitions, 3, topic_configs=dict(config or {}))])

        def led() -> bool:
            (found,) = admin.describe_topics([topic])
            leaders = [p.get("leader", p.get("leader_id", -1)) for p in found["partitions"]]
            return found["error_code"] == 0 and len(leaders) == partitions and min(leaders) > 0

        until(f"leaders of {topic}", 20, led)
    return topic


@contextmanager
def producer(servers: str, **config: Any) -> Iterator[Any]:
    """A producer with acks=all."""
    client = KafkaProducer(bootstrap_servers=servers.split(","), **{"acks": "all", **config})
    try:
        yield client
    finally:
        client.close(timeout=10)


def send(servers: str, topic: str, values: Sequence[bytes | None], **config: Any) -> list[Any]:
    """Produces the values to partition 0 and returns their record metadata."""
    with producer(servers, **config) as client:
        sent = [client.send(topic, value=value, key=b"k", partition=0) for value in values]
        client.flush(30)
        return [future.get(30) for future in sent]


@contextmanager
def consumer(servers: str, *topics: str, **config: Any) -> Iterator[Any]:
    """A consumer with auto.offset.reset=earliest and auto-commit disabled."""
    settings = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "heartbeat_interval_ms": 500, **config}
    client = KafkaConsumer(*topics, bootstrap_servers=servers.split(","), **settings)
    try:
        yield client
    finally:
        client.close()


@contextmanager
def assigned(servers: str, topic: str, partitions: int = 1, **config: Any) -> Iterator[Any]:
    """A consumer of all of a topic's partitions, without a group."""
    with consumer(servers, **config) as client:
        client.assign([TopicPartition(topic, n) for n in range(partitions)])
        yield client


def read(client: Any, count: int, limit_s: float = 30) -> list[Any]:
    """Polls until at least `count` records have arrived, and returns all of them."""
    got: list[Any] = []

    def enough() -> bool:
        for records in client.poll(timeout_ms=POLL_MS).values():
            got.extend(records)
        return len(got) >= count

    until(f"{count} records", limit_s, enough)
    return got
