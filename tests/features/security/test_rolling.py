"""Secures a running cluster under load, with the settings taken from docs/operations/security.md."""

import re
import socket
from pathlib import Path

import pytest

from features.security import grpc, page
from harness import http, topics
from harness.audit import audit_load
from harness.credentials import Credentials
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.ports import free_block
from harness.waiting import until


class _Procedure:
    def __init__(self, cluster: OttlaProcesses, credentials: Credentials) -> None:
        self._cluster, self._credentials = cluster, credentials
        self.steps = page.blocks("Securing a running cluster", "properties")
        #: The test's port for each port on the page, by node.
        self.ports = {
            node.id: {9092: node.kafka_port, 9093: node.controller_port} | {p: free_block(1) for p in range(9094, 9097)}
            for node in cluster.nodes.values()
        }

    def roll(self, load: SteadyLoad, patch: pytest.MonkeyPatch) -> None:
        """Applies the next step to one node at a time. Each mixed state must accept writes on every partition."""
        step = self.steps.pop(0)
        if "http.security" in step:
            patch.setattr(http, "TLS", self._credentials.context())
        for node in self._cluster.node_ids:
            self._cluster.restart_with(node, self._settings(step, node))
            topics.wait_in_sync(self._cluster, load.topic)
            sent = len(load.acks)
            until("writes to all partitions", 60, lambda sent=sent: len(load.first_acks_after(0, sent)) == 3)

    def _settings(self, step: str, node: int) -> dict[str, str]:
        text = step.replace("//node1:", f"//node{node}:").replace("/etc/ottla", str(self._credentials.directory))
        text = re.sub(r"node(\d):(\d+)", lambda found: f"127.0.0.1:{self.ports[int(found[1])][int(found[2])]}", text)
        return dict(line.split("=", 1) for line in text.splitlines())


def _check(cluster: OttlaProcesses, load: SteadyLoad) -> None:
    found = audit_load(cluster.bootstrap, load)
    assert not found.violations
    assert not load.acks.errors


@pytest.mark.full
def test_a_plaintext_cluster_is_secured_by_rolling_restarts(
    binary: Path, workspace: Path, cluster: OttlaProcesses, monkeypatch: pytest.MonkeyPatch
) -> None:
    credentials = Credentials(binary, workspace).generate()
    procedure = _Procedure(cluster, credentials)
    for topic in ("before", "after"):
        topics.create(cluster.bootstrap, topic, 3)
    with SteadyLoad(cluster.bootstrap, "before", 3, 50) as old:
        procedure.roll(old, monkeypatch)
        procedure.roll(old, monkeypatch)

    plaintext = cluster.cli.with_config(credentials.admin).using({"security.protocol": "PLAINTEXT"})
    plaintext.run("user set admin --password-stdin", stdin=credentials.librdkafka()["sasl.password"])
    app = {"sasl.username": "app", "sasl.password": plaintext.run("user set app").out.strip()}
    cluster.bootstrap = ",".join(f"127.0.0.1:{ports[9094]}" for ports in procedure.ports.values())
    admin = cluster.cli.with_config(credentials.admin)
    admin.run("acl add app write --topic after")
    for key, value in credentials.librdkafka().items():
        monkeypatch.setitem(topics.CLIENT, key, value)
    with SteadyLoad(cluster.bootstrap, "after", 3, 50, client=app) as new:
        procedure.roll(new, monkeypatch)

    assert not procedure.steps
    _check(cluster, old)
    _check(cluster, new)
    admin.login(*app.values(), "SCRAM-SHA-512").run("produce before", stdin="x\n", code=1)
    for ports in procedure.ports.values():
        for port in (9092, 9093):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(("127.0.0.1", ports[port]))
        assert not any(grpc.admits(ports[port], credentials.context()) for port in (9094, 9095, 9096))
