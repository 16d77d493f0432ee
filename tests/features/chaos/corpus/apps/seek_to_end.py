"""Books orders idempotently. Bug: every assignment but the first skips the backlog."""

import json
import os
import signal
import sqlite3
import sys
import threading

from kafka import ConsumerRebalanceListener, KafkaConsumer
from kafka.errors import KafkaError


class SkipOldOrders(ConsumerRebalanceListener):
    def on_partitions_revoked(self, revoked):
        pass

    def on_partitions_assigned(self, assigned):
        if assigned and database.execute("SELECT 1 FROM ledger LIMIT 1").fetchone():
            consumer.seek_to_end(*assigned)


stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
database = sqlite3.connect(os.environ["OTTLA_CHAOS_STATE"] + "/shop.db")
database.execute("CREATE TABLE IF NOT EXISTS ledger (id TEXT PRIMARY KEY, customer TEXT, amount INTEGER)")
consumer = KafkaConsumer(
    bootstrap_servers=servers, group_id="ledger", auto_offset_reset="earliest", enable_auto_commit=False,
)
consumer.subscribe(["orders"], listener=SkipOldOrders())
while not stopping.is_set():
    try:
        orders = [json.loads(order.value) for batch in consumer.poll(200).values() for order in batch]
        with database:
            database.executemany("REPLACE INTO ledger VALUES (:id, :customer, :amount)", orders)
        consumer.commit()
    except KafkaError as error:
        print(error, file=sys.stderr)
consumer.close()
