"""A kafka-python group member that commits periodically and on revocation."""

import threading
import time
from collections.abc import Iterable, Mapping
from typing import Any

from kafka import ConsumerRebalanceListener, KafkaConsumer, OffsetAndMetadata, TopicPartition
from kafka.errors import KafkaError

from harness.groups.events import Event, Kind, Writer
from harness.groups.librdkafka import COMMIT_S


def consume(topic: str, config: Mapping[str, Any], writer: Writer, stop: threading.Event) -> None:
    """Runs one member until `stop` is set. `config` uses kafka-python's setting names."""
    _Member(topic, config, writer).run(stop)


class _Member(ConsumerRebalanceListener):  # type: ignore[misc]
    def __init__(self, topic: str, config: Mapping[str, Any], writer: Writer) -> None:
        self._topic, self._writer = topic, writer
        self._uncommitted: dict[int, int] = {}
        #: Allow only one commit in flight, so that commits cannot be reordered.
        self._committing = False
        self._consumer = KafkaConsumer(
            auto_offset_reset="earliest", enable_auto_commit=False, reconnect_backoff_ms=20,
            reconnect_backoff_max_ms=100, retry_backoff_ms=50, fetch_max_wait_ms=100, max_poll_records=2_000, **config,
        )

    def run(self, stop: threading.Event) -> None:
        self._write(Kind.BEGAN)
        self._consumer.subscribe([self._topic], listener=self)
        commit_at = time.monotonic() + COMMIT_S
        while not stop.is_set():
            received = self._consumer.poll(timeout_ms=100)
            now, events = time.monotonic(), []
            for partition, records in received.items():
                for record in records:
                    number = int(record.value[:12])
                    events.append(Event(now, Kind.RECORD, partition.partition, record.offset, number))
                    self._uncommitted[partition.partition] = record.offset + 1
            if events:
                self._writer.write(*events)
            if now >= commit_at and not self._committing:
                self._committing = True
                self._consumer.commit_async(self._places(), callback=self._on_commit)
                commit_at = now + COMMIT_S
        self.on_partitions_revoked(self._consumer.assignment())
        self._consumer.close(autocommit=False)
        self._write(Kind.CLOSED)

    def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:
        """Records the new assignment."""
        self._write(Kind.ASSIGNED)
        for place in assigned:
            self._write(Kind.ASSIGNED, place.partition)

    def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:
        """Commits and records the revocation. The eager protocol revokes all partitions in every rebalance."""
        places = self._places()
        try:
            if places:
                self._consumer.commit(places)
            self._on_commit(places, None)
        except KafkaError as error:
            self._on_commit(places, error)
        for place in revoked:
            self._write(Kind.REVOKED, place.partition)

    def _places(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """Takes the uncommitted offsets and records that they are about to be committed."""
        uncommitted, self._uncommitted = self._uncommitted, {}
        for number, offset in uncommitted.items():
            self._write(Kind.COMMITTING, number, offset)
        return {
            TopicPartition(self._topic, number): OffsetAndMetadata(offset, "", -1)
            for number, offset in uncommitted.items()
        }

    def _on_commit(self, places: Mapping[TopicPartition, OffsetAndMetadata], response: object) -> None:
        self._committing = False
        for place, stored in places.items():
            if isinstance(response, Exception):
                self._write(Kind.COMMIT_FAILED, place.partition, getattr(response, "errno", -1))
            else:
                self._write(Kind.COMMITTED, place.partition, stored.offset)

    def _write(self, kind: Kind, partition: int = -1, offset: int = -1) -> None:
        self._writer.write(Event(time.monotonic(), kind, partition, offset, -1))
