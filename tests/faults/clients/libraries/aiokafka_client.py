"""The roles with aiokafka, each in an event loop of its own."""

import asyncio
import logging
from functools import partial

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError, KafkaTimeoutError

from faults.clients.events import FEED, PARTITIONS, ROUND_S, Role
from faults.clients.libraries.program import Job, main


async def _produce(job: Job) -> None:
    def on_done(partition: int, number: int, sent: asyncio.Future) -> None:
        job.report_record(partition, number, sent.exception())

    settings = {"enable_idempotence": True} if job.role is Role.IDEMPOTENT else {}
    async with AIOKafkaProducer(bootstrap_servers=job.bootstrap, **settings) as producer:
        for number in job.rounds:
            for partition in range(PARTITIONS):
                try:
                    sent = await producer.send(job.name, b"%d" % number, partition=partition)
                    sent.add_done_callback(partial(on_done, partition, number))
                except KafkaTimeoutError as error:
                    job.report_record(partition, number, error)
            await asyncio.sleep(ROUND_S)


async def _transact(job: Job) -> None:
    async with AIOKafkaProducer(bootstrap_servers=job.bootstrap, transactional_id=job.name) as producer:
        for number in job.rounds:
            await producer.begin_transaction()
            try:
                sent = [await producer.send(job.name, b"%d" % number, partition=index) for index in range(PARTITIONS)]
                await asyncio.gather(*sent)
                await producer.commit_transaction()
                job.report_transaction(number)
            except KafkaError as error:
                await producer.abort_transaction()
                job.report_transaction(number, error)
            await asyncio.sleep(ROUND_S)


async def _consume(job: Job) -> None:
    consumer = AIOKafkaConsumer(FEED, bootstrap_servers=job.bootstrap, group_id=job.name, auto_offset_reset="earliest")
    async with consumer:
        async for record in consumer:
            job.report_record(record.partition, record.offset)


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(threadName)s %(message)s")
    main(
        produce=lambda job: asyncio.run(_produce(job)),
        transact=lambda job: asyncio.run(_transact(job)),
        consume=lambda job: asyncio.run(_consume(job)),
    )
