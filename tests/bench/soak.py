"""Produces under saturated CPUs and slow syncs, and fails on any demotion, fencing or change of controller (ADR 44).

The nodes' syncs are equally slow, as on one shared disk. All get a new delay every few seconds, and each sync takes
between half of it and all of it.
"""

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
from harness import demotions, http, target, topics
from harness.console import Console
from harness.load import SteadyLoad
from harness.local import run_directory
from harness.ottla import OttlaProcesses
from harness.shim import Shim
from harness.waiting import until

_TOPIC, _PARTITIONS, _RATE = "soak", 12, 1_200.0
#: The time after which the syncs get a new delay, and a topic is created so that the controllers sync too.
_ROUND_S = 3.0


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.soak", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--seconds", type=float, default=600, help="default: %(default)s")
    parser.add_argument("--spinners", type=int, default=4, help="busy processes per CPU, or 0 (default: %(default)s)")
    parser.add_argument("--rate", type=float, default=_RATE, help="records per second (default: %(default)s)")
    parser.add_argument("--sync-ms", type=int, default=200, help="longest delay of a sync (default: %(default)s)")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    console, workspace = Console(), run_directory("soak")
    cluster = OttlaProcesses(arguments.binary)
    shims = {node: Shim(workspace, cluster.data_dir(node)) for node in cluster.node_ids}
    cluster.launch = {node: shim.launch for node, shim in shims.items()}
    with cluster:
        topics.create(cluster.bootstrap, _TOPIC, _PARTITIONS)
        with SteadyLoad(cluster.bootstrap, _TOPIC, _PARTITIONS, arguments.rate) as load:
            warm_up(load, _PARTITIONS)
            before, began, rounds = _failovers(cluster), time.monotonic(), 0
            with _saturated(arguments.spinners):
                while time.monotonic() < began + arguments.seconds:
                    half_ms = (random.randint(1, arguments.sync_ms) + 1) // 2
                    for shim in shims.values():
                        shim.plan(f"sync-delay={half_ms} jitter={half_ms}")
                    topics.create(cluster.bootstrap, f"{_TOPIC}-{rounds}", 1)
                    run_for(load, _ROUND_S)
                    rounds += 1
                    console.progress("seconds", round(time.monotonic() - began), round(arguments.seconds))
            fencings, activations = (now - then for now, then in zip(_failovers(cluster), before, strict=True))
            delayed = [shim.hits("__cluster_metadata") for shim in shims.values()]
            for shim in shims.values():
                shim.clear()
        assert all(delayed), f"the controllers' syncs were not delayed: {delayed}"
        assert not load.acks.errors, load.acks.errors[:3]
        demoted = demotions.logged(cluster)
        console.step(
            f"in {arguments.seconds:.0f} s: {len(demoted)} demotions, {fencings:.0f} fencings, {activations:.0f} "
            f"changes of controller; the longest stall was {slowest(load, began):.1f} s"
        )
        assert not (demoted or fencings or activations), "\n".join(demoted)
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
