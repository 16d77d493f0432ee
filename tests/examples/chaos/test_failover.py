"""A pytest fixture around `ottla chaos --serve`, and a test that uses it. Here, `binary` is the path of `ottla`."""

import json
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer


class Chaos:
    """A cluster that takes faults."""

    def __init__(self, ready_line: str) -> None:
        self._ready = json.loads(ready_line)
        self.bootstrap_servers = self._ready["bootstrap_servers"]

    def post(self, path: str, body: str = "") -> dict[str, Any]:
        headers = {"Authorization": f"Bearer {self._ready['token']}"}
        with urllib.request.urlopen(urllib.request.Request(self._ready["url"] + path, body.encode(), headers)) as reply:
            return json.load(reply)


@pytest.fixture
def chaos(binary: Path, tmp_path: Path) -> Iterator[Chaos]:
    command = [binary, "chaos", "--serve", "--topic", "orders", "--report", tmp_path / "report.html"]
    # The cluster ends when its standard input closes.
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield Chaos(process.stdout.readline())


def test_records_survive_the_loss_of_their_partition_leader(chaos: Chaos) -> None:
    with Producer({"bootstrap.servers": chaos.bootstrap_servers, "enable.idempotence": True}) as producer:
        def send(order: str) -> None:
            producer.produce("orders", order, partition=0)
            assert producer.flush(60) == 0

        send("before")
        chaos.post("/faults", "kill leader:orders:0 for 1h")
        send("during")
        chaos.post("/heal")
        send("after")
    outcome = chaos.post("/verdict")
    assert outcome["verdict"] == "passed", outcome["summary"]
