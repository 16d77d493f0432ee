"""Members of consumer groups join, leave, crash and restart under load.

The groups use the range, round-robin and cooperative-sticky assignors or KIP-848; some members are static. No
record may be missed, only uncommitted records may be redelivered, and no partition may have two owners. Prints the
time from each kind of membership change until the assignment is balanced again.
"""

import statistics
from collections import defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from features.rebalance.script import SESSION_MS, Script
from harness import topics
from harness.acks import AckLog
from harness.audit import audit
from harness.cluster import Cluster
from harness.console import Console
from harness.groups import verdict
from harness.groups.group import CONSUMER_PROTOCOL, Group, server_timeouts
from harness.groups.verdict import GroupReport
from harness.groups.watch import CommitWatch
from harness.load import SteadyLoad, number_of
from harness.logread import LogReader

pytestmark = [pytest.mark.isolated(), pytest.mark.targets()]

TOPIC = "rebalance"
#: The client config of each group, by group name.
PROTOCOLS = {
    "range": {"partition.assignment.strategy": "range"},
    "roundrobin": {"partition.assignment.strategy": "roundrobin"},
    "cooperative": {"partition.assignment.strategy": "cooperative-sticky"},
    "consumer": CONSUMER_PROTOCOL,
}
#: Produce rate in records per second.
RATE = 1_000


@pytest.mark.timeout(600)
@pytest.mark.parametrize(("members", "partitions", "rounds", "protocols", "together"), [
    pytest.param(8, 24, 1, ("range", "cooperative"), True, id="8-members"),
    pytest.param(8, 24, 1, ("consumer",), True, id="consumer-protocol", marks=pytest.mark.full),
    pytest.param(20, 48, 2, tuple(PROTOCOLS), False, id="20-members", marks=pytest.mark.long),
])
def test_rebalances_under_load_skip_no_record_and_give_no_partition_two_owners(
    start_cluster: Callable[..., Cluster], console: Console, workspace: Path,
    members: int, partitions: int, rounds: int, protocols: Sequence[str], together: bool,
) -> None:
    cluster = start_cluster({"group.initial.rebalance.delay.ms": "3000"} | server_timeouts(SESSION_MS))
    topics.create(cluster.bootstrap, TOPIC, partitions)
    scripts, watches = [], []
    with ExitStack() as stack:
        for name in protocols:
            group = stack.enter_context(
                Group(name, cluster.bootstrap, TOPIC, partitions, workspace, PROTOCOLS[name], session_ms=SESSION_MS)
            )
            scripts.append(Script(group, members, rounds, console))
            watches.append(stack.enter_context(CommitWatch(cluster.bootstrap, name, TOPIC, partitions)))
        with SteadyLoad(cluster.bootstrap, TOPIC, partitions, RATE, client={"linger.ms": 5}) as load:
            violations = _play(scripts, together)
            load.finish()
            for script in scripts:
                violations += script.group.drain(len(load.acks))
                violations += script.group.leave()
    violations += _verify(cluster, load.acks, scripts, console)
    for watch in watches:
        violations += watch.violations
    _report(console, scripts)
    assert not violations, "\n".join(violations)


def _play(scripts: Sequence[Script], together: bool) -> list[str]:
    """Runs the scripts concurrently or in turn. A group keeps consuming after its script has finished."""
    play: Callable[[Script], list[str]] = Script.play
    if not together:
        return [violation for script in scripts for violation in play(script)]
    with ThreadPoolExecutor(len(scripts)) as pool:
        return [violation for violations in pool.map(play, scripts) for violation in violations]


def _verify(cluster: Cluster, acks: AckLog, scripts: Sequence[Script], console: Console) -> list[str]:
    found = audit(LogReader(cluster.bootstrap, TOPIC), acks.places(), lambda: len(acks), number_of)
    violations = [*found.violations, *(f"produce: {error}" for error in acks.errors)]
    console.step(f"in the log: {len(found.places):,} records, {acks.acked:,} acknowledged")
    for script in scripts:
        reading = verdict.read(script.group)
        wrong = [*reading.violations, *verdict.unread(reading, found.places)]
        violations += [f"{script.group.name}: {text}" for text in wrong]
        _report_group(console, script.group, reading)
    return violations


def _report_group(console: Console, group: Group, reading: GroupReport) -> None:
    rejected = ", ".join(f"{count} with error {code}" for code, count in sorted(reading.rejected.items())) or "none"
    unowned = reading.unowned_s or [0.0]
    console.step(
        f"{group.name}: {len(group.members)} members; {len(reading.places):,} records, {reading.redelivered:,} "
        f"redelivered; failed commits: {rejected}; {reading.lost} partitions lost; {len(unowned)} handovers, median "
        f"gap {statistics.median(unowned) * 1000:,.0f} ms, maximum {max(unowned) * 1000:,.0f} ms"
    )


def _report(console: Console, scripts: Sequence[Script]) -> None:
    rows = []
    for script in scripts:
        took: dict[str, list[float]] = defaultdict(list)
        for change in script.changes:
            took[change.kind].append(change.seconds * 1000)
        for kind, times in took.items():
            rows.append((script.group.name, kind, len(times), statistics.median(times), max(times)))
    console.table(("group", "rebalance", "times", "median (ms)", "maximum (ms)"), rows)
