"""Tests librdkafka's admin client."""

from typing import Any

import pytest
from confluent_kafka import (
    ConsumerGroupState,
    ConsumerGroupTopicPartitions,
    ElectionType,
    KafkaError,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    ResourceType,
)

from harness import topics
from harness.assertions import equal
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World
from protocol.compat.librdkafka import consume, failure, group_consumer, produce

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.quick
def test_topics_and_their_configs_are_managed(world: World) -> None:
    admin, topic = topics.admin(world.bootstrap), unique("admin")
    topics.create(world.bootstrap, topic, 2, {"retention.ms": "86400000"})
    again = admin.create_topics([NewTopic(topic, 1, 1)])[topic]
    equal(failure(again), "TOPIC_ALREADY_EXISTS", "creating twice")
    admin.create_partitions([NewPartitions(topic, 5)])[topic].result(30)
    until("5 partitions", 10, lambda: len(topics.describe(admin, topic) or {}) == 5)
    fewer = admin.create_partitions([NewPartitions(topic, 3)])[topic]
    equal(failure(fewer), "INVALID_PARTITIONS", "fewer partitions")
    resource = ConfigResource(ResourceType.TOPIC, topic)
    equal(_config(admin, resource)["retention.ms"].value, "86400000", "retention.ms as created")
    change = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[
        ConfigEntry("retention.ms", "3600000", incremental_operation=AlterConfigOpType.SET),
        ConfigEntry("min.insync.replicas", None, incremental_operation=AlterConfigOpType.DELETE),
    ])
    admin.incremental_alter_configs([change])[change].result(30)
    until("retention.ms as altered", 10, lambda: _config(admin, resource)["retention.ms"].value == "3600000")
    equal(_config(admin, resource)["retention.ms"].is_default, False, "is_default of an altered config")
    admin.delete_topics([topic])[topic].result(30)
    until("the topic is gone", 10, lambda: topic not in admin.list_topics(timeout=10).topics)


def _config(admin: Any, resource: ConfigResource) -> dict[str, ConfigEntry]:
    return dict(admin.describe_configs([resource])[resource].result(30))


def test_invalid_topic_requests_are_rejected(world: World) -> None:
    admin = topics.admin(world.bootstrap)
    cases = {
        "INVALID_REPLICATION_FACTOR": NewTopic(unique("bad"), 1, 9),
        "INVALID_PARTITIONS": NewTopic(unique("bad"), 0, 1),
        "INVALID_CONFIG": NewTopic(unique("bad"), 1, 1, config={"retention.ms": "soon"}),
        "TOPIC_EXCEPTION": NewTopic("no/slashes", 1, 1),
        "INVALID_REPLICA_ASSIGNMENT": NewTopic(unique("bad"), 1, replica_assignment=[[1, 1]]),
    }
    for expected, request in cases.items():
        equal(failure(admin.create_topics([request])[request.topic]), expected, f"creating {request.topic}")
    unknown = unique("unknown")
    equal(failure(admin.delete_topics([unknown])[unknown]), "UNKNOWN_TOPIC_OR_PART", "deleting an unknown topic")


def test_manual_replica_assignment_and_validate_only(world: World) -> None:
    admin, topic, checked = topics.admin(world.bootstrap), unique("assigned"), unique("checked")
    admin.create_topics([NewTopic(topic, 2, replica_assignment=[[3, 1], [2, 3]])])[topic].result(30)
    found = until("the topic", 10, lambda: topics.describe(admin, topic))
    equal([found[n].replicas for n in range(2)], [(3, 1), (2, 3)], "replicas")
    grown = NewPartitions(topic, 3, replica_assignment=[[1, 2]])
    admin.create_partitions([grown])[topic].result(30)
    found = until("the new partition", 10, lambda: _with(admin, topic, 3))
    equal(found[2].replicas, (1, 2), "replicas of the new partition")
    admin.create_topics([NewTopic(checked, 1, 1)], validate_only=True)[checked].result(30)
    equal(topics.describe(admin, checked), None, "a topic that was only validated")


def _with(admin: Any, topic: str, partitions: int) -> Any:
    found = topics.describe(admin, topic)
    return found if found is not None and len(found) == partitions else None


def test_topics_and_the_cluster_are_described(world: World) -> None:
    admin, topic = topics.admin(world.bootstrap), unique("described")
    topics.create(world.bootstrap, topic, 3)
    collection = TopicCollection([topic])
    described = admin.describe_topics(collection, include_authorized_operations=True)[topic].result(30)
    equal((described.name, described.is_internal, len(described.partitions)), (topic, False, 3), "the topic")
    equal(len({n.id for n in described.partitions[0].isr}), 3, "the isr of partition 0")
    equal(len(described.authorized_operations) > 0, True, "authorized operations")
    absent = unique("absent")
    future = admin.describe_topics(TopicCollection([absent]))[absent]
    equal(failure(future), "UNKNOWN_TOPIC_OR_PART", "an unknown topic")
    cluster = admin.describe_cluster(request_timeout=10).result()
    equal(sorted(node.id for node in cluster.nodes), sorted(world.cluster.broker_ids), "nodes")
    equal(bool(cluster.cluster_id), True, "a cluster id")


def test_broker_configs_are_described(world: World) -> None:
    admin, broker = topics.admin(world.bootstrap), world.cluster.broker_ids[0]
    found = _config(admin, ConfigResource(ResourceType.BROKER, str(broker)))
    equal(found["node.id"].value, str(broker), "node.id")
    equal(found["node.id"].is_read_only, True, "node.id is read only")
    equal(found["log.retention.ms"].is_default, True, "log.retention.ms is a default")


@pytest.mark.needs("AlterConfigs")
def test_configs_are_replaced_by_the_legacy_call(world: World) -> None:
    admin, topic = topics.admin(world.bootstrap), unique("legacy")
    topics.create(world.bootstrap, topic, 1, {"retention.ms": "86400000"})
    replaced = ConfigResource(ResourceType.TOPIC, topic, set_config={"max.message.bytes": "2000000"})
    admin.alter_configs([replaced])[replaced].result(30)
    resource = ConfigResource(ResourceType.TOPIC, topic)
    until("the new value", 10, lambda: _config(admin, resource)["max.message.bytes"].value == "2000000")
    equal(_config(admin, resource)["retention.ms"].is_default, True, "an omitted key reverts to its default")


def test_groups_are_listed_described_and_deleted(world: World) -> None:
    admin, topic, group = topics.admin(world.bootstrap), unique("groups"), unique("g")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x"] * 5)
    consumer = group_consumer(world, group, **{"client.id": "someone"})
    consumer.subscribe([topic])
    consume(consumer, 5)
    consumer.commit(asynchronous=False)
    described = admin.describe_consumer_groups([group], include_authorized_operations=True)[group].result(30)
    equal((described.state.name, described.partition_assignor), ("STABLE", "range"), "state and assignor")
    (member,) = described.members
    equal((member.client_id, member.host.lstrip("/")), ("someone", "127.0.0.1"), "the member")
    equal([(p.topic, p.partition) for p in member.assignment.topic_partitions], [(topic, 0)], "its assignment")
    consumer.close()
    states = {ConsumerGroupState.EMPTY}
    until("the group is listed as empty", 10, lambda: group in {
        g.group_id for g in admin.list_consumer_groups(states=states, request_timeout=10).result().valid
    })
    admin.delete_consumer_groups([group])[group].result(30)
    equal(failure(admin.delete_consumer_groups([group])[group]), "GROUP_ID_NOT_FOUND", "deleting it again")


def test_group_offsets_are_listed_and_altered(world: World) -> None:
    admin, topic, group = topics.admin(world.bootstrap), unique("offsets"), unique("g")
    topics.create(world.bootstrap, topic, 2)
    wanted = [TopicPartition(topic, n, 10 + n) for n in range(2)]
    # The coordinator may not know the new topic yet.
    until("the offsets", 10, lambda: _altered(admin, group, wanted))
    found = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(30)
    equal(sorted((p.partition, p.offset) for p in found.topic_partitions), [(0, 10), (1, 11)], "offsets")


def _altered(admin: Any, group: str, wanted: list[TopicPartition]) -> bool:
    response = admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, wanted)])[group].result(30)
    return all(partition.error is None for partition in response.topic_partitions)


@pytest.mark.needs("DeleteRecords")
def test_records_are_deleted(world: World) -> None:
    admin, topic = topics.admin(world.bootstrap), unique("deleted")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x"] * 10)
    wanted = TopicPartition(topic, 0, 4)
    equal(admin.delete_records([wanted])[wanted].result(30).low_watermark, 4, "the low watermark")
    consumer = group_consumer(world, unique("g"))
    equal(consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=10), (4, 10), "watermarks")
    consumer.close()
    beyond = TopicPartition(topic, 0, 99)
    equal(failure(admin.delete_records([beyond])[beyond]), "OFFSET_OUT_OF_RANGE", "past the end")


@pytest.mark.needs("ElectLeaders")
def test_preferred_leaders_are_elected(world: World) -> None:
    admin, topic = topics.admin(world.bootstrap), unique("elect")
    topics.create(world.bootstrap, topic, 1)
    found = admin.elect_leaders(ElectionType.PREFERRED, [TopicPartition(topic, 0)]).result(30)
    equal([error.name() for error in found.values() if error], ["ELECTION_NOT_NEEDED"], "election result")


@pytest.mark.quick
def test_acl_changes_report_that_there_is_no_authorizer(world: World) -> None:
    admin = topics.admin(world.bootstrap)
    acls = [AclBinding("topic", name, "literal", "User:a", "*", "read", "allow") for name in "ab"]
    filters = [AclBindingFilter("topic", name, "any", None, None, "any", "any") for name in ("a", None)]
    results = [*admin.create_acls(acls).values(), *admin.delete_acls(filters).values()]
    errors = [(error.code(), error.str()) for result in results for error in result.exception(30).args]
    assert errors == [(KafkaError.SECURITY_DISABLED, "No Authorizer is configured.")] * 4
    # librdkafka drops the DescribeAcls error. The kafka-acls and MirrorMaker tests cover it.
    assert admin.describe_acls(filters[0]).result(30) == []
