"""Final checks after a fault: acknowledged records are in the log once and in order, and replicas are identical."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from confluent_kafka.admin import AdminClient

from faults.nodes.cases import World
from harness import raw, topics
from harness.audit import audit_load
from harness.flow import warm_up
from harness.invariants import violated_invariants
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.replicas import unequal
from harness.waiting import LimitExceeded, until

#: Hard limits of docs/reference/guarantees.md, in seconds.
FAILOVER_LIMIT_S = 10.0  # Leader failover (guarantee `fast-failover`).
FOLLOWER_LIMIT_S = 15.0  # Produce stall after a follower fails (guarantee `fast-failover`).
CONTROLLER_LIMIT_S = 6.0  # Controller failover (guarantee `fast-failover`).
RESTART_STALL_LIMIT_S = 3.0  # Produce stall during a graceful restart (guarantee `safe-rolling-restart`).
#: How long writes may stall while one node has a fault (guarantee `majority-stays-writable`).
PROGRESS_TARGET_S, PROGRESS_LIMIT_S = 5.0, 10.0
HEAL_LIMIT_S = 60.0  # Full recovery after the faults end (guarantee `recovery-after-faults`).


@contextmanager
def under_load(
    world: World, cluster: OttlaProcesses, topic: str, partitions: int, rate: float, size: int = 100,
    client: Mapping[str, Any] | None = None, config: Mapping[str, str] | None = None, warm_up_s: float = 1,
) -> Iterator[SteadyLoad]:
    """Starts the cluster, and produces to a new topic during the block. Then verifies it, and raises all violations."""
    with cluster:
        topics.create(cluster.bootstrap, topic, partitions, config)
        with SteadyLoad(cluster.bootstrap, topic, partitions, rate, size, client) as load:
            warm_up(load, partitions, warm_up_s)
            yield load
        verify(world, cluster, topic, load)
        world.verdict()


def verify(
    world: World, cluster: OttlaProcesses, topic: str, load: SteadyLoad, may_fail: bool = False,
    heal_limit_s: float = HEAL_LIMIT_S,
) -> None:
    """Waits for recovery and audits the log once the load has stopped. `may_fail` tolerates delivery failures."""
    heal = wait_recovered(world, cluster, topic, heal_limit_s)
    found = audit_load(cluster.bootstrap, load, gave_up=may_fail)
    world.violations += found.violations
    if not may_fail:
        world.violations += [f"produce: {error}" for error in load.acks.errors]
    world.step(
        f"checked {topic}: {load.acks.acked:,} acknowledged, {len(found.places):,} in the log, "
        f"{len(load.acks.errors):,} failed; {heal}"
    )


def wait_recovered(world: World, cluster: OttlaProcesses, topic: str, limit_s: float = HEAL_LIMIT_S) -> str:
    """Waits until every partition has a leader, a full ISR and identical replicas (guarantee `recovery-after-faults`).
    Returns a summary.
    """
    began = world.console.elapsed_s
    if not check_partitions(world, cluster, topic, "recovery-after-faults", limit_s, topics.Partition.is_in_sync):
        return "NOT recovered"
    try:
        until(f"equal replicas of {topic}", limit_s, lambda: not unequal(cluster, topic), poll_s=0.2)
    except LimitExceeded as error:
        world.check(False, "recovery-after-faults", f"{error}; unequal: {unequal(cluster, topic)}")
        return "NOT recovered"
    for found in violated_invariants(cluster, topic):
        world.check(False, topic, found)
    return f"all replicas equal after {world.console.elapsed_s - began:.1f} s"


def check_reported(world: World, cluster: OttlaProcesses, problem: str | None, event: str) -> None:
    """Checks that `ottla cluster health` names `problem` or else finds none, and that the history has `event`."""
    health = cluster.cli.attempt("cluster health", *([] if problem else ["--wait", "30s"]))
    world.check(health.code == (1 if problem else 0) and (problem or "") in health.out, "accurate-health", str(health))
    events = cluster.cli.attempt("cluster events --kind node")
    world.check(event in events.out, "accurate-health", f"no event {event!r}: {events}")
    world.step(f"health: {' '.join(health.out.split())}")


def create_topic(
    world: World, cluster: OttlaProcesses, name: str, guarantee: str, limit_s: float,
    through: Iterable[int] | None = None, partitions: int = 3,
) -> None:
    """Checks that a new topic has leaders within `limit_s`. Raw requests keep client backoffs out of the timing."""
    addresses = [cluster.address(node) for node in through or cluster.broker_ids]
    errors: list[str | None] = []

    def created() -> bool:
        address = addresses[len(errors) % len(addresses)]
        errors.append(raw.create(address, name, partitions, 2.0))
        return errors[-1] is None

    def led() -> bool:
        found = raw.describe(addresses, name)
        return len(found) == partitions and all(p.leader >= 0 for p in found.values())

    began = time.monotonic()
    try:
        until(f"topic {name}", limit_s * 2, created)
        until(f"leaders of {name}", limit_s * 2, led)
    except LimitExceeded as error:
        world.check(False, guarantee, f"{error}; last response: {errors[-1] if errors else None}")
        return
    took = time.monotonic() - began
    world.measure(f"topic {name} ready after", f"{took * 1000:,.0f} ms")
    world.check(took <= limit_s, guarantee, f"creating {name} took {took:.1f} s")


def check_partitions(
    world: World, cluster: OttlaProcesses, topic: str, guarantee: str, limit_s: float,
    holds: Callable[[topics.Partition], bool],
) -> bool:
    """Waits until `holds` is true for every partition. Otherwise records a violation and returns False."""
    client = topics.admin(cluster.bootstrap)

    def all_hold() -> bool:
        found = topics.describe(client, topic)
        return bool(found) and all(map(holds, found.values()))

    try:
        until(f"the expected leaders and ISRs of {topic}", limit_s, all_hold, poll_s=0.1)
    except LimitExceeded as error:
        return world.check(False, guarantee, f"{error}: {topics.describe(client, topic)}")
    return True


def leaders(client: AdminClient, topic: str) -> dict[int, int]:
    """Returns the leader of each partition."""
    # Retry, because the client may first query a node that is down.
    found = until(f"a description of {topic}", 20, lambda: topics.describe(client, topic))
    return {number: partition.leader for number, partition in found.items()}
