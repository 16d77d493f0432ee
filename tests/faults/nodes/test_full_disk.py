"""Tests full disks (guarantee `full-disk-tolerance`)."""

import itertools
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import (
    CONTROLLER_LIMIT_S,
    FAILOVER_LIMIT_S,
    FOLLOWER_LIMIT_S,
    HEAL_LIMIT_S,
    check_partitions,
    check_reported,
    create_topic,
    leaders,
    under_load,
)
from harness import http, raw, topics
from harness.cluster import Violation
from harness.disks import LARGE_VOLUME_RESERVES, SmallDisk
from harness.flow import flows, run_for, slowest
from harness.load import SteadyLoad
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.shim import Shim
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated("mount")]

TOPIC, PARTITIONS, RATE, RECORD_BYTES = "full-disk", 12, 600.0, 1_000
_VICTIM = 3
_TOPICS = 60
#: The exit code for a fatal error, defined in crates/node/server/src/exit.rs.
_FATAL = 3
_NO_FLOORS = {"ottla.produce.free.bytes.min": "0", "ottla.replication.free.bytes.min": "0"}
_REJECTIONS = "ottla_broker_no_space_rejections_total"
_APPLIED = "kafka_controller_kafkacontroller_lastappliedrecordoffset"


@pytest.mark.quick
def test_a_broker_recovers_after_its_disk_was_almost_full(world: World) -> None:
    """Free space in a log directory falls below the configured minimums, then is restored."""
    disk = SmallDisk(world.directory, "log", 256)
    cluster = world.cluster(only={_VICTIM: {**_on(disk, world.directory), **LARGE_VOLUME_RESERVES}})
    world.step(f"node {_VICTIM}: log.dirs on {disk.kind}, {disk.free_bytes >> 20} MiB free")
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE, RECORD_BYTES) as load:
        disk.fill(leave_mib=48)
        until("the node to notice", 10, lambda: "produce_blocked=true" in cluster.log_tail(_VICTIM, 200))
        world.confirm_fault(f"node {_VICTIM} rejects produces: {disk.free_bytes >> 20} MiB free, minimum 64")
        _check_available(world, cluster, load, "below the produce floor")
        disk.fill()
        world.confirm_fault(f"{disk.free_bytes} bytes are free")
        _check_available(world, cluster, load, "full")
        _leaves_the_isr(world, cluster)
        _check_recovery(world, cluster, disk, load)


def test_a_broker_recovers_after_its_writes_failed_with_enospc(world: World) -> None:
    """With the free-space minimums disabled, writes fail with ENOSPC under load."""
    disk = SmallDisk(world.directory, "log", 128)
    cluster = world.cluster(only={_VICTIM: {**_on(disk, world.directory), **_NO_FLOORS}})
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE, RECORD_BYTES) as load:
        disk.fill()
        world.confirm_fault(f"{disk.free_bytes} bytes are free on {disk.kind}")
        _check_available(world, cluster, load, "full")
        _leaves_the_isr(world, cluster)
        rejections = cluster.metric(_VICTIM, _REJECTIONS)
        world.step(f"node {_VICTIM} rejected {rejections or 0:.0f} produces for lack of space")
        _check_recovery(world, cluster, disk, load)


def test_the_cluster_survives_a_full_metadata_disk_on_the_active_controller(world: World) -> None:
    """The active controller's metadata directory fills up, then space is restored."""
    disks = {node: SmallDisk(world.directory, f"meta-{node}", 64) for node in (1, 2, 3)}
    cluster = world.cluster(only={node: {"metadata.log.dir": str(disk.path)} for node, disk in disks.items()})
    for node, disk in disks.items():
        # Disable fallocate, as on some file systems: a preallocated write-ahead log would never hit ENOSPC.
        shim = Shim(world.directory, disk.path)
        shim.plan("fallocate-eio")
        cluster.launch[node] = shim.launch
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE) as load:
        victim = cluster.wait_controller()
        began = time.monotonic()
        disks[victim].fill()
        world.confirm_fault(
            f"{disks[victim].free_bytes} bytes are free for the metadata of active controller {victim}"
        )
        _many_topics(world, cluster)
        active = cluster.wait_controller()
        world.step(f"the active controller is node {active}")
        run_for(load, 1)
        flowing = flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)
        world.check(flowing is not None, "full-disk-tolerance", "produce stalled while a metadata directory was full")
        world.measure("longest stall of a produce", f"{slowest(load, began) * 1000:,.0f} ms")
        _check_exit_reason(world, cluster, victim)
        disks[victim].release()
        if not cluster.is_running(victim):
            cluster.restart(victim)
        _all_applied(world, cluster)
        flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)


def _check_exit_reason(world: World, cluster: OttlaProcesses, victim: int) -> None:
    """If the node exited because its metadata store is full, checks the exit code and the logged reason.

    See the guarantee `durable-metadata`.
    """
    if cluster.process(victim).alive:
        world.step(f"node {victim} is still running")
        return
    code = cluster.wait_for_exit(victim, 1)
    reason = cluster.log_tail(victim, 1)
    world.measure("the node with the full metadata directory", f"exited with code {code}")
    world.check(code == _FATAL, "durable-metadata", f"the node exited with code {code}")
    world.check("No space left" in reason, "durable-metadata", f"its last line does not name the full disk: {reason}")


def _many_topics(world: World, cluster: OttlaProcesses) -> None:
    """Checks that topics can still be created in time, trying the nodes in turn."""
    slowest_s = 0.0
    addresses = itertools.cycle([node.address for node in cluster.nodes.values()])
    for number in range(_TOPICS):
        began, name = time.monotonic(), f"meanwhile-{number}"
        try:
            until(name, 2 * CONTROLLER_LIMIT_S, partial(_is_created, addresses, name))
        except LimitExceeded as error:
            world.check(False, "full-disk-tolerance, fast-failover", str(error))
            return
        slowest_s = max(slowest_s, time.monotonic() - began)
    world.measure(f"slowest of {_TOPICS} topics created", f"{slowest_s * 1000:,.0f} ms")
    world.check(slowest_s <= CONTROLLER_LIMIT_S, "fast-failover", f"a topic took {slowest_s:.1f} s")


def _is_created(addresses: Iterator[tuple[str, int]], name: str) -> bool:
    return raw.create(next(addresses), name, 1, 2.0) is None


def _on(disk: SmallDisk, directory: Path) -> dict[str, str]:
    return {"log.dirs": str(disk.path), "metadata.log.dir": str(directory / "metadata")}


def _check_available(world: World, cluster: OttlaProcesses, load: SteadyLoad, state: str) -> None:
    """Checks that produce, fetch and topic creation all keep working."""
    began = time.monotonic()
    if flows(load, range(PARTITIONS), FOLLOWER_LIMIT_S) is None:
        led = leaders(topics.admin(cluster.bootstrap), TOPIC)
        open_since = load.first_acks_after(began, 0).keys()
        stuck = {number: led.get(number) for number in range(PARTITIONS) if number not in open_since}
        world.check(
            False,
            "full-disk-tolerance, fast-failover",
            f"{state}: no acknowledgement in {FOLLOWER_LIMIT_S:.0f} s; leaders: {stuck}",
        )
    else:
        world.measure(f"{state}: longest stall", f"{slowest(load, began) * 1000:,.0f} ms")
    led_here = [n for n, leader in leaders(topics.admin(cluster.bootstrap), TOPIC).items() if leader == _VICTIM]
    world.step(f"{state}: node {_VICTIM} leads {led_here}")
    promised = len(load.acks.places())
    reader = LogReader(cluster.bootstrap, TOPIC, limit_s=30)
    read = sum(1 for _ in reader)
    world.check(
        read >= promised, "full-disk-tolerance", f"{state}: {read} records can be read of {promised} acknowledged"
    )
    create_topic(
        world, cluster, f"{state.replace(' ', '-')}-topic", "full-disk-tolerance, fast-failover", CONTROLLER_LIMIT_S
    )


def _leaves_the_isr(world: World, cluster: OttlaProcesses) -> None:
    began = time.monotonic()
    if check_partitions(
        world, cluster, TOPIC, "full-disk-tolerance", FOLLOWER_LIMIT_S, lambda it: _VICTIM not in it.isr
    ):
        world.step(f"node {_VICTIM} is in no ISR, {time.monotonic() - began:.1f} s later")


def _check_recovery(world: World, cluster: OttlaProcesses, disk: SmallDisk, load: SteadyLoad) -> None:
    if not cluster.process(_VICTIM).alive:
        raise Violation([*world.violations, f"full-disk-tolerance: node {_VICTIM} exited"])
    full = "a full disk"
    check_reported(world, cluster, f"broker {_VICTIM} is on {full}", f"broker {_VICTIM} has {full}")
    began = time.monotonic()
    disk.release()
    world.step(f"space restored: {disk.free_bytes >> 20} MiB")
    if not check_partitions(
        world, cluster, TOPIC, "full-disk-tolerance, recovery-after-faults", HEAL_LIMIT_S, topics.Partition.is_in_sync
    ):
        return
    world.measure("time from freeing space to full ISRs, under load", f"{time.monotonic() - began:.1f} s")
    offline = cluster.metric(_VICTIM, "kafka_log_logmanager_offlinelogdirectorycount")
    world.check(offline == 0, "full-disk-tolerance", f"offline log directories: {offline}")
    check_reported(world, cluster, None, f"broker {_VICTIM} can write to its disk again")
    flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)


def _all_applied(world: World, cluster: OttlaProcesses) -> None:
    """Waits until all three controllers have applied the same metadata offset."""

    def level() -> bool:
        applied = [http.metric(node.http, _APPLIED) for node in cluster.nodes.values()]
        return None not in applied and len(set(applied)) == 1

    try:
        until("equal metadata on every controller", HEAL_LIMIT_S, partial(level), poll_s=0.2)
    except LimitExceeded as error:
        applied = {node.id: http.metric(node.http, _APPLIED) for node in cluster.nodes.values()}
        world.check(False, "full-disk-tolerance, durable-metadata", f"{error}: {applied}")
