"""Tests Kafka's performance tools and its verifiable producer and consumer."""

import json
from typing import Any

import pytest

from harness import kafka, topics
from harness.assertions import contains, equal
from harness.names import unique
from protocol.compat.cases import World
from protocol.compat.librdkafka import group_consumer, produce
from protocol.compat.tools import tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


def test_producer_and_consumer_perf_test(world: World) -> None:
    topic = unique("perf")
    topics.create(world.bootstrap, topic, 3)
    load = ("--topic", topic, "--num-records", "20000", "--record-size", "100", "--throughput", "-1")
    for setting in ("acks=all", "compression.type=lz4"):
        output = tool(world, "producer-perf-test", *load, "--command-property", setting)
        contains(output, ["20000 records sent", "99.9th"], f"producer output with {setting}")
    output = tool(world, "consumer-perf-test", "--topic", topic, "--num-records", "40000", "--timeout", "20000")
    contains(output, ["MB.sec"], "consumer output")
    equal("40000" in output, True, f"40000 records in\n{output}")


def test_kafka_e2e_latency_completes(world: World) -> None:
    topic = unique("e2e")
    arguments = ("--topic", topic, "--num-records", "200", "--producer-acks", "all", "--record-size", "100")
    contains(tool(world, "e2e-latency", *arguments), ["Avg latency", "Percentiles"], "tool output")


def test_verifiable_producer_and_consumer(world: World) -> None:
    topic, group = unique("ver"), unique("g")
    topics.create(world.bootstrap, topic, 3)
    sent = _process(world, "verifiable-producer", "--topic", topic, "--max-messages", "300", "--acks", "-1")
    equal(_event(sent, "tool_data")["acked"], 300, "acknowledged records")
    arguments = ("--topic", topic, "--group-id", group, "--max-messages", "300", "--reset-policy", "earliest")
    read = _process(world, "verifiable-consumer", *arguments)
    consumed = sum(json.loads(line)["count"] for line in read.splitlines() if '"records_consumed"' in line)
    equal(consumed, 300, "consumed records")


def _process(world: World, name: str, *arguments: str) -> str:
    """Runs a tool in its own JVM, because it prints its report from a shutdown hook."""
    if world.kafka_home is None:
        pytest.skip("KAFKA_HOME is not set")
    return kafka.tool(world.kafka_home, f"kafka-{name}.sh", *arguments, "--bootstrap-server", world.bootstrap)


def _event(printed: str, name: str) -> dict[str, Any]:
    (found,) = [json.loads(line) for line in printed.splitlines() if f'"{name}"' in line]
    return dict(found)


def test_kafka_streams_application_reset_completes(world: World) -> None:
    topic, application = unique("input"), unique("app")
    topics.create(world.bootstrap, topic, 1)
    internal = f"{application}-store-changelog"
    topics.create(world.bootstrap, internal, 1)
    produce(world, topic, [b"x"] * 10)
    consumer = group_consumer(world, application)
    consumer.subscribe([topic])
    consumer.consume(10, timeout=10)
    consumer.commit(asynchronous=False)
    consumer.close()
    output = tool(
        world, "streams-application-reset", "--application-id", application, "--input-topics", topic, "--to-offset",
        "3", "--internal-topics", internal, "--force",
    )
    contains(output, [topic], "tool output")
    described = tool(world, "consumer-groups", "--describe", "--group", application)
    contains(described, [" 3 "], "the group's offset")
    equal(internal in tool(world, "topics", "--list").split(), False, "the internal topic stays")
