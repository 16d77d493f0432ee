"""Tests EIO from the disk (guarantee `disk-failure-isolation`). The directory goes offline immediately and stays so
until a restart.
"""

import signal
import time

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
from harness import http, topics
from harness.flow import flows, run_for, slowest
from harness.load import SteadyLoad
from harness.ottla import Launch, OttlaProcesses
from harness.shim import Shim
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated()]

TOPIC, PARTITIONS, RATE = "io-error", 12, 600.0
_VICTIM = 3
_OFFLINE = "kafka_log_logmanager_offlinelogdirectorycount"


@pytest.mark.quick
def test_a_failing_fsync_takes_the_log_directory_offline(world: World) -> None:
    """Every fsync in one node's log directory fails."""
    _log_directory(world, "sync-eio")


def test_a_failing_write_takes_the_log_directory_offline(world: World) -> None:
    """Every write to one node's log directory fails."""
    _log_directory(world, "write-eio")


def test_the_cluster_survives_failing_fsyncs_of_the_active_controllers_metadata(world: World) -> None:
    """Every fsync in the active controller's metadata directory fails (guarantee `durable-metadata`)."""
    below = {node: world.directory / f"metadata-{node}" for node in (1, 2, 3)}
    cluster = world.cluster(only={node: {"metadata.log.dir": str(path)} for node, path in below.items()})
    shims = {node: Shim(world.directory, path) for node, path in below.items()}
    cluster.launch = {node: shim.launch for node, shim in shims.items()}
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE) as load:
        victim = cluster.wait_controller()
        began = time.monotonic()
        shims[victim].plan("sync-eio")
        create_topic(world, cluster, "meanwhile", "fast-failover", CONTROLLER_LIMIT_S)
        if until("a failed sync", 10, lambda: shims[victim].hits() > 0):
            world.confirm_fault(f"{shims[victim].hits()} syncs of node {victim}'s metadata failed")
        flowing = flows(load, range(PARTITIONS), FOLLOWER_LIMIT_S)
        world.check(flowing is not None, "fast-failover", "produce stalled")
        world.measure("longest stall", f"{slowest(load, began) * 1000:,.0f} ms")
        _check_not_active(world, cluster, victim)
        shims[victim].clear()
        cluster.launch[victim] = Launch()
        if not cluster.process(victim).alive:
            code = cluster.wait_for_exit(victim, 1)
            world.step(f"node {victim} exited with code {code}")
            world.check(code not in (0, None), "durable-metadata", f"exit code {code} does not indicate the failure")
        else:
            cluster.kill(victim)
        cluster.restart(victim)
        run_for(load, 1)


def _log_directory(world: World, plan: str) -> None:
    directory = world.directory / "log"
    # Keep the metadata in a separate directory, so that only the log directory fails.
    only = {"log.dirs": str(directory), "metadata.log.dir": str(world.directory / "metadata")}
    cluster = world.cluster(only={_VICTIM: only})
    shim = Shim(world.directory, directory)
    cluster.launch[_VICTIM] = shim.launch
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE) as load:
        client = topics.admin(cluster.bootstrap)
        led = {number for number, leader in leaders(client, TOPIC).items() if leader == _VICTIM}
        began = time.monotonic()
        shim.plan(plan)
        until("a call that failed", 10, lambda: shim.hits("/log/") > 0)
        world.confirm_fault(f"{plan} on node {_VICTIM}, which leads {len(led)}")
        _check_failover(world, cluster, load, began, led)
        _is_not_ready(world, cluster)
        check_reported(
            world, cluster, f"broker {_VICTIM} is on a failed disk", f"broker {_VICTIM} has a failed disk"
        )
        # The directory must stay offline after the errors stop: a later successful fsync proves nothing about
        # earlier writes.
        shim.clear()
        run_for(load, 1)
        offline = cluster.metric(_VICTIM, _OFFLINE)
        world.check(offline == 1, "disk-failure-isolation", f"offline log directories: {offline}")
        back = [n for n, leader in leaders(client, TOPIC).items() if leader == _VICTIM]
        world.check(not back, "disk-failure-isolation", f"the failed directory leads {back}")
        _restart_heals(world, cluster, load)
        check_reported(world, cluster, None, f"broker {_VICTIM} has a failed disk")


def _check_failover(
    world: World, cluster: OttlaProcesses, load: SteadyLoad, began: float, led: set[int]
) -> None:
    if check_partitions(
        world, cluster, TOPIC, "disk-failure-isolation", FOLLOWER_LIMIT_S, lambda p: _VICTIM not in (p.leader, *p.isr)
    ):
        world.measure("failed over and out of every ISR after", f"{(time.monotonic() - began) * 1000:,.0f} ms")
    if flows(load, range(PARTITIONS), FOLLOWER_LIMIT_S) is None:
        done = load.first_acks_after(began + 1, 0)
        stuck = sorted(set(range(PARTITIONS)) - done.keys())
        world.check(
            False, "disk-failure-isolation, fast-failover", f"no acknowledgement in {FOLLOWER_LIMIT_S:.0f} s on {stuck}"
        )
    world.measure("longest stall, failed leader", f"{slowest(load, began, led) * 1000:,.0f} ms")
    followed = set(range(PARTITIONS)) - led
    world.measure("longest stall, failed follower", f"{slowest(load, began, followed) * 1000:,.0f} ms")


def _is_not_ready(world: World, cluster: OttlaProcesses) -> None:
    alive = cluster.process(_VICTIM).alive
    world.check(alive, "disk-failure-isolation", f"node {_VICTIM} exited")
    response = http.get(cluster.nodes[_VICTIM].http, "/readyz")
    world.step(f"/readyz of node {_VICTIM}: {response}")
    world.check(response is not None and response[0] == 503, "disk-failure-isolation", f"/readyz returned {response}")


def _check_not_active(world: World, cluster: OttlaProcesses, victim: int) -> None:
    active = cluster.wait_controller()
    alive = cluster.process(victim).alive
    world.step(f"node {victim} is {'alive' if alive else 'gone'}; the active controller is node {active}")
    world.check(active != victim, "durable-metadata", f"node {victim} is active although it cannot sync")


def _restart_heals(world: World, cluster: OttlaProcesses, load: SteadyLoad) -> None:
    cluster.launch[_VICTIM] = Launch()
    began = time.monotonic()
    if cluster.process(_VICTIM).alive:
        cluster.process(_VICTIM).signal(signal.SIGTERM)
    try:
        code = cluster.wait_for_exit(_VICTIM, 40)
        world.step(f"node {_VICTIM} exited with code {code} after {time.monotonic() - began:.1f} s; restarting it")
    except LimitExceeded as error:
        world.check(False, "disk-failure-isolation", f"SIGTERM did not stop the node with a failed directory: {error}")
        cluster.kill(_VICTIM)
    cluster.restart(_VICTIM)
    check_partitions(
        world,
        cluster,
        TOPIC,
        "disk-failure-isolation, recovery-after-faults",
        HEAL_LIMIT_S,
        topics.Partition.is_in_sync,
    )
    flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)
