"""Books orders idempotently, and lets the client commit on its timer. An argument adds a bug: see catalogue.py."""

import json
import os
import signal
import sqlite3
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException

bugs = sys.argv[1:]
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
database = sqlite3.connect(os.environ["OTTLA_CHAOS_STATE"] + "/shop.db", isolation_level=None)
database.execute("PRAGMA synchronous=OFF")
database.execute("CREATE TABLE IF NOT EXISTS ledger (id TEXT PRIMARY KEY, customer TEXT, amount INTEGER)")
consumer = Consumer({
    "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": "ledger",
    "auto.offset.reset": "latest" if "latest" in bugs else "earliest",
    "enable.auto.offset.store": "stores-early" in bugs,
    "error_cb": lambda error: stopping.set() if "quits" in bugs else None,
})
consumer.subscribe(["orders"])
while not stopping.is_set():
    for order in consumer.consume(100, 0.1):
        if order.error():
            continue
        time.sleep(0.003)  # Stands for a call to a payment service.
        database.execute("REPLACE INTO ledger VALUES (:id, :customer, :amount)", json.loads(order.value()))
        try:
            if "stores-early" not in bugs:
                consumer.store_offsets(order)
        except KafkaException as error:
            print(f"the order will come again: {error}", file=sys.stderr)
consumer.close()
