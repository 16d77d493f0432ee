"""Sends each order to the invoices or to a dead-letter topic, and commits what was acknowledged."""

import asyncio
import json
import os
import signal
import sys
import threading
import time

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]


def route(order):
    try:
        return "invoices" if 0 < json.loads(order.value)["amount"] <= 80 else "dead-letters"
    except (KeyError, TypeError, ValueError):
        return "dead-letters"


async def relay():
    producer = AIOKafkaProducer(bootstrap_servers=servers, enable_idempotence=True)
    consumer = AIOKafkaConsumer(
        "orders", bootstrap_servers=servers, group_id="billing", auto_offset_reset="earliest", enable_auto_commit=False,
    )
    async with producer, consumer:
        while not stopping.is_set():
            batches = await consumer.getmany(timeout_ms=200, max_records=200)
            orders = [order for batch in batches.values() for order in batch]
            await asyncio.gather(*[await producer.send(route(order), order.value, order.key) for order in orders])
            if orders:
                await consumer.commit({part: batch[-1].offset + 1 for part, batch in batches.items()})


while not stopping.is_set():
    try:
        asyncio.run(relay())
    except KafkaError as error:
        print(f"resuming from the committed offsets: {error!r}", file=sys.stderr)
        time.sleep(0.5)
