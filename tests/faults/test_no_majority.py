"""Two of three controllers are gone: what needs no decision goes on, and nothing else happens (P-17)."""

import time

import pytest

from faults.cases import World
from faults.flow import flows, run_for, slowest, warm_up
from faults.verify import FAILOVER_LIMIT_S, FOLLOWER_LIMIT_S, verify
from harness import raw, topics
from harness.load import SteadyLoad
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.alone, pytest.mark.isolated()]

TOPIC, PARTITIONS, RATE = "undecided", 12, 600.0
#: Sessions of brokers last 2 s.
_SESSIONS_S = 6.0
#: Who waits for the controllers takes a minute.
_READ_LIMIT_S = 20.0


def test_no_majority(world: World) -> None:
    """SIGKILL of two of three dedicated controllers, and then of a follower that nobody can take out of the ISR"""
    with world.cluster(controllers=3) as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            warm_up(load, PARTITIONS)
            active = until("an active controller", 30, cluster.active_controller)
            gone = [active, next(n for n in cluster.node_ids if n not in (active, *cluster.broker_ids))]
            lost_at = cluster.kill(*gone)
            until("no active controller", 10, lambda: cluster.active_controller() is None)
            world.in_force(f"controllers {gone} are dead, and the last one is not active")
            run_for(load, _SESSIONS_S)
            _goes_on(world, cluster, load, lost_at)
            victim = cluster.broker_ids[-1]
            _waits_for_all(world, cluster, load, victim)
            for node in gone:
                cluster.start_node(node)
            waited = flows(load, range(PARTITIONS), FOLLOWER_LIMIT_S)
            if world.check(waited is not None, "F-2", f"a partition stands still for {FOLLOWER_LIMIT_S:.0f} s"):
                world.measure("acknowledged again after the start of the controllers", f"{waited:.1f} s")
            cluster.restart(victim)
        verify(world, cluster, TOPIC, load)
        world.verdict()


def _goes_on(world: World, cluster: OttlaProcesses, load: SteadyLoad, since: float) -> None:
    flowing = flows(load, range(PARTITIONS), FAILOVER_LIMIT_S) is not None
    world.check(flowing, "P-17", "a partition acknowledges nothing without a majority, though its whole ISR lives")
    world.measure("longest stall without a majority", f"{slowest(load, since) * 1000:,.0f} ms")
    # The first group that anybody has heard of: nobody can create the topic of its offsets.
    began, reader = time.monotonic(), LogReader(cluster.bootstrap, TOPIC)
    read = sum(1 for _ in reader)
    took = time.monotonic() - began
    whole = 0 < read == reader.total and took < _READ_LIMIT_S
    world.check(whole, "P-17", f"{read} of {reader.total} records were read in {took:.1f} s")
    first = cluster.nodes[cluster.broker_ids[0]]
    refusal = raw.create((first.host, first.kafka_port), "never", 1, 2.0)
    world.check(refusal is not None, "P-17, C-10", "a topic was created that no majority has decided")


def _waits_for_all(world: World, cluster: OttlaProcesses, load: SteadyLoad, victim: int) -> None:
    cluster.kill(victim)
    dead_at, first_record = time.monotonic(), len(load.acks)
    run_for(load, _SESSIONS_S)
    early = load.first_acks_after(dead_at, first_record)
    world.check(not early, "P-17, R-3", f"partitions {sorted(early)} acknowledge what broker {victim} cannot have")
