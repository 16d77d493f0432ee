"""Pauses a node for longer than the broker session timeout, then resumes it with stale state.

See the guarantee `epoch-fencing`.
"""

import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest
from confluent_kafka import Consumer, KafkaException, TopicPartition

from faults.nodes.cases import World
from faults.nodes.verify import CONTROLLER_LIMIT_S, FAILOVER_LIMIT_S, create_topic, under_load
from harness import http, raw, requests, topics
from harness.codec import Client, Message, errors
from harness.flow import flows, run_for, slowest
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.topics import CLIENT
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated()]

TOPIC, PARTITIONS, RATE = "pause", 12, 600.0
_PAUSE_S = 5.0
#: Failover target for an unresponsive node, which is detected only by its missing heartbeats (guarantee fast-failover).
_SILENCE_TARGET_S = 3.5
_GROUP = "paused-group"
#: Connections to a paused process stay open, so the client needs short timeouts to fail over.
_SHORT_TIMEOUTS = {"socket.timeout.ms": 1500, "request.timeout.ms": 1500}


def test_a_paused_leader_is_replaced_and_loses_nothing_when_it_resumes(world: World) -> None:
    """Pauses, for 5 s, a leader that is not the active controller."""
    cluster = world.cluster()
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE, client=_SHORT_TIMEOUTS) as load:
        active = cluster.wait_controller()
        victim = next(node for node in cluster.node_ids if node != active)
        others = [n.address for n in cluster.nodes.values() if n.id != victim]
        led = [n for n, p in raw.describe(others, TOPIC).items() if p.leader == victim]
        stale = Client(cluster.address(victim))
        with _paused(world, cluster, victim) as began:
            until("leader failover", 20, lambda: _is_led_without(others, victim))
            took = time.monotonic() - began
            world.measure(f"{len(led)} leaderships moved after", f"{took * 1000:,.0f} ms")
            world.check(took <= FAILOVER_LIMIT_S, "fast-failover", f"leaders moved after {took:.1f} s")
            _fails_over(world, load, began)
            end = _end_offset(others, led[0])
            stale.send("ListOffsets", 2, **requests.list_offsets(TOPIC, led[0]))
        _check_not_stale(world, stale, end)
        stale.close()
        run_for(load, 2)
        flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)


def test_a_paused_active_controller_is_replaced_and_loses_nothing_when_it_resumes(world: World) -> None:
    """Pauses the active controller for 5 s."""
    cluster = world.cluster()
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE, client=_SHORT_TIMEOUTS) as load:
        victim = cluster.wait_controller()
        others = [node for node in cluster.node_ids if node != victim]
        with _paused(world, cluster, victim) as began:
            active = until("another active controller", 20, partial(_active_besides, cluster, victim))
            took = time.monotonic() - began
            world.measure(f"node {active} became active after", f"{took * 1000:,.0f} ms")
            create_topic(world, cluster, "meanwhile", "fast-failover", CONTROLLER_LIMIT_S, others)
            _fails_over(world, load, began)
        try:
            until("one active controller", CONTROLLER_LIMIT_S, lambda: _active(cluster) == 1)
        except LimitExceeded:
            world.check(False, "durable-metadata", f"{_active(cluster):.0f} nodes claim to be the active controller")
        create_topic(world, cluster, "afterwards", "consistent-metadata", CONTROLLER_LIMIT_S)
        flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)


def test_brokers_follow_the_successor_of_a_paused_controller(world: World) -> None:
    """The controllers' session timeout is shorter than the time after which a broker gives up on its controller."""
    only = dict.fromkeys((101, 102, 103), {"broker.session.timeout.ms": "1200"})
    with world.cluster(controllers=3, only=only) as cluster:
        victim = cluster.wait_controller()
        with _paused(world, cluster, victim):
            active = until("another active controller", 20, partial(_active_besides, cluster, victim))
        fencings = cluster.metric(active, http.FENCINGS)
        world.check(fencings == 0, "fast-failover", f"{fencings} healthy brokers were fenced")
        world.verdict()


def test_a_controller_fences_no_broker_for_heartbeats_missed_during_its_own_pause(world: World) -> None:
    with world.cluster(controllers=1) as cluster:
        with _paused(world, cluster, 101):
            pass
        create_topic(world, cluster, "afterwards", "consistent-metadata", CONTROLLER_LIMIT_S)
        fencings = cluster.metric(101, http.FENCINGS)
        world.check(fencings == 0, "fast-failover", f"{fencings} healthy brokers were fenced")
        world.verdict()


def test_a_group_coordinator_returns_no_stale_offsets_after_a_pause(world: World) -> None:
    """Pauses a group coordinator. After resuming, it must not return stale committed offsets."""
    with world.cluster() as cluster:
        topics.create(cluster.bootstrap, TOPIC, 1)
        committer = Consumer({
            "bootstrap.servers": cluster.bootstrap, "group.id": _GROUP, "enable.auto.commit": False, "log_level": 2,
            "socket.timeout.ms": 1500, **CLIENT,
        })
        _commit(committer, 100, 30)
        coordinator = _coordinator(cluster, 1)
        address = cluster.address(coordinator)
        # Connect before the pause, so that one request can wait in the paused node's socket buffer.
        fetch = dict(GroupId=_GROUP, Topics=[dict(Name=TOPIC, PartitionIndexes=[0])])
        with Client(address) as early, Client(address) as late:
            with _paused(world, cluster, coordinator):
                began = time.monotonic()
                _commit(committer, 200, 30)
                world.measure("a commit succeeded elsewhere after", f"{(time.monotonic() - began) * 1000:,.0f} ms")
                witness = next(node for node in cluster.node_ids if node != coordinator)
                successor = _coordinator(cluster, witness)
                world.check(
                    successor != coordinator, "committed-offsets-survive", "the paused node is named as coordinator"
                )
                early.send("OffsetFetch", 5, **fetch)
            late.send("OffsetFetch", 5, **fetch)
            for name, connection in (("sent during the pause", early), ("sent after the pause", late)):
                response = _response(connection)
                code = max(errors(response), default=0) if response else -1
                offset = -1 if code else requests.only_partition(response)["CommittedOffset"]
                summary = "closed" if response is None else f"error {code}, offset {offset}"
                world.step(f"OffsetFetch {name}: {summary}")
                fresh = response is None or code != 0 or offset == 200
                world.check(fresh, "committed-offsets-survive", f"OffsetFetch {name} returned stale offset {offset}")
        found = committer.committed([TopicPartition(TOPIC, 0)], timeout=30)[0].offset
        world.check(found == 200, "committed-offsets-survive", f"the group's offset is {found}")
        committer.close()
        world.verdict()


@contextmanager
def _paused(world: World, cluster: OttlaProcesses, node: int) -> Iterator[float]:
    process = cluster.process(node)
    began = process.signal(signal.SIGSTOP)
    try:
        until("a stopped process", 5, lambda: process.state == "T")
        silent = http.get(cluster.nodes[node].http, "/healthz", limit_s=0.3) is None
        if world.check(silent, "probe", "the paused process responds"):
            world.confirm_fault(f"node {node} is paused")
        yield began
        until(f"{_PAUSE_S:.0f} s of pause", 60, lambda: time.monotonic() > began + _PAUSE_S)
    finally:
        process.signal(signal.SIGCONT)
    world.step(f"node {node} resumed after {time.monotonic() - began:.1f} s")


def _fails_over(world: World, load: SteadyLoad, began: float) -> None:
    if flows(load, range(PARTITIONS), FAILOVER_LIMIT_S) is None:
        world.check(False, "fast-failover", f"no acknowledgement on every partition in {FAILOVER_LIMIT_S:.0f} s")
        return
    stall = slowest(load, began)
    world.measure("longest stall", f"{stall * 1000:,.0f} ms (target {_SILENCE_TARGET_S:.1f} s)")
    world.check(stall <= FAILOVER_LIMIT_S, "fast-failover", f"a partition stalled for {stall:.1f} s")


def _end_offset(others: list[tuple[str, int]], partition: int) -> int:
    """Returns the partition's end offset from whichever of the given nodes is its leader."""

    def asked() -> int | None:
        for address in others:
            code, offset = raw.end_offset(address, TOPIC, partition)
            if code == 0:
                return offset
        return None

    return until("the end offset", 10, asked)


def _response(client: Client) -> Message | None:
    """Returns the pending response, or None if the broker closed the connection."""
    try:
        return client.receive(15)
    except ConnectionError:
        return None


def _check_not_stale(world: World, stale: Client, end: int) -> None:
    response = _response(stale)
    code, offset = requests.listed_offset(response) if response else (-1, -1)
    world.step(f"ListOffsets sent during the pause: error {code}, offset {offset}; the new leader returned {end}")
    old = response is not None and code == 0 and offset < end
    world.check(
        not old,
        "epoch-fencing, monotonic-offsets",
        f"the old leader returned end offset {offset} after clients saw {end}",
    )


def _is_led_without(others: list[tuple[str, int]], victim: int) -> bool:
    found = raw.describe(others, TOPIC)
    return bool(found) and all(p.leader not in (-1, victim) for p in found.values())


def _active(cluster: OttlaProcesses) -> float:
    return cluster.metric_sum(http.ACTIVE_CONTROLLER)


def _active_besides(cluster: OttlaProcesses, victim: int) -> int | None:
    others = (node for node in cluster.nodes.values() if node.id != victim)
    return next((node.id for node in others if http.metric(node.http, http.ACTIVE_CONTROLLER) == 1), None)


def _commit(committer: Consumer, offset: int, limit_s: float) -> None:
    def committed() -> bool:
        try:
            committer.commit(offsets=[TopicPartition(TOPIC, 0, offset)], asynchronous=False)
        except KafkaException:
            return False
        return True

    until(f"a commit of offset {offset}", limit_s, committed)


def _coordinator(cluster: OttlaProcesses, witness: int) -> int:
    """Returns the group's coordinator according to node `witness`."""
    address = cluster.address(witness)
    return until("the group's coordinator", 20, lambda: raw.coordinator(address, _GROUP, 5))
