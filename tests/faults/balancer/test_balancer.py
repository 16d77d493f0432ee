"""docs/guide/balancing.md on real processes (P-56, P-57)."""

import random
import re
import shutil
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer

from faults.operations.steps import Operator
from harness import http, recorded, topics
from harness.console import Console
from harness.history import History, require_verifier
from harness.load import SteadyLoad, number_in
from harness.logread import read_to_eof
from harness.ottla import OttlaProcesses
from harness.properties import DEFAULT_LEADER_RETURN
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

Start = Callable[..., OttlaProcesses]
# All nodes share one disk, which may be nearly full.
SETTINGS = {**DEFAULT_LEADER_RETURN, "ottla.balancer.disk.percent.max": "100", "broker.session.timeout.ms": "10000"}
RACKS = {node: "abc"[(node - 1) % 3] for node in range(1, 7)}
CHECKED = "checked"


@contextmanager
def checked_load(cluster: OttlaProcesses, workspace: Path, partitions: int = 12) -> Iterator[None]:
    """Produces throughout the block, and then verifies that every record is stored once and in order."""
    require_verifier()
    topics.create(cluster.bootstrap, CHECKED, partitions)
    with History(workspace / "balancer.jsonl") as history:
        history.begin("balancer")
        with SteadyLoad(cluster.bootstrap, CHECKED, partitions, 40, history=history) as load:
            yield
        assert not load.acks.errors and load.acks.acked == len(load.acks) > 0
        read_to_eof(cluster.bootstrap, CHECKED, partitions, recorded.FinalRead(history, CHECKED, number_in))
    assert not recorded.violations(history)


def fill(operator: Operator, topic: str, partitions: int) -> None:
    """Creates a topic whose partitions have between 0.3 and 1 MB."""
    operator.run(f"topic create {topic} -p {partitions} -r 3")
    topics.wait_in_sync(operator.cluster, topic)
    producer, draw = Producer({"bootstrap.servers": operator.cluster.bootstrap, **topics.CLIENT}), random.Random(1)
    for partition in range(partitions):
        for _ in range(draw.randint(3, 10)):
            producer.produce(topic, bytes(100_000), partition=partition)
    assert producer.flush(120) == 0


def layout(cluster: OttlaProcesses) -> list[topics.Partition]:
    client = topics.admin(cluster.bootstrap)
    described = until("the metadata", 60, lambda: topics.describe_all(client))
    return [partition for topic in described.values() for partition in topic.values()]


def sizes(operator: Operator) -> dict[int, int]:
    return {row["broker"]: row["log_bytes"] for row in operator.json("cluster log-dirs")}


def moved_bytes(cluster: OttlaProcesses, node: int) -> float:
    """Returns the bytes that a broker has sent to the replicas that the balancer added."""
    page = http.get(cluster.nodes[node].http, "/metrics", 30)[1]
    return float(re.search(r"^ottla_broker_throttled_replication_bytes_total (\S+)", page, re.MULTILINE)[1])


def status(operator: Operator) -> dict[str, Any]:
    return operator.json("cluster balance --dry-run")


def conditions(operator: Operator) -> dict[int, list[str]]:
    return {row["id"]: row["conditions"] for row in status(operator)["brokers"]}


def is_even(loads: Mapping[int, int], nodes: list[int]) -> bool:
    mean = sum(loads[node] for node in nodes) / len(nodes)
    return all(abs(loads[node] - mean) <= mean / 10 for node in nodes)


def test_growing_losing_and_draining(start_cluster: Start, binary: Path, workspace: Path, console: Console) -> None:
    settings = {**SETTINGS, "ottla.balancer.delay.ms": "5000", "ottla.balancer.repair.delay.ms": "20000"}
    cluster = start_cluster(settings, controllers=1, only={node: {"broker.rack": RACKS[node]} for node in (1, 2, 3)})
    operator, sent = Operator(binary, cluster), {}

    def settle(nodes: list[int], minimum: int) -> dict[int, int]:
        def is_done() -> bool:
            now = status(operator)
            if now["waiting"] or now["moving"] + now["planned"] + now["blocked"]:
                return False
            return all(it.leader == it.replicas[0] and set(it.replicas) <= set(nodes) for it in layout(cluster))

        until("the balancer to finish", 240, is_done, poll_s=1)
        partitions, before = layout(cluster), sum(sent.values())
        for it in partitions:
            assert sorted(RACKS[node] for node in it.isr) == ["a", "b", "c"] and len(it.replicas) == 3, it
        leaders, held = Counter(it.leader for it in partitions), sizes(operator)
        sent.update({node: moved_bytes(cluster, node) for node in filter(cluster.is_running, cluster.broker_ids)})
        copied = sum(sent.values()) - before
        console.step(f"copied {copied / minimum:.2f} times the minimum; bytes {held}, leaders {dict(leaders)}")
        assert is_even(leaders, nodes), leaders
        # Every rack holds one replica of each partition, however many brokers it has.
        assert all(is_even(held, [node for node in nodes if RACKS[node] == rack]) for rack in "abc"), held
        assert 0.8 * minimum <= copied <= 1.2 * minimum
        return held

    with checked_load(cluster, workspace):
        fill(operator, "ballast", 60)
        total = sum(sizes(operator).values())
        operator.run("cluster balance pause")
        for node in (4, 5, 6):
            cluster.add_broker(node, {**settings, "broker.rack": RACKS[node]})
        preview = status(operator)
        assert preview["paused"] and preview["planned"] > 0 and preview["moving"] == 0
        assert "Balancer" in http.get(cluster.nodes[1].http, "/brokers/balancer", 30)[1]
        operator.run("cluster balance resume")
        held = settle([1, 2, 3, 4, 5, 6], total // 2)
        assert is_even(held, list(RACKS)), held

        cluster.kill(1)
        held = settle([2, 3, 4, 5, 6], held[1])
        assert conditions(operator)[1] == ["down", "lost"]

        assert "can be stopped" in operator.run("broker decommission 2 --wait")
        settle([3, 4, 5, 6], held[2])
        cluster.stop(2)
        operator.run("broker decommission 1 --wait")
        until("both are removed", 30, lambda: set(conditions(operator)) == {3, 4, 5, 6}, poll_s=0.5)
        operator.run("cluster health --wait")
    events = operator.run("cluster events --since 1h")
    assert "broker 1 is lost" in events and "broker 2 was decommissioned" in events


def test_a_drain_is_cancelled_and_survives_a_failover(start_cluster: Start, binary: Path, workspace: Path) -> None:
    slow = {"ottla.balancer.bytes.per.second": "20000", "ottla.balancer.moves.max": "2"}
    cluster = start_cluster({**SETTINGS, **slow}, brokers=4, controllers=3)
    operator = Operator(binary, cluster)

    def begin_drain() -> None:
        operator.run("broker decommission 4")
        moves = until("moves", 60, lambda: operator.json("topic reassign list"), poll_s=0.2)
        assert max(Counter(node for move in moves for node in move["adding"]).values()) <= 2

    with checked_load(cluster, workspace, 4):
        fill(operator, "ballast", 12)
        begin_drain()
        operator.run("broker decommission 4 --cancel")
        assert operator.json("topic reassign list") == [] and conditions(operator)[4] == []
        assert any(4 in it.isr for it in layout(cluster))

        begin_drain()
        assert "would remain" in operator.run("broker decommission 3", code=1)
        cluster.kill(until("the active controller", 30, cluster.active_controller))
        until("a new controller", 60, cluster.active_controller)
        assert conditions(operator)[4] == ["decommissioning"]
        operator.run("config set brokers ottla.balancer.bytes.per.second=100000000")
        operator.run("broker decommission 4 --wait")
        assert all(sorted(it.isr) == [1, 2, 3] for it in layout(cluster))

    cluster.stop(4)
    until("broker 4 is removed", 30, lambda: 4 not in conditions(operator), poll_s=0.5)
    assert "is decommissioned" in operator.run("broker decommission 4")
    cluster.start_node(4)
    assert cluster.wait_for_exit(4, 60) and "was decommissioned" in cluster.log_path(4).read_text()
    shutil.rmtree(cluster.data_dir(4))
    cluster.restart(4)
    operator.run("cluster balance --wait")
    assert any(4 in it.isr for it in layout(cluster))


def test_maintenance_cordon_and_replication_factor(start_cluster: Start, binary: Path) -> None:
    cluster = start_cluster(SETTINGS, controllers=1)
    operator = Operator(binary, cluster)
    operator.run("topic create orders -p 6 -r 1")
    written = operator.write("orders", "before")

    assert operator.run("broker maintenance 1 on", code=1).count("no other replica can lead") == 2
    operator.run("broker maintenance 1 off")
    assert "number of brokers" in operator.run("topic alter orders -r 4", code=1)
    operator.run("topic alter orders -r 2 --wait")
    operator.run("broker maintenance 1 on")
    assert all(len(it.isr) == 2 and it.leader != 1 for it in layout(cluster))
    cluster.stop(1)
    cluster.restart(1)
    assert conditions(operator)[1] == ["maintenance"]
    operator.run("broker maintenance 1 off")
    until("the leaders return", 30, lambda: all(it.leader == it.replicas[0] for it in layout(cluster)), poll_s=0.5)

    assert "entries of log.dirs" in operator.run("config set broker/3 cordoned.log.dirs=/nowhere", code=1)
    operator.run(f"config set broker/3 cordoned.log.dirs={cluster.data_dir(3)}")
    until("the cordon", 30, lambda: conditions(operator)[3] == ["cordoned"], poll_s=0.2)
    assert "cordoned" in operator.run("topic create wide -r 3", code=1)
    assert "cordoned" in operator.run("topic create named --replicas 3", code=1)
    assert "no broker can take a replica" in operator.run("topic alter orders -r 3", code=1)
    operator.run("config unset broker/3 cordoned.log.dirs")
    until("three replicas", 60, lambda: all(len(it.isr) == 3 for it in layout(cluster)), poll_s=0.5)
    operator.run("topic alter orders -r 1 --wait")
    assert Counter(node for it in layout(cluster) for node in it.replicas).total() == 6
    assert operator.read("orders") == written
