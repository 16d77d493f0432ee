"""One of three equally limited nodes has more work than it can do. It is saturated, and not demoted (guarantee
`slow-nodes-demoted`).

`OVERLOAD_SECONDS` sets the duration of each load.
"""

import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import under_load
from harness import cgroups, demotions, topics
from harness.cli import Cli
from harness.disks import SmallDisk
from harness.flow import slowest
from harness.load import SteadyLoad
from harness.local import LocalCluster
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated()]

_SECONDS = int(os.environ.get("OVERLOAD_SECONDS", "12"))
_BUSY = 2
_DISK_MIB = 25
_LARGE = "--record-bytes 100000 --batch-bytes 900000"
_LOADS = {
    "acks_all": f"replay {_LARGE} --clients 12 --in-flight 10",
    "acks_1": f"replay {_LARGE} --clients 12 --acks 1",
    "cpu": "replay --record-bytes 100 --batch-bytes 0 --clients 400 --in-flight 20",
}


@contextmanager
def _serving(world: World) -> Iterator[LocalCluster]:
    cluster = world.cluster()
    with under_load(world, cluster, "steady", 6, 30.0) as load:
        yield cluster
        world.measure("longest wait of another topic", f"{slowest(load, cluster.began):.1f} s")
        world.check(not demotions.logged(cluster), "slow-nodes-demoted", f"demotions: {demotions.logged(cluster)}")
        world.check("disk has stalled" not in cluster.logs(), "slow-nodes-demoted", "a disk was reported as stalled")


def _bench(cluster: LocalCluster, options: str) -> None:
    Cli(cluster.binary, cluster.bootstrap, limit_s=_SECONDS + 120).run(f"bench {options} --topic busy --warm-up 0s")


def _wait_saturated(world: World, cluster: LocalCluster) -> None:
    def notices() -> list[str]:
        lines = cluster.cli.attempt("cluster health").out.splitlines()
        return [line for line in lines if f"broker {_BUSY} is saturated" in line]

    world.confirm_fault(until("health names the saturated broker", 15, notices, poll_s=0.5)[0])


@pytest.mark.parametrize("load", _LOADS)
def test_a_broker_that_is_overloaded_by_clients_is_not_demoted(world: World, load: str) -> None:
    with _serving(world) as cluster, ExitStack() as stack:
        topics.assign(cluster.bootstrap, "busy", [[_BUSY]] * 12, {"min.insync.replicas": "1"})
        _bench(cluster, "produce --rate 100 --duration 1s")
        for node in cluster.node_ids:
            stack.enter_context(cgroups.disk_limit(cluster, node, _DISK_MIB))
            stack.enter_context(cgroups.cpu_limit(cluster, node, 0.25 if load == "cpu" else 1))
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(_bench, cluster, f"{_LOADS[load]} --duration {_SECONDS}s")
            _wait_saturated(world, cluster)
            running.result()


def test_the_quorum_works_while_all_disks_are_saturated(world: World) -> None:
    with _serving(world) as cluster, ExitStack() as stack:
        topics.create(cluster.bootstrap, "busy", 24)
        _bench(cluster, "produce --rate 100 --duration 1s")
        for node in cluster.node_ids:
            stack.enter_context(cgroups.disk_limit(cluster, node, 10))
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(_bench, cluster, f"replay {_LARGE} --clients 12 --in-flight 5 --duration {_SECONDS}s")
            _wait_saturated(world, cluster)
            assert not running.done(), "the load ended before the first health check"
            while not running.done():
                cluster.cli.run("cluster health")
                world.check(
                    "no contact with the controller quorum" not in cluster.logs(), "slow-nodes-demoted", "it was lost"
                )
            running.result()


def test_the_quorum_works_while_fast_journals_fill_slow_data_volumes(world: World) -> None:
    """The controllers share the data volumes, so their syncs wait behind those that free the journals."""
    data = {node: SmallDisk(world.directory, f"data-{node}", 600, "ext4").path / "logs" for node in (1, 2, 3)}
    only = {
        node: {
            "log.dirs": str(path), "metadata.log.dir": str(path),
            "ottla.journal.dir": str(world.directory / f"journal-{node}"),
        }
        for node, path in data.items()
    }
    with world.cluster(only=only) as cluster, ExitStack() as stack:
        topics.create(cluster.bootstrap, "busy", 200)
        stack.enter_context(SteadyLoad(cluster.bootstrap, "busy", 200, 2000, 2000, {"linger.ms": 5}))
        for node in cluster.node_ids:
            stack.enter_context(cgroups.disk_limit(cluster, node, 2, writes_per_s=100))
        _wait_saturated(world, cluster)
        deadline = time.monotonic() + 2 * _SECONDS
        while time.monotonic() < deadline:
            assert "quorum is unavailable" not in cluster.cli.attempt("cluster health").out
        cluster.cli.run("topic create under-load")


def test_a_broker_that_catches_up_is_not_demoted(world: World) -> None:
    with _serving(world) as cluster:
        topics.create(cluster.bootstrap, "busy", 24)
        cluster.stop(_BUSY)
        _bench(cluster, f"produce {_LARGE} --in-flight 200 --disk-mib {3 * _DISK_MIB * _SECONDS}")
        cluster.start_node(_BUSY)
        cluster.heal_limit_s += _SECONDS
        with cgroups.disk_limit(cluster, _BUSY, _DISK_MIB):
            _wait_saturated(world, cluster)
            topics.wait_in_sync(cluster, "busy")
