"""Tests kafka-console-producer and kafka-console-consumer."""

import pytest

from harness import topics
from harness.assertions import contains, equal
from harness.names import unique
from protocol.compat.cases import World
from protocol.compat.tools import attempt, produce_lines, tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


def _consume(world: World, *arguments: str) -> list[str]:
    return tool(world, "console-consumer", "--timeout-ms", "20000", *arguments).splitlines()


@pytest.mark.quick
def test_lines_round_trip_in_a_group(world: World) -> None:
    topic, group = unique("console"), unique("g")
    topics.create(world.bootstrap, topic, 3)
    produce_lines(world, topic, 60)
    read = _consume(world, "--topic", topic, "--from-beginning", "--max-messages", "60", "--group", group)
    equal(sorted(read), sorted(f"line {n}" for n in range(60)), "lines read")
    produce_lines(world, topic, 1)
    equal(_consume(world, "--topic", topic, "--max-messages", "1", "--group", group), ["line 0"], "read afterwards")


def test_keys_headers_and_positions_are_shown(world: World) -> None:
    topic = unique("console")
    topics.create(world.bootstrap, topic, 1)
    properties = ("parse.key=true", "parse.headers=true", "key.separator=:", "headers.delimiter=|")
    given = [word for text in properties for word in ("--reader-property", text)]
    tool(world, "console-producer", "--topic", topic, *given, stdin="a:1,b:2|key:value\n")
    shown = ("print.key=true", "print.headers=true", "print.partition=true", "print.offset=true", "key.separator=;")
    given = [word for text in shown for word in ("--formatter-property", text)]
    read = _consume(world, "--topic", topic, "--from-beginning", "--max-messages", "1", *given)
    equal(read, ["Partition:0;Offset:0;a:1,b:2;key;value"], "the record")


def test_the_console_producer_works_with_every_codec_and_acks_setting(world: World) -> None:
    topic = unique("console")
    topics.create(world.bootstrap, topic, 1)
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        tool(world, "console-producer", "--topic", topic, "--compression-codec", codec, stdin=f"{codec}\n")
    tool(world, "console-producer", "--topic", topic, "--command-property", "acks=1", stdin="acks\n")
    from_there = ("--topic", topic, "--partition", "0", "--offset", "1", "--max-messages", "4")
    equal(_consume(world, *from_there), ["snappy", "lz4", "zstd", "acks"], "from offset 1")
    committed = ("--topic", topic, "--from-beginning", "--max-messages", "5", "--isolation-level", "read_committed")
    equal(len(_consume(world, *committed)), 5, "records with read_committed")


def test_the_console_consumer_reads_several_topics_by_a_pattern(world: World) -> None:
    prefix = unique("console")
    for letter in "ab":
        topics.create(world.bootstrap, f"{prefix}-{letter}", 1)
        tool(world, "console-producer", "--topic", f"{prefix}-{letter}", stdin=f"{letter}\n")
    read = _consume(world, "--include", f"{prefix}-.*", "--from-beginning", "--max-messages", "2")
    equal(sorted(read), ["a", "b"], "lines")


def test_a_topic_is_created_by_producing(world: World) -> None:
    topic = unique("console")
    tool(world, "console-producer", "--topic", topic, stdin="x\n")
    equal(_consume(world, "--topic", topic, "--from-beginning", "--max-messages", "1"), ["x"], "lines")


def test_committed_offsets_are_shown_by_their_formatter(world: World) -> None:
    topic, group = unique("console"), unique("g")
    topics.create(world.bootstrap, topic, 1)
    produce_lines(world, topic, 3)
    _consume(world, "--topic", topic, "--from-beginning", "--max-messages", "3", "--group", group)
    formatter = ("--formatter", "org.apache.kafka.tools.consumer.OffsetsMessageFormatter")
    arguments = ("--topic", "__consumer_offsets", "--from-beginning", "--timeout-ms", "4000", *formatter)
    shown = [line for line in tool(world, "console-consumer", *arguments).splitlines() if group in line]
    contains(shown[-1], [topic, '"offset":3'], "the last line about the group")


def test_an_invalid_topic_name_is_reported(world: World) -> None:
    done = attempt(world, "console-consumer", "--topic", "no/slashes", "--timeout-ms", "5000")
    contains(done.all, ["Processed a total of 0 messages"], "tool output")
