"""Tests kafka-consumer-groups and kafka-groups."""

import re
import tempfile
from pathlib import Path

import pytest
from confluent_kafka import Consumer

from harness import topics
from harness.assertions import contains, equal
from harness.names import unique
from protocol.compat.cases import World
from protocol.compat.librdkafka import consume, group_consumer, produce
from protocol.compat.tools import attempt, tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


def _groups(world: World, *arguments: str) -> str:
    return tool(world, "consumer-groups", *arguments)


def _committed(world: World, group: str, topic: str) -> list[tuple[int, int, int]]:
    """Returns (current offset, end offset, lag) for each partition of the topic."""
    described = _groups(world, "--describe", "--group", group)
    found = re.findall(rf"^{group}\s+{topic}\s+\d+\s+(\d+)\s+(\d+)\s+(\d+)", described, re.MULTILINE)
    if not found:
        raise AssertionError(f"no partitions in\n{described}")
    return [(int(current), int(end), int(lag)) for current, end, lag in found]


def _member(world: World, topic: str, group: str, **config: str) -> Consumer:
    """A member that has read and committed the ten records of a new topic."""
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x"] * 10)
    consumer = group_consumer(world, group, **{"client.id": "someone", **config})
    consumer.subscribe([topic])
    consume(consumer, 10)
    consumer.commit(asynchronous=False)
    return consumer


@pytest.mark.quick
def test_groups_are_listed_and_described(world: World) -> None:
    topic, group = unique("cg"), unique("g")
    member = _member(world, topic, group, **{"group.instance.id": "one"})
    produce(world, topic, [b"x"] * 3)
    contains(_groups(world, "--list"), [group], "--list")
    contains(_groups(world, "--list", "--state", "stable"), [f"{group} "], "--list --state")
    contains(_groups(world, "--list", "--type", "classic"), [f"{group} "], "--list --type")
    equal(_committed(world, group, topic), [(10, 13, 3)], "offsets and lag")
    contains(_groups(world, "--describe", "--group", group, "--members"), ["someone", "one", "/127.0.0.1"], "--members")
    verbose = _groups(world, "--describe", "--group", group, "--members", "--verbose")
    contains(verbose, [f"{topic}(0)" if f"{topic}(0)" in verbose else f"{topic}:0"], "--members --verbose")
    state = _groups(world, "--describe", "--group", group, "--state")
    contains(state, [group, "range", "Stable"], "--state")
    contains(_groups(world, "--describe", "--all-groups", "--state"), [group], "--all-groups --state")
    contains(tool(world, "groups", "--list"), [group], "kafka-groups --list")
    only = tool(world, "groups", "--list", "--group-type", "classic", "--protocol", "consumer")
    contains(only, [group], "kafka-groups --list --group-type classic")
    contains(
        _all_output(world, "--delete", "--group", group), ["GroupNotEmptyException"], "deleting a group with a member"
    )
    _all_output(world, "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute")
    equal(_committed(world, group, topic), [(10, 13, 3)], "offsets after trying to reset an active group")
    member.close()


def _all_output(world: World, *arguments: str) -> str:
    """Returns stdout and stderr of kafka-consumer-groups, which exits with 0 even on errors."""
    return attempt(world, "consumer-groups", *arguments).all


def test_offsets_are_reset_with_every_strategy(world: World) -> None:
    topic, group = unique("cg"), unique("g")
    _member(world, topic, group).close()
    reset = ("--reset-offsets", "--group", group, "--topic", topic)
    ways = {
        ("--to-earliest",): 0, ("--to-latest",): 10, ("--to-offset", "4"): 4, ("--shift-by", "3"): 7,
        ("--shift-by", "-2"): 5, ("--to-current",): 5, ("--to-datetime", "2020-01-01T00:00:00.000"): 0,
        ("--by-duration", "PT0S"): 10, ("--to-offset", "99"): 10,
    }
    for way, expected in ways.items():
        _groups(world, *reset, *way, "--execute")
        equal(_committed(world, group, topic), [(expected, 10, 10 - expected)], f"after {way}")
    contains(_groups(world, *reset, "--to-offset", "2", "--dry-run"), [group, topic, " 2"], "--dry-run")
    equal(_committed(world, group, topic)[0][0], 10, "offset after a dry run")
    exported = _groups(world, *reset, "--to-offset", "6", "--export", "--dry-run")
    with tempfile.TemporaryDirectory() as directory:
        plan = Path(directory) / "plan.csv"
        plan.write_text("".join(line + "\n" for line in exported.splitlines() if topic in line))
        _groups(world, "--reset-offsets", "--group", group, "--from-file", str(plan), "--execute")
    equal(_committed(world, group, topic), [(6, 10, 4)], "after a reset from a file")


def test_offsets_and_groups_are_deleted(world: World) -> None:
    topic, group = unique("cg"), unique("g")
    _member(world, topic, group).close()
    contains(_groups(world, "--delete-offsets", "--group", group, "--topic", topic), ["Successful"], "delete-offsets")
    equal(topic in _groups(world, "--describe", "--group", group), False, "a deleted offset is described")
    _groups(world, "--reset-offsets", "--group", group, "--topic", topic, "--to-offset", "1", "--execute")
    contains(_groups(world, "--delete", "--group", group), ["successful"], "delete")
    equal(group in _groups(world, "--list").split(), False, "a deleted group is listed")
    absent = unique("g")
    contains(
        _all_output(world, "--describe", "--group", absent), ["GroupIdNotFoundException"], "describing a missing name"
    )
    contains(_all_output(world, "--delete", "--group", absent), ["GroupIdNotFoundException"], "deleting a missing name")


def test_kafka_consumer_groups_handles_groups_of_the_consumer_protocol(world: World) -> None:
    topic, group = unique("cg"), unique("g")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x"] * 10)
    entity = ("--entity-type", "groups", "--entity-name", group)
    tool(world, "configs", *entity, "--alter", "--add-config", "consumer.session.timeout.ms=50000")
    reading = ("--topic", topic, "--group", group, "--from-beginning", "--max-messages", "4")
    tool(world, "console-consumer", *reading, "--command-property", "group.protocol=consumer")
    config = {"bootstrap.servers": world.bootstrap, "group.id": group, "group.protocol": "consumer"}
    member = Consumer(config | {"enable.auto.commit": False})
    member.subscribe([f"^{topic}.*"])
    consume(member, 6)
    equal(_committed(world, group, topic), [(4, 10, 6)], "offsets and lag")
    contains(_groups(world, "--describe", "--group", group, "--state"), ["uniform", "Stable"], "--state")
    contains(tool(world, "groups", "--list", "--group-type", "consumer"), [group, "Consumer"], "kafka-groups")
    contains(tool(world, "configs", *entity, "--describe"), ["consumer.session.timeout.ms=50000"], "group configs")
    tool(world, "configs", *entity, "--alter", "--delete-config", "consumer.session.timeout.ms")
    member.close()
