"""Checks that saturated CPUs and slow syncs cause no demotion, fencing or change of controller.

See docs/internals/replication.md#session-timeout.
"""

import os
import random
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

from bench.clients import steady
from bench.measurement import Measurement
from bench.run import Run
from harness import demotions, http, topics
from harness.flow import slowest
from harness.ottla import OttlaProcesses
from harness.waiting import until

#: The time after which the syncs get a new delay, and a topic is created so that the controllers sync too.
_STEP_S = 3.0
_COUNTERS = {"fencings": http.FENCINGS, "changes of controller": http.ACTIVATIONS}


def measure(
    run: Run, *, seconds: int = 600, spinners: int = 4, rate: int = 1_200, sync_ms: int = 200
) -> Iterator[Measurement]:
    """Counts failovers while a producer runs beside `spinners` busy processes per CPU.

    The nodes' syncs are equally slow, as on one shared disk. All get a new delay of up to `sync_ms` every few seconds,
    and each sync takes between half of it and all of it.
    """
    shims = run.start_with_shims().values()
    cluster = run.cluster
    steady.create_topic(run)
    with steady.producer(run, rate) as load:
        before = {name: _total(cluster, metric) for name, metric in _COUNTERS.items()}
        began = time.monotonic()
        with _saturated(spinners):
            while (elapsed := int(time.monotonic() - began)) < seconds:
                run.console.progress("seconds", elapsed, seconds)
                half_ms = (random.randint(1, sync_ms) + 1) // 2
                for shim in shims:
                    shim.plan(f"sync-delay={half_ms} jitter={half_ms}")
                topics.create(cluster.bootstrap, f"soak-{elapsed}", 1)
                time.sleep(_STEP_S)
        failovers = {name: _total(cluster, metric) - before[name] for name, metric in _COUNTERS.items()}
        for shim in shims:
            shim.clear()
    assert all(shim.hits("__cluster_metadata") for shim in shims), "a controller's syncs were not delayed"
    assert not load.acks.errors, load.acks.errors[:3]
    yield Measurement("longest stall, s", slowest(load, began))
    demoted = demotions.logged(cluster)
    # Unlike a limit, an assertion keeps the nodes' logs.
    assert not demoted and not any(failovers.values()), "\n".join([str(failovers), *demoted])


def _total(cluster: OttlaProcesses, metric: str) -> float:
    def values() -> list[float] | None:
        found = [http.metric(node.http, metric) for node in cluster.nodes.values()]
        return None if None in found else found

    return sum(until(metric, 60, values))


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
