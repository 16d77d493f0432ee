"""A compacted topic of one partition, seen through clients and in the brokers' files."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, TopicPartition

from harness import topics
from harness.clients import librdkafka
from harness.local import LocalCluster
from harness.names import unique
from harness.waiting import until

#: Server properties that make the log cleaner run promptly.
SETTINGS = {"log.cleaner.backoff.ms": "100"}
EAGER = {"cleanup.policy": "compact", "max.compaction.lag.ms": "200", "delete.retention.ms": "500"}
LIMIT_S = 60

Record = tuple[int, bytes | None, bytes | None]


class Topic:
    """Creates a single-partition topic on the given replicas, with the first as leader."""

    def __init__(self, cluster: LocalCluster, config: Mapping[str, str], replicas: Sequence[int] = (1, 2, 3)) -> None:
        self.cluster = cluster
        self.name = unique("table")
        self.admin = topics.admin(cluster.bootstrap)
        self.client = librdkafka.client_config(cluster.bootstrap)
        topics.assign(cluster.bootstrap, self.name, [replicas], config)
        topics.wait_in_sync(cluster, self.name)

    def configure(self, key: str, value: str) -> None:
        topics.configure(self.cluster.bootstrap, self.name, {key: value}, LIMIT_S)

    def put(self, records: Iterable[tuple[bytes | None, bytes | None]], codec: str = "none", batch: int = 10) -> None:
        """Produces keys and values, `batch` records at a time; raises the first delivery error."""
        settings = {"compression.type": codec, "batch.num.messages": batch, "delivery.report.only.error": True}
        producer = librdkafka.idempotent(self.cluster.bootstrap, settings)
        librdkafka.send(producer, self.name, (dict(key=key, value=value) for key, value in records), LIMIT_S)

    def read(self) -> list[Record]:
        """Returns the offset, key and value of every record."""
        settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer({**self.client, **settings, "fetch.wait.max.ms": 10, "check.crcs": True})
        consumer.assign([TopicPartition(self.name, 0, 0)])
        records = []
        while not (message := consumer.poll(LIMIT_S)).error():
            records.append((message.offset(), message.key(), message.value()))
        consumer.close()
        assert message.error().code() == KafkaError._PARTITION_EOF
        return records

    def directory(self, node: int) -> Path:
        return self.cluster.data_dir(node) / f"{self.name}-0"

    def wait_erased(self, text: bytes, *nodes: int) -> None:
        """Waits until no file of these replicas, or of their journals, contains `text`."""

        def erased() -> bool:
            try:
                paths = [path for node in nodes for path in self.directory(node).iterdir()]
                paths += [path for node in nodes for path in self.directory(node).parent.glob("ottla-journal.*")]
                return not any(text in path.read_bytes() for path in paths)
            except FileNotFoundError:  # The cleaner replaced a segment during the scan.
                return False

        until(f"{text!r} erased on {nodes}", LIMIT_S, erased, poll_s=0.1)
