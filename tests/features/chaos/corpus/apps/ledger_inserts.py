"""Books orders in SQLite. Bug: the insert is not idempotent, so a redelivered order is booked twice."""

import json
import os
import signal
import sqlite3
import sys
import threading

from kafka import KafkaConsumer
from kafka.errors import KafkaError

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
database = sqlite3.connect(os.environ["OTTLA_CHAOS_STATE"] + "/shop.db")
database.execute("CREATE TABLE IF NOT EXISTS ledger (id TEXT, customer TEXT, amount INTEGER)")
consumer = KafkaConsumer("orders", bootstrap_servers=servers, group_id="ledger", auto_offset_reset="earliest")
while not stopping.is_set():
    try:
        batches = consumer.poll(200)
    except KafkaError as error:
        print(error, file=sys.stderr)
        continue
    orders = [json.loads(order.value) for batch in batches.values() for order in batch]
    with database:
        database.executemany("INSERT INTO ledger VALUES (:id, :customer, :amount)", orders)
consumer.close()
