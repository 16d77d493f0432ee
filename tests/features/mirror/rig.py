"""A mirror as its operator sees it, the sources that it copies, and comparisons of the two sides."""

import json
import subprocess
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, Self

import pytest
from confluent_kafka import AcknowledgeType, Consumer, ShareConsumer

from examples import clients
from features.bucket.rig import Site, until
from features.bucket.topic import Topic
from features.transactions.brokers import LIMIT_S, unique
from features.transactions.partition import EARLIEST, batches
from harness import kafka, requests, waiting
from harness.codec import Message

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


class Kafka(kafka.KafkaNodes):
    """One or three nodes of Apache Kafka. `binary` is the command line that a `Site` runs against them."""

    def __init__(self, binary: Path, extra: Mapping[str, str], brokers: int = 3) -> None:
        extra = {"log.cleaner.dedupe.buffer.size": str(4 << 20), **extra}
        super().__init__(kafka.kafka_home(), extra, heap="384m", jvm=kafka.QUICK_JVM)
        self.binary, self.node_ids = binary, self.node_ids[:brokers]
        self.broker_ids, self.bootstrap = self.node_ids, ",".join(self.bootstrap.split(",")[:brokers])

    def start(self) -> None:
        if len(self.node_ids) > 1:
            return super().start()
        config, controller = self.directory / "node-1.properties", f"127.0.0.1:{self._port + 1}"
        values = {
            "process.roles": "broker,controller", "node.id": 1, "log.dirs": self.data_dir(1),
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://{controller}",
            "controller.listener.names": "CONTROLLER", "controller.quorum.voters": f"1@{controller}",
        } | ONE_REPLICA | self._extra
        self.directory.mkdir()
        self.log_path(1).touch()
        config.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
        kafka.tool(self._home, "kafka-storage.sh", "format", "-t", "bWlycm9yLW1ha2VyLXRlcw", "-c", config)
        return self.restart(1)


class Mirror:
    """A new mirror on `here`, of the topics whose names begin with those of `topics`, or else of all."""

    def __init__(self, source: Site | str, here: Site, *topics: Topic, options: str = "") -> None:
        self.here, self.name = here, unique("mirror")
        address = source if isinstance(source, str) else source.bootstrap
        selection = f"--topics ({'|'.join(it.topic for it in topics)}).*" if topics else ""
        self.run("create", f"--source {address} {selection} {options}")

    def run(self, verb: str, options: str = "", code: int = 0) -> str:
        """Runs `ottla mirror VERB NAME OPTIONS`, like `Operator.run`."""
        return self.here.operator.run(f"mirror {verb} {self.name} {options}", code)

    def status(self) -> dict[str, Any]:
        """Returns the status, and checks that the exit code tells of problems."""
        done = ottla(self.here, f"mirror status {self.name} -o json -b {self.here.bootstrap}")
        assert done.stdout, done.stderr
        (status,) = json.loads(done.stdout)
        assert done.returncode == bool(status["problems"]), status
        return status

    def wait(self) -> Self:
        """Waits for a cut that has all that precedes the call."""
        self.run("status", "--wait=100s")
        return self

    def reports(self, field: str, text: str, limit_s: float = LIMIT_S) -> None:
        """Waits until a field of the status contains `text`."""
        try:
            waiting.until(f"{text!r} in {field}", limit_s, lambda: text in str(self.status()[field]), poll_s=0.25)
        except waiting.LimitExceeded as error:
            raise waiting.LimitExceeded(f"{error}: {self.status()}") from None

    def pause(self) -> None:
        """Returns when copying has stopped, which the brokers do a moment after the command has returned."""
        self.run("pause")
        until("the pause", lambda: (it := self.status())["state"] == "paused" and not it["problems"])
        until("no new cut", lambda: self.here.metric("ottla_mirror_lag_seconds") > 2)

    def promote(self, options: str = "") -> None:
        self.run("promote", f"--yes {options}")
        assert self.status()["state"] == "promoted"

    def check(self, topic: Topic) -> Topic:
        """Waits until the mirror has caught up, checks that the copy equals `topic`, and returns the copy."""
        copy, start = topic.at(self.wait().here), topic.offset(EARLIEST)
        until(f"the log start offset {start}", lambda: copy.offset(EARLIEST) == start)
        assert contents(copy) == contents(topic)
        return copy


def ottla(site: Site, line: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs `ottla LINE`, whatever its exit code."""
    command = [site.cluster.binary, *line.split()]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120, check=False)


def contents(topic: Topic) -> tuple[int, int, list[bytes]]:
    """Returns the last stable offset, the high watermark and the bytes of each batch."""
    offset, end, stored = topic.offset(EARLIEST), topic.offset(committed=False), []
    while offset < end:
        data = (fetched := topic.fetch(offset, committed=False))["Records"]
        for batch in batches(fetched):
            size = 12 + int.from_bytes(data[8:12])
            stored.append(data[:size])
            data, offset = data[size:], batch.next_offset
    return topic.offset(), end, stored


def described(topic: Topic) -> Message:
    """Returns the topic's entry in a Metadata response."""
    return topic.brokers.call(topic.leader, "Metadata", 12, **requests.metadata(topic.topic))["Topics"][0]


def consume(site: Site, kind: str, group: str, topic: str, count: int) -> list[str]:
    """Joins a "classic", "consumer" or "share" group, and commits `count` values. A share consumer may take more."""
    config, values = clients.client_config(site.bootstrap) | {"group.id": group}, []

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
