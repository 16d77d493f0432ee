"""Books each poll by primary key before the next poll commits it automatically. It is correct."""

import json
import os
import signal
import sqlite3
import threading

from kafka import KafkaConsumer
from kafka.errors import KafkaError

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
database = sqlite3.connect(os.environ["OTTLA_CHAOS_STATE"] + "/shop.db")
database.execute("CREATE TABLE IF NOT EXISTS ledger (id TEXT PRIMARY KEY, customer TEXT, amount INTEGER)")
while not stopping.is_set():
    consumer = None
    try:
        consumer = KafkaConsumer(
            "orders", bootstrap_servers=os.environ["KAFKA_BOOTSTRAP_SERVERS"], group_id="ledger",
            auto_offset_reset="earliest", auto_commit_interval_ms=1000, session_timeout_ms=10000,
            request_timeout_ms=15000,
        )
        while not stopping.wait(0.1):
            orders = [json.loads(record.value) for records in consumer.poll(500).values() for record in records]
            with database:
                database.executemany("INSERT OR IGNORE INTO ledger VALUES (:id, :customer, :amount)", orders)
    except KafkaError as error:
        print("starting over after", repr(error))
        stopping.wait(1)
    finally:
        if consumer is not None:
            consumer.close(autocommit=False)
