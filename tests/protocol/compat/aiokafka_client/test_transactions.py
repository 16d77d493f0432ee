"""Tests transactions with aiokafka, which sends version 0 of every transaction API."""

import pytest
from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.errors import ProducerFenced

from harness import topics
from harness.names import unique
from protocol.compat.aiokafka_client import assigned, consumer, producer, read, send
from protocol.compat.cases import World

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


def _topic(world: World) -> str:
    topics.create(world.bootstrap, name := unique("aio"), 3)
    return name


async def _begin(client: AIOKafkaProducer, topic: str, value: bytes, partitions: int = 1) -> None:
    await client.begin_transaction()
    for partition in range(partitions):
        await client.send_and_wait(topic, value, partition=partition)


async def _committed(world: World, topic: str, count: int) -> list[bytes]:
    async with assigned(world, topic, 3, isolation_level="read_committed") as client:
        return sorted(record.value for record in await read(client, count))


async def test_only_committed_records_are_read(world: World) -> None:
    topic = _topic(world)
    async with producer(world, transactional_id=topic) as client:
        for value in (b"a", b"aborted", b"b"):
            await _begin(client, topic, value, partitions=3)
            await (client.abort_transaction if value == b"aborted" else client.commit_transaction)()
    assert await _committed(world, topic, 6) == [b"a"] * 3 + [b"b"] * 3


async def test_offsets_commit_with_the_transaction(world: World) -> None:
    topic, group = _topic(world), unique("group")
    await send(world, topic, [b"input"] * 2)
    async with producer(world, transactional_id=topic) as client, consumer(world, topic, group_id=group) as member:
        await read(member, 2)
        for offset, end in ((1, client.commit_transaction), (2, client.abort_transaction)):
            await _begin(client, topic, b"output")
            await client.send_offsets_to_transaction({TopicPartition(topic, 0): offset}, group)
            await end()
        await _begin(client, topic, b"waits for the markers of the abort")
        assert await member.committed(TopicPartition(topic, 0)) == 1
        await client.abort_transaction()


async def test_a_new_instance_fences_the_old_one(world: World) -> None:
    topic = _topic(world)
    async with producer(world, transactional_id=topic) as old:
        await _begin(old, topic, b"aborted")
        async with producer(world, transactional_id=topic) as successor:
            with pytest.raises(ProducerFenced):
                await old.commit_transaction()
            await _begin(successor, topic, b"a")
            await successor.commit_transaction()
    assert await _committed(world, topic, 1) == [b"a"]


async def test_a_timeout_fails_the_commit(world: World) -> None:
    topic = _topic(world)
    async with producer(world, transactional_id=topic, transaction_timeout_ms=3000) as client:
        await _begin(client, topic, b"aborted")
        await send(world, topic, [b"a"])
        assert await _committed(world, topic, 1) == [b"a"]
        with pytest.raises(ProducerFenced):
            await client.commit_transaction()
