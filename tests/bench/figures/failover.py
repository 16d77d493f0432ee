"""Failover times after a broker (F-1, F-2) or the active controller (F-3, P-16) is killed or paused."""

import itertools
import signal
import time
from collections.abc import Iterator

from bench.figures.figure import PARTITIONS, RATE, TOPIC, Bench, Figure, Sample
from faults.nodes.flow import run_for, slowest, warm_up
from harness import raw, target, topics
from harness.cluster import Cluster
from harness.kafka import FULL_JVM
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.waiting import until

#: Connections to a paused process stay open, so the client only fails over after its own timeout.
_SHORT_TIMEOUTS = {"socket.timeout.ms": 1500, "request.timeout.ms": 1500}
#: A node that resumes within the session timeout counts as slow, and gets a longer timeout for the next round.
_OUTAGE_S = 2.2


def broker_killed(bench: Bench) -> Iterator[Sample]:
    """Measures the time from SIGKILL until the slowest partition acknowledges a record sent after the kill."""
    with target.create(bench.target, bench.binary, jvm=FULL_JVM) as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        for victim in itertools.islice(_victims(cluster), bench.repeat):
            partitions = topics.wait_in_sync(cluster, TOPIC)
            is_controller = victim == cluster.active_controller()
            with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
                warm_up(load, PARTITIONS)
                first_record = len(load.acks)
                waits = _first_acks_ms(load, cluster.kill(victim), first_record)
            _check_no_errors(load)
            yield Sample(max(waits.values()), "all partitions")
            if is_controller:
                yield Sample(max(waits.values()), "active controller")
            led = {number for number, partition in partitions.items() if partition.leader == victim}
            for name, numbers in (("leader killed (F-1)", led), ("follower killed (F-2)", waits.keys() - led)):
                if numbers:
                    yield Sample(max(waits[number] for number in numbers), name)
            cluster.restart(victim)


def broker_paused(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary) as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        for victim in itertools.islice(_victims(cluster), bench.repeat):
            topics.wait_in_sync(cluster, TOPIC)
            is_controller = victim == until("an active controller", 60, cluster.active_controller)
            with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE, client=_SHORT_TIMEOUTS) as load:
                warm_up(load, PARTITIONS)
                first_record = len(load.acks)
                try:
                    paused_at = cluster.process(victim).signal(signal.SIGSTOP)
                    waits = _first_acks_ms(load, paused_at, first_record)
                    run_for(load, paused_at + _OUTAGE_S - time.monotonic())
                finally:
                    cluster.process(victim).signal(signal.SIGCONT)
            yield Sample(max(waits.values()), "active controller" if is_controller else "another node")


def controller_killed(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary) as cluster:
        for number in range(bench.repeat):
            victim = until("an active controller", 60, cluster.active_controller)
            others = [cluster.nodes[node] for node in cluster.broker_ids if node != victim]
            addresses = itertools.cycle([(node.host, node.kafka_port) for node in others])
            killed_at = cluster.kill(victim)
            name = f"after-{number}"
            until("a topic", 60, lambda: raw.create(next(addresses), name, 1, 2.0) is None, poll_s=0.005)
            yield Sample((time.monotonic() - killed_at) * 1000)
            cluster.restart(victim)


def dedicated_controller_killed(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary, brokers=3, controllers=3) as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            warm_up(load, PARTITIONS)
            for _ in range(bench.repeat):
                victim = until("an active controller", 60, cluster.active_controller)
                killed_at = cluster.kill(victim)
                until("another active controller", 60, cluster.active_controller)
                cluster.restart(victim)
                run_for(load, 1)  # Include any stall while the restarted controller catches up.
                yield Sample(slowest(load, killed_at) * 1000)
        _check_no_errors(load)


def _victims(cluster: Cluster) -> Iterator[int]:
    """Yields the brokers round-robin, except that every fourth victim is the active controller's node."""
    brokers = itertools.cycle(cluster.broker_ids)
    while True:
        yield until("an active controller", 60, cluster.active_controller, poll_s=0.05)
        yield from itertools.islice(brokers, 3)


def _first_acks_ms(load: SteadyLoad, since: float, first_record: int) -> dict[int, float]:
    """Waits until every partition acknowledges a record sent after `since`, and returns each partition's delay."""
    until(
        "an acknowledgement on every partition", 60,
        lambda: len(load.first_acks_after(since, first_record)) == PARTITIONS, poll_s=0.02,
    )
    return {number: wait * 1000 for number, wait in load.first_acks_after(since, first_record).items()}


def _check_no_errors(load: SteadyLoad) -> None:
    if load.acks.errors:
        raise RuntimeError(f"produce failed: {load.acks.errors[:3]}")


FIGURES = (
    Figure("F-1, F-2", "SIGKILL to the next acknowledgement", "ms", 500, 10_000, broker_killed),
    Figure("F-1, F-2", "SIGSTOP to the next acknowledgement", "ms", 2_000, 10_000, broker_paused),
    Figure("F-3", "controller kill to a successful topic creation", "ms", 2_000, 6_000, controller_killed),
    Figure("P-16", "produce stall when a dedicated controller is killed", "ms", 500, 500, dedicated_controller_killed),
)
