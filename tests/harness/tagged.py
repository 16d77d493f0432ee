"""Writes records whose values carry a tag, and reads them back for a comparison by partition and offset."""


from confluent_kafka import Producer

from harness import topics
from harness.cluster import Cluster
from harness.logread import LogReader

#: Values by partition and offset.
Records = dict[tuple[int, int], bytes]


def write(cluster: Cluster, topic: str, tag: str, count: int = 20) -> Records:
    """Writes `count` records to every partition with a new idempotent producer."""
    producer = Producer({
        "bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "log_level": 2, **topics.CLIENT,
    })
    results = []
    for partition in topics.wait_in_sync(cluster, topic):
        for number in range(count):
            value = f"{tag}-{partition}-{number}".encode()
            producer.produce(topic, value, partition=partition, on_delivery=lambda *result: results.append(result))
    assert producer.flush(30) == 0
    assert [error for error, _ in results if error] == []
    return {(message.partition(), message.offset()): message.value() for _, message in results}


def read(cluster: Cluster, topic: str) -> Records:
    """Waits for the topic's replicas to be in sync and returns all its records."""
    topics.wait_in_sync(cluster, topic)
    return {(record.partition, record.offset): record.value for record in LogReader(cluster.bootstrap, topic)}
