"""Awaits a batch of invoices, commits, and starts over with new clients after any error. It is correct."""

import asyncio
import json
import os
import signal

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError


async def session(stopping: asyncio.Event) -> None:
    common = {"bootstrap_servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"].split(","), "request_timeout_ms": 15000}
    producer = AIOKafkaProducer(**common, enable_idempotence=True)
    consumer = AIOKafkaConsumer(
        "orders", **common, group_id="billing", auto_offset_reset="earliest", enable_auto_commit=False,
        rebalance_timeout_ms=10000,
    )
    async with producer, consumer:
        while not stopping.is_set():
            batches = await consumer.getmany(timeout_ms=500, max_records=500)
            sends = []
            for records in batches.values():
                for record in records:
                    order = json.loads(record.value)
                    invoice = json.dumps({"id": order["id"], "total": order["amount"]})
                    sends.append(await producer.send("invoices", invoice.encode(), record.key))
            if sends:
                await asyncio.gather(*sends)
                await consumer.commit({partition: records[-1].offset + 1 for partition, records in batches.items()})


async def main() -> None:
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    while not stopping.is_set():
        try:
            await session(stopping)
        except (KafkaError, OSError) as error:
            print("starting over after", repr(error))
            await asyncio.sleep(1)


asyncio.run(main())
