"""A cluster with its schema registry, as the tests write to it and read from it."""

import json
import subprocess
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient

from harness import topics
from harness.clients import librdkafka
from harness.ottla import OttlaProcesses
from harness.waiting import until


class Site:
    def __init__(self, cluster: OttlaProcesses) -> None:
        self.cluster, self.bootstrap = cluster, cluster.bootstrap
        self.cli = replace(cluster.cli, env={"OTTLA_SCHEMA_REGISTRY": cluster.registry_url(1)})

    def registry(self) -> SchemaRegistryClient:
        """Returns a client with an empty cache."""
        return SchemaRegistryClient({"url": self.cluster.registry_url(1)})

    def register(self, subject: str, avro: object, *references: SchemaReference) -> bytes:
        """Returns the prefix of the schema's records."""
        return self.registry().register_schema(subject, Schema(json.dumps(avro), "AVRO", list(references))).to_bytes(5)

    def fill(self, topic: str, records: Iterable[dict[str, Any]], partitions: int = 1, **configs: str) -> None:
        """Creates a topic with these records."""
        pairs = [f"--config={key.replace('_', '.')}={value}" for key, value in configs.items()]
        self.cli.run("topic create", topic, "-p", partitions, *pairs)
        self.send(topic, records)

    def send(self, topic: str, records: Iterable[dict[str, Any]]) -> None:
        librdkafka.send(librdkafka.idempotent(self.bootstrap), topic, records, librdkafka.LIMIT_S)

    def records(self, topic: str) -> list[tuple[Any, ...]]:
        """Returns the partition, timestamp, key, value and headers of each committed record."""
        messages = librdkafka.read(self.bootstrap, topic)
        return [(m.partition(), m.timestamp()[1], m.key(), m.value(), m.headers()) for m in messages]

    def values(self, topic: str) -> list[bytes]:
        return [value for _, _, _, value, _ in self.records(topic)]

    def exists(self, topic: str) -> bool:
        return topics.describe(topics.admin(self.bootstrap), topic) is not None

    def kill_once_it_writes(self, topic: str, line: str, *arguments: object) -> None:
        """Runs a command, and kills it as soon as the log of `topic` has grown, unless it ends before."""
        def written() -> int:
            return librdkafka.written(self.bootstrap, topic) if self.exists(topic) else 0

        before = written()
        with self.cli.start(line, *arguments, stdout=subprocess.DEVNULL) as running:
            try:
                # The markers that abort an earlier run's transaction are no progress.
                until("the next records", 120, lambda: running.poll() is not None or written() > before + 100, 0)
            finally:
                running.kill()
