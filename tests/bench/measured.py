"""Combines a client's results with the resources that the cluster used during the run."""

import mmap
from collections.abc import Callable
from dataclasses import dataclass

from harness.local import LocalCluster

_GIB = 2**30
#: Bytes to pre-fault: enough for one run's three replicas and its client.
_TOUCHED = 3 * _GIB // 2


@dataclass(frozen=True)
class ClientResult:
    """The results that a load generator reports."""

    records: int
    records_per_s: float
    p50_ms: float
    p99_ms: float
    #: Approximate number of additional records sent during the warm-up.
    uncounted: float = 0


@dataclass(frozen=True)
class Measured:
    """The results of one workload run on one system."""

    records_per_s: float
    p50_ms: float
    p99_ms: float
    #: CPU time of all nodes for each GiB of values.
    cpu_s_per_gib: float
    #: CPU time of all nodes for each record, or each request of a replay.
    cpu_us_each: float
    #: Resident memory of the largest node at the end of the run.
    rss_mib: float


def measure(cluster: LocalCluster, size: int, run: Callable[[], ClientResult]) -> Measured:
    """Calls `run` and measures the cluster's resource use. `size` is the size of each record value in bytes."""
    _touch_memory()
    before = cluster.cpu_seconds()
    result = run()
    cpu, records = cluster.cpu_seconds() - before, result.records + result.uncounted
    return Measured(
        result.records_per_s, result.p50_ms, result.p99_ms, cpu * _GIB / (records * size), cpu * 1e6 / records,
        max(map(cluster.rss_bytes, cluster.node_ids)) / 2**20,
    )


def _touch_memory() -> None:
    """Pre-faults free memory. A virtual machine may return free pages to its host, and faulting them back in would
    slow down the first run after a pause.
    """
    mmap.mmap(-1, _TOUCHED, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | mmap.MAP_POPULATE).close()
