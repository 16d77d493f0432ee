"""docs/operations/maintenance.md: replacing a disk, replacing a node, growing a cluster."""

import json
import shutil
from collections import Counter
from collections.abc import Callable, Iterable

import pytest

from harness import http, quorum, replicas, tagged, topics
from harness.ottla import OttlaProcesses
from harness.ports import free_block
from harness.properties import PORTS_PER_NODE, Node, render
from harness.waiting import until

COMBINED = ("broker", "controller")


def configure(cluster: OttlaProcesses, add: Iterable[int] = (), roles: tuple[str, ...] = COMBINED) -> None:
    """Adds nodes on new ports and rewrites every node's configuration file."""
    for node in add:
        cluster.nodes[node] = Node(node, roles, free_block(PORTS_PER_NODE), cluster.directory)
    nodes = cluster.nodes.values()
    cluster.node_ids = cluster.broker_ids = tuple(cluster.nodes)
    cluster.bootstrap = ",".join(f"{node.host}:{node.kafka_port}" for node in nodes)
    for node in nodes:
        text = render(node, [voter for voter in nodes if voter.is_controller])
        cluster.config_path(node.id).write_text(text)


def voters(cluster: OttlaProcesses) -> dict[int, object]:
    return quorum.voters(cluster.address(1))


def test_the_documented_procedure_replaces_a_disk(cluster: OttlaProcesses) -> None:
    topics.create(cluster.bootstrap, "orders", 3)
    written = tagged.write(cluster, "orders", "before")
    old = until("the voters", 30, lambda: voters(cluster))[3]

    cluster.stop(3)
    shutil.rmtree(cluster.data_dir(3))
    (cluster.data_dir(3) / "lost+found").mkdir(parents=True)
    cluster.restart(3)
    until("the new disk votes", 60, lambda: voters(cluster).get(3, old) != old)

    written |= tagged.write(cluster, "orders", "after")
    cluster.cli.run("cluster debug-check")
    until("equal segment files", 30, lambda: not replicas.unequal(cluster, "orders"))
    assert tagged.read(cluster, "orders") == written


@pytest.mark.full
def test_the_documented_procedure_replaces_a_node_under_a_new_id(cluster: OttlaProcesses) -> None:
    topics.create(cluster.bootstrap, "orders", 3)
    written = tagged.write(cluster, "orders", "before")

    cluster.kill(3)
    del cluster.nodes[3]
    configure(cluster, add=[4])
    cluster.start_node(4)
    cluster.roll(1, 2)
    cluster.wait_ready(4)
    cluster.cli.run("broker decommission 3 --wait")
    until("the old voter is removed", 150, lambda: set(voters(cluster)) == {1, 2, 4}, poll_s=1)
    until("the old broker is removed", 30, lambda: not cluster.cli.json("cluster describe")["fenced_brokers"], poll_s=1)

    until("equal segment files", 30, lambda: not replicas.unequal(cluster, "orders"))
    assert tagged.read(cluster, "orders") == written


@pytest.mark.full
def test_the_documented_procedure_grows_three_controllers_to_five(cluster: OttlaProcesses) -> None:
    configure(cluster, add=(4, 5))
    for node in (1, 2, 3, 4, 5):
        if cluster.is_running(node):
            cluster.stop(node)
        cluster.start_node(node)
        until(f"node {node} ready", 60, lambda node=node: http.is_ready(cluster.nodes[node].http))
    assert set(voters(cluster)) == {1, 2, 3, 4, 5}


@pytest.mark.full
def test_new_controllers_that_start_first_are_ready_once_they_are_added(cluster: OttlaProcesses) -> None:
    admin = cluster.cli
    configure(cluster, add=(4, 5))
    for node in (4, 5):
        cluster.restart(node)
        assert "ottla quorum add" in http.get(cluster.nodes[node].http, "/readyz")[1]
        admin.run(f"quorum add {node}@127.0.0.1:{cluster.nodes[node].controller_port}")
        until(f"node {node} ready", 60, lambda node=node: http.is_ready(cluster.nodes[node].http))


def test_the_documented_procedure_adds_a_broker(start_cluster: Callable[..., OttlaProcesses]) -> None:
    # Both brokers use one disk, which may be nearly full.
    cluster = start_cluster({"ottla.balancer.disk.percent.max": "100"}, brokers=1)
    cluster.cli.run("topic create orders -p 4")
    written = tagged.write(cluster, "orders", "before")

    cluster.add_broker(2, {})
    cluster.cli.run("cluster balance --wait")

    until("the moved logs are deleted", 20, lambda: len(list(cluster.data_dir(1).glob("orders*"))) == 2)
    assert tagged.read(cluster, "orders") == written


def test_the_documented_procedure_adds_a_rack(start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start_cluster(brokers=1)
    racks = {1: "a", 2: "a", 3: "b", 4: "b"}
    configure(cluster, add=[2, 3, 4], roles=("broker",))
    cluster.stop(1)
    for node, rack in racks.items():
        with cluster.config_path(node).open("a") as file:
            file.write(f"\nbroker.rack={rack}\n")
        cluster.restart(node)
    cluster.cli.run("topic create orders" + " --replicas 1,2" * 8)

    plan = json.loads(cluster.cli.run("topic reassign plan orders").out)
    targets = [partition["replicas"] for partition in plan["partitions"]]
    assert [sorted(racks[node] for node in nodes) for nodes in targets] == [["a", "b"]] * 8
    assert Counter(node for nodes in targets for node in nodes) == dict.fromkeys(racks, 4)
    assert Counter(nodes[0] for nodes in targets) == dict.fromkeys(racks, 2)

    (cluster.directory / "plan.json").write_text(json.dumps(plan))
    cluster.cli.run(f"topic reassign execute --file {cluster.directory / 'plan.json'} --wait 1m")
    again = "topic reassign plan orders"
    until("a second plan to move nothing", 10, lambda: json.loads(cluster.cli.run(again).out) == plan)


@pytest.mark.full
def test_the_documented_procedure_grows_a_cluster_from_one_node_to_three(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster(brokers=1)
    cluster.cli.run("topic create orders -p 3")
    written = tagged.write(cluster, "orders", "before")

    configure(cluster, add=[2, 3])
    cluster.restart(2)
    cluster.restart(3)
    cluster.roll(1)
    until("three voters", 60, lambda: set(voters(cluster)) == {1, 2, 3})
    cluster.cli.run("topic alter orders -r 3 --wait")

    until("equal segment files", 30, lambda: not replicas.unequal(cluster, "orders"))
    cluster.kill(1)
    cluster.cli.run("topic create after-the-first-node")
    cluster.restart(1)
    assert tagged.read(cluster, "orders") == written
