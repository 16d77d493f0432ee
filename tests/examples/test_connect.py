"""Distributed Kafka Connect copies a file through a topic while a broker and then all of its workers are replaced."""

import http.client
import json
import signal
from collections.abc import Sequence
from contextlib import closing
from typing import Any

import pytest

from examples.exactly_once import run_with_crashes
from harness import topics
from harness.clients import librdkafka
from harness.clients.applications import Applications
from harness.cluster import Cluster
from harness.flights import inputs
from harness.kafka import kafka_home
from harness.ports import free_block

pytestmark = [pytest.mark.full, pytest.mark.kafka_home, pytest.mark.timeout(900)]


class Worker:
    """A running Connect worker and its REST API."""

    def __init__(self, apps: Applications, bootstrap: str, name: str = "", exactly_once: str = "disabled") -> None:
        port = free_block(1)
        self._apps, self.name, self.address = apps, name or f"worker-{port}", f"127.0.0.1:{port}"
        config = apps.configure(self.name, "connect/worker.properties", {
            "bootstrap.servers": bootstrap, "listeners": f"http://{self.address}",
            "plugin.path": next(kafka_home().glob("libs/connect-file-*.jar")),
            "exactly.once.source.support": exactly_once,
        })
        apps.start_script(self.name, "connect-distributed.sh", config)

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Returns the JSON response. Retries, since a worker rejects requests while it starts or rebalances."""

        def attempt() -> bytes | None:
            try:
                with closing(http.client.HTTPConnection(self.address, timeout=100)) as connection:
                    connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
                    response = connection.getresponse()
                    content = response.read()
            except ConnectionError:
                return None
            assert response.status != 400, content
            return (content or b"null") if response.status < 300 else None

        return json.loads(self._apps.until(f"{method} {path}", attempt))


def test_a_file_is_copied_through_a_topic(cluster: Cluster, apps: Applications) -> None:
    bootstrap, source, sink = cluster.bootstrap, apps.workspace / "source.jsonl", apps.workspace / "sink.jsonl"
    lines = [flight.value + b"\n" for flight in inputs.flights(40_000)]

    def append(quarter: int) -> None:
        with source.open("ab") as file:
            file.writelines(lines[quarter::4])

    def assert_copied(worker: Worker) -> None:
        def positions() -> list[int]:
            return [row["offset"]["position"] for row in worker.request("GET", "/connectors/source/offsets")["offsets"]]

        apps.until("the sink file", lambda: sink.exists() and sink.stat().st_size >= source.stat().st_size)
        apps.until("the source's commit", lambda: positions() == [source.stat().st_size])
        apps.until("the sink's commit", lambda: librdkafka.caught_up(bootstrap, "connect-sink", "lines"))
        assert sink.read_bytes().splitlines() == source.read_bytes().splitlines()

    topics.create(bootstrap, "lines", 1)
    append(0)
    first, second = Worker(apps, bootstrap), Worker(apps, bootstrap)
    second.request("GET", "/health")
    for name, config in {
        "deleted": {"connector.class": "FileStreamSink", "topics": "lines", "file": "/dev/null"},
        "source": {"connector.class": "FileStreamSource", "topic": "lines", "file": str(source)},
        "sink": {"connector.class": "FileStreamSink", "topics": "lines", "file": str(sink)},
    }.items():
        first.request("PUT", f"/connectors/{name}/config", config)
    first.request("DELETE", "/connectors/deleted")
    assert_copied(first)

    victim, copied = librdkafka.leader(cluster, "lines"), sink.stat().st_size
    append(1)
    apps.until("more output", lambda: sink.stat().st_size > copied)
    cluster.kill(victim)
    assert_copied(first)

    # Connect delivers at least once. The copy stays exact because the worker is killed after its commits.
    (task,) = first.request("GET", "/connectors/source/status")["tasks"]
    owner, survivor = (first, second) if task["worker_id"] == first.address else (second, first)
    apps.stop(owner.name, signal.SIGKILL)
    append(2)
    assert_copied(survivor)

    # A new worker finds the connectors and the position in the file only in the compacted topics.
    apps.stop(survivor.name)
    for topic in ("connect-configs", "connect-offsets", "connect-status"):
        librdkafka.compact(cluster, topic)
    cluster.restart(victim)
    append(3)
    third = Worker(apps, bootstrap)
    assert_copied(third)
    assert sorted(third.request("GET", "/connectors")) == ["sink", "source"]


def test_an_exactly_once_source_writes_each_line_once(cluster: Cluster, apps: Applications) -> None:
    source, flights = apps.workspace / "source.jsonl", inputs.flights(20_000)
    source.touch()
    topics.create(cluster.bootstrap, "lines", 1)

    def start(name: str) -> None:
        worker = Worker(apps, cluster.bootstrap, name, exactly_once="enabled")
        if name == "first":
            worker.request("PUT", "/connectors/source/config", {
                "connector.class": "FileStreamSource", "topic": "lines", "file": str(source),
                "exactly.once.support": "required",
            })

    def write(records: Sequence[librdkafka.Record]) -> None:
        with source.open("ab") as file:
            file.writelines(record.value + b"\n" for record in records)

    output = run_with_crashes(cluster, apps, start, write, flights, "lines", len(flights))
    assert [message.value() for message in output] == [flight.value for flight in flights]
