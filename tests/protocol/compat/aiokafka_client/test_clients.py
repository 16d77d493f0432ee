"""Tests aiokafka's producer and consumer."""

import asyncio
from typing import Any

import pytest
from aiokafka import ConsumerRebalanceListener, TopicPartition
from aiokafka.coordinator.assignors.range import RangePartitionAssignor
from aiokafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from aiokafka.coordinator.assignors.sticky.sticky_assignor import StickyPartitionAssignor
from aiokafka.errors import MessageSizeTooLargeError, OffsetOutOfRangeError
from aiokafka.structs import OffsetAndMetadata

from harness import topics
from harness.assertions import equal
from harness.names import unique
from protocol.compat.aiokafka_client import assigned, consumer, producer, read, send, until
from protocol.compat.cases import World

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

_TIME = 1_700_000_000_000


def _topic(world: World, partitions: int, config: dict[str, str] | None = None) -> str:
    topic = unique("aio")
    topics.create(world.bootstrap, topic, partitions, config)
    return topic


@pytest.mark.quick
async def test_every_codec_round_trips(world: World) -> None:
    topic, codecs = _topic(world, 1), (None, "gzip", "snappy", "lz4", "zstd")
    for codec in codecs:
        values = [f"{codec}-{n}".encode() * 20 for n in range(50)]
        await send(world, topic, values, compression_type=codec, enable_idempotence=True)
    async with assigned(world, topic, check_crcs=True) as client:
        got = await read(client, 50 * len(codecs))
    equal([r.value for r in got], [f"{c}-{n}".encode() * 20 for c in codecs for n in range(50)], "values")


async def test_acks_0_1_and_all(world: World) -> None:
    topic = _topic(world, 1)
    for acks in (0, 1, "all"):
        async with producer(world, acks=acks) as client, assigned(world, topic) as reader:
            await reader.seek_to_end()
            for n in range(20):
                await client.send(topic, b"%d" % n, partition=0)
            equal(len(await read(reader, 20)), 20, f"records with acks={acks}")


async def test_nulls_headers_and_timestamps(world: World) -> None:
    topic, headers = _topic(world, 1), [("a", b"1"), ("a", b"2")]
    async with producer(world) as client:
        await client.send_and_wait(topic, None, key=b"k", headers=headers, partition=0, timestamp_ms=_TIME)
        await client.send_and_wait(topic, b"", key=None, partition=0)
    async with assigned(world, topic) as client:
        first, second = await read(client, 2)
    equal((first.key, first.value, list(first.headers), first.timestamp), (b"k", None, headers, _TIME), "first record")
    equal((second.key, second.value), (None, b""), "the second record")


async def test_large_and_oversized_records(world: World) -> None:
    topic, small = _topic(world, 1, {"max.message.bytes": "5000000"}), _topic(world, 1, {"max.message.bytes": "1000"})
    sizes = [900_000, 4_000_000, 1]
    await send(world, topic, [b"x" * size for size in sizes], max_request_size=5_000_000)
    async with assigned(world, topic, max_partition_fetch_bytes=1000) as client:
        equal([len(r.value) for r in await read(client, len(sizes))], sizes, "sizes")
    try:
        await send(world, small, [b"x" * 5000])
    except MessageSizeTooLargeError:
        return
    raise AssertionError("5000 bytes were accepted with max.message.bytes=1000")


async def test_manually_built_batches(world: World) -> None:
    topic = _topic(world, 1)
    async with producer(world) as client:
        batch = client.create_batch()
        for n in range(10):
            batch.append(key=None, value=b"%d" % n, timestamp=None)
        batch.close()
        sent = await (await client.send_batch(batch, topic, partition=0))
        equal((sent.offset, sorted(await client.partitions_for(topic))), (0, [0]), "the batch")
    async with assigned(world, topic) as client:
        equal([r.value for r in await read(client, 10)], [b"%d" % n for n in range(10)], "values")


async def test_seeks_and_looks_up_offsets(world: World) -> None:
    topic = _topic(world, 1)
    partition = TopicPartition(topic, 0)
    async with producer(world) as client:
        for n in range(10):
            await client.send_and_wait(topic, b"%d" % n, partition=0, timestamp_ms=_TIME + n * 1000)
    async with assigned(world, topic, group_id=unique("g")) as client:
        equal((await client.beginning_offsets([partition]))[partition], 0, "beginning")
        equal((await client.end_offsets([partition]))[partition], 10, "end")
        equal((await client.offsets_for_times({partition: _TIME + 3500}))[partition].offset, 4, "by time")
        client.seek(partition, 7)
        equal([r.value for r in await read(client, 3)], [b"7", b"8", b"9"], "after the seek")
        await client.seek_to_beginning(partition)
        equal(await client.position(partition), 0, "position at the beginning")
        await client.seek_to_end(partition)
        equal(await client.position(partition), 10, "position at the end")


async def test_an_out_of_range_offset_resets_or_raises(world: World) -> None:
    topic = _topic(world, 1)
    await send(world, topic, [b"0", b"1"])
    partition = TopicPartition(topic, 0)
    async with assigned(world, topic) as client:
        client.seek(partition, 99)
        equal([r.value for r in await read(client, 2)], [b"0", b"1"], "reset to the earliest")
    async with assigned(world, topic, auto_offset_reset="none") as client:
        client.seek(partition, 99)
        try:
            await read(client, 1)
        except OffsetOutOfRangeError:
            return
        raise AssertionError("no error for an offset past the end")


async def test_pauses_resumes_and_reads_committed(world: World) -> None:
    topic = _topic(world, 2)
    async with producer(world, enable_idempotence=True) as client:
        await asyncio.gather(*[client.send_and_wait(topic, b"%d" % (n % 2), partition=n % 2) for n in range(20)])
    async with assigned(world, topic, 2, isolation_level="read_committed") as client:
        first = TopicPartition(topic, 0)
        client.pause(first)
        equal({r.value for r in await read(client, 10)}, {b"1"}, "while partition 0 is paused")
        client.resume(first)
        equal({r.value for r in await read(client, 10)}, {b"0"}, "after resuming partition 0")


async def test_a_group_commits_and_resumes(world: World) -> None:
    topic, group = _topic(world, 1), unique("g")
    partition = TopicPartition(topic, 0)
    await send(world, topic, [b"%d" % n for n in range(20)])
    async with consumer(world, topic, group_id=group) as client:
        equal(len(await read(client, 12)), 12, "records of the first member")
        await client.commit({partition: OffsetAndMetadata(12, "where I was")})
        equal(await client.committed(partition), 12, "committed")
    async with consumer(world, topic, group_id=group, enable_auto_commit=True) as client:
        equal([r.value for r in await read(client, 8)], [b"%d" % n for n in range(12, 20)], "second member")
    async with consumer(world, group_id=group) as client:
        client.assign([partition])
        equal(await client.committed(partition), 20, "committed on close")


async def _check_rebalance(world: World, assignor: Any) -> None:
    topic, group, events = _topic(world, 4), unique("g"), []
    config = {"group_id": group, "partition_assignment_strategy": [assignor]}

    class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
        def on_partitions_revoked(self, revoked: Any) -> None:
            events.append(f"revoked {len(revoked)}")

        def on_partitions_assigned(self, assigned: Any) -> None:
            events.append(f"assigned {len(assigned)}")

    async with consumer(world, **config) as stays:
        stays.subscribe([topic], listener=Listener())
        await until(lambda: len(stays.assignment()) == 4)
        async with consumer(world, topic, **config) as leaves:
            await until(lambda: len(stays.assignment()) == len(leaves.assignment()) == 2)
        await until(lambda: len(stays.assignment()) == 4)
    wanted = ["assigned 4", "revoked 4", "assigned 2", "revoked 2", "assigned 4"]
    equal([line for line in events if line in wanted][:5], wanted, "callbacks of the remaining member")


async def test_range_assignor_and_rebalance_callbacks(world: World) -> None:
    await _check_rebalance(world, RangePartitionAssignor)


async def test_roundrobin_assignor(world: World) -> None:
    await _check_rebalance(world, RoundRobinPartitionAssignor)


async def test_sticky_assignor(world: World) -> None:
    await _check_rebalance(world, StickyPartitionAssignor)


async def test_a_static_member_rejoins_without_a_rebalance(world: World) -> None:
    topic, group = _topic(world, 4), unique("g")
    config = {"group_id": group, "session_timeout_ms": 20_000}
    async with consumer(world, topic, group_instance_id="one", **config) as stays:
        async with consumer(world, topic, group_instance_id="two", **config) as leaves:
            await until(lambda: len(stays.assignment()) == len(leaves.assignment()) == 2)
            before = leaves.assignment()
        async with consumer(world, topic, group_instance_id="two", **config) as back:
            await until(lambda: len(back.assignment()) == 2)
            equal(back.assignment(), before, "partitions of the restarted member")
            equal(len(stays.assignment()), 2, "partitions of the remaining member")


async def test_a_pattern_subscription_finds_new_topics(world: World) -> None:
    prefix = unique("pattern")
    topics.create(world.bootstrap, f"{prefix}-a", 1)
    async with consumer(world, group_id=unique("g"), metadata_max_age_ms=300) as client:
        client.subscribe(pattern=f"^{prefix}-.*")
        await send(world, f"{prefix}-a", [b"a"])
        equal((await read(client, 1))[0].value, b"a", "from the first topic")
        await client.commit()
        topics.create(world.bootstrap, f"{prefix}-b", 1)
        await send(world, f"{prefix}-b", [b"b"])
        equal((await read(client, 1))[0].value, b"b", "from the new topic")
