"""Shared steps of the operations tests: running the CLI, and writing and reading back records."""

import json
import subprocess
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from harness import topics
from harness.logread import LogReader
from harness.ottla import OttlaProcesses

#: Values by partition and offset.
Records = dict[tuple[int, int], bytes]


class Operator:
    """Runs commands against one cluster."""

    def __init__(self, binary: Path, cluster: OttlaProcesses) -> None:
        self.binary, self.cluster = binary, cluster

    def run(self, line: str, code: int = 0) -> str:
        """Runs `ottla LINE` and expects this exit code; returns stdout, or stderr after a failure."""
        command = [self.binary, *line.split(), "-b", self.cluster.bootstrap]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == code, f"{line}: {done.stdout}{done.stderr}"
        return done.stderr if code else done.stdout

    def json(self, line: str) -> Any:
        """Runs a command with `-o json` and returns the parsed output."""
        return json.loads(self.run(f"{line} -o json"))

    def write(self, topic: str, tag: str, count: int = 20) -> Records:
        """Writes `count` records to every partition with a new idempotent producer."""
        producer = Producer({
            "bootstrap.servers": self.cluster.bootstrap, "enable.idempotence": True, "log_level": 2, **topics.CLIENT,
        })
        results = []
        for partition in topics.wait_in_sync(self.cluster, topic):
            for number in range(count):
                value = f"{tag}-{partition}-{number}".encode()
                producer.produce(topic, value, partition=partition, on_delivery=lambda *result: results.append(result))
        assert producer.flush(30) == 0
        assert [error for error, _ in results if error] == []
        return {(message.partition(), message.offset()): message.value() for _, message in results}

    def read(self, topic: str) -> Records:
        """Waits for the topic's replicas to be in sync and returns all its records."""
        topics.wait_in_sync(self.cluster, topic)
        return {(record.partition, record.offset): record.value for record in LogReader(self.cluster.bootstrap, topic)}

    def stop_all(self) -> None:
        """Stops the brokers, then the controllers."""
        for node in self.cluster.node_ids:
            self.cluster.stop(node)
