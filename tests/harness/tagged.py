"""Writes records whose values carry a tag, and reads them back for a comparison by partition and offset."""



from harness import topics
from harness.clients import librdkafka
from harness.cluster import Cluster
from harness.logread import LogReader

#: Values by partition and offset.
Records = dict[tuple[int, int], bytes]


def write(cluster: Cluster, topic: str, tag: str, count: int = 20) -> Records:
    """Writes `count` records to every partition with a new idempotent producer."""
    records = (
        dict(value=f"{tag}-{partition}-{number}", partition=partition)
        for partition in topics.wait_in_sync(cluster, topic) for number in range(count)
    )
    reports = librdkafka.send(librdkafka.idempotent(cluster.bootstrap), topic, records)
    return {(report.partition(), report.offset()): report.value() for report in reports}


def read(cluster: Cluster, topic: str) -> Records:
    """Waits for the topic's replicas to be in sync and returns all its records."""
    topics.wait_in_sync(cluster, topic)
    return {(record.partition, record.offset): record.value for record in LogReader(cluster.bootstrap, topic)}
