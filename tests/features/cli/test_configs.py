"""Tests of `ottla config`."""

import pytest

from features.cli.world import World
from harness.assertions import contains, equal
from harness.names import unique
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")


def _configs(world: World, resource: str, *arguments: object) -> dict[str, dict]:
    (described,) = world.json("config", "describe", resource, *arguments)
    equal(described["resource"], resource, "resource")
    return {row["key"]: row for row in described["configs"]}


def _value(world: World, resource: str, key: str, value: str | None) -> dict | None:
    """Waits until a config has `value` (None for unset), because changes reach brokers asynchronously."""
    def settled() -> bool:
        return _configs(world, resource).get(key, {}).get("value") == value

    until(f"{key}={value} of {resource}", 10, settled, poll_s=0.1)
    return _configs(world, resource).get(key)


def test_topic_configs_are_set_and_unset(world: World) -> None:
    topic = world.topic("config")
    resource = f"topic/{topic}"
    world.run("config", "set", resource, "retention.ms=7200000", "max.message.bytes=2000000")
    equal(_value(world, resource, "retention.ms", "7200000")["source"], "topic", "source")
    rows = {row["KEY"]: row for row in world.run("config", "describe", resource, "--key", "retention.*").rows}
    equal(rows["retention.ms"]["VALUE"], "7200000", "the table")
    equal("max.message.bytes" in rows, False, "the pattern")
    world.run("config", "unset", resource, "retention.ms")
    _value(world, resource, "retention.ms", None)
    equal(_configs(world, resource, "--all")["retention.ms"]["source"] != "topic", True, "the default")
    world.run("config", "describe", resource, "--key", "no.such.*", exit=3)


def test_list_configs_support_append_and_subtract(world: World) -> None:
    topic = world.topic("list")
    resource, key = f"topic/{topic}", "leader.replication.throttled.replicas"
    if key not in _configs(world, resource, "--all"):
        print(f"     {world.cluster.name} has no config that accepts several items", flush=True)
        world.run("config", "append", resource, "cleanup.policy=delete")
        equal(_configs(world, resource, "--all")["cleanup.policy"]["value"], "delete", "appended twice")
        return
    world.run("config", "append", resource, f"{key}=0:1", "--dry-run")
    equal(key in _configs(world, resource), False, "a dry run changes nothing")
    world.run("config", "append", resource, f"{key}=0:1")
    world.run("config", "append", resource, f"{key}=0:2")
    _value(world, resource, key, "0:1,0:2")
    world.run("config", "subtract", resource, f"{key}=0:1")
    _value(world, resource, key, "0:2")


def test_invalid_configs_are_rejected_with_the_key(world: World) -> None:
    topic = world.topic("wrong")
    for pair in ("retention.ms=soon", "no.such.key=1"):
        done = world.run("config", "set", f"topic/{topic}", pair, exit=1)
        contains(done.err, [pair.partition("=")[0]], str(done))
    world.run("config", "set", f"topic/{topic}", "retention.ms=1", "retention.ms=2", exit=2)
    world.run("config", "set", f"topic/{unique('none')}", "retention.ms=1", exit=3)
    world.run("config", "describe", f"topic/{unique('none')}", exit=3)


def test_static_broker_configs_are_described(world: World) -> None:
    broker = world.cluster.broker_ids[0]
    found = _configs(world, f"broker/{broker}", "--all")
    equal(found["node.id"]["value"], str(broker), "node.id")
    equal(found["node.id"]["read_only"], True, "read only")
    world.run("config", "set", f"broker/{broker}", "node.id=7", exit=1)
    explained = _configs(world, f"broker/{broker}", "--all", "--docs", "--key", "num.partitions")
    equal(bool(explained["num.partitions"].get("documentation")), True, "documentation")
    done = world.run("config", "describe", "broker/99", exit=3, limit_s=10)
    contains(done.err, ["broker 99 is not up", "ottla cluster describe"], str(done))


def test_cluster_wide_defaults_are_set_and_unset(world: World) -> None:
    key = "log.retention.ms"
    if not world.is_kafka:
        print("     dynamic configs of brokers are only tested on Apache Kafka", flush=True)
        world.run("config", "describe", "brokers")
        return
    world.run("config", "set", "brokers", f"{key}=86400000", "--dry-run")
    world.run("config", "set", "brokers", f"{key}=86400000")
    _value(world, "brokers", key, "86400000")
    world.run("config", "unset", "brokers", key)


def test_resources_with_configs_are_listed(world: World) -> None:
    topic = world.topic("listed")
    if world.not_served("ListConfigResources", "config", "list"):
        return
    equal(f"topic/{topic}" in world.json("config", "list", "--kind", "topic"), True, "the topic")
    equal(f"broker/{world.cluster.broker_ids[0]}" in world.run("config", "list").out.split(), True, "a broker")
