"""Produces the flights at a steady rate and records the acknowledgements."""

import threading
import time
from collections.abc import Sequence
from functools import partial

from confluent_kafka import KafkaException, Producer

from harness.acks import AckLog
from harness.flights.data import Flight
from harness.history import History
from harness.recorded import Sends
from harness.topics import CLIENT

#: The final fraction of the flights is sent slowly until the last fault ends, so every fault happens under load.
_TAIL_SHARE = 0.08
_TRICKLE_PER_S = 200.0


class PacedProducer:
    """A thread with one idempotent producer. Its record numbers are the flights' row numbers."""

    def __init__(
        self, bootstrap: str, topic: str, flights: Sequence[Flight], duration_s: float, history: History | None
    ) -> None:
        self.acks = AckLog(Sends(history, "producer", topic) if history else None)
        self._topic, self._flights = topic, flights
        self._pace = len(flights) / duration_s
        self._tail = int(len(flights) * (1 - _TAIL_SHARE))
        self._faults_over = threading.Event()
        self._abandoned = threading.Event()
        self._producer = Producer({
            **CLIENT,
            "bootstrap.servers": bootstrap, "acks": "all", "enable.idempotence": True, "compression.type": "zstd",
            # Reconnect quickly to a restarted node. The default backoff is up to ten seconds.
            "reconnect.backoff.ms": 50, "reconnect.backoff.max.ms": 500, "message.timeout.ms": 120_000,
            "log_level": 2,
        })
        self._thread = threading.Thread(target=self._run, name="producer")

    @property
    def share_sent(self) -> float:
        """The fraction of the flights that has been passed to the client."""
        return len(self.acks) / len(self._flights)

    @property
    def running(self) -> bool:
        """Whether the producer is still sending or waiting for acknowledgements."""
        return self._thread.is_alive()

    def start(self) -> None:
        """Starts the producer thread."""
        self._thread.start()

    def faults_over(self) -> None:
        """Signals that all faults are over, so the remaining flights are sent at the full rate."""
        self._faults_over.set()

    def finish(self, limit_s: float) -> None:
        """Waits until every flight is acknowledged or has failed."""
        self._thread.join(limit_s)
        if self._thread.is_alive():
            self.acks.errors.append(f"the producer did not finish within {limit_s:.0f} s")
            self.abandon()

    def abandon(self) -> None:
        """Stops the producer thread without sending the remaining flights."""
        self._abandoned.set()
        self._thread.join(10)

    def _run(self) -> None:
        try:
            self._send_all()
            while self._producer.flush(0.2) and not self._abandoned.is_set():
                pass
        except KafkaException as error:  # The producer has a fatal error.
            self.acks.errors.append(f"produce: {error}")

    def _send_all(self) -> None:
        allowed, before, row = 0.0, time.monotonic(), 0
        while row < len(self._flights) and not self._abandoned.is_set():
            now = time.monotonic()
            held_back = row >= self._tail and not self._faults_over.is_set()
            # A token bucket: after the client's queue was full, catch up by at most one second's worth of records.
            allowed = min(allowed + (now - before) * (_TRICKLE_PER_S if held_back else self._pace), self._pace)
            before = now
            while allowed >= 1 and row < len(self._flights) and self._send(row):
                row += 1
                allowed -= 1
            self._producer.poll(0.004)

    def _send(self, row: int) -> bool:
        flight = self._flights[row]
        self.acks.sent(time.monotonic())

        try:
            on_delivery = partial(self.acks.on_delivery, row)
            self._producer.produce(self._topic, flight.value, flight.key, on_delivery=on_delivery)
        except BufferError:
            self.acks.withdraw()
            return False
        return True
