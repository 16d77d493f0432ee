"""Transactions of 10 records of 100 bytes on 3 partitions: commit rate, latency and coordinator failover."""

import threading
from collections.abc import Iterator

from bench.clients import java
from bench.measurement import Measurement
from bench.run import Run
from harness import topics
from harness.names import unique
from harness.protocol.brokers import TRANSACTION, Brokers
from harness.waiting import until

_TOPIC = "transactions"
_SECONDS = 2
_LIMIT_S = 120


def setup(run: Run, *, seconds: int = _SECONDS) -> None:
    """Starts a cluster, and connects and warms up the Java producers."""
    topics.create(run.start().bootstrap, _TOPIC, partitions=3)
    _java_producers(run, 32, 3 * seconds)


def commits(run: Run, *, seconds: int = _SECONDS) -> Iterator[Measurement]:
    """Commits with 1 and 32 producers: Kafka's Java producer (transaction version 2), and `ottla bench` (version 1)."""
    for name, client in (("Java", _java_producers), ("ottla bench", _ottla_producers)):
        for count in (1, 32):
            report = client(run, count, seconds)
            yield Measurement(f"{count} × {name}: commits/s", report["commits_per_s"], more_is_better=True)
            yield Measurement(f"{count} × {name}: p99, ms", report["p99_ms"])


def failover(run: Run) -> Iterator[Measurement]:
    """Kills a coordinator that is not the active controller, and measures the longest time between two commits."""
    cluster = run.cluster
    brokers = Brokers(cluster)
    controller = until("an active controller", _LIMIT_S, cluster.active_controller)

    def candidate() -> str | None:
        name = unique("failover")
        return name if brokers.coordinator(name, TRANSACTION) != controller else None

    transactional_id = until("a coordinator on another node", _LIMIT_S, candidate)
    victim = brokers.coordinator(transactional_id, TRANSACTION)
    _java(run, [transactional_id], 0)
    killer = threading.Timer(0.3, cluster.kill, [victim])
    killer.start()
    yield Measurement("pause after SIGKILL, ms", _java(run, [transactional_id], 1)["longest_gap_ms"])
    killer.join()
    cluster.restart(victim)
    for topic in (_TOPIC, "__transaction_state"):
        topics.wait_in_sync(cluster, topic)


def _java(run: Run, ids: list[str], seconds: int) -> dict[str, float]:
    return java.call(run, "TransactionLoad.java", topic=_TOPIC, ids=ids, seconds=seconds)


def _java_producers(run: Run, count: int, seconds: int) -> dict[str, float]:
    return _java(run, [f"java-{number}" for number in range(count)], seconds)


def _ottla_producers(run: Run, count: int, seconds: int) -> dict[str, float]:
    return run.json(
        f"bench transactions --topic {_TOPIC} --clients {count} --duration {seconds}s --warm-up 500ms "
        "--record-bytes 100 --transaction-version 1"
    )
