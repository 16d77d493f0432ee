"""`ottla dump-log` on the files of a running node."""

import json
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from features.cli.world import World
from harness.assertions import contains, equal
from harness.local import LocalCluster

pytestmark = pytest.mark.targets("kafka")


def _directory(world: World, topic: str) -> Path:
    """Copies a topic's partition 0 from a broker's data directory and returns the path of the copy."""
    assert isinstance(world.cluster, LocalCluster)
    for node in world.cluster.broker_ids:
        found = list(world.cluster.data_dir(node).rglob(f"{topic}-0"))
        if found:
            copy = Path(tempfile.mkdtemp(prefix="ottla-dump-")) / found[0].name
            shutil.copytree(found[0], copy)
            return copy
    raise AssertionError(f"{topic}-0 is on no disk")


def _items(world: World, *arguments: object, exit: int = 0) -> list[dict]:
    out = world.run("dump-log", "-o", "json", *arguments, exit=exit).out
    return [json.loads(line) for line in out.splitlines()]


def test_every_record_is_found_in_the_files(world: World) -> None:
    if not isinstance(world.cluster, LocalCluster):
        print("     SKIPPED: the nodes' data directories are not accessible", flush=True)
        return
    topic = world.topic("dump", 1, segment_bytes=1048576, index_interval_bytes=10000)
    padding = ("-H", f"padding={'x' * 1500}")
    lines = world.fill(topic, 1000, *padding)
    world.fill(topic, 500, *padding, "-z", "lz4")
    directory = _directory(world, topic)
    segments = sorted(directory.glob("*.log"))
    items = _items(world, "--print-records", "--deep", *segments)
    values = [item["value"] for item in items if item["type"] == "record"]
    equal(values, lines + lines[:500], "values")
    equal({item["crc_ok"] for item in items if item["type"] == "batch"}, {True}, "crc")
    equal({item["codec"] for item in items if item["type"] == "batch"}, {"uncompressed", "lz4"}, "codecs")
    equal(len([item for item in items if item["type"] == "summary"]), len(segments), "summaries")
    equal(len(segments) > 1, True, "more than one segment")
    text = world.run("dump-log", *sorted(directory.glob("*"))[:1], directory / "leader-epoch-checkpoint").out
    contains(text, ["epoch 0 from offset 0", "valid"], "text")
    kinds = {item["type"] for item in _items(world, "--deep", *directory.iterdir())}
    equal({"batch", "offset_entry", "time_entry"} <= kinds, True, f"{kinds}")


def test_corruption_is_reported_with_an_exit_code(world: World) -> None:
    if not isinstance(world.cluster, LocalCluster):
        print("     SKIPPED: the nodes' data directories are not accessible", flush=True)
        return
    topic = world.topic("damage", 1)
    world.fill(topic, 300, "--batch-bytes", 1000)
    directory = _directory(world, topic)
    (segment,) = directory.glob("*.log")
    valid = segment.read_bytes()
    flipped, torn = directory / f"1{segment.name}", directory / f"2{segment.name}"
    flipped.write_bytes(valid[:100] + bytes([valid[100] ^ 1]) + valid[101:])
    torn.write_bytes(valid[:-10])
    items = _items(world, flipped, exit=1)
    equal(sum(not item["crc_ok"] for item in items if item["type"] == "batch"), 1, "one batch is damaged")
    contains(world.run("dump-log", "-q", torn, exit=1).out, ["DAMAGED", "ends after"], "a torn end")
    world.run("dump-log", segment, torn, exit=4)
    world.run("dump-log", directory / "00000000000000000001.log", exit=3)
    world.run("dump-log", directory, exit=2)
    shortened = subprocess.run(
        ["bash", "-c", f"{world.binary} dump-log --print-records {segment} | head -n 1; exit ${{PIPESTATUS[0]}}"],
        capture_output=True, text=True, check=False,
    )
    equal((shortened.returncode, shortened.stderr), (0, ""), "broken pipe")
