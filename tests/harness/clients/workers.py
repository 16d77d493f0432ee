"""Java and librdkafka share consumers that accept, reject and release records, and write a history."""

import threading
from collections import Counter
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

from confluent_kafka import AcknowledgeType, Message, ShareConsumer

from harness.clients.program import Program
from harness.history import History, place
from harness.kafka import QUICK_JVM, kafka_home
from harness.protocol.queues import ACCEPT, REJECT, RELEASE
from harness.waiting import until

CLIENTS = ("librdkafka", "java")
#: The group configs that the verifier needs, and short locks.
GROUP_CONFIGS = {
    "share.auto.offset.reset": "earliest", "share.delivery.count.limit": 10, "share.record.lock.duration.ms": 15_000,
}
_LIMIT_S = 60


class _Librdkafka:
    """A share consumer with the interface of `Program`."""

    def __init__(self, bootstrap: str, group: str, topic: str, config: Mapping[str, Any]) -> None:
        self._consumer = ShareConsumer({
            "bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit",
            "log_level": 2, "reconnect.backoff.max.ms": 500, **config,
        })
        self._consumer.subscribe([topic])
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


class Workers:
    """One consumer for each name in `clients`, during a `with` block. `config` applies to librdkafka."""

    def __init__(
        self, bootstrap: str, group: str, topic: str, history: History, clients: Sequence[str],
        config: Mapping[str, Any] | None = None,
    ) -> None:
        self._arguments, self._history, self._clients = (bootstrap, group, topic), history, clients
        self._group, self._topic, self._config = group, topic, config or {}
        self._stop, self._pool = threading.Event(), ThreadPoolExecutor(len(clients))
        self._tasks: dict[str, Future[None]] = {}
        #: The partition and offset of the records that a consumer tried to finish.
        self.finished: set[tuple[int, int]] = set()
        #: Successful commits by consumer.
        self.commits: Counter[str] = Counter()

    def __enter__(self) -> "Workers":
        for number, client in enumerate(self._clients):
            name = f"share-{client}-{number}"
            self._tasks[name] = self._pool.submit(self._consume, name, client)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._stop.set()
        self._pool.shutdown(wait=False)
        if kind is None:
            for task in self._tasks.values():
                task.result(_LIMIT_S)

    def wait_for_progress(self) -> None:
        """Waits until every consumer has committed ten more times, and raises the error of one that failed."""
        before = self.commits.copy()
        until("commits of all share consumers", _LIMIT_S, lambda: all(
            task.result() if task.done() else self.commits[name] >= before[name] + 10
            for name, task in self._tasks.items()
        ))

    def _open(self, client: str) -> Program | _Librdkafka:
        if client == "librdkafka":
            return _Librdkafka(*self._arguments, self._config)
        source = Path(__file__).with_name("Worker.java")
        return Program([kafka_home() / "bin/kafka-run-class.sh", source, *self._arguments], QUICK_JVM)

    def _consume(self, name: str, client: str) -> None:
        history, group, topic = self._history, self._group, self._topic
        # A client can fetch before the poll that returns the records, so the operation starts after the last delivery.
        poll = history.invoke(name, "share-poll", group=group)
        with closing(self._open(client)) as consumer:
            while not self._stop.is_set():
                if not (records := consumer.call({}, _LIMIT_S)["result"]):
                    continue
                history.ok(poll, partitions=[place(topic, index, offset) for index, offset, _ in records])
                poll = history.invoke(name, "share-poll", group=group)
                acks = [RELEASE if at % 7 == count == 1 else ACCEPT if at % 11 else REJECT for _, at, count in records]
                done = [(index, at) for (index, at, _), ack in zip(records, acks, strict=True) if ack != RELEASE]
                finishes = [
                    history.invoke(name, "share-finish", group=group, partitions=[place(topic, *it)]) for it in done
                ]
                succeeded = consumer.call({"acks": acks}, _LIMIT_S)["result"]
                for finish, (index, _) in zip(finishes, done, strict=True):
                    (history.ok if index in succeeded else history.info)(finish)
                self.finished.update(done)
                self.commits[name] += bool(succeeded)
