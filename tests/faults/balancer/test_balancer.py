"""docs/operations/maintenance.md on real processes (guarantees `safe-reassignment`, `disk-failure-isolation`)."""

import random
import shutil
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer

from faults.balancer.background import Background
from harness import http, recorded, tagged, topics
from harness.chaos.rig import Rig
from harness.console import Console
from harness.history import History, require_verifier
from harness.invariants import violated_invariants
from harness.load import SteadyLoad, number_in
from harness.logread import read_to_eof
from harness.ottla import OttlaProcesses, Start
from harness.plugins.failures import running
from harness.properties import DEFAULT_LEADER_RETURN
from harness.scenario import Skipped
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

# All nodes share one disk, which may be nearly full.
SETTINGS = {**DEFAULT_LEADER_RETURN, "ottla.balancer.disk.percent.max": "100", "broker.session.timeout.ms": "10000"}
# Both brokers that go are in one rack. Four brokers in three racks could not hold equal bytes with three replicas.
RACKS = {1: "a", 2: "a", 3: "b", 4: "b", 5: "c", 6: "c"}
#: One round for each step of the scenario: growth, a dead broker, a decommission and a failed disk.
#: A copy is not throttled below `min.insync.replicas`, so a round must leave some moving partitions above it.
FAULTS = [
    "kill controller for 2s and kill 5 for 1s after 2s and cut 4 for 3s after 1s and freeze leader for 3s after 2s",
    # All partitions of broker 5 may have a replica on the controller, so broker 6, to which they move, is isolated for
    # longer than the controller.
    "cut 6 for 7s and cut controller for 4s and kill 6 for 1s after 10s",
    "kill 6 for 1s and freeze controller for 3s after 1s and cut-replication 4 for 3s after 1s",
    "kill 4 for 1s and kill controller for 1s and cut leader for 3s after 2s",
]
CHECKED = "checked"


@dataclass(frozen=True)
class Usage:
    #: The bytes of each broker's logs.
    held: dict[int, int]
    #: The bytes that followers have appended so far.
    received: float

    @property
    def total(self) -> int:
        return sum(self.held.values())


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


def fill(cluster: OttlaProcesses, topic: str, partitions: int) -> None:
    """Creates a topic whose partitions have between 0.3 and 1 MB."""
    cluster.cli.run(f"topic create {topic} -p {partitions} -r 3")
    topics.wait_in_sync(cluster, topic)
    producer, draw = Producer({"bootstrap.servers": cluster.bootstrap, **topics.CLIENT}), random.Random(1)
    for partition in range(partitions):
        for _ in range(draw.randint(3, 10)):
            producer.produce(topic, bytes(100_000), partition=partition)
    assert producer.flush(120) == 0


def layout(cluster: OttlaProcesses) -> list[topics.Partition]:
    client = topics.admin(cluster.bootstrap)
    described = until("the metadata", 60, lambda: topics.describe_all(client))
    return [partition for topic in described.values() for partition in topic.values()]


def sizes(cluster: OttlaProcesses) -> dict[int, int]:
    held = Counter()
    for row in cluster.cli.json("cluster log-dirs"):
        held[row["broker"]] += row["log_bytes"]
    return dict(held)


def log_dirs(cluster: OttlaProcesses, node: int) -> list[dict[str, Any]]:
    return sorted(cluster.cli.json(f"cluster log-dirs --broker {node}"), key=lambda row: row["path"])


def status(cluster: OttlaProcesses) -> dict[str, Any]:
    return cluster.cli.json("cluster balance --dry-run")


def conditions(cluster: OttlaProcesses) -> dict[int, list[str]]:
    return {row["id"]: row["conditions"] for row in status(cluster)["brokers"]}


def is_settled(cluster: OttlaProcesses, nodes: list[int]) -> bool:
    now = status(cluster)
    if now["waiting"] or now["moving"] + now["planned"] + now["blocked"]:
        return False
    return all(
        it.leader == it.replicas[0] and set(it.replicas) == set(it.isr) <= set(nodes) for it in layout(cluster)
    )


def is_even(loads: Mapping[int, int], nodes: list[int]) -> bool:
    mean = sum(loads[node] for node in nodes) / len(nodes)
    return all(abs(loads[node] - mean) <= mean / 10 for node in nodes)


@pytest.fixture
def rig(request: pytest.FixtureRequest, binary: Path, workspace: Path) -> Iterator[Rig]:
    """Brokers 1 to 3, which are also the controllers, and three that have not started. Each has two log directories."""
    delays = {"ottla.balancer.delay.ms": "5000", "ottla.balancer.repair.delay.ms": "20000"}
    # The moves must outlast the faults.
    settings = {**DEFAULT_LEADER_RETURN, **delays, "ottla.balancer.bytes.per.second": "400000"}
    try:
        rig = Rig(binary, workspace, settings, spare=(4, 5, 6))
    except Skipped as reason:
        pytest.skip(str(reason))
    for node, disks in rig.disks.items():
        both = f"{disks.log.path}/first,{disks.log.path}/second"
        rig.cluster.reconfigure(node, {"broker.rack": RACKS[node], "log.dirs": both})
    with running(rig.cluster, request.session):
        yield rig


@pytest.mark.alone
@pytest.mark.isolated("net", "mount")
def test_the_balancer_handles_added_lost_and_drained_brokers_and_a_failed_disk_under_chaos(
    rig: Rig, workspace: Path, console: Console
) -> None:
    cluster = rig.cluster

    def strike_while_moving() -> None:
        until("moves", 120, lambda: status(cluster)["moving"], poll_s=1)
        chaos.strike()
        after = status(cluster)
        assert after["moving"] + after["planned"], "the moves ended before the faults"

    def settle(nodes: list[int], before: Usage, minimum: float) -> None:
        until("the balancer to finish", 240, lambda: is_settled(cluster, nodes), poll_s=1)
        partitions, after = layout(cluster), usage()
        for it in partitions:
            assert len(it.isr) == 3 and {RACKS[node] for node in it.isr} == {RACKS[node] for node in nodes}, it
        # Two followers also receive whatever the clients have written meanwhile.
        copied = after.received - before.received - (after.total - before.total) * 2 / 3
        leaders = Counter(it.leader for it in partitions)
        console.step(f"copied {copied / minimum:.2f} times the minimum; bytes {after.held}, leaders {dict(leaders)}")
        assert is_even(leaders, nodes), leaders
        # With five brokers, the one that is alone in its rack must hold a replica of every partition.
        assert is_even(after.held, [node for node in nodes if nodes != [1, 2, 3, 4, 6] or node != 6]), after.held
        assert 0.8 * minimum <= copied <= 1.2 * minimum

    def usage() -> Usage:
        return Usage(sizes(cluster), chaos.received_bytes())

    with checked_load(cluster, workspace), History(workspace / "faults.jsonl") as faults:
        fill(cluster, "ballast", 60)
        chaos = Background(rig, faults)
        with chaos.running(workspace, FAULTS):
            with chaos.round():
                console.step("three brokers join")
                before = usage()
                for step in (cluster.start_node, cluster.wait_ready, chaos.absent.remove):
                    for node in (4, 5, 6):
                        step(node)
                strike_while_moving()
                settle([1, 2, 3, 4, 5, 6], before, before.total / 2)

            with chaos.round():
                console.step("broker 5 dies")
                before = usage()
                chaos.remove(5, "kill")
                strike_while_moving()
                settle([1, 2, 3, 4, 6], before, before.held[5])
                assert conditions(cluster)[5] == ["down", "lost"]
                # Until it is given up, the cluster does not count as healthy.
                cluster.cli.run("broker decommission 5 --wait")

            with chaos.round():
                console.step("broker 6 is decommissioned")
                before = usage()
                cluster.cli.run("broker decommission 6")
                strike_while_moving()
                settle([1, 2, 3, 4], before, before.held[6])
                assert "can be stopped" in cluster.cli.run("broker decommission 6 --wait").out
                chaos.remove(6, "stop")
                until("both are removed", 60, lambda: set(conditions(cluster)) == {1, 2, 3, 4}, poll_s=1)

            with chaos.round():
                console.step("a disk of broker 4 fails")
                disks, before = rig.disks[4], usage()
                _, second = log_dirs(cluster, 4)
                disks.shim.plan(f"at={second['path']} sync-eio write-eio")
                until("the disk to fail", 60, lambda: http.metric(rig.http(4), "ottla_log_dir_offline"), poll_s=0.1)
                chaos.strike()
                settle([1, 2, 3, 4], before, second["log_bytes"])
                assert log_dirs(cluster, 4)[0]["log_bytes"] >= 0.99 * before.held[4]
                # Until the disk is taken out, the cluster does not count as healthy.
                cluster.restart_with(4, {"log.dirs": f"{disks.log.path}/first"})
                # These faults can take out all replicas of a partition. An unacknowledged tail then counts as a
                # possible loss until it is purged. Both histories are still checked for lost records.
                if cluster.cli.json("stray list"):
                    cluster.cli.run("stray purge --all --execute")
    assert not violated_invariants(cluster)
    events = cluster.cli.run("cluster events --kind node --limit 1000").out
    assert "broker 5 is lost" in events and "broker 6 was decommissioned" in events


def test_a_broker_drain_can_be_cancelled_and_survives_a_controller_failover(
    start_cluster: Start, workspace: Path
) -> None:
    slow = {"ottla.balancer.bytes.per.second": "20000", "ottla.balancer.moves.max": "2"}
    cluster = start_cluster({**SETTINGS, **slow}, brokers=4, controllers=3)

    def begin_drain() -> None:
        cluster.cli.run("broker decommission 4")
        moves = until("moves", 60, lambda: cluster.cli.json("topic reassign list"), poll_s=0.2)
        assert max(Counter(node for move in moves for node in move["adding"]).values()) <= 2

    with checked_load(cluster, workspace, 4):
        fill(cluster, "ballast", 12)
        begin_drain()
        cluster.cli.run("broker decommission 4 --cancel")
        assert cluster.cli.json("topic reassign list") == [] and conditions(cluster)[4] == []
        assert any(4 in it.isr for it in layout(cluster))

        begin_drain()
        assert "would remain" in cluster.cli.run("broker decommission 3", code=1).err
        cluster.kill(until("the active controller", 30, cluster.active_controller))
        until("a new controller", 60, cluster.active_controller)
        assert conditions(cluster)[4] == ["decommissioning"]
        cluster.cli.run("config set brokers ottla.balancer.bytes.per.second=100000000")
        cluster.cli.run("broker decommission 4 --wait")
        assert all(sorted(it.isr) == [1, 2, 3] for it in layout(cluster))

    cluster.stop(4)
    until("broker 4 is removed", 30, lambda: 4 not in conditions(cluster), poll_s=0.5)
    assert "is decommissioned" in cluster.cli.run("broker decommission 4").out
    cluster.start_node(4)
    assert cluster.wait_for_exit(4, 60) and "was decommissioned" in cluster.log(4)
    shutil.rmtree(cluster.data_dir(4))
    cluster.cli.run("cluster balance pause")
    cluster.restart(4)
    preview = status(cluster)
    assert preview["paused"] and preview["planned"] > 0 and preview["moving"] == 0
    assert "Balancer" in http.get(cluster.nodes[4].http, "/brokers/balancer", 30)[1]
    cluster.cli.run("cluster balance resume")
    cluster.cli.run("cluster balance --wait")
    assert any(4 in it.isr for it in layout(cluster))


def test_replication_factor_changes_respect_maintenance_mode_and_cordoned_brokers(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, controllers=1)
    cluster.cli.run("topic create orders -p 6 -r 1")
    written = tagged.write(cluster, "orders", "before")

    assert cluster.cli.run("broker maintenance 1 on", code=1).err.count("no other replica can lead") == 2
    cluster.cli.run("broker maintenance 1 off")
    assert "number of brokers" in cluster.cli.run("topic alter orders -r 4", code=1).err
    cluster.cli.run("topic alter orders -r 2 --wait")
    cluster.cli.run("broker maintenance 1 on")
    assert all(len(it.isr) == 2 and it.leader != 1 for it in layout(cluster))
    cluster.roll(1)
    assert conditions(cluster)[1] == ["maintenance"]
    cluster.cli.run("broker maintenance 1 off")
    until("the leaders return", 30, lambda: all(it.leader == it.replicas[0] for it in layout(cluster)), poll_s=0.5)

    assert "entries of log.dirs" in cluster.cli.run("config set broker/3 cordoned.log.dirs=/nowhere", code=1).err
    cluster.cli.run(f"config set broker/3 cordoned.log.dirs={cluster.data_dir(3)}")
    until("the cordon", 30, lambda: conditions(cluster)[3] == ["cordoned"], poll_s=0.2)
    assert "cordoned" in cluster.cli.run("topic create wide -r 3", code=1).err
    assert "cordoned" in cluster.cli.run("topic create named --replicas 3", code=1).err
    assert "no broker can take a replica" in cluster.cli.run("topic alter orders -r 3", code=1).err
    cluster.cli.run("config unset broker/3 cordoned.log.dirs")
    until("three replicas", 60, lambda: all(len(it.isr) == 3 for it in layout(cluster)), poll_s=0.5)
    cluster.cli.run("topic alter orders -r 1 --wait")
    assert Counter(node for it in layout(cluster) for node in it.replicas).total() == 6
    assert tagged.read(cluster, "orders") == written
