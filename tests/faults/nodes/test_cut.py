"""Tests network partitions (guarantees `fast-failover`, `epoch-fencing`), with each node in its own network namespace.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import CONTROLLER_LIMIT_S, FAILOVER_LIMIT_S, PROGRESS_LIMIT_S, create_topic, under_load, verify
from harness import http, raw, topics
from harness.flow import flows, run_for, slowest, warm_up
from harness.load import SteadyLoad
from harness.network import Network
from harness.ottla import OttlaProcesses
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated("net", "mount")]

TOPIC, PARTITIONS, RATE = "cut", 12, 600.0
#: Topic and rate of the producer that is on the isolated node's side of the partition.
_CUT_OFF_TOPIC, _CUT_OFF_RATE = "cut-off", 100.0
_NODES = (1, 2, 3)
_CUT_S = 6.0
#: Records sent up to this long after the partition starts may still be acknowledged, but no later ones.
_IN_FLIGHT_S = 0.5
#: A network partition drops packets silently, so clients need short timeouts to abandon a dead connection.
_SHORT_TIMEOUTS = {"socket.timeout.ms": 1500, "request.timeout.ms": 1500, "socket.connection.setup.timeout.ms": 1000}
_LAG_S = 4.0


@dataclass
class _Scene:
    """A running cluster with its virtual network and load."""

    world: World
    network: Network
    cluster: OttlaProcesses
    load: SteadyLoad

    def others(self, victim: int) -> list[int]:
        """Returns all nodes except `victim`."""
        return [node for node in _NODES if node != victim]

    def addresses(self, *nodes: int) -> list[tuple[str, int]]:
        """Returns the client addresses of the given nodes."""
        return [self.cluster.address(node) for node in nodes]

    def bootstrap(self, *nodes: int) -> str:
        """Returns a `bootstrap.servers` value with only the given nodes."""
        return ",".join(f"{host}:{port}" for host, port in self.addresses(*nodes))

    def active_among(self, *nodes: int) -> int | None:
        """Returns the active controller if it is one of the given nodes."""
        asked = (self.cluster.nodes[node] for node in nodes)
        return next((node.id for node in asked if http.metric(node.http, http.ACTIVE_CONTROLLER) == 1), None)

    def led_by(self, victim: int, via: list[int]) -> list[int] | None:
        """Returns the partitions that have not failed over from `victim`, or None if no queried node responds."""
        found = raw.describe(self.addresses(*via), TOPIC)
        return [n for n, p in found.items() if p.leader in (-1, victim)] if found else None


def _scene(world: World, run: Callable[[_Scene], None]) -> None:
    network = Network(_NODES)
    cluster = world.cluster(extra={"replica.lag.time.max.ms": f"{_LAG_S * 1000:.0f}"}, hosts=network.hosts)
    cluster.launch = {node: network.launch(node) for node in _NODES}
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE, client=_SHORT_TIMEOUTS) as load:
        try:
            run(_Scene(world, network, cluster, load))
        finally:
            for node in _NODES:
                network.heal(node)
        run_for(load, 1)
        flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)


def test_a_leader_in_a_network_partition_is_replaced_without_data_loss(world: World) -> None:
    """A leader and some clients are partitioned from the rest of the cluster (guarantee `epoch-fencing`)."""
    _scene(world, lambda scene: _cut_off(scene, active=False))


def test_an_active_controller_in_a_network_partition_is_replaced(world: World) -> None:
    """The active controller is partitioned from the rest of the cluster.

    See the guarantees `epoch-fencing` and `durable-metadata`.
    """
    _scene(world, lambda scene: _cut_off(scene, active=True))


def test_a_broker_that_cannot_reach_the_controllers_causes_no_data_loss(world: World) -> None:
    """A node loses only its controller traffic. Clients and replication still reach it."""
    _scene(world, _cut_from_controllers)


@pytest.mark.long
def test_a_node_whose_inbound_packets_are_dropped_causes_no_data_loss(world: World) -> None:
    """All inbound packets of a node are dropped (guarantee `epoch-fencing`)."""
    _scene(world, lambda scene: _one_way(scene, inbound=True, outbound=False))


@pytest.mark.long
def test_a_node_whose_outbound_packets_are_dropped_causes_no_data_loss(world: World) -> None:
    """All outbound packets of a node are dropped (guarantee `epoch-fencing`)."""
    _scene(world, lambda scene: _one_way(scene, inbound=False, outbound=True))


@pytest.mark.long
def test_two_brokers_that_cannot_reach_each_other_cause_no_data_loss(world: World) -> None:
    """Two brokers cannot reach each other, but both reach the active controller (guarantee `epoch-fencing`)."""
    _scene(world, _partial)


def _cut_off(scene: _Scene, active: bool) -> None:
    world, cluster = scene.world, scene.cluster
    first = until("an active controller", 30, lambda: scene.active_among(*_NODES))
    victim = first if active else scene.others(first)[0]
    others = scene.others(victim)
    topics.create(cluster.bootstrap, _CUT_OFF_TOPIC, PARTITIONS)
    with scene.network.inside(victim):
        inner = SteadyLoad(
            scene.bootstrap(victim), _CUT_OFF_TOPIC, PARTITIONS, _CUT_OFF_RATE,
            client={**_SHORT_TIMEOUTS, "message.timeout.ms": 4000},
        )
    with inner:
        warm_up(inner, PARTITIONS)
        began = time.monotonic()
        scene.network.cut(victim)
        _probe_cut(scene, victim)
        _check_failover(scene, victim, began)
        if active:
            successor = until("an active controller on the other side", 20, lambda: scene.active_among(*others))
            world.measure(f"node {successor} active", f"{(time.monotonic() - began) * 1000:,.0f} ms after isolation")
        create_topic(world, cluster, "meanwhile", "fast-failover", CONTROLLER_LIMIT_S, others)
        until("the end of the network partition", 30, lambda: time.monotonic() > began + _CUT_S, poll_s=0.1)
        with scene.network.inside(victim):
            called = cluster.metric(victim, http.ACTIVE_CONTROLLER)
            ready = http.get(cluster.nodes[victim].http, "/readyz")
        world.check(called == 0, "durable-metadata", f"the isolated node's active controller count is {called}")
        ready_still = ready is not None and ready[0] == 200
        world.check(not ready_still, "readiness", f"the isolated node reports ready: {ready}")
        _nothing_committed(world, inner, began, time.monotonic())
        scene.network.heal(victim)
        world.step("the network is restored")
        healed = time.monotonic()
        if flows(inner, range(PARTITIONS), FAILOVER_LIMIT_S) is None:
            world.check(False, "epoch-fencing", "the isolated clients did not recover")
        world.step(f"the isolated clients produce again after {time.monotonic() - healed:.1f} s")
    verify(world, cluster, _CUT_OFF_TOPIC, inner, may_fail=True)


def _nothing_committed(world: World, inner: SteadyLoad, began: float, ended: float) -> None:
    late = [ack for ack in inner.acks.acks() if began + _IN_FLIGHT_S < ack.sent_at and ack.acked_at < ended]
    rejected = len(inner.acks.errors)
    world.check(not late, "epoch-fencing", f"the isolated node acknowledged {len(late)} records, first {late[:1]}")
    world.step(f"the isolated node acknowledged {len(late)} records; {rejected} deliveries failed")


def _probe_cut(scene: _Scene, victim: int) -> None:
    host, port = scene.addresses(victim)[0]
    if scene.world.check(not scene.network.reaches(host, port), "probe", "the isolated node is reachable"):
        scene.world.confirm_fault(f"node {victim} cannot be reached")


def _check_failover(scene: _Scene, victim: int, began: float) -> None:
    others, world = scene.others(victim), scene.world
    try:
        until("leader failover", 20, lambda: scene.led_by(victim, others) == [])
        took = time.monotonic() - began
        world.measure("leaders moved", f"{took * 1000:,.0f} ms after isolation")
        world.check(took <= FAILOVER_LIMIT_S, "fast-failover", f"leaders moved after {took:.1f} s")
    except LimitExceeded as error:
        world.check(False, "epoch-fencing, fast-failover", f"{error}: {scene.led_by(victim, others)}")
    _flows(scene, range(PARTITIONS), began, FAILOVER_LIMIT_S, "fast-failover")


def _flows(scene: _Scene, partitions: range, began: float, limit_s: float, guarantee: str) -> None:
    world = scene.world
    if flows(scene.load, partitions, limit_s) is None:
        done = scene.load.first_acks_after(began + limit_s, 0)
        stuck = {n: p for n, p in raw.describe(scene.addresses(*_NODES), TOPIC).items() if n not in done}
        world.check(False, guarantee, f"no acknowledgement in {limit_s:.0f} s on {stuck}")
        return
    stall = slowest(scene.load, began)
    world.measure("longest stall", f"{stall * 1000:,.0f} ms")
    world.check(stall <= limit_s, guarantee, f"a partition stalled for {stall:.1f} s")


def _cut_from_controllers(scene: _Scene) -> None:
    active = until("an active controller", 30, lambda: scene.active_among(*_NODES))
    victim = scene.others(active)[0]
    others = scene.others(victim)
    began = time.monotonic()
    scene.network.cut_ports(victim, sorted({node.controller_port for node in scene.cluster.nodes.values()}))
    node = scene.cluster.nodes[victim]
    unreachable = not scene.network.reaches(node.host, node.controller_port, origin=active)
    alive = all(scene.network.reaches(node.host, node.kafka_port, origin=origin) for origin in (None, active))
    if scene.world.check(unreachable and alive, "probe", f"controller port cut: {unreachable}, broker alive: {alive}"):
        scene.world.confirm_fault(f"node {victim} is reachable by brokers and clients, but not by controllers")
    _check_failover(scene, victim, began)
    create_topic(scene.world, scene.cluster, "meanwhile", "fast-failover", CONTROLLER_LIMIT_S, others)
    run_for(scene.load, 2)
    found = raw.describe(scene.addresses(victim), TOPIC)
    claims = [n for n, p in found.items() if p.leader == victim]
    scene.world.step(f"the isolated broker's stale metadata still lists it as leader of {claims}")
    scene.network.heal(victim)


def _one_way(scene: _Scene, inbound: bool, outbound: bool) -> None:
    active = until("an active controller", 30, lambda: scene.active_among(*_NODES))
    victim = scene.others(active)[0]
    epochs = {node: _term(scene, node) for node in _NODES}
    began = time.monotonic()
    scene.network.cut(victim, inbound=inbound, outbound=outbound)
    _probe_cut(scene, victim)
    _check_failover(scene, victim, began)
    create_topic(scene.world, scene.cluster, "meanwhile", "fast-failover", CONTROLLER_LIMIT_S, scene.others(victim))
    run_for(scene.load, 5)
    rises = {node: _term(scene, node) - epochs[node] for node in scene.others(victim)}
    scene.world.check(max(rises.values()) <= 3, "epoch-fencing", f"elections do not settle: terms rose by {rises}")
    stall = slowest(scene.load, began + FAILOVER_LIMIT_S / 2)
    scene.world.check(stall < 2, "epoch-fencing", f"a partition stalled for {stall:.1f} s long after the failover")
    scene.network.heal(victim)


def _term(scene: _Scene, node: int) -> float:
    return scene.cluster.metric(node, "kafka_server_raftmetrics_current_epoch") or 0


def _partial(scene: _Scene) -> None:
    active = until("an active controller", 30, lambda: scene.active_among(*_NODES))
    one, other = scene.others(active)
    before = {n: p.leader for n, p in raw.describe(scene.addresses(active), TOPIC).items()}
    began = time.monotonic()
    scene.network.cut_from(one, other)
    dropped = until("dropped packets between the two nodes", 10, lambda: scene.network.dropped(one))
    scene.world.confirm_fault(f"node {one} drops packets to and from node {other}: {dropped} so far")
    _flows(scene, range(PARTITIONS), began, PROGRESS_LIMIT_S, "epoch-fencing, majority-stays-writable")
    run_for(scene.load, 3)
    after = {n: p.leader for n, p in raw.describe(scene.addresses(active), TOPIC).items()}
    deposed = {before[n] for n in before if before[n] != after.get(n)}
    scene.world.check(
        deposed in ({one}, {other}),
        "epoch-fencing, slow-nodes-demoted",
        f"nodes {deposed} lost leaderships, not one end",
    )
    scene.network.heal(one)
