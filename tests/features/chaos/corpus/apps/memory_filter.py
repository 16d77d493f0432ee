"""Invoices each order once by dropping known ids. Bug: the ids are only in memory, so a restart forgets them."""

import asyncio
import json
import os
import signal
from contextlib import suppress

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError


async def main() -> None:
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"].split(",")
    consumer = AIOKafkaConsumer(
        "orders", bootstrap_servers=servers, group_id="billing", auto_offset_reset="earliest", enable_auto_commit=False,
    )
    seen = set()
    async with AIOKafkaProducer(bootstrap_servers=servers, enable_idempotence=True) as producer, consumer:
        while not stopping.is_set():
            batches = await consumer.getmany(timeout_ms=500, max_records=200)
            for records in batches.values():
                for record in records:
                    order = json.loads(record.value)
                    if order["id"] not in seen:
                        invoice = json.dumps({"id": order["id"], "total": order["amount"]})
                        await producer.send_and_wait("invoices", invoice.encode(), record.key)
                        seen.add(order["id"])
            if batches:
                with suppress(KafkaError):
                    await consumer.commit()


asyncio.run(main())
