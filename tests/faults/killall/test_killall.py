"""Repeatedly kills all nodes simultaneously under load and restarts them.

After each round, a new consumer checks that no acknowledged record is lost, duplicated or reordered. Existing
consumers must resume by themselves, and every Metadata response must list the broker that sent it.
"""

import itertools
import time
from functools import partial

import pytest

from faults.killall.readers import Readers
from faults.killall.witness import Witness
from harness import topics
from harness.acks import longest_stalls
from harness.audit import audit
from harness.cluster import Cluster, Violation
from harness.console import Console
from harness.load import SteadyLoad, number_of
from harness.logread import LogReader
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.isolated(), pytest.mark.targets()]

TOPIC = "killall"
PARTITIONS = 12
#: Produce rate in records per second.
RATE = 4_000


@pytest.mark.timeout(480)
@pytest.mark.parametrize("rounds", [2, pytest.param(10, marks=pytest.mark.long)])
def test_killing_all_nodes_loses_nothing(cluster: Cluster, console: Console, rounds: int) -> None:
    topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
    with Witness(cluster.bootstrap, TOPIC) as witness, Readers(cluster.bootstrap, TOPIC, PARTITIONS, 4) as readers:
        acked = _rounds(cluster, rounds, console)
        until("every reader at the end", 60, lambda: not readers.lagging(acked))
    assert witness.responses, "no node responded to a Metadata request"
    assert not witness.missing


def _rounds(cluster: Cluster, rounds: int, console: Console) -> int:
    """Runs the kill and restart rounds, and returns the number of acknowledged records."""
    orders = itertools.cycle(itertools.permutations(cluster.node_ids))
    ends: dict[int, int] = {}
    with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE, client={"linger.ms": 2}) as load:
        for number in range(1, rounds + 1):
            wanted = load.acks.acked + int(2 * RATE)
            until("two seconds of acknowledged load", 60, partial(_acked, load, wanted))
            acked = load.acks.acked
            killed_at = cluster.kill(*cluster.node_ids)
            down = len(load.acks) - load.acks.acked
            cluster.restart(*next(orders))
            ready = time.monotonic() - killed_at
            down_from = len(load.acks)
            try:
                until("acknowledgements after the restart", 60, partial(_acked_since, load, down_from))
            except LimitExceeded as error:
                missing = sorted(set(range(PARTITIONS)) - set(load.first_acks_after(0, down_from)))
                raise Violation([f"{error}: none on partitions {missing}", *load.acks.errors]) from error
            resumed = time.monotonic() - killed_at
            topics.wait_in_sync(cluster, TOPIC)
            console.step(
                f"round {number}/{rounds}: killed after {acked:,} acknowledged ({down:,} in flight), "
                f"ready after {ready:.1f} s, acknowledging on every partition after {resumed:.1f} s"
            )
            ends = _check(cluster, load, ends, console)
            if load.acks.errors:
                raise Violation([f"produce: {error}" for error in load.acks.errors])
    _check(cluster, load, ends, console)
    stalls = longest_stalls(load.acks)
    console.step(f"{load.acks.acked:,} acknowledged; longest stall of a partition {max(stalls.values()):.1f} s")
    if load.acks.errors or load.acks.acked != len(load.acks):
        lost = len(load.acks) - load.acks.acked
        raise Violation([*(f"produce: {e}" for e in load.acks.errors), f"{lost} records were never acknowledged"])
    return load.acks.acked


def _acked(load: SteadyLoad, records: int) -> bool:
    return load.acks.acked >= records


def _acked_since(load: SteadyLoad, record: int) -> bool:
    """Whether every partition acknowledged a record sent since `record`."""
    return len(load.first_acks_after(0, record)) == PARTITIONS


def _check(cluster: Cluster, load: SteadyLoad, ends_before: dict[int, int], console: Console) -> dict[int, int]:
    """Audits the whole log, checks that no end offset decreased, and returns the end offsets."""
    promised = load.acks.places()
    reader = LogReader(cluster.bootstrap, TOPIC)
    found = audit(reader, promised, lambda: len(load.acks), number_of)
    violations = found.violations
    for partition, (_, end) in reader.bounds.items():
        if end < ends_before.get(partition, 0):
            violations.append(f"partition {partition}: end offset {end} is below {ends_before[partition]}")
    if violations:
        raise Violation(violations)
    console.step(f"checked: {len(found.places):,} records in the log, {len(promised):,} acknowledged among them")
    return {partition: end for partition, (_, end) in reader.bounds.items()}
