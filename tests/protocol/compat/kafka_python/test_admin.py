"""Tests the admin calls common to kafka-python 2 and 3. Some were renamed in version 3."""

from typing import Any

import pytest
from kafka import TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType, NewPartitions, NewTopic
from kafka.errors import (
    InvalidConfigurationError,
    InvalidPartitionsError,
    InvalidReplicationFactorError,
    KafkaError,
    TopicAlreadyExistsError,
    UnknownTopicOrPartitionError,
)

from harness.assertions import equal
from harness.waiting import until
from protocol.compat.kafka_python.common import VERSION, admin_client, consumer, fresh, new_topic, read, send

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.quick
def test_topics_are_created_described_expanded_and_deleted(servers: str) -> None:
    topic = new_topic(servers, 2)
    with admin_client(servers) as admin:
        until("the topic is listed", 10, lambda: topic in admin.list_topics())
        _rejected(TopicAlreadyExistsError, lambda: admin.create_topics([NewTopic(topic, 2, 3)]))
        admin.create_partitions({topic: NewPartitions(5)})
        until("5 partitions", 10, lambda: len(admin.describe_topics([topic])[0]["partitions"]) == 5)
        _rejected(InvalidPartitionsError, lambda: admin.create_partitions({topic: NewPartitions(3)}))
        admin.delete_topics([topic])
        until("the topic is gone", 10, lambda: topic not in admin.list_topics())
        _rejected(UnknownTopicOrPartitionError, lambda: admin.delete_topics([topic]))


def test_create_topics_rejects_invalid_requests(servers: str) -> None:
    with admin_client(servers) as admin:
        _rejected(InvalidReplicationFactorError, lambda: admin.create_topics([NewTopic(fresh(), 1, 9)]))
        bad = NewTopic(fresh(), 1, 3, topic_configs={"retention.ms": "soon"})
        _rejected(InvalidConfigurationError, lambda: admin.create_topics([bad]))
        checked = fresh()
        admin.create_topics([NewTopic(checked, 1, 3)], validate_only=True)
        equal(checked in admin.list_topics(), False, "a topic that was only validated is listed")


def _rejected(kind: type[KafkaError], call: Any) -> None:
    try:
        call()
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


def test_the_cluster_is_described(servers: str) -> None:
    with admin_client(servers) as admin:
        found = admin.describe_cluster()
        ids = sorted(broker.get("node_id", broker.get("broker_id")) for broker in found["brokers"])
        equal(ids, [1, 2, 3], "brokers")
        equal(bool(found["cluster_id"]), True, "a cluster id")


def test_configs_are_described(servers: str) -> None:
    topic = new_topic(servers, 1, {"retention.ms": "86400123"})
    resource = ConfigResource(ConfigResourceType.TOPIC, topic)
    with admin_client(servers) as admin:
        found = str(admin.describe_configs([resource]))
        equal("86400123" in found, True, f"retention.ms in {found}")
        broker = ConfigResource(ConfigResourceType.BROKER, "1")
        extra = {"config_filter": "all"} if VERSION == 3 else {}
        found = str(admin.describe_configs([broker], **extra))
        equal("log.segment.bytes" in found, True, "log.segment.bytes of a broker")


@pytest.mark.versions(2)
@pytest.mark.needs("AlterConfigs")
def test_configs_are_replaced_by_the_legacy_call(servers: str) -> None:
    topic = new_topic(servers, 1, {"retention.ms": "86400123"})
    changed = ConfigResource(ConfigResourceType.TOPIC, topic, configs={"max.message.bytes": "2000000"})
    resource = ConfigResource(ConfigResourceType.TOPIC, topic)
    with admin_client(servers) as admin:
        admin.alter_configs([changed])
        until("the new value", 10, lambda: "2000000" in str(admin.describe_configs([resource])))
        equal("86400123" in str(admin.describe_configs([resource])), False, "an omitted key is kept")


@pytest.mark.usefixtures("loaded_coordinators")
def test_groups_are_listed_described_and_deleted(servers: str) -> None:
    topic, group = new_topic(servers, 1), fresh("g")
    send(servers, topic, [b"x"] * 5)
    old = VERSION == 2
    with admin_client(servers) as admin:
        describe = admin.describe_consumer_groups if old else admin.describe_groups
        with consumer(servers, topic, group_id=group) as client:
            read(client, 5)
            client.commit()
            found = str(describe([group]))
            for part in ("Stable", "127.0.0.1", topic):
                equal(part in found, True, f"{part} in {found}")
        listed = admin.list_consumer_groups if old else admin.list_groups
        until("the group is listed", 10, lambda: group in str(listed()))
        if old:
            offsets = admin.list_consumer_group_offsets(group)
        else:
            offsets = admin.list_group_offsets({group: None})[group]
        equal(offsets[TopicPartition(topic, 0)].offset, 5, "the committed offset")
        delete = admin.delete_consumer_groups if old else admin.delete_groups
        delete([group])
        until("the group is gone", 10, lambda: group not in str(listed()))


@pytest.mark.needs("DeleteRecords")
def test_records_are_deleted(servers: str) -> None:
    topic = new_topic(servers, 1)
    send(servers, topic, [b"x"] * 10)
    partition = TopicPartition(topic, 0)
    with admin_client(servers) as admin:
        admin.delete_records({partition: 4})
    with consumer(servers) as client:
        equal(client.beginning_offsets([partition])[partition], 4, "log start offset")


@pytest.mark.needs("ElectLeaders")
def test_leaders_are_elected(servers: str) -> None:
    topic = new_topic(servers, 1)
    with admin_client(servers) as admin:
        if VERSION == 2:
            found = admin.perform_leader_election(0, {topic: [0]})
        else:
            found = admin.elect_leaders(0, {topic: [0]}, raise_errors=False)
    equal("84" in str(found) or "NotNeeded" in str(found), True, f"election not needed: {found}")
