"""Creates the records, offsets and quotas that the metrics report."""

import time
from collections.abc import Iterable

from confluent_kafka import Producer

from harness import requests, topics
from harness.clients import librdkafka
from harness.codec import Client
from harness.ottla import OttlaProcesses

FAST = {"ottla.metrics.sample.interval.ms": "200", "offsets.topic.num.partitions": "6"}


def produce(cluster: OttlaProcesses, topic: str, ages_s: Iterable[float], partitions: int = 1) -> None:
    """Writes one batch for each age to each partition."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "batch.num.messages": 1, "enable.idempotence": True})
    producer.list_topics(topic, 30)
    for age_s in ages_s:
        for partition in range(partitions):
            producer.produce(topic, b"value", partition=partition, timestamp=int((time.time() - age_s) * 1000))
    assert producer.flush(30) == 0


def commit(cluster: OttlaProcesses, group: str, topic: str, *offsets: int) -> None:
    """Commits the offsets of partitions 0, 1 and so on."""
    librdkafka.commit(topics.admin(cluster.bootstrap), group, topic, *offsets)


def set_quota(cluster: OttlaProcesses, entity: dict[str, str | None], key: str, value: float) -> None:
    Client(cluster.address(1)).succeed("AlterClientQuotas", 1, **requests.set_quota(entity, key, value))
