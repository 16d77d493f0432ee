"""The latency of acks=all writes while one node of three is slow (guarantee `majority-stays-writable`)."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from bench.clients import steady
from bench.measurement import Measurement, p50, p99
from bench.run import Run
from harness.acks import NEVER
from harness.flow import await_flow
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.shim import Shim
from harness.stutter import stuttering
from harness.waiting import until

_RATE = 500
_HEALTHY_P99 = "healthy: p99, ms"
_P99_RATIO_MAX = 2


@contextmanager
def _slow_syncs(delay_ms: int, cluster: OttlaProcesses, node: int, shim: Shim) -> Iterator[None]:
    shim.plan(f"sync-delay={delay_ms}")
    try:
        yield
    finally:
        shim.clear()
    assert shim.hits(), "no sync was delayed"


@contextmanager
def _stutter(cluster: OttlaProcesses, node: int, _: Shim) -> Iterator[None]:
    with stuttering(cluster, node, 0.3) as stops:
        yield
    assert any(stops), "the process was never suspended"


_FAULTS = {
    "each sync takes 50 ms more": partial(_slow_syncs, 50),
    "each sync takes 500 ms more": partial(_slow_syncs, 500),
    "the process stops for 300 ms of every second": _stutter,
}


def measure(run: Run, *, after: int = 10, seconds: int = 4) -> Iterator[Measurement]:
    """Measures a producer's latency for `seconds`, from `after` seconds after one node became slow.

    Each fault gets a new cluster, which is first measured without it. Every second round hits the active controller's
    node. The percentiles cover the records of all rounds, and the longest wait counts from the fault's beginning.
    """
    for name, fault in _FAULTS.items():
        with run.child() as child:
            shims = child.start_with_shims()
            steady.create_topic(child)
            active = until("an active controller", 30, child.cluster.active_controller)
            victim = next(node for node in shims if node != active) if run.round % 2 else active
            with steady.producer(child, _RATE) as load:
                healthy = _window(load, seconds / 2)
                first = len(load.acks)
                with fault(child.cluster, victim, shims[victim]):
                    time.sleep(after)
                    slow = _window(load, seconds)
            assert not load.acks.errors, load.acks.errors[:3]
        yield Measurement("healthy: p50, ms", _waits(load, healthy), p50)
        yield Measurement(_HEALTHY_P99, _waits(load, healthy), p99)
        yield Measurement("healthy: longest wait, ms", _waits(load, healthy), max)
        yield Measurement(f"{name}: p50, ms", _waits(load, slow), p50)
        yield Measurement(f"{name}: p99, ms", _waits(load, slow), p99, control=_HEALTHY_P99, hard_limit=_P99_RATIO_MAX)
        yield Measurement(f"{name}: longest wait, ms", _waits(load, range(first, slow.stop)), max)


def _window(load: SteadyLoad, seconds: float) -> range:
    """Returns the records that are sent in the next `seconds`, once all of them are acknowledged."""
    first = len(load.acks)
    time.sleep(seconds)
    records = range(first, len(load.acks))
    await_flow(load, range(steady.PARTITIONS), 120)
    return records


def _waits(load: SteadyLoad, records: range) -> list[float]:
    log = load.acks
    waits = [(log.acked_at[record] - log.sent_at[record]) * 1000 for record in records]
    assert NEVER not in waits, "a record has no time of acknowledgement"
    return waits
