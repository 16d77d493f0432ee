"""Puts records, groups, transactions and schemas into a cluster for the console to show."""

import json

import requests
from confluent_kafka import ConsumerGroupTopicPartitions, Producer

from harness import topics
from harness.clients import librdkafka
from harness.ottla import OttlaProcesses

#: 2020-01-01T00:00:00Z, the timestamp of the first record. Each later record is one minute newer.
_START_MS = 1_577_836_800_000


def produce(cluster: OttlaProcesses, topic: str, count: int) -> None:
    """Appends records to partition 0."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    records = (dict(value=str(n), partition=0, timestamp=_START_MS + n * 60_000) for n in range(count))
    librdkafka.send(producer, topic, records)


def committed(cluster: OttlaProcesses, group: str) -> list[int]:
    admin = topics.admin(cluster.bootstrap)
    result = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(30)
    return [partition.offset for partition in result.topic_partitions]


def lagging_group(cluster: OttlaProcesses, group: str, topic: str) -> None:
    """Creates a topic with 10 records, and a group that has consumed 4 of them."""
    topics.create(cluster.bootstrap, topic, partitions=1)
    produce(cluster, topic, 10)
    librdkafka.commit(topics.admin(cluster.bootstrap), group, topic, 4)


def open_transaction(cluster: OttlaProcesses, transactional_id: str, topic: str) -> Producer:
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": transactional_id})
    producer.init_transactions(30)
    producer.begin_transaction()
    librdkafka.send(producer, topic, [dict(value="pending", partition=0)])
    return producer


def register(cluster: OttlaProcesses, subject: str, *fields: str) -> None:
    """Registers an Avro record whose fields default to the largest long."""
    longs = [{"name": name, "type": "long", "default": 2**63 - 1} for name in fields]
    schema = json.dumps({"type": "record", "name": "Order", "fields": longs})
    url = f"{cluster.registry_url(1)}/subjects/{subject}/versions"
    requests.post(url, json={"schema": schema}, timeout=30).raise_for_status()
