"""The sources that a mirror copies, and consumers of either side."""

from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Literal

import pytest
from confluent_kafka import AcknowledgeType, Consumer, ShareConsumer

from harness import requests
from harness.bucket.rig import Site, until
from harness.bucket.topic import Topic
from harness.clients import librdkafka
from harness.codec import Message
from harness.kafka import QUICK_JVM, KafkaNodes, kafka_home
from harness.protocol.brokers import LIMIT_S

KAFKA, OTTLA = "kafka", "ottla"
#: The fixture `start`, which takes a kind of cluster, server properties and a layout.
Start = Callable[..., Site]
COPY_AGAIN = "delete the topic here to copy it again"
#: A mirror reads the source's settings less often when that is slow.
SETTINGS_LIMIT_S = 200
#: The server properties of a source with one broker.
ONE_REPLICA = {"default.replication.factor": "1", "min.insync.replicas": "1"} | {
    f"{topic}.replication.factor": "1"
    for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
} | {"transaction.state.log.min.isr": "1", "share.coordinator.state.topic.min.isr": "1"}


def of(*kinds: str) -> pytest.MarkDecorator:
    """Runs a test once with each of these kinds of `source`."""
    params = [pytest.param(kind, marks=[pytest.mark.kafka_home] * (kind == KAFKA)) for kind in kinds]
    return pytest.mark.parametrize("source", params, indirect=True)


def create_kafka(binary: Path, extra: Mapping[str, str], brokers: Literal[1, 3] = 3) -> KafkaNodes:
    """Creates one or three nodes of Apache Kafka. `binary` is the command line that runs against them."""
    settings = {"log.cleaner.dedupe.buffer.size": str(4 << 20), **(ONE_REPLICA if brokers == 1 else {}), **extra}
    cluster = KafkaNodes(kafka_home(), settings, heap="384m", jvm=QUICK_JVM, brokers=brokers)
    cluster.binary = binary
    return cluster


def described(topic: Topic) -> Message:
    """Returns the topic's entry in a Metadata response."""
    return topic.brokers.call(topic.leader, "Metadata", 12, **requests.metadata(topic.topic))["Topics"][0]


def consume(site: Site, kind: str, group: str, topic: str, count: int) -> list[str]:
    """Joins a "classic", "consumer" or "share" group, and commits `count` values. A share consumer may take more."""
    config, values = librdkafka.client_config(site.bootstrap) | {"group.id": group}, []

    def share() -> bool:
        for message in consumer.poll(0.2):
            consumer.acknowledge(message, AcknowledgeType.ACCEPT)
            values.append(message.value().decode())
        assert not any(consumer.commit_sync(LIMIT_S).values())
        return len(values) >= count

    def poll() -> bool:
        values.extend(it.value().decode() for it in consumer.consume(count - len(values), 0.2) if not it.error())
        return len(values) == count and consumer.commit(asynchronous=False)

    if kind == "share":
        consumer = ShareConsumer(config | {"share.acknowledgement.mode": "explicit"})
    else:
        consumer = Consumer(
            config | {"group.protocol": kind, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        )
    with closing(consumer):
        consumer.subscribe([topic])
        until(f"{count} records for {group}", share if kind == "share" else poll)
    return values
