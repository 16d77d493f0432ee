"""Measures creation, failover and restart times and memory with thousands of partitions.

See the guarantees `fast-failover` and `recovery-after-faults`.
"""

import time
from collections.abc import Mapping

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from faults.nodes.cases import World
from faults.nodes.verify import FAILOVER_LIMIT_S, HEAL_LIMIT_S
from harness import raw, topics
from harness.load import SteadyLoad
from harness.local import remove_behind
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.alone, pytest.mark.isolated()]

_MIB = 1 << 20
_TOPIC_PARTITIONS = 1_000
_RATE = 1_000.0
#: Time allowed for a restarted node to rejoin every ISR (guarantee recovery-after-faults).
_RESTART_LIMIT_S = 60.0


def test_failover_and_restart_work_with_1000_partitions(world: World) -> None:
    """Runs with 1,000 partitions of replication factor 3."""
    _many(world, 1)


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_failover_and_restart_work_with_5000_partitions(world: World) -> None:
    """Runs with 5,000 partitions of replication factor 3, in five topics."""
    _many(world, 5)


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_failover_and_restart_work_with_10000_partitions(world: World) -> None:
    """Runs with 10,000 partitions of replication factor 3, in ten topics."""
    _many(world, 10)


def _many(world: World, count: int) -> None:
    names = [f"many-{number}" for number in range(count)]
    total = count * _TOPIC_PARTITIONS
    cluster = world.cluster()
    cluster.remove = remove_behind
    with cluster:
        empty = _memory(cluster)
        client = topics.admin(cluster.bootstrap)
        began = time.monotonic()
        for name in names:
            _create(client, cluster, name)
        took = time.monotonic() - began
        world.confirm_fault(f"{total:,} partitions exist and have leaders")
        world.measure(f"{total:,} partitions created", f"{took:.1f} s, {took / count:.2f} s per thousand")
        _report_memory(world, "when idle", empty, _memory(cluster), total)
        with SteadyLoad(cluster.bootstrap, names[0], _TOPIC_PARTITIONS, _RATE) as load:
            until("a record acknowledged on every partition", 60, lambda: _served(load, 0.0), poll_s=0.2)
            world.measure("first topic fully writable", f"{time.monotonic() - began:.1f} s after creation began")
            _fail_over(world, cluster, names, load)
            _restart(world, cluster, names)
        _report_memory(world, "at the end", empty, _memory(cluster), total)
        _stop(world, cluster)
        world.violations += [f"produce: {error}" for error in load.acks.errors]
        world.verdict()


def _fail_over(world: World, cluster: OttlaProcesses, names: list[str], load: SteadyLoad) -> None:
    """Kills one node and measures the time until all leaders have moved and the first topic accepts writes."""
    victim = cluster.node_ids[-1]
    others = [node for node in cluster.node_ids if node != victim]
    killed = cluster.kill(victim)
    until("failover of every partition", HEAL_LIMIT_S, lambda: _all_led(cluster, others, names, victim))
    led = time.monotonic() - killed
    world.measure("SIGKILL of one node: metadata shows all new leaders", f"{led * 1000:,.0f} ms")
    world.check(led <= FAILOVER_LIMIT_S, "fast-failover", f"failover took {led:.1f} s")
    until("an acknowledgement on every partition", HEAL_LIMIT_S, lambda: _served(load, killed), poll_s=0.1)
    first_acks = load.first_acks_after(killed, 0)
    # This overestimates by up to 1 s, because the load sends to each partition once per second.
    world.measure("first topic fully writable again", f"{max(first_acks.values()) * 1000:,.0f} ms")


def _restart(world: World, cluster: OttlaProcesses, names: list[str]) -> None:
    victim = cluster.node_ids[-1]
    began = time.monotonic()
    cluster.restart(victim)
    ready = time.monotonic() - began
    until("every ISR full", _RESTART_LIMIT_S, lambda: _all_in_sync(cluster, names), poll_s=0.1)
    whole = time.monotonic() - began
    world.measure("restart of that node under load", f"ready after {ready:.1f} s, every ISR full after {whole:.1f} s")
    world.check(whole <= _RESTART_LIMIT_S, "recovery-after-faults", f"recovery took {whole:.1f} s")


def _stop(world: World, cluster: OttlaProcesses) -> None:
    """Checks that a graceful shutdown finishes within its timeout."""
    began = time.monotonic()
    cluster.stop(cluster.node_ids[-1])
    world.measure("graceful stop of one node", f"{time.monotonic() - began:.1f} s")


def _create(client: AdminClient, cluster: OttlaProcesses, name: str) -> None:
    request = NewTopic(name, _TOPIC_PARTITIONS, 3, config={"min.insync.replicas": "2"})
    client.create_topics([request], operation_timeout=60, request_timeout=60)[name].result(60)
    until(f"leaders of {name}", 60, lambda: _all_led(cluster, list(cluster.node_ids), [name], -1), poll_s=0.05)


def _all_led(cluster: OttlaProcesses, via: list[int], names: list[str], without: int) -> bool:
    """Returns whether each queried node reports a leader other than `without` for every partition."""
    for node in via:
        address = cluster.address(node)
        for name in names:
            found = raw.describe([address], name)
            if len(found) < _TOPIC_PARTITIONS or any(p.leader in (-1, without) for p in found.values()):
                return False
    return True


def _all_in_sync(cluster: OttlaProcesses, names: list[str]) -> bool:
    address = cluster.address(1)
    for name in names:
        found = raw.describe([address], name)
        if len(found) < _TOPIC_PARTITIONS or any(len(p.isr) < 3 for p in found.values()):
            return False
    return True


def _served(load: SteadyLoad, since: float) -> bool:
    return len(load.first_acks_after(since, 0)) == _TOPIC_PARTITIONS


def _memory(cluster: OttlaProcesses) -> dict[int, float]:
    return {node: cluster.rss_bytes(node) / _MIB for node in cluster.node_ids}


def _report_memory(
    world: World, when: str, empty: Mapping[int, float], now: Mapping[int, float], partitions: int
) -> None:
    summary = ", ".join(f"node {node}: {mib:.0f} MiB" for node, mib in now.items())
    growth = max(now[node] - empty[node] for node in now) / partitions * 1024
    world.measure(f"memory {when}", f"{summary} (at most {growth:.0f} KiB per replica)")
