"""Tests kafka-topics."""

import re

import pytest

from harness import topics
from harness.assertions import contains, equal
from harness.names import unique
from harness.protocol.brokers import GROUP, Brokers
from harness.waiting import until
from protocol.compat.cases import World
from protocol.compat.tools import rejected, tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


def _describe(world: World, *arguments: str) -> str:
    return tool(world, "topics", "--describe", *arguments)


@pytest.mark.quick
def test_topics_are_created_described_expanded_and_deleted(world: World) -> None:
    topic = unique("jt")
    shape = ("--partitions", "3", "--replication-factor", "3", "--config", "retention.ms=3600000")
    contains(tool(world, "topics", "--create", "--topic", topic, *shape), [f"Created topic {topic}."], "create")
    described = _describe(world, "--topic", topic)
    contains(described, ["PartitionCount: 3", "ReplicationFactor: 3", "retention.ms=3600000"], "describe")
    equal(len(re.findall(r"Leader: [123]\b", described)), 3, "partitions with a leader")
    contains(tool(world, "topics", "--list"), [topic], "list")
    tool(world, "topics", "--alter", "--topic", topic, "--partitions", "6")
    until("six partitions", 10, lambda: "PartitionCount: 6" in _describe(world, "--topic", topic))
    tool(world, "topics", "--delete", "--topic", topic)
    until("the topic is gone", 10, lambda: topic not in tool(world, "topics", "--list").split())


def test_manual_replica_assignment_and_describe_by_id(world: World) -> None:
    topic = unique("jt")
    tool(world, "topics", "--create", "--topic", topic, "--replica-assignment", "3:1,2:3")
    described = _describe(world, "--topic", topic)
    contains(described, ["Replicas: 3,1", "Replicas: 2,3"], "describe")
    found = re.search(r"TopicId: (\S+)", described)
    contains(_describe(world, "--topic-id", found[1] if found else ""), [f"Topic: {topic}"], "describe by id")


def test_kafka_topics_honors_if_exists_and_if_not_exists(world: World) -> None:
    topic = unique("jt")
    create = ("--create", "--topic", topic, "--partitions", "1", "--replication-factor", "3")
    tool(world, "topics", *create)
    contains(rejected(world, "topics", *create), ["already exists"], "creating twice")
    tool(world, "topics", *create, "--if-not-exists")
    absent = unique("absent")
    contains(
        rejected(world, "topics", "--describe", "--topic", absent), ["does not exist"], "describing a missing name"
    )
    contains(rejected(world, "topics", "--delete", "--topic", absent), ["does not exist"], "deleting a missing name")
    tool(world, "topics", "--delete", "--topic", absent, "--if-exists")
    tool(world, "topics", "--alter", "--topic", absent, "--partitions", "3", "--if-exists")


def test_an_invalid_config_value_is_rejected(world: World) -> None:
    arguments = ("--create", "--topic", unique("jtbad"), "--config", "flush.messages=0")
    contains(rejected(world, "topics", *arguments), ["flush.messages"], "the error names the key")


def test_describe_filters_select_unhealthy_partitions(world: World) -> None:
    topic = unique("jt")
    topics.create(world.bootstrap, topic, 1, {"min.insync.replicas": "3", "retention.ms": "3600000"})
    topics.wait_in_sync(world.cluster, topic)
    of_topic = ("--topic", topic)
    for problem in ("--under-replicated-partitions", "--unavailable-partitions", "--under-min-isr-partitions"):
        equal(_describe(world, problem, *of_topic).strip(), "", f"partitions with {problem}")
    contains(_describe(world, "--at-min-isr-partitions", *of_topic), [f"Topic: {topic}"], "at min isr")
    overrides = _describe(world, "--topics-with-overrides", *of_topic)
    contains(overrides, ["retention.ms=3600000"], "overrides")
    equal("Partition: 0" in overrides, False, "partitions among the overrides")


def test_internal_topics_can_be_excluded(world: World) -> None:
    Brokers(world.cluster).coordinator("any", GROUP)  # Creates the offsets topic.
    topics.wait_in_sync(world.cluster, "__consumer_offsets")
    everything = tool(world, "topics", "--list").split()
    without = tool(world, "topics", "--list", "--exclude-internal").split()
    # The transaction log exists only if an earlier test on this cluster has used transactions.
    internal = ["__consumer_offsets", *({"__transaction_state"} & set(everything))]
    equal([name for name in everything if name not in without], internal, "internal topics")
