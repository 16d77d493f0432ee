"""F-1 and F-2: a broker is killed or paused; F-3: the active controller is."""

import itertools
import signal
import time
from collections.abc import Iterator

from failover.measure import PARTITIONS, RATE, TOPIC, kill_one, victims, warm_up
from bench.figures.figure import Bench, Figure, Sample
from harness import raw, topics
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.waiting import until

#: A connection to a stopped process stays open: only the client's own patience ends its waiting there.
_IMPATIENT = {"socket.timeout.ms": 1500, "request.timeout.ms": 1500}


def _killed(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary) as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        for victim in itertools.islice(victims(cluster), bench.repeat):
            kill, errors = kill_one(cluster, victim, 60)
            if errors:
                raise RuntimeError(f"produce: {errors[0]}")
            if kill.slowest_led_ms is not None:
                yield Sample(kill.slowest_led_ms, "what it led (F-1)")
            if kill.slowest_followed_ms is not None:
                yield Sample(kill.slowest_followed_ms, "what it followed (F-2)")
            cluster.restart(victim)


def _paused(bench: Bench) -> Iterator[Sample]:
    with OttlaProcesses(bench.binary) as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        for victim in itertools.islice(itertools.cycle(cluster.broker_ids), bench.repeat):
            topics.wait_in_sync(cluster, TOPIC)
            with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE, client=_IMPATIENT) as load:
                warm_up(load)
                first_record = len(load.acks)
                paused_at = cluster.process(victim).signal(signal.SIGSTOP)
                try:
                    waits = until("acknowledgements", 60, lambda: _all_after(load, paused_at, first_record))
                finally:
                    cluster.process(victim).signal(signal.SIGCONT)
            yield Sample(max(waits.values()) * 1000)


def _all_after(load: SteadyLoad, moment: float, first_record: int) -> dict[int, float] | None:
    waits = load.first_acks_after(moment, first_record)
    return waits if len(waits) == PARTITIONS else None


def _controller(bench: Bench) -> Iterator[Sample]:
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


FIGURES = (
    Figure("F-1, F-2", "SIGKILL to acknowledging again", "ms", 500, 10_000, _killed),
    Figure("F-1, F-2", "SIGSTOP to acknowledging again", "ms", 4_000, 10_000, _paused),
    Figure("F-3", "controller killed to a topic created", "ms", 2_000, 6_000, _controller),
)
