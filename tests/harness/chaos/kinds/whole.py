"""Cluster-wide and long-running faults: a lost quorum, repeated kills, rolling restarts and reassignments."""

import shutil
import subprocess
import tempfile
import time
from functools import partial

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from harness import http, topics
from harness.chaos import names
from harness.chaos.fault import Injection, Resource, fault
from harness.chaos.rig import empty
from harness.clients.moves import Moves

#: Number of metadata log entries between controller snapshots in chaos runs.
SNAPSHOT_ENTRIES = 100
_CHANGES = 250
_STALE = "ottla_broker_stale_directories_total"
_APPLIED = "kafka_controller_kafkacontroller_lastappliedrecordoffset"


@fault("restore", Resource.PROCESS, Resource.DISK, all_nodes=True, loses_data=True)
def restore(act: Injection) -> None:
    """all nodes are killed in turn; the last one returns first, on an older copy of its log directory"""
    cluster = act.rig.cluster
    lagging, healthy, stale = act.random.sample(act.nodes, 3)
    directory = act.rig.cluster.data_dir(stale)
    with tempfile.TemporaryDirectory() as backup:
        cluster.kill(stale)
        shutil.copytree(directory, backup, dirs_exist_ok=True)
        cluster.restart(stale)
        act.hold()
        for node in (lagging, healthy):
            cluster.kill(node)
            act.hold(0.5)
        unreplicated = names.complete_only_on(act.rig, stale)
        cluster.kill(stale)
        act.hold(0.5)
        empty(directory)
        shutil.copytree(backup, directory, dirs_exist_ok=True)
    # Otherwise a later power loss would empty the copied files.
    subprocess.run(["sync", "--file-system", directory], check=True)
    cluster.start_node(stale)
    cluster.start_node(lagging)
    act.hold()
    cluster.start_node(healthy)
    for node in act.nodes:
        cluster.wait_ready(node)
    detected = act.until(lambda: http.metric(act.rig.http(stale), _STALE) == 1, 30)
    act.seen(detected, f"node {stale} reports a stale directory")
    # These topics have lost their only complete replica, so they rightly wait for an unclean election.
    for name in unreplicated:
        cluster.cli.attempt("topic elect-leaders --unclean", name)


@fault("majority", Resource.PROCESS, all_nodes=True, seconds=(1, 8))
def majority(act: Injection) -> None:
    """two of the three nodes are killed, so the controller quorum is lost"""
    gone = tuple(act.random.sample(act.nodes, 2))
    act.rig.cluster.kill(*gone)
    act.seen(all(act.unreachable(node) for node in gone), f"nodes {gone} accept no connections")
    act.hold()
    act.rig.cluster.restart(*gone)


@fault("storm", Resource.PROCESS, all_nodes=True, seconds=(15, 40))
def storm(act: Injection) -> None:
    """every node is killed repeatedly, at random intervals of 2 to 10 s"""
    end, kills = time.monotonic() + act.seconds, 0
    due = {node: time.monotonic() + act.random.uniform(0, 5) for node in act.nodes}
    while time.monotonic() < end:
        node = min(due, key=lambda node: due[node])
        act.hold(max(0.0, due[node] - time.monotonic()))
        act.rig.cluster.kill(node)
        kills += act.unreachable(node, 0.2)
        act.rig.cluster.start_node(node)
        due[node] = time.monotonic() + act.random.uniform(2, 10)
    act.seen(kills > 1, f"{kills} kills")
    for node in act.nodes:
        act.rig.cluster.wait_ready(node)


@fault("rolling", Resource.PROCESS, all_nodes=True)
def rolling(act: Injection) -> None:
    """a rolling restart with SIGTERM, waiting for each node to rejoin every ISR"""
    for node in act.nodes:
        act.rig.cluster.stop(node)
        act.seen(act.unreachable(node), f"node {node} shut down gracefully")
        act.rig.cluster.restart(node)
        for topic in act.topics:
            topics.wait_in_sync(act.rig.cluster, topic)


@fault("moves", all_nodes=True, seconds=(5, 15))
def moves(act: Injection) -> None:
    """partition reassignments remove and re-add replicas, including leaders"""
    mover = Moves(act.rig.cluster.bootstrap, act.random.choice(act.topics))
    before = mover.replicas()
    end, accepted = time.monotonic() + act.seconds, 0
    try:
        while time.monotonic() < end:
            plan = {number: _others(act, replicas) for number, replicas in before.items()}
            accepted += len(plan) - len(mover.alter(plan))
            act.hold(act.random.uniform(0.5, 4.0))
        act.seen(accepted > 0, f"{accepted} reassignments of {mover.topic} were accepted")
    finally:
        act.until(lambda: not mover.alter(before), 60)
        mover.wait(60)


def _others(act: Injection, replicas: tuple[int, ...]) -> tuple[int, ...]:
    return tuple(act.random.sample(replicas, act.random.choice((2, len(replicas)))))


# Counts as losing data, so that no concurrent fault wipes a voter: the other two nodes must keep a quorum.
@fault("absent", Resource.PROCESS, seconds=(0, 1), loses_data=True)
def absent(act: Injection) -> None:
    """a node is down while the controllers take snapshots and purge the log entries that it missed"""
    act.rig.cluster.kill(act.node)
    witnesses = [act.rig.http(node) for node in act.rig.cluster.node_ids if node != act.node]
    before = max(http.metric(witness, _APPLIED) or 0 for witness in witnesses)
    client, resource = topics.admin(act.rig.cluster.bootstrap), ConfigResource(ResourceType.TOPIC, act.topics[0])
    for number in range(_CHANGES):
        change = ConfigEntry("retention.ms", str(10**10 + number), incremental_operation=AlterConfigOpType.SET)
        resource.incremental_configs = [change]
        act.until(partial(_try_alter, client, resource), 20)
    entries = max(http.metric(witness, _APPLIED) or 0 for witness in witnesses) - before
    act.seen(entries >= 2 * SNAPSHOT_ENTRIES, f"{entries:.0f} entries were applied while the node was down")
    act.hold()
    act.rig.cluster.restart(act.node)


def _try_alter(client: AdminClient, resource: ConfigResource) -> bool:
    try:
        client.incremental_alter_configs([resource], request_timeout=5)[resource].result(10)
    except KafkaException:
        return False
    return True
