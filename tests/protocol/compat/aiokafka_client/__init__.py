"""Helpers for aiokafka, the asyncio client derived from kafka-python."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition

from protocol.compat.cases import World


@asynccontextmanager
async def producer(world: World, **config: Any) -> AsyncIterator[AIOKafkaProducer]:
    """A producer with acks=all."""
    client = AIOKafkaProducer(bootstrap_servers=world.bootstrap, **{"acks": "all", **config})
    async with client:
        yield client


async def send(world: World, topic: str, values: Sequence[bytes | None], **config: Any) -> list[Any]:
    """Produces the values to partition 0 and returns their record metadata."""
    async with producer(world, **config) as client:
        sent = [await client.send(topic, value, key=b"k", partition=0) for value in values]
        return [await future for future in sent]


@asynccontextmanager
async def consumer(world: World, *topics: str, **config: Any) -> AsyncIterator[AIOKafkaConsumer]:
    """A consumer with auto.offset.reset=earliest and auto-commit disabled."""
    settings = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "heartbeat_interval_ms": 500, **config}
    client = AIOKafkaConsumer(*topics, bootstrap_servers=world.bootstrap, **settings)
    async with client:
        yield client


@asynccontextmanager
async def assigned(world: World, topic: str, partitions: int = 1, **config: Any) -> AsyncIterator[AIOKafkaConsumer]:
    """A consumer of all of a topic's partitions, without a group."""
    async with consumer(world, **config) as client:
        client.assign([TopicPartition(topic, n) for n in range(partitions)])
        yield client


async def read(client: AIOKafkaConsumer, count: int) -> list[Any]:
    """Returns the next `count` records. Only the test's timeout bounds the wait."""
    got: list[Any] = []
    while len(got) < count:
        for records in (await client.getmany(timeout_ms=200, max_records=count - len(got))).values():
            got.extend(records)
    return got


async def until(condition: Callable[[], bool]) -> None:
    """Waits for `condition`. Only the test's timeout bounds the wait."""
    while not condition():
        await asyncio.sleep(0.02)
