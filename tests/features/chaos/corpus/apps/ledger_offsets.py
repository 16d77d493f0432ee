"""Books orders in SQLite and stores their offsets in the same transaction, without a group commit."""

import json
import os
import signal
import sqlite3
import sys
import threading

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
database = sqlite3.connect(os.environ["OTTLA_CHAOS_STATE"] + "/shop.db")
database.execute("CREATE TABLE IF NOT EXISTS ledger (id TEXT, customer TEXT, amount INTEGER)")
database.execute("CREATE TABLE IF NOT EXISTS positions (part INTEGER PRIMARY KEY, position INTEGER)")
positions = dict(database.execute("SELECT part, position FROM positions"))
consumer = Consumer({
    "bootstrap.servers": servers, "group.id": "ledger", "enable.auto.commit": False, "auto.offset.reset": "earliest",
})
consumer.assign([TopicPartition("orders", part, positions.get(part, OFFSET_BEGINNING)) for part in range(3)])
while not stopping.is_set():
    with database:
        for order in consumer.consume(200, 0.2):
            if order.error():
                print(order.error(), file=sys.stderr)
            elif order.offset() >= positions.get(order.partition(), 0):
                database.execute("INSERT INTO ledger VALUES (:id, :customer, :amount)", json.loads(order.value()))
                database.execute("REPLACE INTO positions VALUES (?, ?)", (order.partition(), order.offset() + 1))
                positions[order.partition()] = order.offset() + 1
consumer.close()
