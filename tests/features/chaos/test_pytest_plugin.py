"""The Python package of the wheel (deploy/wheel), run from its source."""

import socket
from pathlib import Path

import pytest
from confluent_kafka import Producer
from ottla import Cluster, OttlaError


def test_an_invalid_option_raises_with_the_message_of_the_binary() -> None:
    with pytest.raises(OttlaError, match="unexpected argument '--topics'"):
        Cluster("--topics", "orders")


def test_a_refused_fault_raises_and_a_run_without_faults_does_not_pass(ottla: Cluster) -> None:
    with pytest.raises(OttlaError, match="expected `FAULT TARGET for DURATION`"):
        ottla.inject("kill leader")
    assert not ottla.verdict()
    assert ottla.verdict().status == "no_verdict"
    with pytest.raises(OttlaError, match="has ended"):
        ottla.heal()


@pytest.mark.full
@pytest.mark.ottla("--topic", "orders", "--deny", "risky-setting")
def test_a_finding_makes_the_verdict_false(ottla: Cluster) -> None:
    ottla.kill_leader("orders")
    with Producer({"bootstrap.servers": ottla.bootstrap_servers, "acks": 1}) as producer:
        producer.produce("orders", "order")
        assert producer.flush(60) == 0
    verdict = ottla.verdict()
    assert not verdict and verdict.status == "failed" and "acks=1" in verdict.summary


def test_closing_during_a_fault_leaves_no_listener_or_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    with Cluster("--report", tmp_path / "report.html") as cluster:
        cluster.inject("freeze 1 for 1h")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(tuple(cluster.bootstrap_servers.split(",")[0].split(":")))
    assert [path for path in tmp_path.iterdir() if path.is_dir()] == []
