"""Restarts the nodes in turn with SIGTERM while a producer and two consumer groups run.

Each restart waits until all replicas are in sync. No produce may fail, and no record may be lost, duplicated or
reordered. Each group must receive every record, and its committed offsets must never decrease.
"""

import itertools
import statistics
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import pytest

from harness import topics
from harness.acks import AckLog, Stall, longest_stalls, stalls
from harness.cluster import Cluster, Violation
from harness.console import Console
from harness.groups import recorded, verdict
from harness.groups.group import Group
from harness.groups.verdict import GroupReport
from harness.groups.watch import CommitWatch
from harness.history import History, require_verifier
from harness.load import SteadyLoad, number_in, number_of
from harness.logread import LogReader
from harness.recorded import OUTAGE_EVENTS, FinalRead, Outage
from harness.recorded import violations as history_violations

pytestmark = [pytest.mark.alone, pytest.mark.isolated(), pytest.mark.targets(), pytest.mark.timeout(600)]

TOPIC = "rolling"
PARTITIONS = 12
#: Produce rate in records per second.
RATE = 1_200
#: The longest stall of a partition that is allowed (guarantee safe-rolling-restart).
_STALL_MS = 3_000
_CLIENT_CONFIG = {"librdkafka": {
    # Always write debug logs, because a stuck member is rare and hard to reproduce.
    "debug": "cgrp,protocol,broker", "log_level": 7,
    # Avoids a deadlock inside librdkafka: see docs/guide/clients.md#known-client-bugs.
    "metadata.recovery.strategy": "none",
}}
#: Seconds of undisturbed load between restarts.
_CALM_S = 1.0
#: The fault name of a restart in the verifier history.
FAULT = "graceful restart"


@dataclass(frozen=True)
class Restart:
    """The timings of one restart, in seconds."""

    node: int
    led: int
    was_controller: bool
    began: float
    stopped: float
    ready: float
    in_sync: float


@pytest.mark.parametrize("count", [3, pytest.param(30, marks=pytest.mark.long)])
def test_rolling_restarts_under_load_fail_no_produce_and_lose_no_record(
    cluster: Cluster, console: Console, workspace: Path, count: int
) -> None:
    require_verifier()
    topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
    cooperative = Group(
        "rolling-cooperative", cluster.bootstrap, TOPIC, PARTITIONS, workspace,
        {"partition.assignment.strategy": "cooperative-sticky"},
    )
    # This group rebalances eagerly: members need a common protocol, and kafka-python 2 has no cooperative one.
    mixed = Group("rolling-mixed", cluster.bootstrap, TOPIC, PARTITIONS, workspace)
    history = History(workspace / "rolling.jsonl")
    history.begin("rolling", [FAULT], OUTAGE_EVENTS)
    watches = [
        CommitWatch(cluster.bootstrap, group.name, TOPIC, PARTITIONS, history) for group in (cooperative, mixed)
    ]
    load = SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE, client={"linger.ms": 2}, history=history)
    with history, cooperative, mixed:
        for group, second in ((cooperative, "librdkafka"), (mixed, "kafka-python")):
            for number, client in enumerate(("librdkafka", second, "librdkafka"), 1):
                group.start(f"{client}-{number}", group.new_host(), client, _CLIENT_CONFIG.get(client))
        with load, watches[0], watches[1]:
            for group in (cooperative, mixed):
                group.settle(60)
            settled_at = time.monotonic()
            console.step("both groups have their partitions")
            restarts = []
            for number, node in enumerate(itertools.islice(itertools.cycle(cluster.broker_ids), count), 1):
                restarts.append(restart_node(cluster, node, history))
                _report_restart(console, f"{number}/{count}", restarts[-1], load.acks)
                if load.acks.errors:
                    raise Violation([f"produce: {error}" for error in load.acks.errors])
            load.finish()
            violations = []
            for group in (cooperative, mixed):
                violations += group.drain(len(load.acks))
                violations += group.leave()
                recorded.write(history.path, group)
        violations += _verify(cluster, load.acks, (cooperative, mixed), watches, settled_at, console, history)
        violations += history_violations(history)
    _report(console, restarts, load.acks)
    assert not violations, "\n".join(violations)


def restart_node(cluster: Cluster, node: int, history: History) -> Restart:
    """Restarts a node with SIGTERM, and waits until all replicas of `TOPIC` are in sync again."""
    partitions = topics.wait_in_sync(cluster, TOPIC)
    was_controller = cluster.active_controller() == node
    time.sleep(_CALM_S)
    down = Outage(history, cluster, TOPIC, FAULT, node)
    began = time.monotonic()
    cluster.stop(node)
    stopped = time.monotonic()
    down.record_down()
    started = time.monotonic()
    cluster.restart(node)
    ready = time.monotonic()
    topics.wait_in_sync(cluster, TOPIC)
    in_sync = time.monotonic()
    down.record_recovered()
    led = sum(partition.leader == node for partition in partitions.values())
    return Restart(node, led, was_controller, began, stopped - began, ready - started, in_sync - ready)


def _report_restart(console: Console, number: str, restart: Restart, acks: AckLog) -> None:
    # Restarts do not overlap, so every stall since this restart began is attributed to it.
    stall = _longest(stalls(acks, since=restart.began), restart.began)
    calm = _longest(stalls(acks, since=restart.began - _CALM_S, until=restart.began), restart.began)
    role = ", the active controller" if restart.was_controller else ""
    console.step(
        f"restart {number}: node {restart.node}, leader of {restart.led}{role}: stopped after "
        f"{restart.stopped:.2f} s, ready {restart.ready:.2f} s later, in sync {restart.in_sync:.2f} s later; longest "
        f"stall {stall}; in the second before {calm}"
    )


def _longest(found: Iterable[Stall], origin: float) -> str:
    stall = max(found, default=None)
    if stall is None:
        return "unknown (nothing was acknowledged)"
    return f"{stall.seconds * 1000:,.0f} ms (partition {stall.partition}, at {stall.began_at - origin:.2f} s)"


def _verify(
    cluster: Cluster, acks: AckLog, groups: tuple[Group, ...], watches: list[CommitWatch], settled_at: float,
    console: Console, history: History,
) -> list[str]:
    """Checks the groups and the stalls. The verifier checks the log, from the final read that this records."""
    reader = LogReader(cluster.bootstrap, TOPIC, recorded=FinalRead(history, TOPIC, number_in))
    places = {number_of(record): (record.partition, record.offset) for record in reader}
    violations = [f"produce: {error}" for error in acks.errors]
    if acks.acked != len(acks):
        violations.append(f"{len(acks) - acks.acked:,} records were never acknowledged")
    console.step(f"in the log: {len(places):,} records, {acks.acked:,} acknowledged")
    for group, watch in zip(groups, watches, strict=True):
        reading = verdict.read(group)
        violations += [f"{group.name}: {text}" for text in reading.violations]
        violations += [f"{group.name}: {text}" for text in verdict.unread(reading, places)]
        violations += watch.violations
        _report_group(console, group, reading, watch, acks, settled_at)
    for partition, stall in longest_stalls(acks, since=settled_at).items():
        if stall * 1000 > _STALL_MS:
            violations.append(f"partition {partition} stalled for {stall * 1000:,.0f} ms")
    return violations


def _report_group(
    console: Console, group: Group, reading: GroupReport, watch: CommitWatch, acks: AckLog, settled_at: float
) -> None:
    sent = ((at, acks.sent_at[number]) for number, at in reading.seen_at.items() if number < len(acks))
    delays = [seen_at - sent_at for seen_at, sent_at in sent if sent_at > settled_at] or [0.0]
    rejected = ", ".join(f"{count} with error {code}" for code, count in sorted(reading.rejected.items())) or "none"
    owners = sum(event.partition < 0 for m in group.members for event in m.events if event.kind == event.kind.ASSIGNED)
    console.step(
        f"{group.name}: {len(reading.places):,} records, {reading.redelivered:,} redelivered; {owners} assignments; "
        f"failed commits: {rejected}; {watch.responses:,} offset fetches; end-to-end latency: median "
        f"{statistics.median(delays) * 1000:,.0f} ms, maximum {max(delays) * 1000:,.0f} ms"
    )


def _report(console: Console, restarts: list[Restart], acks: AckLog) -> None:
    worst = longest_stalls(acks, since=restarts[0].began)
    console.table(
        ("partition", "longest stall (ms)"), [(partition, stall * 1000) for partition, stall in worst.items()]
    )
    rows = []
    for name, values in (
        ("stop", [r.stopped for r in restarts]), ("start to ready", [r.ready for r in restarts]),
        ("ready to in sync", [r.in_sync for r in restarts]),
    ):
        rows.append((name, statistics.median(values) * 1000, max(values) * 1000))
    console.table(("restart phase", "median (ms)", "maximum (ms)"), rows)
