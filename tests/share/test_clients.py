"""Java and librdkafka share consumers while brokers are killed and paused, and Kafka's share tools."""

import itertools
import threading
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import AcknowledgeType, KafkaError, Message, Producer, ShareConsumer

from compat.program import Program
from harness import raw, topics
from harness.history import History, place
from harness.kafka import QUICK_JVM, kafka_home, tool
from harness.logread import read_to_eof
from harness.recorded import FinalRead, Sends, violations
from harness.waiting import until
from share import queues
from share.queues import ACCEPT, REJECT, RELEASE, Queue, create_group
from transactions.brokers import LIMIT_S, Brokers
from transactions.partition import Partition

SETTINGS = queues.SETTINGS
pytestmark = [pytest.mark.full, pytest.mark.kafka_home]
_TOPIC, _GROUP, _PARTITIONS = "jobs", "workers", 3


@pytest.mark.targets("kafka")
def test_kafka_tools(brokers: Brokers, partition: Partition) -> None:
    queue, topic = Queue(partition, 3), f"--topic={partition.topic}"

    def run(name: str, *arguments: str) -> list[str]:
        common = f"--bootstrap-server={brokers.cluster.bootstrap}", f"--group={queue.group}"
        return tool(kafka_home(), f"kafka-{name}.sh", *common, *arguments).split()

    assert run("console-share-consumer", topic, "--max-messages=3")[:3] == ["k0=v", "k1=v", "k2=v"]
    assert queue.progress()[1] == 0
    run("share-groups", "--reset-offsets", topic, "--to-earliest", "--execute")
    assert run("share-groups", "--describe")[-5:] == [queue.group, partition.topic, "0", "0", "3"]
    run("share-groups", "--delete-offsets", topic)
    assert queue.progress() == (-1, -1)


class _Librdkafka:
    """A share consumer with the interface of `Program`."""

    def __init__(self, bootstrap: str) -> None:
        self._consumer = ShareConsumer({
            "bootstrap.servers": bootstrap, "group.id": _GROUP, "share.acknowledgement.mode": "explicit",
            "log_level": 2, "reconnect.backoff.max.ms": 500,
        })
        self._consumer.subscribe([_TOPIC])
        self._records: list[Message] = []

    def call(self, request: Mapping[str, Any], _limit_s: float) -> dict[str, Any]:
        """Polls for (partition, offset, count), or commits "acks" and returns the partitions that succeeded."""
        if "acks" not in request:
            self._records = list(self._consumer.poll(0.2))
            return {"result": [(it.partition(), it.offset(), it.delivery_count()) for it in self._records]}
        for record, ack in zip(self._records, request["acks"], strict=True):
            self._consumer.acknowledge(record, AcknowledgeType(ack))
        return {"result": [key.partition for key, error in self._consumer.commit_sync(10).items() if not error]}

    def close(self) -> None:
        self._consumer.close()


class _Workload:
    """A producer and share consumers that write one history."""

    def __init__(self, history: History) -> None:
        self._history = history
        self.produced, self.consumed = threading.Event(), threading.Event()
        #: The partition and offset of acknowledged records, and of those that a consumer tried to finish.
        self.sent: set[tuple[int, int]] = set()
        self.finished: set[tuple[int, int]] = set()
        #: Successful commits by consumer.
        self.commits: Counter[str] = Counter()

    def produce(self, bootstrap: str) -> None:
        producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 2})
        sends, numbers = Sends(self._history, "producer", _TOPIC), itertools.count()

        def report(error: KafkaError | None, record: Message) -> None:
            assert error is None, error
            sends.acknowledged(int(record.value()), record.partition(), record.offset())
            self.sent.add((record.partition(), record.offset()))

        while not self.produced.wait(0.05):
            for number in itertools.islice(numbers, 15):
                sends.begin(number, number % _PARTITIONS)
                producer.produce(_TOPIC, str(number), partition=number % _PARTITIONS, on_delivery=report)
            producer.poll(0)
        assert producer.flush(LIMIT_S) == 0

    def consume(self, name: str, consumer: Program | _Librdkafka) -> None:
        history = self._history
        # A client can fetch before the poll that returns the records, so the operation starts after the last delivery.
        poll = history.invoke(name, "share-poll", group=_GROUP)
        with closing(consumer):
            while not self.consumed.is_set():
                if not (records := consumer.call({}, LIMIT_S)["result"]):
                    continue
                history.ok(poll, partitions=[place(_TOPIC, index, offset) for index, offset, _ in records])
                poll = history.invoke(name, "share-poll", group=_GROUP)
                acks = [RELEASE if at % 7 == count == 1 else ACCEPT if at % 11 else REJECT for _, at, count in records]
                done = [(index, at) for (index, at, _), ack in zip(records, acks, strict=True) if ack != RELEASE]
                finishes = [
                    history.invoke(name, "share-finish", group=_GROUP, partitions=[place(_TOPIC, *it)]) for it in done
                ]
                succeeded = consumer.call({"acks": acks}, LIMIT_S)["result"]
                for finish, (index, _) in zip(finishes, done, strict=True):
                    (history.ok if index in succeeded else history.info)(finish)
                self.finished.update(done)
                self.commits[name] += bool(succeeded)

    def wait_for_progress(self, consumers: Mapping[str, Future[None]]) -> None:
        """Waits until every consumer has committed ten more times, and raises the error of one that failed."""
        self.commits.clear()
        until("commits of all consumers", LIMIT_S, lambda: all(
            task.result() if task.done() else self.commits[name] >= 10 for name, task in consumers.items()
        ))


def test_consumers_lose_and_repeat_nothing_while_brokers_fail(brokers: Brokers, workspace: Path) -> None:
    cluster, bootstrap = brokers.cluster, brokers.cluster.bootstrap
    topics.create(bootstrap, _TOPIC, _PARTITIONS)
    create_group(brokers, {"share.delivery.count.limit": 10, "share.record.lock.duration.ms": 5000}, _GROUP)
    java = [kafka_home() / "bin/kafka-run-class.sh", Path(__file__).with_name("Worker.java"), bootstrap, _GROUP, _TOPIC]
    clients = {"java": Program(java, QUICK_JVM)} | {f"librdkafka-{n}": _Librdkafka(bootstrap) for n in range(3)}
    with History(workspace / "history.jsonl") as history, ThreadPoolExecutor(5) as pool:
        history.begin("share")
        load = _Workload(history)
        producer = pool.submit(load.produce, bootstrap)
        consumers = {name: pool.submit(load.consume, name, client) for name, client in clients.items()}
        try:
            load.wait_for_progress(consumers)
            for node in cluster.broker_ids:
                cluster.kill(node)
                load.wait_for_progress(consumers)
                cluster.restart(node)
                topics.wait_in_sync(cluster, "__consumer_offsets")
                leader = topics.wait_in_sync(cluster, _TOPIC)[0].leader
            cluster.pause(leader)
            others = [address for node, address in brokers.addresses.items() if node != leader]
            until("a new leader", LIMIT_S, lambda: raw.describe(others, _TOPIC)[0].leader != leader, poll_s=0.2)
            cluster.resume(leader)
            load.wait_for_progress(consumers)
            load.produced.set()
            producer.result()
            until("all records to be finished", LIMIT_S, lambda: load.sent <= load.finished)
        finally:
            load.produced.set()
            load.consumed.set()
        for task in consumers.values():
            task.result()
        read_to_eof(bootstrap, _TOPIC, _PARTITIONS, FinalRead(history, _TOPIC, int))
    assert violations(history) == []
