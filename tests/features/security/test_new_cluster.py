"""Secures a new cluster with the `openssl` lines, settings and commands of docs/operations/security.md."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from features.security import grpc, page
from harness import http
from harness.credentials import Credentials
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.properties import Node


def _shell(lines: str, directory: Path, binary: Path) -> str:
    """Runs the lines in `directory`, with `binary` as the command `ottla`, and returns their output."""
    script = f'ottla() {{ "$OTTLA_BINARY" "$@"; }}\n{lines}'
    environment = os.environ | {"OTTLA_BINARY": str(binary)}
    done = subprocess.run(["bash", "-euc", script], cwd=directory, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def _ports(node: Node) -> dict[str, int]:
    """Returns the test's port for each port on the page. The third is that of the unused schema registry."""
    return {"9092": node.kafka_port, "9093": node.controller_port, "9094": node.first_port + 3}


def _settings(block: str, node: Node, directory: Path) -> dict[str, str]:
    """Returns the page's server properties with the node's ports and key store."""
    text = re.sub(r"//(?:node1)?:(\d+)", lambda found: f"//{node.host}:{_ports(node)[found[1]]}", block)
    text = text.replace("/node.pem", f"/node{node.id}.pem").replace("/etc/ottla", str(directory))
    return dict(line.split("=", 1) for line in text.splitlines())


def test_the_documented_procedure_secures_a_new_cluster(
    binary: Path, tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    [certificates] = page.blocks("Making certificates", "sh")
    server, client, _providers = page.blocks("Securing a new cluster", "properties")
    [commands] = page.blocks("Securing a new cluster", "sh")

    _shell(certificates.replace("DNS:$host", "DNS:$host,DNS:localhost,IP:127.0.0.1"), tmp_path, binary)
    (tmp_path / "admin.properties").write_text(client.replace("/etc/ottla", str(tmp_path)))
    credentials = Credentials(binary, tmp_path)
    monkeypatch.setattr(http, "TLS", credentials.context())
    cluster = OttlaProcesses(binary)
    for node in cluster.nodes.values():
        cluster.reconfigure(node.id, _settings(server, node, tmp_path))

    with running(cluster, request.session):
        output = _shell(commands.replace("node1:9092", cluster.bootstrap), tmp_path, binary)
        [password] = re.findall(r"^\w{20,}$", output, re.MULTILINE)
        admin = cluster.cli.with_config(tmp_path / "admin.properties")
        alice = admin.login("alice", password, "SCRAM-SHA-512")
        admin.run("topic create payments -r 3")

        written = alice.fill("orders", 3)
        assert sorted(alice.lines("orders", "--group", "billing")) == written
        alice.run("produce payments", stdin="x\n", code=1)
        for node in cluster.nodes.values():
            assert not any(grpc.admits(port, credentials.context()) for port in _ports(node).values())
            assert grpc.admits(node.controller_port, credentials.context(tmp_path / "node1.pem"))
