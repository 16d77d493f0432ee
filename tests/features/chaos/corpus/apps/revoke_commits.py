"""Books orders in batches. Bug: when partitions are revoked, it commits its position and drops the open batch."""

import json
import os
import signal
import sqlite3
import threading
import time
from contextlib import suppress

from confluent_kafka import Consumer, KafkaException

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
database = sqlite3.connect(os.environ["OTTLA_CHAOS_STATE"] + "/shop.db", timeout=120)
database.execute("CREATE TABLE IF NOT EXISTS ledger (id TEXT PRIMARY KEY, customer TEXT, amount INTEGER)")
consumer = Consumer({
    "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": "ledger",
    "auto.offset.reset": "earliest", "enable.auto.commit": False, "session.timeout.ms": 10000,
})
batch = []


def commit_and_clear(*_: object) -> None:
    with suppress(KafkaException):
        consumer.commit(asynchronous=False)
    batch.clear()


def book() -> None:
    with database:
        database.executemany("INSERT OR IGNORE INTO ledger VALUES (:id, :customer, :amount)", batch)
    commit_and_clear()


consumer.subscribe(["orders"], on_revoke=commit_and_clear)
due = time.monotonic() + 2
while not stopping.is_set():
    message = consumer.poll(0.2)
    if message is not None and not message.error():
        batch.append(json.loads(message.value()))
    if batch and time.monotonic() >= due:
        book()
        due = time.monotonic() + 2
book()
consumer.close()
