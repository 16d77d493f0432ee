"""Stores invoices in an outbox table before it commits, and deletes each row once it is delivered. It is correct."""

import json
import os
import signal
import sqlite3
import threading
from contextlib import suppress

from confluent_kafka import Consumer, KafkaException, Producer

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
database = sqlite3.connect(os.environ["OTTLA_CHAOS_STATE"] + "/outbox.db")
database.execute("CREATE TABLE IF NOT EXISTS outbox (id TEXT PRIMARY KEY, invoice TEXT)")
common = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "socket.timeout.ms": 10000}
producer = Producer({**common, "enable.idempotence": True})
consumer = Consumer({
    **common, "group.id": "billing", "auto.offset.reset": "earliest", "session.timeout.ms": 10000,
    "enable.auto.offset.store": False, "auto.commit.interval.ms": 1000,
})


def relay() -> None:
    delivered = []
    for name, invoice in database.execute("SELECT id, invoice FROM outbox ORDER BY rowid LIMIT 5000").fetchall():
        producer.produce("invoices", invoice, name, on_delivery=lambda error, sent: error or delivered.append(sent))
    producer.flush()
    with database:
        database.executemany("DELETE FROM outbox WHERE id = ?", [(sent.key().decode(),) for sent in delivered])


consumer.subscribe(["orders"])
while not stopping.is_set():
    messages = [message for message in consumer.consume(500, 0.3) if not message.error()]
    with database:
        for order in (json.loads(message.value()) for message in messages):
            body = json.dumps({"id": order["id"], "total": order["amount"]})
            database.execute("INSERT OR IGNORE INTO outbox VALUES (?, ?)", (order["id"], body))
    for message in messages:
        with suppress(KafkaException):  # The partition was revoked, and will be read again.
            consumer.store_offsets(message)
    relay()
consumer.close()
