"""Runs a shortened flights demo as a test."""

import json
import os
import select
import socket
import ssl
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from kafka import BrokerConnection, KafkaConsumer

from examples.flights.member import survive_resets_before_tls
from harness.waiting import until


@pytest.mark.timeout(1200)
def test_every_flight_arrives_once_and_in_order(binary: Path, workspace: Path) -> None:
    faults = ["--faults=kill:leader,kill:controller,stop:leader", "--seed=1", "--hold=3s", "--duration=18s"]
    flights = [sys.executable, "-m", "examples.flights", "--duration=25"]
    result = subprocess.run(
        [binary, "chaos", *faults, "--wait-for-exit", "-o", "json", f"--report={os.devnull}", "--", *flights],
        env=os.environ | {"TMPDIR": str(workspace)}, stdout=subprocess.PIPE, text=True, check=False,
    )
    assert result.returncode == 0, result.stdout
    assert sum(client["records_acknowledged"] for client in json.loads(result.stdout)["clients"]) == 336_776


@pytest.mark.full
@pytest.mark.alone  # It keeps two cores busy, and its containers would get the CPU before other tests.
@pytest.mark.targets("compose")
@pytest.mark.timeout(1200)
def test_a_secured_cluster_rotates_certificates_under_load(run_program: Callable[..., None], target: str) -> None:
    run_program("examples.flights.secure", f"--target={target}", "--duration=25")


def test_a_consumer_reconnects_after_a_reset_before_the_handshake(monkeypatch: pytest.MonkeyPatch) -> None:
    dying, living = socket.create_server(("127.0.0.1", 0)), socket.socket()
    address = dying.getsockname()

    class Context(ssl.SSLContext):
        def wrap_socket(self, connection: socket.socket, **options: object) -> ssl.SSLSocket:
            if dying.fileno() >= 0:
                dying.close()
                select.select([connection], [], [], 30)
                living.bind(address)
                living.listen()
            return super().wrap_socket(connection, **options)

    monkeypatch.setattr(BrokerConnection, "_wrap_ssl", BrokerConnection._wrap_ssl)
    survive_resets_before_tls()
    consumer = KafkaConsumer(
        "t", bootstrap_servers=f"127.0.0.1:{address[1]}", api_version=(3, 9), security_protocol="SSL",
        ssl_context=Context(ssl.PROTOCOL_TLS_CLIENT),
    )

    def has_reconnected() -> bool:
        consumer.poll(timeout_ms=100)
        return dying.fileno() < 0 and bool(select.select([living], [], [], 0)[0])

    with living, closing(consumer):
        until("the consumer connects again", 30, has_reconnected)
