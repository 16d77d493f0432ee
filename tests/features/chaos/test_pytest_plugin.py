"""The Python package of the wheel (deploy/wheel), run from its source."""

import multiprocessing
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import ottla as ottla_package
import pytest
from confluent_kafka import Consumer, Producer
from ottla import Cluster, OttlaError

_CRASHING_CONSUMER = """
import os, confluent_kafka
consumer = confluent_kafka.Consumer({})
consumer.subscribe(["orders"])
consumer.consume(5, timeout=60)
consumer.commit(asynchronous=False)
os._exit(3)
"""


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
def test_a_finding_makes_the_verdict_false(ottla: Cluster, tmp_path: Path) -> None:
    ottla.kill_leader("orders")
    with Producer({"bootstrap.servers": ottla.bootstrap_servers, "acks": 1}) as producer:
        producer.produce("orders", "order")
        assert producer.flush(60) == 0
    verdict = ottla.verdict()
    assert not verdict and verdict.status == "failed" and "acks=1" in repr(verdict)
    assert Path(verdict.details["directory"]).parent == tmp_path


@pytest.mark.full
@pytest.mark.ottla("--topic", "orders:1", "--drain-timeout", "10s")
@pytest.mark.parametrize("end", ["closed", "open", "crashed"])
def test_a_group_that_is_behind_fails_the_run_unless_the_test_has_closed_it(ottla: Cluster, end: str) -> None:
    servers = {"bootstrap.servers": ottla.bootstrap_servers}
    ottla.kill_leader("orders")
    with Producer(servers | {"enable.idempotence": True}) as producer:
        for number in range(20):
            producer.produce("orders", str(number))
        assert producer.flush(60) == 0
    settings = servers | {"group.id": "billing", "auto.offset.reset": "earliest"}
    if end == "crashed":
        assert subprocess.run([sys.executable, "-c", _CRASHING_CONSUMER.format(settings)], check=False).returncode == 3
        verdict = ottla.verdict()
    else:
        with Consumer(settings) as consumer:
            consumer.subscribe(["orders"])
            assert len(consumer.consume(5, timeout=60)) == 5
            consumer.commit(asynchronous=False)
            if end == "closed":
                consumer.close()
            verdict = ottla.verdict()
    assert verdict.status == ("passed" if end == "closed" else "failed")
    assert "billing is at offset 5 of 20" in verdict.summary


@pytest.mark.full
def test_pytest_lists_what_a_passing_verdict_has_not_checked(tmp_path: Path) -> None:
    guide = (Path(__file__).parents[3] / "docs/guide/chaos.md").read_text()
    (tmp_path / "test_guide.py").write_text(guide.split("```python\n")[1].split("```")[0])
    command = [sys.executable, "-m", "pytest", "-p", "ottla.pytest_plugin", "-p", "no:cacheprovider", "test_guide.py"]
    environment = os.environ | {"PYTHONPATH": str(Path(ottla_package.__file__).parents[1])}
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "not checked: side effects are right, and no record stays unsent" in result.stdout


def test_closing_during_a_fault_leaves_no_listener_or_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    # A forked child inherits the pipe whose end would otherwise stop the cluster.
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(300,), daemon=True)
    with Cluster("--report", tmp_path / "report.html", directory=tmp_path) as cluster:
        child.start()
        cluster.inject("freeze 1 for 1h")
    child.kill()
    child.join()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(tuple(cluster.bootstrap_servers.split(",")[0].split(":")))
    assert [path for path in tmp_path.iterdir() if path.is_dir()] == []
