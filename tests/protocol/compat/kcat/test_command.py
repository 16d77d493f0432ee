"""Tests common kcat commands."""

import json

import pytest

from harness import topics
from harness.assertions import contains, equal
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World
from protocol.compat.kcat import kcat

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.quick
def test_produces_consumes_and_queries(world: World) -> None:
    topic = unique("kcat")
    topics.create(world.bootstrap, topic, 2)
    lines = "".join(f"k{n}:value {n}\n" for n in range(50))
    kcat(world, "-P", "-t", topic, "-p", "0", "-K", ":", "-z", "gzip", "-X", "acks=all", stdin=lines)
    read = kcat(world, "-C", "-t", topic, "-e", "-q", "-K", ":", "-o", "beginning")
    equal(sorted(read.splitlines()), sorted(lines.splitlines()), "lines")
    tail = kcat(world, "-C", "-t", topic, "-p", "0", "-e", "-q", "-o", "-3")
    equal(tail.splitlines(), ["value 47", "value 48", "value 49"], "the last three")
    metadata = json.loads(kcat(world, "-L", "-J", "-t", topic))
    equal(sorted(b["id"] for b in metadata["brokers"]), sorted(world.cluster.broker_ids), "brokers")
    equal(len(metadata["topics"][0]["partitions"]), 2, "partitions")
    equal(kcat(world, "-Q", "-t", f"{topic}:0:-1").split()[-1], "50", "the end offset")
    equal(kcat(world, "-Q", "-t", f"{topic}:0:-2").split()[-1], "0", "the start offset")


def test_every_compression_codec_round_trips_with_headers(world: World) -> None:
    topic = unique("kcat")
    topics.create(world.bootstrap, topic, 1)
    codecs = ("none", "gzip", "snappy", "lz4", "zstd")
    for codec in codecs:
        line = f"{codec} " * 200 + "\n"
        kcat(world, "-P", "-t", topic, "-p", "0", "-z", codec, "-H", f"codec={codec}", stdin=line)
    shown = kcat(world, "-C", "-t", topic, "-e", "-q", "-f", "%o %h %S\\n")
    lengths = [len(f"{codec} " * 200) for codec in codecs]
    expected = [f"{n} codec={codec} {lengths[n]}" for n, codec in enumerate(codecs)]
    equal(shown.splitlines(), expected, "offset, headers, size")


def test_nulls_are_kept(world: World) -> None:
    topic = unique("kcat")
    topics.create(world.bootstrap, topic, 1)
    kcat(world, "-P", "-t", topic, "-p", "0", "-Z", "-K", ":", stdin="gone:\nkept:value\n")
    shown = kcat(world, "-C", "-t", topic, "-e", "-q", "-Z", "-f", "%k=%s(%S)\\n")
    equal(shown.splitlines(), ["gone=NULL(-1)", "kept=value(5)"], "records")


def test_consumes_a_time_range(world: World) -> None:
    topic = unique("kcat")
    topics.create(world.bootstrap, topic, 1)
    kcat(world, "-P", "-t", topic, "-p", "0", stdin="a\nb\n")
    stamps = [int(t) for t in kcat(world, "-C", "-t", topic, "-e", "-q", "-f", "%T\\n").split()]
    later = stamps[-1] + 1
    until("a later time", 10, lambda: _produced_after(world, topic, later))
    read = kcat(world, "-C", "-t", topic, "-e", "-q", "-o", f"s@{later}")
    equal(set(read.split()), {"c"}, "from a start time")
    until_then = kcat(world, "-C", "-t", topic, "-e", "-q", "-o", "s@0", "-o", f"e@{later}")
    equal(until_then.split(), ["a", "b"], "up to a time")


def _produced_after(world: World, topic: str, time_ms: int) -> bool:
    kcat(world, "-P", "-t", topic, "-p", "0", stdin="c\n")
    return int(kcat(world, "-C", "-t", topic, "-e", "-q", "-o", "-1", "-f", "%T\\n")) >= time_ms


def test_a_consumer_in_a_group_commits_its_offsets(world: World) -> None:
    topic, group = unique("kcat"), unique("g")
    topics.create(world.bootstrap, topic, 2)
    lines = "".join(f"{n}\n" for n in range(20))
    for partition in ("0", "1"):
        kcat(world, "-P", "-t", topic, "-p", partition, stdin=lines)
    read = kcat(world, "-G", group, "-c", "40", "-q", "-X", "auto.offset.reset=earliest", topic)
    equal(len(read.split()), 40, "records read by the group")
    kcat(world, "-P", "-t", topic, "-p", "1", stdin="new\n")
    again = kcat(world, "-G", group, "-c", "1", "-q", "-X", "auto.offset.reset=earliest", topic)
    equal(again.split(), ["new"], "records read after rejoining")


def test_an_unknown_partition_is_reported(world: World) -> None:
    topic = unique("kcat")
    topics.create(world.bootstrap, topic, 1)
    result = kcat(world, "-C", "-t", topic, "-p", "7", "-e", fails=True)
    contains(result, ["partition 7 does not exist"], "the error")
