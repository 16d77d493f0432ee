"""Reads metric pages, and creates the records and offsets that they report."""

import json
import re
import time
from collections.abc import Iterable

from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from harness import http, requests, topics
from harness.codec import Client
from harness.ottla import OttlaProcesses
from harness.waiting import until

FAST = {"ottla.metrics.sample.interval.ms": "200", "offsets.topic.num.partitions": "6"}
_LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


def lines(cluster: OttlaProcesses, node: int, path: str = "/metrics") -> list[str]:
    """Returns the samples on one node's page."""
    response = http.get(cluster.nodes[node].http, path, 10)
    assert response and response[0] == 200, response
    return [line for line in response[1].split("\n") if line and not line.startswith("#")]


def values(cluster: OttlaProcesses, name: str, **labels: str) -> list[float]:
    """Returns the sorted values of the matching series on all running nodes."""
    return sorted(
        float(line.rpartition(" ")[2])
        for node in cluster.node_ids if cluster.is_running(node) and not cluster.is_paused(node)
        for line in lines(cluster, node) if line.startswith((name + "{", name + " "))
        if labels.items() <= {key: json.loads(f'"{text}"') for key, text in _LABEL.findall(line)}.items()
    )


def expect(cluster: OttlaProcesses, name: str, expected: list[object], **labels: str) -> None:
    """Waits until `values` returns `expected`."""
    until(f"{name}{labels} = {expected}", 30, lambda: values(cluster, name, **labels) == expected, poll_s=0.2)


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
    commit_with(topics.admin(cluster.bootstrap), group, [TopicPartition(topic, *at) for at in enumerate(offsets)])


def commit_with(client: AdminClient, group: str, offsets: list[TopicPartition]) -> None:
    """Commits offsets. The admin client does not retry while the coordinator is loading, so this does."""

    def attempt() -> bool:
        result = client.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, offsets)])[group].result(90)
        return not any(partition.error for partition in result.topic_partitions)

    until(f"the commit of {group}", 90, attempt, poll_s=0.1)


def connect(cluster: OttlaProcesses, client_id: str = "test") -> Client:
    """Opens a connection to the first broker."""
    host, port = cluster.bootstrap.split(",")[0].rsplit(":", 1)
    return Client((host, int(port)), client_id)


def set_quota(cluster: OttlaProcesses, entity: dict[str, str | None], key: str, value: float) -> None:
    connect(cluster).succeed("AlterClientQuotas", 1, **requests.set_quota(entity, key, value))
