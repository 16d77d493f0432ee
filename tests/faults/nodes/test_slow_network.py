"""Tests that the timeouts between nodes follow a slow network and a busy machine.

See the guarantee `majority-stays-writable`.
"""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
from confluent_kafka import Producer

from faults.nodes.cases import World
from harness import topics
from harness.clients import librdkafka
from harness.credentials import plain_users
from harness.network import Network
from harness.ottla import OttlaProcesses
from harness.security import Pki
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated("net", "mount")]

_NODES = (1, 2, 3)
_PARTITIONS = 3
_LIMIT_S = 120.0
#: Each node's wire has half of the 300 ms between two nodes.
_WIRE_S = 0.15
_INNER_PORT = 19091
_BUSY_PER_CORE = 30


@pytest.mark.parametrize("is_secure", [False, True], ids=["plaintext", "sasl_ssl"])
def test_a_cluster_forms_and_fails_over_with_300_ms_of_network_delay(world: World, is_secure: bool) -> None:
    """A cluster forms and serves with 300 ms between its nodes, and again after it loses its controller."""
    network = Network(_NODES)
    cluster = _cluster(world, network)
    if is_secure:
        _secure(world, cluster)
    with _delayed(world, network, _NODES, _WIRE_S), cluster:
        world.measure("ready", f"{time.monotonic() - cluster.began:.1f} s")
        _serves(world, cluster, "first")
        cluster.kill(until("an active controller", _LIMIT_S, cluster.active_controller))
        _writes(world, cluster, "first")


def test_a_sudden_network_delay_causes_no_controller_change_and_no_fencing(world: World) -> None:
    """The controller stays active, and fences nobody, when a delay of 200 ms begins on two nodes."""
    network = Network(_NODES)
    with _cluster(world, network) as cluster:
        active = until("an active controller", _LIMIT_S, cluster.active_controller)
        logged = len(cluster.log(active))
        with _delayed(world, network, (active, active % 3 + 1), 0.1):
            _serves(world, cluster, "meanwhile")
            log = cluster.log(active)[logged:]
        for text in ("no longer the active controller", "fencing a broker"):
            world.check(text not in log, "majority-stays-writable", f"the controller logged {text!r}")
        world.verdict()


def test_brokers_reconnect_to_the_controller_over_a_slow_network(world: World) -> None:
    """After the connections to the controller are reset on a slow network, every broker serves again."""
    network = Network(_NODES)
    with _cluster(world, network) as cluster, _delayed(world, network, _NODES, _WIRE_S):
        _serves(world, cluster, "before")
        active = until("an active controller", _LIMIT_S, cluster.active_controller)
        network.reset(active)
        until("a connection is reset", _LIMIT_S, lambda: network.dropped(active) >= 4)
        network.heal(active)
        for node in _NODES:
            cluster.wait_ready(node, _LIMIT_S)
        topics.wait_in_sync(cluster, "before")
        _writes(world, cluster, "before")


@pytest.mark.alone
def test_a_cluster_forms_and_serves_on_a_machine_with_overloaded_cpus(world: World) -> None:
    """A cluster forms and serves beside 30 busy processes for each core."""
    cluster = _cluster(world, Network(_NODES))
    count = _BUSY_PER_CORE * len(os.sched_getaffinity(0))
    with ExitStack() as stack:
        busy = []
        for _ in range(count):
            busy.append(stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"])))
            stack.callback(busy[-1].kill)
        with cluster:
            world.measure("ready", f"{time.monotonic() - cluster.began:.1f} s")
            _serves(world, cluster, "busy")
            assert all(process.poll() is None for process in busy)
            world.confirm_fault(f"{count} processes are busy")


def _cluster(world: World, network: Network) -> OttlaProcesses:
    cluster = world.cluster(hosts=network.hosts)
    cluster.launch = {node: network.launch(node) for node in _NODES}
    return cluster


def _secure(world: World, cluster: OttlaProcesses) -> None:
    """Makes all connections between nodes use TLS and SASL. Clients keep their plaintext listener."""
    pki = Pki(world.directory / "pki")
    identity = pki.issue("node", hosts=",".join(f"IP:{node.host}" for node in cluster.nodes.values()))
    for node in cluster.nodes.values():
        advertised = f"PLAINTEXT://{node.host}:{node.kafka_port},INNER://{node.host}:{_INNER_PORT}"
        cluster.reconfigure(node.id, {
            "listeners": f"{advertised},CONTROLLER://{node.host}:{node.controller_port}",
            "advertised.listeners": advertised,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INNER:SASL_SSL,CONTROLLER:SASL_SSL",
            "inter.broker.listener.name": "INNER",
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            **pki.settings(identity), **plain_users("INNER", "node"), **plain_users("CONTROLLER", "node"),
        })


@contextmanager
def _delayed(world: World, network: Network, nodes: tuple[int, ...], delay_s: float) -> Iterator[None]:
    with ExitStack() as stack:
        for node in nodes:
            stack.enter_context(network.bad_wire(node, delay_s, 0, 0))
        began = time.monotonic()
        network.reaches(network.hosts[nodes[0]], 1, limit_s=10, origin=nodes[1])
        took = time.monotonic() - began
        assert took >= 4 * delay_s
        world.confirm_fault(f"a refusal takes {took * 1000:.0f} ms")
        yield


def _serves(world: World, cluster: OttlaProcesses, topic: str) -> None:
    topics.create(cluster.bootstrap, topic, _PARTITIONS, limit_s=_LIMIT_S)
    _writes(world, cluster, topic)


def _writes(world: World, cluster: OttlaProcesses, topic: str) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "log_level": 2})
    began = time.monotonic()
    librdkafka.send(producer, topic, (dict(value=b"record", partition=n) for n in range(_PARTITIONS)), _LIMIT_S)
    world.measure(f"writes to {topic}", f"{time.monotonic() - began:.1f} s")
