"""Tests kafka-configs."""

import pytest

from harness import topics
from harness.assertions import contains, equal
from harness.names import unique
from protocol.compat.cases import World
from protocol.compat.tools import rejected, tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.quick
def test_topic_configs_are_described_and_altered(world: World) -> None:
    topic = unique("jc")
    topics.create(world.bootstrap, topic, 1)
    entity = ("--entity-type", "topics", "--entity-name", topic)
    tool(world, "configs", *entity, "--alter", "--add-config", "retention.ms=1234567,max.message.bytes=2000000")
    described = tool(world, "configs", *entity, "--describe")
    contains(described, ["retention.ms=1234567", "max.message.bytes=2000000", "DYNAMIC_TOPIC_CONFIG"], "describe")
    tool(world, "configs", "--topic", topic, "--alter", "--delete-config", "retention.ms")
    equal("retention.ms=1234567" in tool(world, "configs", *entity, "--describe"), False, "after delete")
    every = tool(world, "configs", *entity, "--describe", "--all")
    contains(every, ["cleanup.policy=delete", "segment.bytes=", "flush.messages="], "describe --all")
    output = rejected(world, "configs", *entity, "--alter", "--add-config", "retention.ms=soon")
    contains(output, ["retention.ms"], "a bad value")


def test_list_values_are_altered_with_bracket_syntax(world: World) -> None:
    topic = unique("jc")
    topics.create(world.bootstrap, topic, 1)
    entity = ("--entity-type", "topics", "--entity-name", topic)
    tool(world, "configs", *entity, "--alter", "--add-config", "cleanup.policy=[delete]")
    contains(tool(world, "configs", *entity, "--describe"), ["cleanup.policy=delete"], "describe")


def test_broker_configs_are_described(world: World) -> None:
    for broker in map(str, world.cluster.broker_ids):
        of_broker = ("--entity-type", "brokers", "--entity-name", broker)
        every = tool(world, "configs", *of_broker, "--describe", "--all")
        contains(every, [f"node.id={broker} ", "log.segment.bytes="], "a broker's configs")
    contains(tool(world, "configs", "--broker-defaults", "--describe"), ["Default configs for brokers"], "defaults")


def test_dynamic_broker_configs_are_altered(world: World) -> None:
    one, everyone = ("--entity-name", "1"), ("--entity-default",)
    # One broker cannot shorten the retention: the longest of all brokers applies (guarantee
    # `described-config-is-enforced`).
    for whom, value in ((one, "864000123"), (everyone, "86400123")):
        entity = ("--entity-type", "brokers", *whom)
        tool(world, "configs", *entity, "--alter", "--add-config", f"log.retention.ms={value}")
        contains(tool(world, "configs", *entity, "--describe"), [f"log.retention.ms={value}"], "describe")
        tool(world, "configs", *entity, "--alter", "--delete-config", "log.retention.ms")
        equal(value in tool(world, "configs", *entity, "--describe"), False, "after delete")
    output = rejected(world, "configs", "--entity-type", "brokers", *one, "--alter", "--add-config", "node.id=7")
    contains(output, ["node.id"], "a config that is read only")
