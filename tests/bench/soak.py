"""Produces under saturated CPUs and slow syncs, and fails on any fencing or change of controller (ADR 44)."""

import argparse
import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

from faults.nodes.flow import run_for, slowest, warm_up
from harness import http, target, topics
from harness.console import Console
from harness.load import SteadyLoad
from harness.local import run_directory
from harness.ottla import OttlaProcesses
from harness.shim import Shim
from harness.waiting import until

_TOPIC, _PARTITIONS, _RATE = "soak", 12, 1_200.0
#: The time after which each node's syncs get a new delay, and a topic is created so that the controllers sync too.
_ROUND_S = 3.0


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.soak", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--seconds", type=float, default=600, help="default: %(default)s")
    parser.add_argument("--spinners", type=int, default=4, help="busy processes per CPU (default: %(default)s)")
    parser.add_argument("--sync-ms", type=int, default=200, help="longest delay of a sync (default: %(default)s)")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    console, workspace = Console(), run_directory("soak")
    cluster = OttlaProcesses(arguments.binary)
    shims = {node: Shim(workspace, cluster.data_dir(node)) for node in cluster.node_ids}
    cluster.launch = {node: shim.launch for node, shim in shims.items()}
    with cluster:
        topics.create(cluster.bootstrap, _TOPIC, _PARTITIONS)
        with SteadyLoad(cluster.bootstrap, _TOPIC, _PARTITIONS, _RATE) as load:
            warm_up(load, _PARTITIONS)
            before, began, rounds = _failovers(cluster), time.monotonic(), 0
            with _saturated(arguments.spinners):
                while time.monotonic() < began + arguments.seconds:
                    for shim in shims.values():
                        shim.plan(f"sync-delay={random.randint(1, arguments.sync_ms)}")
                    topics.create(cluster.bootstrap, f"{_TOPIC}-{rounds}", 1)
                    run_for(load, _ROUND_S)
                    rounds += 1
                    if (found := _failovers(cluster)) != before:
                        raise AssertionError(f"fencings and controller activations went from {before} to {found}")
            delayed = [shim.hits("__cluster_metadata") for shim in shims.values()]
            for shim in shims.values():
                shim.clear()
        assert all(delayed), f"the controllers' syncs were not delayed: {delayed}"
        assert not load.acks.errors, load.acks.errors[:3]
        console.step(f"no failover in {arguments.seconds:.0f} s; the longest stall was {slowest(load, began):.1f} s")
    shutil.rmtree(workspace)
    return 0


def _failovers(cluster: OttlaProcesses) -> tuple[float, ...]:
    """Returns how often the controllers have fenced a broker, and how often one became active."""

    def total(name: str) -> tuple[float] | None:
        values = [http.metric(node.http, name) for node in cluster.nodes.values()]
        return None if None in values else (sum(value or 0 for value in values),)

    return tuple(until(name, 60, lambda: total(name))[0] for name in (http.FENCINGS, http.ACTIVATIONS))


@contextmanager
def _saturated(per_cpu: int) -> Iterator[None]:
    # A spinner also ends if this process is killed.
    spin = f"while kill -0 {os.getpid()}; do :; done"
    count = per_cpu * len(os.sched_getaffinity(0))
    spinners = [subprocess.Popen(["sh", "-c", spin]) for _ in range(count)]
    try:
        yield
    finally:
        for spinner in spinners:
            spinner.kill()
            spinner.wait()


if __name__ == "__main__":
    sys.exit(main())
