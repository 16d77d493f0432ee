"""docs/operations/procedures.md: replacing a disk, replacing a node, growing a cluster."""

import json
import shutil
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

from faults.operations.steps import Operator
from harness import quorum, replicas, topics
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
        (cluster.directory / f"node-{node.id}.properties").write_text(text)


def voters(cluster: OttlaProcesses) -> dict[int, object]:
    return quorum.voters((cluster.nodes[1].host, cluster.nodes[1].kafka_port))


def roll(cluster: OttlaProcesses, *nodes: int) -> None:
    for node in nodes:
        cluster.stop(node)
        cluster.restart(node)


def spread(operator: Operator, options: str) -> None:
    plan = operator.cluster.directory / "plan.json"
    plan.write_text(operator.run(f"topic reassign plan orders {options}"))
    operator.run(f"topic reassign execute --file {plan} --wait 1m")


def test_replacing_a_disk(binary: Path, cluster: OttlaProcesses) -> None:
    operator = Operator(binary, cluster)
    topics.create(cluster.bootstrap, "orders", 3)
    written = operator.write("orders", "before")
    old = until("the voters", 30, lambda: voters(cluster))[3]

    cluster.stop(3)
    shutil.rmtree(cluster.data_dir(3))
    (cluster.data_dir(3) / "lost+found").mkdir(parents=True)
    cluster.restart(3)
    until("the new disk votes", 60, lambda: voters(cluster).get(3, old) != old)

    written |= operator.write("orders", "after")
    operator.run("cluster debug-check")
    assert replicas.unequal(cluster, "orders") == []
    assert operator.read("orders") == written


@pytest.mark.full
def test_replacing_a_node_under_a_new_id(binary: Path, cluster: OttlaProcesses) -> None:
    operator = Operator(binary, cluster)
    topics.create(cluster.bootstrap, "orders", 3)
    written = operator.write("orders", "before")

    cluster.kill(3)
    del cluster.nodes[3]
    configure(cluster, add=[4])
    cluster.start_node(4)
    roll(cluster, 1, 2)
    cluster.wait_ready(4)
    spread(operator, "--brokers 1,2,4")
    operator.run("cluster unregister-broker 3")
    until("the old voter is removed", 150, lambda: set(voters(cluster)) == {1, 2, 4}, poll_s=1)

    assert replicas.unequal(cluster, "orders") == []
    assert operator.read("orders") == written


def test_adding_a_broker(binary: Path, start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start_cluster(brokers=1)
    operator = Operator(binary, cluster)
    operator.run("topic create orders -p 4")
    written = operator.write("orders", "before")

    configure(cluster, add=[2], roles=("broker",))
    cluster.restart(2)
    spread(operator, "--brokers 1,2")

    until("the moved logs are deleted", 20, lambda: len(list(cluster.data_dir(1).glob("orders*"))) == 2)
    assert operator.read("orders") == written


def test_adding_a_rack(binary: Path, start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start_cluster(brokers=1)
    operator = Operator(binary, cluster)
    racks = {1: "a", 2: "a", 3: "b", 4: "b"}
    configure(cluster, add=[2, 3, 4], roles=("broker",))
    cluster.stop(1)
    for node, rack in racks.items():
        with (cluster.directory / f"node-{node}.properties").open("a") as file:
            file.write(f"\nbroker.rack={rack}\n")
        cluster.restart(node)
    operator.run("topic create orders" + " --replicas 1,2" * 8)

    plan = json.loads(operator.run("topic reassign plan orders"))
    targets = [partition["replicas"] for partition in plan["partitions"]]
    assert [sorted(racks[node] for node in nodes) for nodes in targets] == [["a", "b"]] * 8
    assert Counter(node for nodes in targets for node in nodes) == dict.fromkeys(racks, 4)
    assert Counter(nodes[0] for nodes in targets) == dict.fromkeys(racks, 2)

    spread(operator, "")
    again = "topic reassign plan orders"
    until("a second plan to move nothing", 10, lambda: json.loads(operator.run(again)) == plan)


@pytest.mark.full
def test_growing_from_one_node_to_three(binary: Path, start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start_cluster(brokers=1)
    operator = Operator(binary, cluster)
    operator.run("topic create orders -p 3")
    written = operator.write("orders", "before")

    configure(cluster, add=[2, 3])
    cluster.restart(2)
    cluster.restart(3)
    roll(cluster, 1)
    until("three voters", 60, lambda: set(voters(cluster)) == {1, 2, 3})
    spread(operator, "--brokers 1,2,3 -r 3")

    assert replicas.unequal(cluster, "orders") == []
    cluster.kill(1)
    operator.run("topic create after-the-first-node")
    cluster.restart(1)
    assert operator.read("orders") == written
