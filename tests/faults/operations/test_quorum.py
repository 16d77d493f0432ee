"""docs/operations/recovery.md: recovering a lost quorum (guarantee `safe-quorum-recovery`), and changing voters.

See the guarantee `durable-metadata`.
"""

import shutil
from pathlib import Path

import pytest

from harness import http, tagged, topics
from harness.ottla import OttlaProcesses, Start
from harness.quorum import recover
from harness.waiting import until

pytestmark = pytest.mark.full


def members(cluster: OttlaProcesses, role: str = "voters") -> set[int]:
    return {member["id"] for member in cluster.cli.json("quorum describe")[role]}


def files(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_the_quorum_can_be_recovered_after_two_of_three_disks_are_lost(cluster: OttlaProcesses) -> None:
    cluster.cli.run("topic create orders -p 3 -r 3 --config retention.ms=123456789")
    written = tagged.write(cluster, "orders", "before")
    assert "locked by another process" in recover(cluster, 3, "--execute", code=1)
    cluster.stop(3)
    until("a leader", 30, cluster.active_controller)
    assert "leads a working quorum" in recover(cluster, 3, "--execute", code=1)
    cluster.restart(3)
    topics.wait_in_sync(cluster, "orders")
    cluster.kill(1, 2, 3)
    shutil.rmtree(cluster.data_dir(1))
    lost = cluster.data_dir(2).rename(cluster.directory / "lost")

    before = files(cluster.data_dir(3))
    assert "orders" in recover(cluster, 3)
    assert files(cluster.data_dir(3)) == before
    assert "now the only voter" in recover(cluster, 3, "--execute")
    assert "already the only voter" in recover(cluster, 3, "--execute")
    cluster.start()
    until("three voters", 60, lambda: members(cluster) == {1, 2, 3})
    written |= tagged.write(cluster, "orders", "after")
    assert tagged.read(cluster, "orders") == written
    assert "123456789" in cluster.cli.run("topic describe orders").out

    cluster.stop(2)
    shutil.rmtree(cluster.data_dir(2))
    lost.rename(cluster.data_dir(2))
    cluster.start_node(2)
    until("the lost voter stops", 30, lambda: not cluster.is_running(2))
    assert "recovered without this controller" in cluster.log_tail(2, 20)


def test_a_quorum_recovery_from_a_lagging_controller_loses_no_records(start_cluster: Start) -> None:
    cluster = start_cluster(brokers=3, controllers=3)
    topics.create(cluster.bootstrap, "orders", 3)
    written = tagged.write(cluster, "orders", "before")
    cluster.stop(103)
    # The survivor still counts broker 1 as in sync, and misses the next epochs and producer ids.
    cluster.stop(1)
    cluster.roll(2)
    until("two replicas in sync", 30, lambda: all(
        len(partition["isr"]) == 2 for partition in cluster.cli.json("topic describe orders")[0]["partitions"]))
    (cluster.directory / "input").write_text("missed\n" * 30)
    cluster.cli.run(f"produce orders {cluster.directory / 'input'}")
    cluster.kill(101, 102, 2)
    for node in (101, 102):
        shutil.rmtree(cluster.data_dir(node))

    recover(cluster, 103, "--execute")
    cluster.start_node(103)
    until("the broker that has seen more stops", 30, lambda: not cluster.is_running(3))
    cluster.start_node(1)
    until("the broker that lacks records serves", 30, lambda: cluster.is_serving(1))
    for node in (2, 3):
        cluster.restart(node)
    written |= tagged.write(cluster, "orders", "after")
    read = tagged.read(cluster, "orders")
    assert written.items() <= read.items()
    assert list(read.values()).count(b"missed") == 30


def test_running_brokers_follow_a_quorum_recovered_from_an_up_to_date_controller(start_cluster: Start) -> None:
    cluster = start_cluster(brokers=3, controllers=3)
    topics.create(cluster.bootstrap, "orders", 3)
    written = tagged.write(cluster, "orders", "before")
    survivor = until("a leader", 30, cluster.active_controller)
    cluster.kill(101, 102, 103)
    recover(cluster, survivor, "--execute")
    cluster.restart(survivor)
    written |= tagged.write(cluster, "orders", "after")
    assert tagged.read(cluster, "orders") == written


def test_controller_voters_change_online_and_brokers_follow_the_new_quorum(start_cluster: Start) -> None:
    cluster = start_cluster(brokers=1, controllers=3)
    address = {node: f"{node}@127.0.0.1:{cluster.nodes[node].controller_port}" for node in (101, 102, 103)}
    cluster.restart_with(1, {"controller.quorum.voters": address[101]})
    assert members(cluster, "observers") == {1}
    assert "already a voter" in cluster.cli.run(f"quorum add {address[102]}", code=1).err

    cluster.cli.run("quorum remove 101")
    cluster.cli.run("quorum remove 102")
    assert (members(cluster), members(cluster, "observers")) == ({103}, {1, 101, 102})
    cluster.wait_ready(101)
    assert "only voter" in cluster.cli.run("quorum remove 103", code=1).err
    cluster.kill(101)
    cluster.roll(103)
    cluster.cli.run("topic create without-a-listed-controller")

    cluster.cli.run(f"quorum add {address[102]}")
    voters = cluster.cli.json("quorum describe")["voters"]
    assert [voter["endpoints"] for voter in voters] == [
        [f"CONTROLLER://{address[node].partition('@')[2]}"] for node in (102, 103)]


def test_an_added_voter_can_move_to_another_address(start_cluster: Start) -> None:
    cluster = start_cluster(brokers=1, controllers=3)
    old, new = (f"{host}:{cluster.nodes[102].controller_port}" for host in ("127.0.0.1", "127.0.0.2"))
    cluster.cli.run("quorum remove 102")
    cluster.cli.run(f"quorum add 102@{old}")
    for node in (102, 101, 103, 1):
        cluster.stop(node)
        cluster.config_path(node).write_text(cluster.config_path(node).read_text().replace(old, new))
        cluster.start_node(node)
    cluster.wait_ready(1)
    cluster.cli.run("cluster health --wait 20s")


def test_a_controller_that_lost_its_majority_is_not_reported_as_the_quorum_leader(cluster: OttlaProcesses) -> None:
    active = until("a leader", 30, cluster.active_controller)
    cluster.kill(*(node for node in cluster.node_ids if node != active))
    until("the reason", 30, lambda: "ottla quorum recover" in http.get(cluster.nodes[active].http, "/readyz")[1])
    cluster.cli.run("quorum describe --timeout 3s", code=1)
