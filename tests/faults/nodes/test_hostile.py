"""Sends malformed and abusive traffic to every port while a producer runs (guarantee `malformed-input-rejected`)."""

import subprocess
import sys
import time

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import FAILOVER_LIMIT_S, verify
from harness import topics
from harness.flow import flows, slowest, warm_up
from harness.hostile import noise
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.full, pytest.mark.alone, pytest.mark.isolated()]

TOPIC, PARTITIONS, RATE = "hostile", 12, 600.0
_CONNECTIONS = "kafka_server_socket_server_metrics_connection_count"
_MIB = 1 << 20
#: Allowed memory growth per node during the attacks. Each of hundreds of connections may hold tens of KiB.
_GROWTH_MIB = 96
#: The longest produce stall allowed during the attacks.
_STALL_LIMIT_S = 1.0


def test_malformed_traffic_on_every_port_does_not_disturb_a_producer(world: World) -> None:
    """Sends random bytes, invalid and partial frames, slow writes and connection floods to every port."""
    with world.cluster({"connections.max.idle.ms": "60000"}) as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            warm_up(load, PARTITIONS, seconds=2)
            before = {node: cluster.rss_bytes(node) for node in cluster.node_ids}
            connections = cluster.metric_sum(_CONNECTIONS)
            peak = dict(before)
            began = time.monotonic()
            for attack in noise.ATTACKS:
                _attack(world, cluster, attack, peak)
            flowing = flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)
            world.check(flowing is not None, "under attack", "produce stalled")
            stall = slowest(load, began)
            world.measure("longest stall of the producer", f"{stall * 1000:,.0f} ms")
            world.check(stall < _STALL_LIMIT_S, "under attack", f"a partition stalled for {stall:.1f} s")
            grown = {node: (peak[node] - before[node]) / _MIB for node in before}
            world.measure("peak memory growth", ", ".join(f"node {n}: {mib:.0f} MiB" for n, mib in grown.items()))
            world.check(max(grown.values()) < _GROWTH_MIB, "memory", f"memory grew by {grown} MiB")
            _connections_are_gone(world, cluster, connections)
        _check_logs(world, cluster)
        verify(world, cluster, TOPIC, load)
        world.verdict()


def _attack(world: World, cluster: OttlaProcesses, attack: str, peak: dict[int, int]) -> None:
    """Runs one attack on all ports of all nodes from a separate process, and tracks peak memory."""
    ports = [
        f"{node.host}:{port}" for node in cluster.nodes.values()
        for port in (node.kafka_port, node.controller_port, node.http[1])
    ]
    began = time.monotonic()
    client = subprocess.Popen(
        [sys.executable, "-m", "harness.hostile.noise", attack, *ports], stdout=subprocess.PIPE, text=True
    )
    try:
        while client.poll() is None:
            for node in cluster.node_ids:
                if not cluster.is_running(node):
                    world.check(False, "malformed-input-rejected", f"{attack}: node {node} exited")
                    return
                peak[node] = max(peak[node], cluster.rss_bytes(node))
            time.sleep(0.05)
    finally:
        client.kill()
        output = client.communicate()[0].strip()
    world.check(client.returncode == 0, "probe", f"{attack} exited with code {client.returncode}: {output}")
    world.confirm_fault(f"{attack}: {output} ({time.monotonic() - began:.1f} s)")


def _connections_are_gone(world: World, cluster: OttlaProcesses, before: float) -> None:
    try:
        # The broker closes half-open connections after `connections.max.idle.ms` (guarantee `bounded-resources`).
        until("as many connections as before", 75, lambda: cluster.metric_sum(_CONNECTIONS) <= before + 3, poll_s=0.2)
    except LimitExceeded as error:
        world.check(False, "connections", f"{error}: {cluster.metric_sum(_CONNECTIONS):.0f}, there were {before:.0f}")


def _check_logs(world: World, cluster: OttlaProcesses) -> None:
    for node in cluster.node_ids:
        log = cluster.log(node)
        world.check("panic" not in log, "malformed-input-rejected", f"node {node} logged a panic")
        lines = log.count("\n")
        world.check(lines < 20_000, "malformed-input-rejected", f"node {node} wrote {lines:,} lines")
