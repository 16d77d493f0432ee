"""Loses the controller quorum. Produce and fetch must continue, but metadata must not change.

See the guarantee `fast-failover`.
"""

import time

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import FAILOVER_LIMIT_S, FOLLOWER_LIMIT_S, under_load
from harness import raw
from harness.flow import flows, run_for, slowest
from harness.load import SteadyLoad
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated()]

TOPIC, PARTITIONS, RATE = "undecided", 12, 600.0
#: Three times the broker session timeout of 2.5 s.
_SESSIONS_S = 7.5
#: Well below the minute that a read would take if it blocked on the controllers.
_READ_LIMIT_S = 20.0


def test_produce_and_fetch_continue_without_a_controller_majority(world: World) -> None:
    """Kills two of three dedicated controllers, then a broker, which can no longer be removed from the ISR."""
    cluster = world.cluster(controllers=3)
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE) as load:
        active = cluster.wait_controller()
        gone = [active, next(n for n in cluster.node_ids if n not in (active, *cluster.broker_ids))]
        lost_at = cluster.kill(*gone)
        until("no active controller", 10, lambda: cluster.active_controller() is None)
        world.confirm_fault(f"controllers {gone} are dead, and the last one is not active")
        run_for(load, _SESSIONS_S)
        _check_available(world, cluster, load, lost_at)
        victim = cluster.broker_ids[-1]
        _check_no_acks(world, cluster, load, victim)
        for node in gone:
            cluster.start_node(node)
        waited = flows(load, range(PARTITIONS), FOLLOWER_LIMIT_S)
        if world.check(waited is not None, "fast-failover", f"a partition stalled for {FOLLOWER_LIMIT_S:.0f} s"):
            world.measure("acknowledged again after the start of the controllers", f"{waited:.1f} s")
        cluster.restart(victim)


def _check_available(world: World, cluster: OttlaProcesses, load: SteadyLoad, since: float) -> None:
    flowing = flows(load, range(PARTITIONS), FAILOVER_LIMIT_S) is not None
    world.check(flowing, "fast-failover", "a partition with a healthy ISR stalled without a controller quorum")
    world.measure("longest stall without a majority", f"{slowest(load, since) * 1000:,.0f} ms")
    # This is the cluster's first group, so the read must work although the offsets topic cannot be created.
    began, reader = time.monotonic(), LogReader(cluster.bootstrap, TOPIC)
    read = sum(1 for _ in reader)
    took = time.monotonic() - began
    whole = 0 < read == reader.total and took < _READ_LIMIT_S
    world.check(whole, "fast-failover", f"{read} of {reader.total} records were read in {took:.1f} s")
    first = cluster.nodes[cluster.broker_ids[0]]
    refusal = raw.create(first.address, "never", 1, 2.0)
    world.check(
        refusal is not None, "fast-failover, durable-metadata", "a topic was created without a controller quorum"
    )


def _check_no_acks(world: World, cluster: OttlaProcesses, load: SteadyLoad, victim: int) -> None:
    cluster.kill(victim)
    dead_at, first_record = time.monotonic(), len(load.acks)
    run_for(load, _SESSIONS_S)
    early = load.first_acks_after(dead_at, first_record)
    world.check(
        not early,
        "fast-failover, acked-means-replicated",
        f"partitions {sorted(early)} acknowledged without ISR member {victim}",
    )
