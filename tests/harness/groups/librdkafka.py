"""A librdkafka group member that commits periodically and on revocation."""

import threading
import time
from collections.abc import Mapping
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition

from harness.groups.events import Event, Kind, Writer
from harness.topics import CLIENT

#: Interval between a member's offset commits.
COMMIT_S = 0.3


def consume(topic: str, config: Mapping[str, Any], writer: Writer, stop: threading.Event) -> None:
    """Runs one member until `stop` is set."""
    _Member(topic, config, writer).run(stop)


class _Member:
    def __init__(self, topic: str, config: Mapping[str, Any], writer: Writer) -> None:
        self._topic, self._writer = topic, writer
        #: The next offset to commit for each partition that has uncommitted records.
        self._uncommitted: dict[int, int] = {}
        #: Allow only one commit in flight, because librdkafka can send a newer commit before retrying an older one.
        self._committing = False
        self._consumer = Consumer({
            "enable.auto.commit": False, "enable.auto.offset.store": False, "auto.offset.reset": "earliest",
            "log_level": 2, "fetch.wait.max.ms": 100, "on_commit": self._on_commit, **CLIENT, **config,
        })

    def run(self, stop: threading.Event) -> None:
        self._write(Kind.BEGAN)
        self._consumer.subscribe(
            [self._topic], on_assign=self._on_assign, on_revoke=self._on_revoke, on_lost=self._on_lost
        )
        commit_at = time.monotonic() + COMMIT_S
        while not stop.is_set():
            self._take(self._consumer.consume(500, timeout=0.1))
            if time.monotonic() >= commit_at:
                self._commit(wait=False)
                commit_at = time.monotonic() + COMMIT_S
        self._consumer.close()  # Calls the revoke callback, which commits.
        self._write(Kind.CLOSED)

    def _take(self, messages: list[Message]) -> None:
        now, events = time.monotonic(), []
        for message in messages:
            partition, offset, value = message.partition(), message.offset(), message.value()
            if message.error() is not None or partition is None or offset is None or value is None:
                continue
            events.append(Event(now, Kind.RECORD, partition, offset, int(value[:12])))
            self._uncommitted[partition] = offset + 1
        if events:
            self._writer.write(*events)

    def _commit(self, wait: bool) -> None:
        places = [TopicPartition(self._topic, p, offset) for p, offset in self._uncommitted.items()]
        if not places or (self._committing and not wait):
            return
        self._uncommitted.clear()
        for place in places:
            self._write(Kind.COMMITTING, place.partition, place.offset)
        if not wait:
            self._committing = True
            self._consumer.commit(offsets=places, asynchronous=True)
            return
        try:
            stored = self._consumer.commit(offsets=places, asynchronous=False)
            self._on_commit(None, stored or [])
        except KafkaException as error:
            self._on_commit(error.args[0], places)

    def _on_commit(self, error: KafkaError | None, places: list[TopicPartition]) -> None:
        self._committing = False
        for place in places:
            failed = error or place.error
            if failed is None:
                self._write(Kind.COMMITTED, place.partition, place.offset)
            elif failed.code() != KafkaError._NO_OFFSET:
                self._write(Kind.COMMIT_FAILED, place.partition, failed.code())

    def _on_assign(self, _: Consumer, places: list[TopicPartition]) -> None:
        self._write(Kind.ASSIGNED)
        for place in places:
            self._write(Kind.ASSIGNED, place.partition)

    def _on_revoke(self, _: Consumer, places: list[TopicPartition]) -> None:
        self._commit(wait=True)
        for place in places:
            self._write(Kind.REVOKED, place.partition)

    def _on_lost(self, _: Consumer, places: list[TopicPartition]) -> None:
        for place in places:
            self._uncommitted.pop(place.partition, None)
            self._write(Kind.LOST, place.partition)

    def _write(self, kind: Kind, partition: int = -1, offset: int = -1) -> None:
        self._writer.write(Event(time.monotonic(), kind, partition, offset, -1))
