"""Books orders and keeps its offsets in a file. Bug: the file lags the ledger, so a crash books orders twice."""

import json
import os
import signal
import sqlite3
import threading
import time
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
state = Path(os.environ["OTTLA_CHAOS_STATE"])
checkpoint = state / "offsets.json"
offsets = json.loads(checkpoint.read_text()) if checkpoint.exists() else {}
database = sqlite3.connect(state / "shop.db")
database.execute("CREATE TABLE IF NOT EXISTS ledger (id TEXT, customer TEXT, amount INTEGER)")


def save() -> None:
    draft = state / "offsets.tmp"
    draft.write_text(json.dumps(offsets))
    draft.replace(checkpoint)


consumer = Consumer({
    "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": "unused",
    "enable.auto.commit": False, "auto.offset.reset": "earliest",
})
while not (partitions := consumer.list_topics("orders").topics["orders"].partitions):
    time.sleep(1)
consumer.assign([TopicPartition("orders", index, offsets.get(str(index), OFFSET_BEGINNING)) for index in partitions])
due = time.monotonic() + 5
while not stopping.is_set():
    with database:
        for message in consumer.consume(500, 0.3):
            if not message.error():
                database.execute("INSERT INTO ledger VALUES (:id, :customer, :amount)", json.loads(message.value()))
                offsets[str(message.partition())] = message.offset() + 1
    if time.monotonic() >= due:
        save()
        due = time.monotonic() + 5
save()
consumer.close()
