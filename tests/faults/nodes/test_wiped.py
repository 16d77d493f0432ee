"""A node that lost its data rejoins with a new directory id and as a new voter.

See the guarantees `leader-completeness` and `unique-node-identity`.
"""

import shutil
import time
import uuid
from collections.abc import Mapping

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import CONTROLLER_LIMIT_S, FAILOVER_LIMIT_S, create_topic, under_load
from harness import raw, topics
from harness.flow import flows, run_for, slowest
from harness.ottla import OttlaProcesses
from harness.quorum import directory_id, voters
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated()]

TOPIC, PARTITIONS, RATE = "wiped", 12, 1_200.0
_REPLACED_LIMIT_S = 20.0


def test_a_node_rejoins_after_its_data_directory_is_deleted(world: World) -> None:
    """Kills a node under load, deletes its data directory and restarts it."""
    _wipe(world, active=False)


def test_the_active_controller_rejoins_after_its_data_directory_is_deleted(world: World) -> None:
    """Kills the active controller under load, deletes its data directory and restarts it."""
    _wipe(world, active=True)


def _wipe(world: World, active: bool) -> None:
    cluster = world.cluster()
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE, warm_up_s=2) as load:
        first = cluster.wait_controller()
        victim = first if active else next(node for node in cluster.node_ids if node != first)
        data = cluster.data_dir(victim)
        before, voters_before = directory_id(data), voters(cluster.address(victim))
        began = cluster.kill(victim)
        shutil.rmtree(data)
        world.confirm_fault(f"node {victim}{', the active controller,' if active else ''} was killed and wiped")
        run_for(load, 1)
        cluster.restart(victim)
        world.measure("ready", f"{time.monotonic() - began:.1f} s after the kill")
        world.check(directory_id(data) != before, "unique-node-identity", "the node kept its old directory id")
        _is_never_elected_empty(world, cluster, victim)
        topics.wait_in_sync(cluster, TOPIC)
        world.measure("every ISR full, under load", f"{time.monotonic() - began:.1f} s after the kill")
        world.measure("longest stall", f"{slowest(load, began) * 1000:,.0f} ms")
        _votes(world, cluster, victim, voters_before)
        flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)


def _is_never_elected_empty(world: World, cluster: OttlaProcesses, victim: int) -> None:
    """Checks that the wiped node leads only partitions whose ISR it has rejoined (guarantee `leader-completeness`)."""
    addresses = [cluster.address(node) for node in cluster.node_ids if node != victim]
    found = raw.describe(addresses, TOPIC)
    led = [number for number, p in found.items() if p.leader == victim]
    early = [number for number in led if victim not in found[number].isr]
    world.check(not early, "unique-node-identity, consistent-metadata", f"it leads {early} without being in the ISR")
    world.step(f"once ready it leads {led}, and is in the ISR of {[n for n, p in found.items() if victim in p.isr]}")


def _votes(world: World, cluster: OttlaProcesses, victim: int, before: Mapping[int, uuid.UUID]) -> None:
    """Checks that the wiped node is a voter again, by killing another node and requiring a quorum.

    See the guarantee `unique-node-identity`.
    """

    address = cluster.address(victim)
    active = cluster.wait_controller()
    began = time.monotonic()

    def replaced() -> bool:
        now = voters(address)
        return now.keys() == before.keys() and {node for node in now if now[node] != before[node]} == {victim}

    try:
        # Poll tightly and kill immediately: the new voter must count as soon as DescribeQuorum lists it.
        until("the new directory id among the voters", _REPLACED_LIMIT_S, replaced, poll_s=0.001)
        world.step(f"the new directory is a voter after {time.monotonic() - began:.1f} s")
    except LimitExceeded as error:
        world.check(False, "unique-node-identity", f"{error}: {voters(address)}, it was {before}")
    gone = active if active != victim else next(node for node in cluster.node_ids if node != victim)
    killed = cluster.kill(gone)
    left = [node for node in cluster.node_ids if node != gone]
    world.step(f"killed node {gone}; nodes {left} must form a quorum")
    try:
        until("an active controller", 2 * CONTROLLER_LIMIT_S, cluster.active_controller)
        create_topic(world, cluster, "decided", "unique-node-identity, fast-failover", 2 * CONTROLLER_LIMIT_S, left)
        world.step(f"metadata change committed {time.monotonic() - killed:.1f} s after the kill")
    except LimitExceeded as error:
        world.check(False, "unique-node-identity", f"nodes {left}: {error}")
    cluster.restart(gone)
    topics.wait_in_sync(cluster, TOPIC)
