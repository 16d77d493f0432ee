"""The fault schedule of the exactly-once examples."""

import itertools
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from confluent_kafka import Message

from harness import topics
from harness.clients import librdkafka
from harness.clients.applications import Applications
from harness.local import LocalCluster
from harness.protocol.brokers import Brokers
from harness.protocol.partition import Partition
from harness.waiting import LimitExceeded, until

_SLICES = 20


def run_with_crashes(
    cluster: LocalCluster, apps: Applications, start: Callable[[str], object],
    write: Callable[[Sequence[librdkafka.Record]], None], records: Sequence[librdkafka.Record], output: str, count: int,
    spared: int | None = None,
) -> list[Message]:
    """Runs an application while each broker, and then the application itself, is killed during a transaction.

    `start` launches a named instance, and `write` supplies some of the `records` as input. Returns the committed
    records of the topic `output`, of which there must be exactly `count`. The broker `spared` is not killed.
    """
    partition, size = Partition(Brokers(cluster), topic=output), len(records) // _SLICES
    remaining = iter(records)

    def is_open() -> bool:
        return any(producer["CurrentTxnStartOffset"] >= 0 for producer in partition.producers())

    def suspend_in_transaction() -> bool:
        part = list(itertools.islice(remaining, size))
        assert part, "the input ended before all faults were injected"
        write(part)
        with suppress(LimitExceeded):
            until("an open transaction", 20, is_open, poll_s=0.005)
            apps.send_signal("first", signal.SIGSTOP)
            time.sleep(0.3)  # Lets a commit that was already sent complete.
            if is_open():
                return True
            apps.send_signal("first", signal.SIGCONT)
        return False

    start("first")
    for node in sorted(set(cluster.broker_ids) - {spared}):
        apps.until(f"a transaction, to kill broker {node}", suspend_in_transaction)
        stable = partition.offset()
        cluster.kill(node)
        apps.send_signal("first", signal.SIGCONT)
        apps.until("the end of the transaction", lambda: partition.offset() > stable)
        cluster.restart(node)
        for topic in until("the topics", 60, lambda: topics.describe_all(partition.brokers.admin)):
            topics.wait_in_sync(cluster, topic)
    apps.until("a transaction, to kill the application", suspend_in_transaction)
    apps.stop("first", signal.SIGKILL)
    start("second")
    write(list(remaining))
    apps.until("all output", lambda: len(librdkafka.read(cluster.bootstrap, output)) >= count)
    apps.stop("second")
    committed = librdkafka.read(cluster.bootstrap, output)
    assert len(committed) == count
    assert "abort" in dict(partition.markers()), "the crash must have left records to abort"
    return committed
