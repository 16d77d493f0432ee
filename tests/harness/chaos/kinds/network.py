"""Network faults: full, one-way and partial partitions, packet loss, delay and bandwidth limits."""

import socket
import time
from collections.abc import Callable

from harness.chaos.fault import Injection, Resource, fault


def _apply_rule(act: Injection, begin: Callable[[], None], probe: Callable[[], bool], label: str) -> None:
    """Applies a network rule, probes its effect, waits for the fault's duration and removes the rule."""
    begin()
    try:
        act.seen(act.until(probe, 5), label)
        act.hold()
        act.ended.wait()
    finally:
        act.rig.links.heal(act.node)


@fault("cut", Resource.NETWORK, seconds=(1, 12), expects_fencing=True, expects_writes=True)
def cut(act: Injection) -> None:
    """a node is partitioned from all other nodes and all clients"""
    _apply_rule(act, lambda: act.rig.links.cut(act.node), lambda: act.unreachable(act.node), "clients cannot connect")


@fault("deaf", Resource.NETWORK, seconds=(3, 15), expects_writes=True)
def deaf(act: Injection) -> None:
    """all inbound packets of a node are dropped"""
    links = act.rig.links
    _apply_rule(
        act, lambda: links.cut(act.node, outbound=False),
        lambda: act.unreachable(act.node) and links.dropped(act.node) > 0, "inbound packets are dropped",
    )


@fault("mute", Resource.NETWORK, seconds=(3, 15), expects_writes=True)
def mute(act: Injection) -> None:
    """all outbound packets of a node are dropped"""
    links = act.rig.links
    _apply_rule(
        act, lambda: links.cut(act.node, inbound=False),
        lambda: act.unreachable(act.node) and links.dropped(act.node) > 0, "outbound packets are dropped",
    )


@fault("partial", Resource.NETWORK, seconds=(3, 15), expects_writes=True)
def partial(act: Injection) -> None:
    """two nodes cannot reach each other, but both reach the third"""
    links = act.rig.links
    other = act.random.choice([node for node in act.rig.cluster.node_ids if node != act.node])
    _apply_rule(
        act, lambda: links.cut_from(act.node, other), lambda: links.dropped(act.node) > 0,
        f"packets to and from node {other} are dropped",
    )


@fault("cut-controllers", Resource.NETWORK, seconds=(3, 12), expects_writes=True)
def cut_controllers(act: Injection) -> None:
    """all controller traffic between a node and the other nodes is dropped"""
    links, ports = act.rig.links, [node.controller_port for node in act.rig.cluster.nodes.values()]
    _apply_rule(
        act, lambda: links.cut_ports(act.node, ports), lambda: links.dropped(act.node) > 0,
        "controller packets are dropped",
    )


@fault("cut-replication", Resource.NETWORK, seconds=(3, 12), expects_writes=True)
def cut_replication(act: Injection) -> None:
    """all replication traffic between a broker and the other brokers is dropped"""
    links, ports = act.rig.links, [node.kafka_port for node in act.rig.cluster.nodes.values()]
    _apply_rule(
        act, lambda: links.cut_ports(act.node, ports), lambda: links.dropped(act.node) > 0,
        "replication packets are dropped",
    )


def _block_callers(act: Injection, ports: list[int], label: str) -> None:
    links = act.rig.links

    def begin() -> None:
        for caller in set(act.rig.cluster.node_ids) - {act.node}:
            links.block(caller, act.node, ports)

    _apply_rule(act, begin, lambda: links.dropped(act.node) > 0, label)


@fault("block-in", Resource.NETWORK, seconds=(5, 12), expects_writes=True)
def block_in(act: Injection) -> None:
    """the other nodes cannot call a node, but it can call them"""
    node = act.rig.cluster.nodes[act.node]
    _block_callers(act, [node.kafka_port, node.controller_port], "calls from the other nodes are dropped")


@fault("block-port", Resource.NETWORK, seconds=(5, 12), expects_writes=True)
def block_port(act: Injection) -> None:
    """the other nodes cannot call a broker's port, but clients can"""
    _block_callers(act, [act.rig.cluster.nodes[act.node].kafka_port], "calls from the other brokers are dropped")


@fault("block-out", Resource.NETWORK, seconds=(5, 12), expects_writes=True)
def block_out(act: Injection) -> None:
    """a node cannot call the other nodes, but they can call it"""
    links = act.rig.links
    ports = [port for node in act.rig.cluster.nodes.values() for port in (node.kafka_port, node.controller_port)]
    _apply_rule(
        act, lambda: links.block_calls(act.node, ports), lambda: links.dropped(act.node) > 0, "its calls are dropped"
    )


@fault("cut-clients", Resource.NETWORK, seconds=(1, 6))
def cut_clients(act: Injection) -> None:
    """a broker is partitioned from the clients only; it remains leader, so the clients must wait"""
    links = act.rig.links
    _apply_rule(
        act, lambda: links.cut_from_clients(act.node), lambda: act.unreachable(act.node), "clients cannot connect"
    )


@fault("reset", Resource.NETWORK, seconds=(0, 1))
def reset(act: Injection) -> None:
    """all TCP connections of a node are reset and can then reconnect immediately"""
    links = act.rig.links
    _apply_rule(
        act, lambda: links.reset(act.node), lambda: links.dropped(act.node) > 0, "packets are rejected with a reset"
    )


@fault("loss", Resource.NETWORK, seconds=(4, 12))
def loss(act: Injection) -> None:
    """a node loses 1% to 30% of its packets in each direction"""
    links, share = act.rig.links, act.random.choice((0.01, 0.05, 0.1, 0.3))
    _apply_rule(
        act, lambda: links.drop_randomly(act.node, share), lambda: links.dropped(act.node) > 0,
        f"{share:.0%} of packets are dropped",
    )


@fault("narrow", Resource.NETWORK, seconds=(4, 12))
def narrow(act: Injection) -> None:
    """a node's outbound bandwidth is limited to between 256 and 2048 kbit/s"""
    links, kbit = act.rig.links, act.random.choice((256, 512, 2048))
    # Allow twice the limit, because the token bucket permits an initial burst.
    _apply_rule(
        act, lambda: links.narrow(act.node, kbit), lambda: 0 < links.rate_out(act.node) < 2 * kbit,
        f"measured outbound bandwidth is consistent with the limit of {kbit} kbit/s",
    )


@fault("late", Resource.NETWORK, seconds=(6, 15))
def late(act: Injection) -> None:
    """a node's packets are delayed by 50 ± 20 ms, reordered and sometimes duplicated"""
    links = act.rig.links
    with links.bad_wire(act.node, delay_s=0.05, jitter_s=0.02, twice=0.01):
        act.seen(act.until(lambda: _connect_s(act) > 0.05, 5), "connecting takes longer than 50 ms")
        act.hold()


def _connect_s(act: Injection) -> float:
    began = time.monotonic()
    try:
        socket.create_connection(act.rig.cluster.address(act.node), timeout=3).close()
    except ConnectionRefusedError:
        pass  # If the node is down, the TCP reset is delayed just as much.
    except OSError:
        return 0.0
    return time.monotonic() - began
