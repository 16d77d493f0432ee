"""Scenario: kills the followers and later their leader, so any unreplicated acknowledged record is lost."""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

from confluent_kafka import Consumer, KafkaException, TopicPartition

from harness import topics
from harness.history import Fields, History, place, polled
from harness.load import SteadyLoad, number_in
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.recorded import FinalRead
from harness.threads import Threads
from harness.waiting import LimitExceeded

_TOPIC, _PARTITIONS, _RATE = "lag", 6, 1_500.0
#: Longer than `replica.lag.time.max.ms`, so that the leader tries to shrink the ISR.
_ALONE_S = 2.5


def play(cluster: OttlaProcesses, history: History) -> None:
    """Runs three rounds under load, each against the node that leads the most partitions."""
    topics.create(cluster.bootstrap, _TOPIC, _PARTITIONS)
    load = SteadyLoad(cluster.bootstrap, _TOPIC, _PARTITIONS, _RATE, history=history)
    try:
        with Reader(cluster.bootstrap, history), load:
            for _ in cluster.node_ids:
                _round(cluster)
    except LimitExceeded:
        # Brokers that notice a loss leave the partition without a leader (guarantee `safe-truncation`), and so without
        # a log to verify.
        cluster.cli.attempt("topic elect-leaders --all --unclean")
        raise
    finally:
        # Read the log even if the cluster did not recover, so that the verifier can detect lost records.
        for _ in LogReader(cluster.bootstrap, _TOPIC, 30, FinalRead(history, _TOPIC, number_in)):
            pass


def _round(cluster: OttlaProcesses) -> None:
    time.sleep(1)
    leader = _leads_most(cluster)
    with left_alone(cluster, leader):
        time.sleep(_ALONE_S)
    time.sleep(1)
    cluster.restart(leader)
    topics.wait_in_sync(cluster, _TOPIC)


@contextmanager
def left_alone(cluster: OttlaProcesses, node: int) -> Iterator[None]:
    """Keeps only `node` running during the `with` block, then kills it and restarts the others.

    There is no controller quorum in the meantime, so all three nodes stay in the ISR.
    """
    others = [other for other in cluster.node_ids if other != node]
    cluster.kill(*others)
    try:
        yield
    finally:
        cluster.kill(node)
        cluster.restart(*others)


def _leads_most(cluster: OttlaProcesses) -> int:
    found = topics.wait_in_sync(cluster, _TOPIC)
    return Counter(partition.leader for partition in found.values()).most_common(1)[0][0]


class Reader(Threads):
    """A consumer that tails the topic, to observe records that are later lost."""

    def __init__(self, bootstrap: str, history: History) -> None:
        self._history = history
        super().__init__([partial(self._run, bootstrap)])

    def _run(self, bootstrap: str) -> None:
        consumer = Consumer({
            "bootstrap.servers": bootstrap, "group.id": "reader", "enable.auto.commit": False, "log_level": 2,
            "auto.offset.reset": "error", "fetch.wait.max.ms": 50, "isolation.level": "read_uncommitted",
            **topics.CLIENT,
        })
        consumer.assign([TopicPartition(_TOPIC, number, 0) for number in range(_PARTITIONS)])
        self._history.note("reader", "assign", partitions=[place(_TOPIC, n, 0) for n in range(_PARTITIONS)])
        while not self.stopping.is_set():
            number = self._history.invoke("reader", "poll")
            found: dict[int, list[tuple[Fields, ...]]] = defaultdict(list)
            with suppress(KafkaException):
                for message in consumer.consume(500, timeout=0.1):
                    partition, value = message.partition(), message.value()
                    if message.error() is None and partition is not None and value is not None:
                        found[partition].append((message.offset(), str(number_in(value))))
            self._history.ok(number, polls=[polled(_TOPIC, partition, found[partition]) for partition in found])
        consumer.close()
