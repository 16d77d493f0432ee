"""Commits and fetches a group's offsets, and records both in the verifier history (rule `committed-offset-went-back`).
"""

import time
from collections.abc import Sequence

from confluent_kafka import Consumer, KafkaException, TopicPartition

from harness.history import History, place
from harness.topics import CLIENT

#: No client retries on a new connection sooner than this, so a faster response belongs to the first attempt.
_FIRST_ATTEMPT_S = 1.0


def record_commit(
    history: History, number: int, process: str, group: str, places: Sequence[object], seconds: float
) -> None:
    """Records the success of an offset commit that took `seconds`.

    A slow response may belong to a retry. The first attempt can still reach the broker later over the abandoned
    connection, so it is recorded as a separate commit with an unknown outcome.
    """
    if seconds > _FIRST_ATTEMPT_S:
        history.info(number, error="slow response: the commit may have been sent twice")
        number = history.invoke(process, "commit-offset", group=group, partitions=places)
    history.ok(number)


class Offsets:
    """Records one consumer's offset commits and fetches. The consumer must not commit by any other route."""

    def __init__(self, consumer: Consumer, history: History, process: str, group: str) -> None:
        self._consumer, self._history, self._process, self._group = consumer, history, process, group

    def commit(self, offsets: Sequence[TopicPartition]) -> bool:
        """Commits the offsets and returns whether all were accepted."""
        places = [place(tp.topic, tp.partition, tp.offset) for tp in offsets]
        number = self._history.invoke(self._process, "commit-offset", group=self._group, partitions=places)
        began = time.monotonic()
        try:
            response = self._consumer.commit(offsets=list(offsets), asynchronous=False) or []
            errors = [str(tp.error) for tp in response if tp.error is not None]
        except KafkaException as error:
            errors = [str(error)]
        if errors:
            self._history.info(number, error=errors[0])
            return False
        record_commit(self._history, number, self._process, self._group, places, time.monotonic() - began)
        return True

    def committed(self, partitions: Sequence[TopicPartition], limit_s: float) -> dict[int, int | None]:
        """Returns the committed offset (or None) by partition for one topic, or an empty dict on an error."""
        places = [place(tp.topic, tp.partition) for tp in partitions]
        number = self._history.invoke(self._process, "committed-offset", group=self._group, partitions=places)
        try:
            response = self._consumer.committed(list(partitions), timeout=limit_s)
            errors = [str(tp.error) for tp in response if tp.error is not None]
        except KafkaException as error:
            response, errors = [], [str(error)]
        if errors:
            self._history.info(number, error=errors[0])
            return {}
        # librdkafka returns -1001 for a partition without a committed offset.
        found = {tp.partition: tp.offset if tp.offset >= 0 else None for tp in response}
        self._history.ok(number, partitions=[place(tp.topic, tp.partition, found[tp.partition]) for tp in response])
        return found


class Committer:
    """A client that commits and fetches increasing offsets for one partition without joining the group."""

    def __init__(self, bootstrap: str, history: History, group: str, topic: str) -> None:
        self._topic, self._offset = topic, 0
        self._consumer = Consumer({
            "bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False, "log_level": 2,
            "socket.timeout.ms": 1_500, **CLIENT,
        })
        self._offsets = Offsets(self._consumer, history, group, group)

    def commit(self, step: int = 10) -> bool:
        """Commits the next offset and returns whether it was accepted."""
        self._offset += step
        return self._offsets.commit([TopicPartition(self._topic, 0, self._offset)])

    def fetch(self) -> bool:
        """Fetches the committed offset and returns whether the request succeeded."""
        return bool(self._offsets.committed([TopicPartition(self._topic, 0)], 1))

    def close(self) -> None:
        """Closes the client."""
        self._consumer.close()
