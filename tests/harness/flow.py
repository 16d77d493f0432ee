"""Waits for produce progress and measures stalls."""

import bisect
import time
from collections.abc import Collection, Iterable
from itertools import pairwise

from harness.acks import longest_stalls
from harness.load import SteadyLoad
from harness.waiting import LimitExceeded, until


def warm_up(load: SteadyLoad, partitions: int, seconds: float = 1.0, limit_s: float = 30) -> None:
    """Waits until every partition has acknowledged a record and `seconds` have passed."""
    began = time.monotonic()
    await_flow(load, range(partitions), limit_s)
    until("a second of load", limit_s, lambda: time.monotonic() > began + seconds)


def await_flow(load: SteadyLoad, partitions: Iterable[int], limit_s: float) -> float:
    """Waits until each given partition acknowledges a newly sent record. Returns the seconds waited."""
    began, first_record, wanted = time.monotonic(), len(load.acks), set(partitions)
    until(
        f"acknowledgements on partitions {sorted(wanted)}", limit_s,
        lambda: wanted <= load.first_acks_after(began, first_record).keys(),
    )
    return time.monotonic() - began


def flows(load: SteadyLoad, partitions: Iterable[int], limit_s: float) -> float | None:
    """Like `await_flow`, but returns None on a timeout instead of raising."""
    try:
        return await_flow(load, partitions, limit_s)
    except LimitExceeded:
        return None


def run_for(load: SteadyLoad, seconds: float) -> None:
    """Waits for `seconds` while the load keeps running."""
    end = time.monotonic() + seconds
    until(f"{seconds:.0f} s of load", seconds + 5, lambda: time.monotonic() >= end, poll_s=0.1)


def slowest(load: SteadyLoad, since: float, among: Collection[int] | None = None) -> float:
    """Returns the longest produce stall in seconds after time `since`, optionally only `among` some partitions."""
    stalls = longest_stalls(load.acks, since)
    return max((stall for number, stall in stalls.items() if among is None or number in among), default=0.0)


def longest_silence(load: SteadyLoad, partitions: int, since: float) -> float:
    """Returns the longest time from `since` until now in which some partition acknowledged no new record.

    Unlike `slowest`, it includes a stall that has not ended.
    """
    log, now = load.acks, time.monotonic()
    times: dict[int, list[float]] = {number: [since, now] for number in range(partitions)}
    for record in range(bisect.bisect_left(log.sent_at, since), len(log) - 1):
        if log.offset[record] >= 0 and log.acked_at[record] < now:
            times[log.partition[record]].append(log.acked_at[record])
    return max(later - earlier for found in times.values() for earlier, later in pairwise(sorted(found)))
