"""Tests nodes that find each other through a name server that is slow, fails or changes its answers.

See the guarantee `majority-stays-writable`.
"""

import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from faults.nodes.cases import World
from harness import topics
from harness.flow import await_flow
from harness.load import SteadyLoad
from harness.network import Network, run
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated("net", "mount")]

_NODES = (1, 2, 3)
_INNER_PORT = 19091
_TYPE_A, _NO_ERROR, _SERVER_FAILURE, _NO_SUCH_NAME = 1, 0, 2, 3


class _NameServer:
    """Answers for names of one label from `addresses`, or fails every query while `is_failing`."""

    def __init__(self, host: str, addresses: dict[str, str]) -> None:
        self.addresses, self.is_failing = addresses, False
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((host, 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        while True:
            query, peer = self._socket.recvfrom(512)
            end = query.index(0, 12) + 5
            address = self.addresses.get(query[13:end - 5].decode())
            code = _SERVER_FAILURE if self.is_failing else _NO_ERROR if address else _NO_SUCH_NAME
            record = b""
            if address and code == _NO_ERROR and query[end - 3] == _TYPE_A:
                record = struct.pack("!HHHIH", 0xC00C, _TYPE_A, 1, 0, 4) + socket.inet_aton(address)
            header = struct.pack("!HHHHH", 0x8180 | code, 1, bool(record), 0, 0)
            self._socket.sendto(query[:2] + header + query[12:end] + record, peer)


@contextmanager
def _named(world: World, network: Network) -> Iterator[tuple[OttlaProcesses, _NameServer]]:
    """Runs a cluster whose nodes know each other only by name, with the topic `named`."""
    server = _NameServer(network.clients, {f"n{node}": host for node, host in network.hosts.items()})
    for file, text in {"resolv.conf": f"nameserver {network.clients}\n", "nsswitch.conf": "hosts: dns\n"}.items():
        (world.directory / file).write_text(text)
        run("mount", "--bind", str(world.directory / file), f"/etc/{file}")
    cluster = world.cluster(hosts=network.hosts)
    cluster.launch = {node: network.launch(node) for node in _NODES}
    for node in cluster.nodes.values():
        clients = f"PLAINTEXT://{node.host}:{node.kafka_port}"
        cluster.reconfigure(node.id, {
            "controller.quorum.voters": ",".join(f"{n.id}@n{n.id}:{n.controller_port}" for n in cluster.nodes.values()),
            "listeners": f"{clients},INNER://0.0.0.0:{_INNER_PORT},CONTROLLER://0.0.0.0:{node.controller_port}",
            "advertised.listeners": f"{clients},INNER://n{node.id}:{_INNER_PORT}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INNER:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "INNER",
        })
    with cluster:
        topics.create(cluster.bootstrap, "named", 3)
        yield cluster, server


def _await_log(world: World, cluster: OttlaProcesses, nodes: tuple[int, ...], text: str) -> None:
    until(f"{text!r} is logged", 60, lambda: any(text in cluster.log(node) for node in nodes))
    world.confirm_fault(text)


def test_a_node_starts_although_dns_lookups_are_slow(world: World) -> None:
    """A node starts although the first name server is dead, so that each lookup takes 3 s."""
    network = Network(_NODES)
    with _named(world, network) as (cluster, _), socket.socket(type=socket.SOCK_DGRAM) as dead:
        run("ip", "address", "add", "10.77.0.253/24", "dev", "hub")
        dead.bind(("10.77.0.253", 53))
        servers = f"nameserver 10.77.0.253\nnameserver {network.clients}\n"
        (world.directory / "resolv.conf").write_text(f"options timeout:3\n{servers}")
        cluster.kill(2)
        cluster.restart(2)
        topics.wait_in_sync(cluster, "named")
        _await_log(world, cluster, (2,), "a DNS lookup was slow")


def test_nodes_connect_to_known_addresses_while_dns_lookups_fail(world: World) -> None:
    """While every lookup fails, nodes open new connections to the addresses that they know."""
    network = Network(_NODES)
    with _named(world, network) as (cluster, server):
        server.is_failing = True
        for node in _NODES:
            network.reset(node)
        _await_log(world, cluster, _NODES, "a DNS lookup has failed")
        for node in _NODES:
            network.heal(node)
        for node in _NODES:
            cluster.wait_ready(node)
        topics.create(cluster.bootstrap, "meanwhile", 3)
        topics.wait_in_sync(cluster, "meanwhile")


def test_a_controller_failover_succeeds_while_dns_lookups_fail(world: World) -> None:
    """The new active controller's own broker reaches it, although it has never connected there."""
    with _named(world, Network(_NODES)) as (cluster, server):
        active = cluster.wait_controller()
        others = tuple(node for node in _NODES if node != active)
        topics.wait_in_sync(cluster, "named")
        server.is_failing = True
        cluster.kill(active)
        _await_log(world, cluster, others, "a DNS lookup has failed")
        with SteadyLoad(cluster.bootstrap, "named", 3, 30) as load:
            await_flow(load, range(3), 30)


def test_a_node_is_found_after_its_host_name_resolves_to_a_new_address(world: World) -> None:
    """A node's name disappears with it, and returns with another address, as that of a container does."""
    network = Network(_NODES)
    with _named(world, network) as (cluster, server):
        del server.addresses["n2"]
        cluster.kill(2)
        _await_log(world, cluster, (1, 3), "DNS does not know a node")
        _await_log(world, cluster, (1, 3), "fencing a broker")
        network.run_in(2, "ip", "address", "add", "10.77.0.102/24", "dev", "eth0")
        old = ("-d", network.hosts[2], "!", "-s", network.clients, "-p", "tcp", "--syn", "-j", "DROP")
        network.run_in(2, "iptables", "-w", "-A", "INPUT", *old)
        server.addresses["n2"] = "10.77.0.102"
        cluster.restart(2)
        topics.wait_in_sync(cluster, "named")
