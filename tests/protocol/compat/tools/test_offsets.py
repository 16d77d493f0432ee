"""Tests kafka-get-offsets and kafka-delete-records."""

import json
import tempfile
from pathlib import Path

import pytest

from harness import topics
from harness.assertions import equal
from harness.names import unique
from protocol.compat.cases import World
from protocol.compat.librdkafka import produce
from protocol.compat.tools import rejected, tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


def _at(world: World, topic: str, *arguments: str) -> list[str]:
    return tool(world, "get-offsets", "--topic", topic, *arguments).split()


@pytest.mark.quick
def test_offsets_are_listed_for_every_offset_spec(world: World) -> None:
    topic = unique("go")
    topics.create(world.bootstrap, topic, 2)
    produce(world, topic, [b"x"] * 5)
    expected = {
        "latest": ["0:5", "1:0"], "earliest": ["0:0", "1:0"], "-1": ["0:5", "1:0"], "-2": ["0:0", "1:0"],
        "earliest-local": ["0:0", "1:0"], "1": ["0:0"],
    }
    for time, offsets in expected.items():
        equal(_at(world, topic, "--time", time), [f"{topic}:{offset}" for offset in offsets], f"--time {time}")
    equal(_at(world, topic, "--time", "max-timestamp")[0].startswith(f"{topic}:0:"), True, "--time max-timestamp")
    equal(_at(world, topic, "--partitions", "0"), [f"{topic}:0:5"], "--partitions")
    found = tool(world, "get-offsets", "--topic-partitions", f"{topic}:1").split()
    equal(found, [f"{topic}:1:0"], "--topic-partitions")
    rejected(world, "get-offsets", "--topic", unique("absent"))


@pytest.mark.needs("DeleteRecords")
def test_records_are_deleted(world: World) -> None:
    topic = unique("dr")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x"] * 10)
    with tempfile.TemporaryDirectory() as directory:
        plan = Path(directory) / "plan.json"
        plan.write_text(json.dumps({"partitions": [{"topic": topic, "partition": 0, "offset": 4}], "version": 1}))
        tool(world, "delete-records", "--offset-json-file", str(plan))
    equal(_at(world, topic, "--time", "earliest"), [f"{topic}:0:4"], "the earliest offset")
