"""Combines a client's results with the resources that the cluster used meanwhile."""

import mmap
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from bench.measurement import Measurement
from harness.local import LocalCluster

#: Bytes to pre-fault: enough for one run's three replicas and its client.
_TOUCHED = 3 * 2**30 // 2


@dataclass(frozen=True)
class ClientResult:
    """The results that a load generator reports."""

    records: int
    records_per_s: float
    p50_ms: float
    p99_ms: float
    #: Approximate number of additional records sent during the warm-up.
    uncounted: float = 0


def measure_client(cluster: LocalCluster, unit: str, client: Callable[[], ClientResult]) -> Iterator[Measurement]:
    """Runs a client, and yields its rate, its latency and the CPU time of all nodes. `unit` names what it counts."""
    touch_memory()
    before = cluster.cpu_seconds()
    result = client()
    cpu_s = cluster.cpu_seconds() - before
    yield Measurement(f"{unit}: per second", result.records_per_s, more_is_better=True)
    yield Measurement(f"{unit}: CPU µs each", cpu_s * 1e6 / (result.records + result.uncounted))
    if result.p99_ms:  # Consumers report no latency.
        yield Measurement(f"{unit}: p50, ms", result.p50_ms)
        yield Measurement(f"{unit}: p99, ms", result.p99_ms)


def largest_node(cluster: LocalCluster, when: str) -> Measurement:
    """Measures the resident memory of the largest node."""
    return Measurement(f"{when}: largest node, MiB", max(map(cluster.rss_bytes, cluster.node_ids)) / 2**20)


def touch_memory() -> None:
    """Pre-faults free memory. A virtual machine may return free pages to its host, and faulting them back in would
    slow down the first run after a pause.
    """
    mmap.mmap(-1, _TOUCHED, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | mmap.MAP_POPULATE).close()
