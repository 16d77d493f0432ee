"""Invoices each order once. Bug: it marks an order as done before the invoice is sent."""

import asyncio
import os
import signal
import sqlite3
import sys
import threading
import time

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
database = sqlite3.connect(os.environ["OTTLA_CHAOS_STATE"] + "/shop.db")
database.execute("CREATE TABLE IF NOT EXISTS done (id BLOB PRIMARY KEY)")


async def relay():
    producer = AIOKafkaProducer(bootstrap_servers=servers, enable_idempotence=True)
    consumer = AIOKafkaConsumer(
        "orders", bootstrap_servers=servers, group_id="billing", auto_offset_reset="earliest", enable_auto_commit=False,
    )
    async with producer, consumer:
        while not stopping.is_set():
            batches = await consumer.getmany(timeout_ms=200, max_records=200)
            orders = [order for batch in batches.values() for order in batch]
            with database:
                mark = "INSERT OR IGNORE INTO done VALUES (?)"
                fresh = [order for order in orders if database.execute(mark, (order.key,)).rowcount]
            if fresh:
                await asyncio.sleep(0.1)  # Stands for a call to a tax service.
            await asyncio.gather(*[await producer.send("invoices", order.value, order.key) for order in fresh])
            if orders:
                await consumer.commit({part: batch[-1].offset + 1 for part, batch in batches.items()})


while not stopping.is_set():
    try:
        asyncio.run(relay())
    except KafkaError as error:
        print(f"resuming from the committed offsets: {error!r}", file=sys.stderr)
        time.sleep(0.5)
