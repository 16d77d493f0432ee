"""Deletes one partition's directory on a running node. Only that replica may go offline.

See the guarantee `disk-failure-isolation`.
"""

import shutil
import time

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import FAILOVER_LIMIT_S, FOLLOWER_LIMIT_S, leaders, under_load
from harness import raw, requests, topics
from harness.flow import flows, run_for, slowest
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated()]

TOPIC, PARTITIONS, RATE = "lost-partition", 6, 600.0
_OFFLINE = "kafka_log_logmanager_offlinelogdirectorycount"
#: Roll segments often. Open files keep working after the deletion, so only the next roll detects it.
_SEGMENT_MS = "1000"


def test_deleting_a_partition_directory_takes_only_that_replica_offline(world: World) -> None:
    """The leader's directory of one partition is deleted while the node is running."""
    cluster = world.cluster()
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE, config={"segment.ms": _SEGMENT_MS}) as load:
        client = topics.admin(cluster.bootstrap)
        lost, victim = next(iter(leaders(client, TOPIC).items()))
        directory = next(cluster.data_dir(victim).rglob(f"{TOPIC}-{lost}"))
        began = time.monotonic()

        def is_deleted() -> bool:
            # A segment roll can add a file while the others are being deleted.
            shutil.rmtree(directory, ignore_errors=True)
            return not directory.exists()

        until(f"the deletion of {directory.name}", FOLLOWER_LIMIT_S, is_deleted)
        world.confirm_fault(f"deleted {directory.name} on node {victim}, the leader of partition {lost}")

        def given_up() -> bool:
            found = topics.describe(client, TOPIC) or {}
            return lost in found and victim not in (found[lost].leader, *found[lost].isr)

        until(f"partition {lost} without node {victim}", FOLLOWER_LIMIT_S, given_up)
        world.measure("replica offline after", f"{(time.monotonic() - began) * 1000:,.0f} ms")
        flowing = flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)
        world.check(flowing is not None, "disk-failure-isolation, fast-failover", "produce stalled")
        world.measure("longest stall", f"{slowest(load, began) * 1000:,.0f} ms")
        run_for(load, 2)
        found = topics.describe(client, TOPIC) or {}
        dropped = [number for number, p in found.items() if number != lost and victim not in p.isr]
        world.check(not dropped, "disk-failure-isolation", f"other replicas also left the ISR: {dropped}")
        offline = cluster.metric(victim, _OFFLINE)
        world.check(offline == 0, "disk-failure-isolation", f"offline log directories: {offline}")
        _restart(world, cluster, victim)


def _restart(world: World, cluster: OttlaProcesses, node: int) -> None:
    cluster.stop(node)
    cluster.start_node(node)
    place = cluster.nodes[node]
    # The first Metadata response after a restart must already be complete (guarantee `consistent-metadata`).
    address, fields = place.address, requests.metadata(TOPIC)
    first = until("a response after the restart", 30, lambda: raw.try_call(address, "Metadata", 4, 30, **fields))
    partitions = raw.described(first)
    world.check(
        len(partitions) == PARTITIONS, "consistent-metadata", f"the first response after the restart lists {partitions}"
    )
