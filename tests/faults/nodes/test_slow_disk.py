"""Tests disks with slow or hanging fsyncs (guarantee `slow-nodes-demoted`). `test_half_alive.py` has more, which need
root.
"""

import time

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import HEAL_LIMIT_S, PROGRESS_LIMIT_S, leaders, under_load
from harness import topics
from harness.flow import flows, run_for, slowest
from harness.load import SteadyLoad
from harness.shim import Shim
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated()]

TOPIC, PARTITIONS, RATE = "slow-disk", 12, 600.0
_VICTIM = 3
#: Well below `replica.lag.time.max.ms`, so that only a demotion can meet it.
_FOLLOWER_LIMIT_S = 6.5


def test_writes_continue_while_every_fsync_of_one_node_hangs(world: World) -> None:
    """Every fsync in one node's log directory hangs."""
    directory = world.directory / "log"
    only = {"log.dirs": str(directory), "metadata.log.dir": str(world.directory / "metadata")}
    cluster = world.cluster(only={_VICTIM: only})
    shim = Shim(world.directory, directory)
    cluster.launch[_VICTIM] = shim.launch
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE) as load:
        client = topics.admin(cluster.bootstrap)
        led = {number for number, leader in leaders(client, TOPIC).items() if leader == _VICTIM}
        followed = set(range(PARTITIONS)) - led
        began = time.monotonic()
        shim.plan("sync-delay=120000")
        until("a sync that hangs", 10, lambda: shim.hits("/log/") > 0)
        world.confirm_fault(f"syncs of node {_VICTIM} hang; it leads {sorted(led)}")
        _bounded(
            world,
            load,
            followed,
            "partitions with a slow follower",
            "majority-stays-writable, fast-failover",
            _FOLLOWER_LIMIT_S,
            began,
        )
        _bounded(
            world,
            load,
            led,
            "partitions with a slow leader",
            "majority-stays-writable, slow-nodes-demoted",
            PROGRESS_LIMIT_S,
            began,
        )
        held = [n for n, leader in leaders(client, TOPIC).items() if leader == _VICTIM]
        world.check(not held, "slow-nodes-demoted", f"node {_VICTIM} still leads {held}")
        run_for(load, 1)
        shim.clear()
        world.step("syncs are fast again")
        healed = time.monotonic()
        try:
            topics.wait_in_sync(cluster, TOPIC)
            world.measure("every ISR full, under load", f"{time.monotonic() - healed:.1f} s after the disk is fast")
        except LimitExceeded as error:
            world.check(False, "slow-nodes-demoted, recovery-after-faults", f"{error} ({HEAL_LIMIT_S:.0f} s)")
        flows(load, range(PARTITIONS), 10)


def test_fsyncs_that_are_5_ms_slower_shrink_no_isr(world: World) -> None:
    """Every fsync on one node takes 5 ms more, which is too little for a demotion and must not shrink any ISR."""
    directory = world.directory / "log"
    only = {"log.dirs": str(directory), "metadata.log.dir": str(world.directory / "metadata")}
    cluster = world.cluster(only={_VICTIM: only})
    shim = Shim(world.directory, directory)
    cluster.launch[_VICTIM] = shim.launch
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE) as load:
        client = topics.admin(cluster.bootstrap)
        before = leaders(client, TOPIC)
        began = time.monotonic()
        shim.plan("sync-delay=5")
        until("delayed syncs", 10, lambda: shim.hits("/log/") > 20)
        run_for(load, 6)
        world.confirm_fault(f"{shim.hits()} syncs of node {_VICTIM} took 5 ms longer")
        stall = slowest(load, began)
        world.measure("longest stall", f"{stall * 1000:,.0f} ms")
        world.check(stall < 3, "slow-nodes-demoted", f"a delay of 5 ms became a stall of {stall:.1f} s")
        found = topics.describe(client, TOPIC) or {}
        short = [number for number, p in found.items() if len(p.isr) < 3]
        world.check(not short, "slow-nodes-demoted", f"replicas left the ISR of {short}")
        world.check(leaders(client, TOPIC) == before, "slow-nodes-demoted", "leaders changed")
        shim.clear()
        flows(load, range(PARTITIONS), 10)


def _bounded(
    world: World, load: SteadyLoad, among: set[int], label: str, guarantee: str, limit_s: float, began: float
) -> None:
    left = max(0.0, began + limit_s - time.monotonic()) + 5  # Wait beyond the limit, to report the overshoot.
    if flows(load, among, left) is None:
        world.check(False, guarantee, f"{label} ({sorted(among)}) stalled for {time.monotonic() - began:.1f} s")
        return
    stall = slowest(load, began, among)
    world.measure(f"longest stall of {label}", f"{stall:.1f} s (limit {limit_s:.1f} s)")
    world.check(stall <= limit_s, guarantee, f"{label} stalled for {stall:.1f} s")
