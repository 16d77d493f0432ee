"""Data directories of an earlier version: `tests/python.sh -m faults.operations.previous_version BINARY ARCHIVE`."""

import sys
import tarfile
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from harness import topics
from harness.ottla import OttlaProcesses

TOPIC, GROUP, OFFSET = "orders", "billing", 7
VALUES = [b"%d" % number for number in range(20)]
#: This topic config is in the controllers' log only; the topic itself is in their snapshot.
CONFIG, CONFIG_VALUE = "max.message.bytes", 100_120
SETTINGS = {
    "ottla.controller.snapshot.entries": "100",
    "offsets.topic.num.partitions": "1",
    "offsets.retention.minutes": str(2**31 - 1),
}
LIMIT_S = 30


def produce(bootstrap: str, values: list[bytes]) -> None:
    """Writes to the topic with acks=all."""
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, **topics.CLIENT})
    for value in values:
        producer.produce(TOPIC, value)
    assert producer.flush(LIMIT_S) == 0


def _fill(cluster: OttlaProcesses) -> None:
    topics.create(cluster.bootstrap, TOPIC, 1, {"retention.ms": "-1"})
    produce(cluster.bootstrap, VALUES)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": GROUP})
    consumer.commit(offsets=[TopicPartition(TOPIC, 0, OFFSET)], asynchronous=False)
    consumer.close()
    admin = topics.admin(cluster.bootstrap)
    topics.create(cluster.bootstrap, "deleted", 1)
    admin.delete_topics(["deleted"])["deleted"].result(LIMIT_S)
    for value in range(CONFIG_VALUE - 120, CONFIG_VALUE + 1):
        entry = ConfigEntry(CONFIG, str(value), incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, TOPIC, incremental_configs=[entry])
        admin.incremental_alter_configs([resource])[resource].result(LIMIT_S)


def _without_rocksdb_logs(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    return None if Path(member.name).name.startswith("LOG") else member


def main(binary: Path, archive: Path) -> None:
    """Fills a cluster of three combined nodes, stops it, and packs its data directories."""
    # One address each, because an earlier version may open a fixed replication port.
    hosts = {node: f"127.0.0.{node}" for node in (1, 2, 3)}
    with OttlaProcesses(binary, extra=SETTINGS, hosts=hosts) as cluster, tarfile.open(archive, "w:xz") as packed:
        _fill(cluster)
        for node in cluster.node_ids:
            cluster.stop(node)
            assert "snapshot written" in cluster.log_path(node).read_text()
            packed.add(cluster.data_dir(node), cluster.data_dir(node).name, filter=_without_rocksdb_logs)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
