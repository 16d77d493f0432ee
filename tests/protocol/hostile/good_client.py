"""A well-behaved client process: `python -m protocol.hostile.good_client BOOTSTRAP TOPIC PARTITIONS RATE`.

Produces and consumes at a fixed rate until stdin is closed. Prints one JSON line per consumed record, with its
monotonic send time, acknowledgement latency and end-to-end latency, and one line per failed, duplicated or reordered
record.
"""

import json
import sys
import threading
import time
from typing import Any

from confluent_kafka import Consumer, Producer

from harness.topics import CLIENT


class _Session:
    def __init__(self) -> None:
        self.sent: dict[int, float] = {}
        self.acked: dict[int, float] = {}
        self.lock = threading.Lock()
        self.stop = threading.Event()

    def emit(self, **fields: Any) -> None:
        with self.lock:
            sys.stdout.write(json.dumps(fields) + "\n")


def main() -> None:
    bootstrap, topic, partitions, rate = sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4])
    session = _Session()
    reader = threading.Thread(target=_read, args=(session, bootstrap, topic))
    reader.start()
    ended = threading.Thread(target=lambda: (sys.stdin.read(), session.stop.set()), daemon=True)
    ended.start()
    _write(session, bootstrap, topic, partitions, rate)
    reader.join()
    sys.stdout.flush()


def _write(session: _Session, bootstrap: str, topic: str, partitions: int, rate: float) -> None:
    producer = Producer({
        "bootstrap.servers": bootstrap, "acks": "all", "enable.idempotence": True, "linger.ms": 0, "log_level": 2,
        "message.timeout.ms": 60_000, **CLIENT,
    })

    def on_delivery(number: int, error: Any, _: Any) -> None:
        if error is not None:
            session.emit(failed=str(error), sent=session.sent[number])
        session.acked[number] = time.monotonic()

    number, due = 0, time.monotonic()
    while not session.stop.is_set():
        now = time.monotonic()
        while due <= now:
            session.sent[number] = time.monotonic()
            producer.produce(
                topic, b"%012d" % number, partition=number % partitions,
                on_delivery=lambda error, message, number=number: on_delivery(number, error, message),
            )
            number, due = number + 1, due + 1 / rate
        producer.poll(max(0.0005, min(0.005, due - time.monotonic())))
    left = producer.flush(60)
    if left:
        session.emit(failed=f"{left} records unacknowledged", sent=time.monotonic())


def _read(session: _Session, bootstrap: str, topic: str) -> None:
    consumer = Consumer({
        "bootstrap.servers": bootstrap, "group.id": f"{topic}-good", "auto.offset.reset": "earliest", "log_level": 2,
        "fetch.wait.max.ms": 100, **CLIENT,
    })
    consumer.subscribe([topic])
    next_offset: dict[int, int] = {}
    count, quiet_since = 0, time.monotonic()
    while True:
        message = consumer.poll(0.1)
        now = time.monotonic()
        if message is None:
            if session.stop.is_set() and (count >= len(session.sent) or now - quiet_since > 20):
                break
            continue
        if message.error():
            session.emit(noted=str(message.error()), sent=now)
            continue
        quiet_since = now
        partition, offset, number = message.partition(), message.offset(), int(message.value())
        if offset != next_offset.get(partition, 0):
            session.emit(failed=f"offset {offset} after {next_offset.get(partition, 0) - 1} of {partition}", sent=now)
        next_offset[partition] = offset + 1
        count += 1
        sent = session.sent[number]
        session.emit(sent=sent, read_s=now - sent, number=number, acked_s=session.acked.get(number, now) - sent)
    if count != len(session.sent):
        session.emit(failed=f"{len(session.sent)} records sent, {count} read", sent=time.monotonic())
    consumer.close()


if __name__ == "__main__":
    main()
