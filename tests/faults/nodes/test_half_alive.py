"""One node is slow or partly unreachable, and the other two keep serving the existing clients.

See the guarantees `slow-nodes-demoted` and `majority-stays-writable`.
"""

import time
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial

import pytest

from faults.nodes.cases import World
from faults.nodes.scene import NODES, PARTITIONS, REPLICATION_PORT, TOPIC, Scene
from faults.nodes.verify import HEAL_LIMIT_S, PROGRESS_LIMIT_S, create_topic, verify
from harness import demotions, topics
from harness.flow import run_for, warm_up
from harness.groups import verdict
from harness.groups.events import Kind
from harness.groups.group import Group
from harness.load import SteadyLoad
from harness.stutter import stuttering
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated("net", "mount")]

_RATE = 120.0
_HANG = "write-delay=600000 sync-delay=600000"
#: How long a broker must be healthy before its first demotion ends.
_HEALTHY_PERIOD_S = 5.0
#: Runs a test with the fault on the active controller's node, and on another: an index into `Scene.roles`.
_both_roles = pytest.mark.parametrize("role", [0, 1], ids=["controller", "other"])


@dataclass
class _Clients:
    """An idempotent producer and a group of two, with librdkafka's own timeouts."""

    scene: Scene
    load: SteadyLoad
    group: Group

    def check_progress(self, since: float) -> None:
        """Checks that every partition takes writes, and that the group reads and commits new records of each."""
        self.scene.check_writes(self.load, since)
        first, now = len(self.load.acks), time.monotonic()

        def has_committed() -> bool:
            self.group.update()
            events = [event for member in self.group.members for event in member.events if event.at > now]
            new = {(e.partition, e.offset + 1) for e in events if e.kind == Kind.RECORD and e.number >= first}
            done = {e.partition for e in events if e.kind == Kind.COMMITTED and (e.partition, e.offset) in new}
            return len(done) == PARTITIONS

        self.scene.expect("the group commits new records", "majority-stays-writable", has_committed, since)


@contextmanager
def _serving(scene: Scene) -> Iterator[_Clients]:
    """Starts the cluster and the clients. Afterwards all must recover, with nothing lost or repeated."""
    world, cluster = scene.world, scene.cluster
    with cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        with Group("readers", cluster.bootstrap, TOPIC, PARTITIONS, world.directory, session_ms=45_000) as group:
            host = group.new_host()
            for name in ("one", "two"):
                group.start(name, host)
            with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, _RATE) as load:
                warm_up(load, PARTITIONS)
                group.settle(60)
                until("every replica in sync", HEAL_LIMIT_S, scene.is_whole, poll_s=0.1)
                yield _Clients(scene, load, group)
                until("every replica in sync again", HEAL_LIMIT_S, scene.is_whole, poll_s=0.1)
            world.violations += group.drain(len(load.acks)) + group.leave()
        report = verdict.read(group)
        world.violations += report.violations
        world.check(
            not report.redelivered, "majority-stays-writable", f"the group got {report.redelivered} records again"
        )
        verify(world, cluster, TOPIC, load)
        world.verdict()


@contextmanager
def _planned(scene: Scene, *nodes: int, plan: str) -> Iterator[None]:
    before = {node: scene.shims[node].hits() for node in nodes}
    try:
        for node in nodes:
            scene.shims[node].plan(plan)
        until("a delayed call", 10, lambda: all(scene.shims[node].hits() > before[node] for node in nodes))
        scene.world.confirm_fault(f"{plan} on nodes {nodes}")
        yield
    finally:
        for node in nodes:
            scene.shims[node].clear()


_slow_syncs = partial(_planned, plan="sync-delay=200")


@contextmanager
def _stutter(scene: Scene, node: int) -> Iterator[None]:
    # The stops must stand out from the hiccups of a loaded machine. `bench.half_alive` has shorter ones.
    with stuttering(scene.cluster, node, 0.7) as stops:
        until("a suspended process", 10, lambda: any(stops))
        scene.world.confirm_fault(f"node {node} stops for 700 ms of every second")
        yield


@contextmanager
def _filtered(scene: Scene, *nodes: int) -> Iterator[None]:
    """Confirms the packet filters of these nodes, and removes them after the block."""
    try:
        until("dropped packets", 10, lambda: all(map(scene.network.dropped, nodes)))
        scene.world.confirm_fault(f"nodes {nodes} drop packets")
        yield
    finally:
        for node in nodes:
            scene.network.heal(node)


def _replication_port(scene: Scene, node: int) -> AbstractContextManager[None]:
    for caller in set(NODES) - {node}:
        scene.network.block(caller, node, [REPLICATION_PORT])
    return _filtered(scene, node)


def _inbound_ports(scene: Scene, node: int) -> AbstractContextManager[None]:
    for caller in set(NODES) - {node}:
        scene.block(caller, node)
    return _filtered(scene, node)


@contextmanager
def _wrong_address(scene: Scene, node: int) -> Iterator[None]:
    """The node is restarted with an address that nobody has, and again with its own."""

    def restart(host: str) -> None:
        scene.advertise(node, host)
        scene.cluster.stop(node)
        scene.cluster.start_node(node)

    restart(scene.network.vacant)
    # The node left every ISR when it stopped, so only the log shows that the other nodes cannot reach it.
    until("a demotion", 60, partial(demotions.logged, scene.cluster), poll_s=0.2)
    scene.world.confirm_fault(f"node {node} advertises {scene.network.vacant}")
    yield
    restart(scene.network.hosts[node])


_FAULTS: dict[str, Callable[[Scene, int], AbstractContextManager[None]]] = {
    "slow_syncs": _slow_syncs,
    "hung_disk": partial(_planned, plan=_HANG),
    "stutter": _stutter,
    "replication_port": _replication_port,
    "inbound_ports": _inbound_ports,
    "wrong_address": _wrong_address,
}


def _check_replaced(clients: _Clients, node: int, since: float, among: Collection[int] = range(PARTITIONS)) -> None:
    """Checks that the node gives up these partitions, that the clients work, and that it stays out."""
    scene = clients.scene
    scene.expect(f"node {node} has left the ISRs", "slow-nodes-demoted", lambda: scene.has_left(node, among), since)
    clients.check_progress(since)
    run_for(clients.load, _HEALTHY_PERIOD_S + 1)
    scene.world.check(scene.has_left(node, among), "slow-nodes-demoted", f"node {node} has returned during its fault")
    scene.check_writes(clients.load, since)


@_both_roles
@pytest.mark.parametrize("fault", _FAULTS)
def test_two_healthy_nodes_take_over_from_a_slow_or_partly_unreachable_one(world: World, fault: str, role: int) -> None:
    scene = Scene(world)
    with _serving(scene) as clients:
        victim, began = scene.roles()[role], time.monotonic()
        others = [node for node in NODES if node != victim]
        assert victim in {partition.leader for partition in scene.partitions(NODES).values()}
        with _FAULTS[fault](scene, victim):
            _check_replaced(clients, victim, began)
            scene.expect(
                "another controller is active", "slow-nodes-demoted", lambda: any(map(scene.is_active, others)), began
            )
            create_topic(world, scene.cluster, "meanwhile", "majority-stays-writable", PROGRESS_LIMIT_S, others)


@_both_roles
def test_a_hung_disk_does_not_affect_the_replicas_on_the_brokers_other_disk(world: World, role: int) -> None:
    """The replicas on the node's other disk keep their roles."""
    scene = Scene(world, disks=2)
    with _serving(scene) as clients:
        victim, began = scene.roles()[role], time.monotonic()
        second = scene.cluster.data_dir(victim).with_name("log-2")
        hung = [number for number in range(PARTITIONS) if (second / f"{TOPIC}-{number}").exists()]
        assert 0 < len(hung) < PARTITIONS
        with _planned(scene, victim, plan=f"at=/log-2/ {_HANG}"):
            _check_replaced(clients, victim, began, hung)

            def keeps_the_rest() -> bool:
                found = scene.partitions(NODES)
                return bool(found) and all(found[n].isr == NODES for n in range(PARTITIONS) if n not in hung)

            scene.expect("the replicas on the good disk are in sync", "disk-failure-isolation", keeps_the_rest, began)


@_both_roles
def test_one_of_two_idle_brokers_that_cannot_reach_each_other_is_demoted(world: World, role: int) -> None:
    """One of the two brokers is demoted before any write has to wait for it."""
    scene = Scene(world)
    with _serving(scene) as clients:
        ends = scene.roles()[role], scene.roles()[2]
        with clients.load.idle():
            until("the last acknowledgement", 30, lambda: clients.load.acks.acked == len(clients.load.acks))
            began = time.monotonic()
            scene.block(*ends)
            scene.block(*reversed(ends))
            scene.expect(
                "one of them has left the ISRs", "slow-nodes-demoted", lambda: any(map(scene.has_left, ends)), began
            )
        with _filtered(scene, *ends):
            clients.check_progress(time.monotonic())


def test_a_broker_that_is_demoted_again_must_stay_healthy_twice_as_long_to_return(world: World) -> None:
    scene = Scene(world)
    with _serving(scene):
        victim = scene.roles()[1]
        for period_s in (_HEALTHY_PERIOD_S, 2 * _HEALTHY_PERIOD_S):
            with _slow_syncs(scene, victim):
                scene.expect(
                    "it has left the ISRs", "slow-nodes-demoted", lambda: scene.has_left(victim), time.monotonic()
                )
                ended = time.monotonic()
            if scene.expect("it has returned", "slow-nodes-demoted", lambda: not scene.has_left(victim), ended):
                took = time.monotonic() - ended
                world.check(
                    took >= period_s, "slow-nodes-demoted", f"it returned after {took:.1f} s, not {period_s:.0f} s"
                )
            until("every replica in sync", HEAL_LIMIT_S, scene.is_whole, poll_s=0.1)
        world.check(len(demotions.logged(scene.cluster)) >= 2, "probe", "the logs do not show both demotions")


@pytest.mark.parametrize("role", [0, 2], ids=["controller", "other"])
def test_a_slow_node_returns_to_the_isrs_when_a_second_one_dies(world: World, role: int) -> None:
    scene = Scene(world)
    with _serving(scene) as clients:
        slow, dead = scene.roles()[1], scene.roles()[role]
        left = tuple(node for node in NODES if node != dead)

        def is_needed() -> bool:
            return {partition.isr for partition in scene.partitions(left).values()} == {left}

        with _slow_syncs(scene, slow):
            scene.expect(
                "the slow node has left the ISRs", "slow-nodes-demoted", lambda: scene.has_left(slow), time.monotonic()
            )
            killed = scene.cluster.kill(dead)
            scene.expect("the slow node is in every ISR", "slow-nodes-demoted", is_needed, killed)
            clients.check_progress(killed)
        scene.cluster.restart(dead)


def test_the_backup_goes_on_without_an_unreachable_broker(world: World) -> None:
    scene, bucket = Scene(world), world.directory / "bucket"
    bucket.mkdir()
    settings = {"ottla.remote.storage.url": bucket.as_uri(), "ottla.backup.interval.ms": "500"}
    for node in NODES:
        scene.cluster.reconfigure(node, settings)

    def points() -> set[str]:
        return {path.name for path in bucket.rglob("*-complete")}

    with _serving(scene):
        until("a restore point", HEAL_LIMIT_S, points, poll_s=0.1)
        began = time.monotonic()
        with _replication_port(scene, 3):
            scene.expect("node 3 has left the ISRs", "slow-nodes-demoted", lambda: scene.has_left(3), began)
            known = points()
            scene.expect(
                "two more restore points", "majority-stays-writable", lambda: len(points() - known) >= 2, began
            )


def test_no_broker_is_demoted_if_all_are_slow(world: World) -> None:
    scene = Scene(world)
    with _serving(scene) as clients:
        before, began = scene.partitions(NODES), time.monotonic()
        with _slow_syncs(scene, *NODES):
            run_for(clients.load, 10)
            clients.check_progress(began)
            world.check(scene.partitions(NODES) == before, "slow-nodes-demoted", "a leader or an ISR has changed")
        run_for(clients.load, 4)
        found = demotions.logged(scene.cluster)
        world.check(not found, "slow-nodes-demoted", f"demotions: {found}")
