"""Failover times after a broker or the active controller is killed or paused (guarantee `fast-failover`)."""

import itertools
import signal
import time
from collections.abc import Iterator

from bench.clients import steady
from bench.clients.steady import PARTITIONS, TOPIC
from bench.measurement import Measurement
from bench.run import Run
from harness import raw, topics
from harness.cluster import Cluster
from harness.flow import slowest
from harness.load import SteadyLoad
from harness.waiting import until

#: Connections to a paused process stay open, so the client only fails over after its own timeout.
_SHORT_TIMEOUTS = {"socket.timeout.ms": 1500, "request.timeout.ms": 1500}
#: A node that resumes within the session timeout counts as slow, and gets a longer timeout for the next round.
_OUTAGE_S = 2.2


def broker_killed(run: Run) -> Iterator[Measurement]:
    """Measures the time from SIGKILL until the slowest partition acknowledges a record sent after the kill."""
    cluster = run.cluster
    victim = _victim(run)
    partitions = topics.wait_in_sync(cluster, TOPIC)
    is_controller = victim == cluster.active_controller()
    with steady.producer(run) as load:
        first_record = len(load.acks)
        waits = _first_acks_ms(load, cluster.kill(victim), first_record)
    assert not load.acks.errors, load.acks.errors[:3]
    led = {number for number, partition in partitions.items() if partition.leader == victim}
    subsets = {
        "all partitions": waits.keys(),
        "active controller": waits.keys() if is_controller else (),
        "leader killed": led,
        "follower killed": waits.keys() - led,
    }
    for name, numbers in subsets.items():
        if numbers:
            yield Measurement(f"{name}, ms", max(waits[number] for number in numbers), target=500, hard_limit=10_000)
    cluster.restart(victim)


def broker_paused(run: Run) -> Iterator[Measurement]:
    """Measures the time from SIGSTOP until the slowest partition acknowledges a record sent after the signal."""
    cluster = run.cluster
    victim = _victim(run)
    topics.wait_in_sync(cluster, TOPIC)
    name = "active controller" if victim == _active_controller(cluster) else "another node"
    with steady.producer(run, client=_SHORT_TIMEOUTS) as load:
        first_record = len(load.acks)
        try:
            paused_at = cluster.process(victim).signal(signal.SIGSTOP)
            waits = _first_acks_ms(load, paused_at, first_record)
            time.sleep(max(0, paused_at + _OUTAGE_S - time.monotonic()))
        finally:
            cluster.resume(victim)
    yield Measurement(f"{name}, ms", max(waits.values()), target=2_000, hard_limit=10_000)


def controller_killed(run: Run) -> Iterator[Measurement]:
    """Measures the time from SIGKILL of the active controller until a topic is created."""
    cluster = run.cluster
    victim = _active_controller(cluster)
    addresses = itertools.cycle([node.address for node in cluster.nodes.values() if node.id != victim])
    killed_at = cluster.kill(victim)
    until("a topic", 60, lambda: raw.create(next(addresses), f"after-{run.round}", 1, 2.0) is None, poll_s=0.005)
    yield Measurement("topic created, ms", (time.monotonic() - killed_at) * 1000, target=2_000, hard_limit=6_000)
    cluster.restart(victim)


def setup_dedicated(run: Run) -> None:
    """Starts three brokers and three dedicated controllers."""
    run.start(brokers=3, controllers=3)
    steady.create_topic(run)


def dedicated_controller_killed(run: Run, *, limit_ms: int = 500) -> Iterator[Measurement]:
    """Measures the longest produce stall while the active controller, a dedicated node, is killed and restarted."""
    cluster = run.cluster
    with steady.producer(run) as load:
        victim = _active_controller(cluster)
        killed_at = cluster.kill(victim)
        _active_controller(cluster)
        cluster.restart(victim)
        time.sleep(1)  # Include any stall while the restarted controller catches up.
    assert not load.acks.errors, load.acks.errors[:3]
    yield Measurement("longest stall, ms", slowest(load, killed_at) * 1000, target=500, hard_limit=limit_ms)


def _active_controller(cluster: Cluster) -> int:
    return until("an active controller", 60, cluster.active_controller)


def _victim(run: Run) -> int:
    """Returns the active controller's node in the first of four rounds, and then each broker."""
    turn = (run.round - 1) % 4
    return run.cluster.broker_ids[turn - 1] if turn else _active_controller(run.cluster)


def _first_acks_ms(load: SteadyLoad, since: float, first_record: int) -> dict[int, float]:
    """Waits until every partition acknowledges a record sent after `since`, and returns each partition's delay."""
    until(
        "an acknowledgement on every partition", 60,
        lambda: len(load.first_acks_after(since, first_record)) == PARTITIONS, poll_s=0.02,
    )
    return {number: wait * 1000 for number, wait in load.first_acks_after(since, first_record).items()}
