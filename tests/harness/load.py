"""Produces numbered records at a steady rate, round-robin over the partitions, with acks=all."""

import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from confluent_kafka import KafkaException, Producer

from harness.acks import AckLog
from harness.history import History
from harness.logread import Record
from harness.recorded import Sends
from harness.topics import CLIENT


def number_of(record: Record) -> int:
    """Returns the record number that `SteadyLoad` assigned to `record`."""
    return number_in(record.value)


def number_in(value: bytes) -> int:
    """Parses the record number from a value produced by `SteadyLoad`."""
    return int(value[:12])


class SteadyLoad:
    """A producer thread that sends `rate` records per second. As a context manager, stops and flushes on exit."""

    def __init__(
        self, bootstrap: str, topic: str, partitions: int, rate: float, size: int = 100,
        client: Mapping[str, Any] | None = None, history: History | None = None, is_keyed: bool = False,
    ) -> None:
        #: Whether each record has a key of its own, as a compacted topic needs.
        self._is_keyed = is_keyed
        self.acks = AckLog(Sends(history, f"load-{topic}", topic) if history else None)
        self.topic, self._partitions = topic, partitions
        self._interval = 1.0 / rate
        self._padding = b"." * (size - 12)
        self._stop, self._idle = threading.Event(), threading.Event()
        self._sending = threading.Lock()
        self._producer = Producer({
            "bootstrap.servers": bootstrap, "acks": "all", "enable.idempotence": True, "linger.ms": 0,
            "retry.backoff.ms": 20, "retry.backoff.max.ms": 100, "message.timeout.ms": 120_000, "log_level": 2,
            **CLIENT, **(client or {}),
        })
        self._thread = threading.Thread(target=self._run, name="load")

    def __enter__(self) -> "SteadyLoad":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.finish()

    def finish(self, limit_s: float = 130) -> None:
        """Stops producing and waits until every record is acknowledged or has failed."""
        self._stop.set()
        self._thread.join()
        left = self._producer.flush(limit_s)
        if left:
            self.acks.errors.append(f"{left} records unacknowledged after {limit_s:.0f} s")

    @contextmanager
    def idle(self) -> Iterator[None]:
        """Sends nothing during the block, but keeps the producer and its connections."""
        with self._sending:
            self._idle.set()
        try:
            yield
        finally:
            self._idle.clear()

    def first_acks_after(self, moment: float, first_record: int) -> dict[int, float]:
        """Returns, by partition, the seconds from `moment` until a record sent after it was first acknowledged.

        Records numbered below `first_record` are ignored.
        """
        found: dict[int, float] = {}
        log = self.acks
        # Skip the last record: the producer thread removes it if the client's queue is full.
        for record in range(first_record, len(log) - 1):
            if log.sent_at[record] <= moment or log.offset[record] < 0:
                continue
            partition, waited = log.partition[record], log.acked_at[record] - moment
            found[partition] = min(waited, found.get(partition, waited))
        return found

    def _run(self) -> None:
        number, due = 0, time.monotonic()
        while not self._stop.is_set():
            now = time.monotonic()
            while due <= now and not self._stop.is_set():
                with self._sending:
                    is_sent = not self._idle.is_set() and self._send(number % self._partitions)
                if not is_sent:
                    due = now + self._interval  # The load is idle or the queue is full. Avoid a burst later.
                    break
                number += 1
                due += self._interval
                if number % 100 == 0:
                    # Poll while catching up, or acknowledgements are recorded late and look like a stall.
                    self._producer.poll(0)
            self._producer.poll(min(0.005, max(0.0005, due - time.monotonic())))

    def _send(self, partition: int) -> bool:
        record = self.acks.sent(time.monotonic(), partition)

        try:
            on_delivery = partial(self.acks.on_delivery, record)
            value = b"%012d" % record + self._padding
            key = value[:12] if self._is_keyed else None
            self._producer.produce(self.topic, value, key, partition=partition, on_delivery=on_delivery)
        except BufferError:
            self.acks.withdraw()
            return False
        except KafkaException as error:  # The producer has a fatal error.
            self.acks.withdraw()
            self.acks.errors.append(f"produce: {error}")
            self._stop.set()
            return False
        return True
