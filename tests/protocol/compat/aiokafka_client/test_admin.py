"""aiokafka's admin client."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from aiokafka import TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions, NewTopic
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from aiokafka.admin.records_to_delete import RecordsToDelete

from harness import topics
from harness.assertions import equal
from harness.names import unique
from protocol.compat.aiokafka_client import assigned, consumer, read, send
from protocol.compat.cases import World

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@asynccontextmanager
async def _admin(world: World) -> AsyncIterator[Any]:
    client = AIOKafkaAdminClient(bootstrap_servers=world.bootstrap)
    await client.start()
    try:
        yield client
    finally:
        await client.close()


def _code(response: Any) -> int:
    """Returns the error code of the only topic in a response."""
    return int((response.topic_errors if hasattr(response, "topic_errors") else response.topic_error_codes)[0][1])


@pytest.mark.quick
async def test_topics_are_created_described_expanded_and_deleted(world: World) -> None:
    topic = unique("aioadmin")
    async with _admin(world) as admin:
        equal(_code(await admin.create_topics([NewTopic(topic, 2, 3)])), 0, "creating")
        equal(_code(await admin.create_topics([NewTopic(topic, 2, 3)])), 36, "creating twice")
        equal(_code(await admin.create_topics([NewTopic(unique("bad"), 2, 9)])), 38, "replication factor 9")
        found = topics.describe(topics.admin(world.bootstrap), topic)
        equal(len(found or {}), 2, "partitions")
        await admin.create_partitions({topic: NewPartitions(5)})
        (described,) = await admin.describe_topics([topic])
        equal((described["topic"], described["error_code"]), (topic, 0), "the topic described")
        equal(_code(await admin.delete_topics([topic])), 0, "deleting")
        equal(_code(await admin.delete_topics([topic])), 3, "deleting twice")


async def test_the_cluster_and_configs_are_described(world: World) -> None:
    topic = unique("aioadmin")
    topics.create(world.bootstrap, topic, 1, {"retention.ms": "86400123"})
    async with _admin(world) as admin:
        cluster = await admin.describe_cluster()
        equal(sorted(b["node_id"] for b in cluster["brokers"]), [1, 2, 3], "brokers")
        found = await admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)])
        equal("86400123" in str(found), True, f"retention.ms in {found}")


@pytest.mark.needs("AlterConfigs")
async def test_configs_are_replaced_by_the_legacy_call(world: World) -> None:
    topic = unique("aioadmin")
    topics.create(world.bootstrap, topic, 1, {"retention.ms": "86400123"})
    async with _admin(world) as admin:
        changed = ConfigResource(ConfigResourceType.TOPIC, topic, configs={"max.message.bytes": "2000123"})
        await admin.alter_configs([changed])
        found = ""
        for _ in range(50):  # The change may take a moment to reach the queried broker.
            found = str(await admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]))
            if "2000123" in found:
                break
            await asyncio.sleep(0.1)
        equal(("2000123" in found, "86400123" in found), (True, False), "only the new value is set")


@pytest.mark.usefixtures("loaded_coordinators")
async def test_groups_are_listed_described_and_deleted(world: World) -> None:
    topic, group = unique("aioadmin"), unique("g")
    topics.create(world.bootstrap, topic, 1)
    await send(world, topic, [b"x"] * 5)
    async with _admin(world) as admin:
        async with consumer(world, topic, group_id=group) as client:
            await read(client, 5)
            await client.commit()
            found = str(await admin.describe_consumer_groups([group]))
            equal("Stable" in found and topic in found, True, f"the group: {found}")
            equal((group, "consumer") in await admin.list_consumer_groups(), True, "the group is listed")
        offsets = await admin.list_consumer_group_offsets(group)
        equal(offsets[TopicPartition(topic, 0)].offset, 5, "the committed offset")
        coordinator = await admin.find_coordinator(group)
        equal(coordinator in world.cluster.broker_ids, True, "the coordinator")
        if hasattr(admin, "delete_consumer_groups"):
            await admin.delete_consumer_groups([group])


@pytest.mark.needs("DeleteRecords")
async def test_records_are_deleted(world: World) -> None:
    topic = unique("aioadmin")
    topics.create(world.bootstrap, topic, 1)
    await send(world, topic, [b"x"] * 10)
    partition = TopicPartition(topic, 0)
    async with _admin(world) as admin:
        equal(await admin.delete_records({partition: RecordsToDelete(before_offset=4)}), {partition: 4}, "answer")
    async with assigned(world, topic) as client:
        equal((await client.beginning_offsets([partition]))[partition], 4, "log start offset")
