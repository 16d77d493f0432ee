"""One instance of the exactly-once copy job, using confluent-kafka (transaction protocol version 1).

Usage: `python -m faults.chaos.copier BOOTSTRAP INPUT OUTPUT INSTANCE HISTORY [strict]`. The process exits on any error
that an abort cannot resolve (if strict, on any error), and `transactions.py` restarts it. `java/Copier.java` is the
same job with the Java client.
"""

import itertools
import os
import random
import sys
import time
import traceback
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from harness.history import History, sent
from harness.load import number_in
from harness.recorded import Polls
from harness.topics import CLIENT

_BATCH_S, _BATCH_RECORDS = 0.1, 500
_ABORT_SHARE = 0.1
_ERRORS_MAX = 3
#: A transaction that takes longer than this may have left a request behind on an abandoned connection.
_SLOW_S = 1.0


class Copier:
    """Copies each input record to the same partition of the output topic."""

    def __init__(self, bootstrap: str, source: str, output: str, instance: str, history: Path) -> None:
        self._source, self._output, self._instance = source, output, instance
        self._history, self._process = History(history), history.stem
        self._polls = Polls(self._history, self._process, source, number_in)
        self._client = {
            "bootstrap.servers": bootstrap, "socket.timeout.ms": 3000, "socket.connection.setup.timeout.ms": 1500,
            "log_level": 4, **CLIENT,
        }
        self._producer = self._new_producer()
        self._consumer = Consumer({
            "group.id": output, "group.instance.id": instance, "enable.auto.commit": False,
            "auto.offset.reset": "earliest", "isolation.level": "read_committed", "session.timeout.ms": 6000,
            "heartbeat.interval.ms": 500, "max.poll.interval.ms": 20_000, **self._client,
        })
        self._attempts = itertools.count()
        self._batch: list[Message] = []
        self._membership: object = None

    def run(self, errors_max: int) -> None:
        """Copies until the process is killed or an error is raised."""
        self._consumer.subscribe([self._source], on_assign=self._on_rebalance, on_revoke=self._on_rebalance)
        while True:
            self._poll()
            errors = 0
            while self._batch:
                began = time.monotonic()
                try:
                    self._transact()
                except KafkaException as error:
                    errors += 1
                    if not error.args[0].txn_requires_abort() or errors == errors_max:
                        raise
                    self._producer.abort_transaction(10)
                # In protocol version 1 a delayed request can affect the next transaction (guarantee
                # `transaction-fencing`). A new epoch fences it.
                if errors or time.monotonic() - began > _SLOW_S:
                    self._producer = self._new_producer()

    def _new_producer(self) -> Producer:
        producer = Producer({
            "transactional.id": self._instance, "transaction.timeout.ms": 10_000, **self._client,
            # Ends a hang inside librdkafka: see docs/guide/clients.md#known-client-bugs.
            "connections.max.idle.ms": 3000,
        })
        producer.init_transactions(30)
        producer.list_topics(self._output, timeout=10)
        return producer

    def _on_rebalance(self, *_: object) -> None:
        # The consumer resumes from the committed offsets, so discard the records of the previous generation.
        self._batch.clear()
        self._membership = self._consumer.consumer_group_metadata()
        self._history.note(self._process, "subscribe", topics=[self._source])

    def _poll(self) -> None:
        self._polls.begin_poll()
        deadline = time.monotonic() + _BATCH_S
        while len(self._batch) < _BATCH_RECORDS and time.monotonic() < deadline:
            message = self._consumer.poll(_BATCH_S)
            if message is not None:
                if message.error():
                    raise KafkaException(message.error())
                self._batch.append(message)
        self._polls.end_poll(self._batch)

    def _transact(self) -> None:
        """Writes the batch and its offsets, then either commits and clears the batch, or aborts at random."""
        self._producer.begin_transaction()
        self._history.note(self._process, "begin-transaction")
        commits = False
        try:
            self._write()
            commits = random.random() >= _ABORT_SHARE
        finally:
            if not commits:
                self._history.note(self._process, "abort-transaction")
        if not commits:
            self._producer.abort_transaction(10)
            return
        # If the commit raises, the operation stays incomplete, which means that its outcome is unknown.
        commit = self._history.invoke(self._process, "commit-transaction")
        self._producer.commit_transaction(15)
        self._history.ok(commit)
        self._batch.clear()

    def _write(self) -> None:
        suffix = f"{self._process}.{next(self._attempts)}"
        sends = [sent(self._output, each.partition(), f"{number_in(each.value())}@{suffix}") for each in self._batch]
        offsets: dict[str, int] = {}

        def on_delivery(error: KafkaError | None, message: Message) -> None:
            if error is None and message.offset() is not None:
                offsets[message.value().decode()] = message.offset()

        operation = self._history.invoke(self._process, "send", sends=sends)
        for send in sends:
            self._producer.produce(self._output, send["value"], partition=send["partition"], on_delivery=on_delivery)
        self._producer.flush(15)
        if len(offsets) == len(sends):
            self._history.ok(operation, sends=[send | {"offset": offsets[send["value"]]} for send in sends])
        ends = {each.partition(): each.offset() + 1 for each in self._batch}
        positions = [TopicPartition(self._source, partition, end) for partition, end in ends.items()]
        self._producer.send_offsets_to_transaction(positions, self._membership, 10)


if __name__ == "__main__":
    try:
        Copier(*sys.argv[1:5], Path(sys.argv[5])).run(1 if sys.argv[6:] == ["strict"] else _ERRORS_MAX)
    except Exception:
        traceback.print_exc()
        os._exit(1)  # Closing the clients can block while the cluster is unreachable.
