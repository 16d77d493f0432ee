"""docs/operations/procedures.md: recovering a lost quorum (C-16, P-37), and changing voters (C-17)."""

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from faults.operations.steps import Operator
from harness import http, topics
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = pytest.mark.full

Start = Callable[..., OttlaProcesses]


def recover(operator: Operator, node: int, *options: str, code: int = 0) -> str:
    config = operator.cluster.directory / f"node-{node}.properties"
    command = [operator.binary, "quorum", "recover", "--config", config, *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def members(operator: Operator, role: str = "voters") -> set[int]:
    return {member["id"] for member in operator.json("quorum describe")[role]}


def files(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_recovering_after_two_of_three_disks_are_lost(binary: Path, cluster: OttlaProcesses) -> None:
    operator = Operator(binary, cluster)
    operator.run("topic create orders -p 3 -r 3 --config retention.ms=123456789")
    written = operator.write("orders", "before")
    assert "locked by another process" in recover(operator, 3, "--execute", code=1)
    cluster.stop(3)
    until("a leader", 30, cluster.active_controller)
    assert "leads a working quorum" in recover(operator, 3, "--execute", code=1)
    cluster.restart(3)
    topics.wait_in_sync(cluster, "orders")
    cluster.kill(1, 2, 3)
    shutil.rmtree(cluster.data_dir(1))
    lost = cluster.data_dir(2).rename(cluster.directory / "lost")

    before = files(cluster.data_dir(3))
    assert "orders" in recover(operator, 3)
    assert files(cluster.data_dir(3)) == before
    assert "now the only voter" in recover(operator, 3, "--execute")
    assert "already the only voter" in recover(operator, 3, "--execute")
    cluster.start()
    until("three voters", 60, lambda: members(operator) == {1, 2, 3})
    written |= operator.write("orders", "after")
    assert operator.read("orders") == written
    assert "123456789" in operator.run("topic describe orders")

    cluster.stop(2)
    shutil.rmtree(cluster.data_dir(2))
    lost.rename(cluster.data_dir(2))
    cluster.start_node(2)
    until("the lost voter stops", 30, lambda: not cluster.is_running(2))
    assert "recovered without this controller" in cluster.log_tail(2, 20)


def test_a_lagging_survivor_loses_no_records(binary: Path, start_cluster: Start) -> None:
    cluster = start_cluster(brokers=3, controllers=3)
    operator = Operator(binary, cluster)
    topics.create(cluster.bootstrap, "orders", 3)
    written = operator.write("orders", "before")
    cluster.stop(103)
    # The survivor still counts broker 1 as in sync, and misses the next epochs and producer ids.
    cluster.stop(1)
    cluster.stop(2)
    cluster.restart(2)
    until("two replicas in sync", 30, lambda: all(
        len(partition["isr"]) == 2 for partition in operator.json("topic describe orders")[0]["partitions"]))
    (cluster.directory / "input").write_text("missed\n" * 30)
    operator.run(f"produce orders {cluster.directory / 'input'}")
    cluster.kill(101, 102, 2)
    for node in (101, 102):
        shutil.rmtree(cluster.data_dir(node))

    recover(operator, 103, "--execute")
    cluster.start_node(103)
    until("the broker that has seen more stops", 30, lambda: not cluster.is_running(3))
    cluster.start_node(1)
    until("the broker that lacks records serves", 30, lambda: cluster.is_serving(1))
    for node in (2, 3):
        cluster.restart(node)
    written |= operator.write("orders", "after")
    read = operator.read("orders")
    assert written.items() <= read.items()
    assert list(read.values()).count(b"missed") == 30


def test_running_brokers_follow_a_complete_survivor(binary: Path, start_cluster: Start) -> None:
    cluster = start_cluster(brokers=3, controllers=3)
    operator = Operator(binary, cluster)
    topics.create(cluster.bootstrap, "orders", 3)
    written = operator.write("orders", "before")
    survivor = until("a leader", 30, cluster.active_controller)
    cluster.kill(101, 102, 103)
    recover(operator, survivor, "--execute")
    cluster.restart(survivor)
    written |= operator.write("orders", "after")
    assert operator.read("orders") == written


def test_voters_change_online_and_brokers_follow(binary: Path, start_cluster: Start) -> None:
    cluster = start_cluster(brokers=1, controllers=3)
    operator = Operator(binary, cluster)
    address = {node: f"{node}@127.0.0.1:{cluster.nodes[node].controller_port}" for node in (101, 102, 103)}
    cluster.stop(1)
    cluster.reconfigure(1, {"controller.quorum.voters": address[101]})
    cluster.restart(1)
    assert members(operator, "observers") == {1}
    assert "already a voter" in operator.run(f"quorum add {address[102]}", code=1)

    operator.run("quorum remove 101")
    operator.run("quorum remove 102")
    assert (members(operator), members(operator, "observers")) == ({103}, {1, 101, 102})
    cluster.wait_ready(101)
    assert "only voter" in operator.run("quorum remove 103", code=1)
    cluster.kill(101)
    cluster.stop(103)
    cluster.restart(103)
    operator.run("topic create without-a-listed-controller")

    operator.run(f"quorum add {address[102]}")
    voters = operator.json("quorum describe")["voters"]
    assert [voter["endpoints"] for voter in voters] == [
        [f"CONTROLLER://{address[node].partition('@')[2]}"] for node in (102, 103)]


@pytest.mark.full
def test_a_leader_without_a_majority_is_not_reported(binary: Path, cluster: OttlaProcesses) -> None:
    active = until("a leader", 30, cluster.active_controller)
    cluster.kill(*(node for node in cluster.node_ids if node != active))
    until("the reason", 30, lambda: "ottla quorum recover" in http.get(cluster.nodes[active].http, "/readyz")[1])
    Operator(binary, cluster).run("quorum describe --timeout 3s", code=1)
