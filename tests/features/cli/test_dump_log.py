"""`ottla dump-log` on the files of a stopped node."""

import json
import subprocess
from pathlib import Path

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli
from harness.local import LocalCluster

pytestmark = pytest.mark.targets("kafka")


@pytest.fixture
def cli(cluster: LocalCluster) -> Cli:
    return cluster.cli


def _closed_directory(cluster: LocalCluster, topic: str) -> Path:
    """Stops a node and returns its partition 0. A running node may have the newest records only in its journal."""
    cluster.stop(1)
    return cluster.data_dir(1) / f"{topic}-0"


def _items(cli: Cli, *arguments: object, code: int = 0) -> list[dict]:
    out = cli.run("dump-log -o json", *arguments, code=code).out
    return [json.loads(line) for line in out.splitlines()]


def test_a_dump_of_the_segment_files_shows_every_record(cli: Cli, cluster: LocalCluster) -> None:
    topic = cli.topic("dump", 1, segment_bytes=1048576, index_interval_bytes=10000)
    padding = ("-H", f"padding={'x' * 1500}")
    lines = cli.fill(topic, 1000, *padding)
    cli.fill(topic, 500, *padding, "-z", "lz4")
    directory = _closed_directory(cluster, topic)
    segments = sorted(directory.glob("*.log"))
    items = _items(cli, "--print-records", "--deep", *segments)
    values = [item["value"] for item in items if item["type"] == "record"]
    equal(values, lines + lines[:500], "values")
    equal({item["crc_ok"] for item in items if item["type"] == "batch"}, {True}, "crc")
    equal({item["codec"] for item in items if item["type"] == "batch"}, {"uncompressed", "lz4"}, "codecs")
    equal(len([item for item in items if item["type"] == "summary"]), len(segments), "summaries")
    equal(len(segments) > 1, True, "more than one segment")
    text = cli.run("dump-log", *sorted(directory.glob("*"))[:1], directory / "leader-epoch-checkpoint").out
    contains(text, ["epoch 0 from offset 0", "valid"], "text")
    kinds = {item["type"] for item in _items(cli, "--deep", *directory.iterdir())}
    equal({"batch", "offset_entry", "time_entry"} <= kinds, True, f"{kinds}")


def test_corruption_is_reported_with_an_exit_code(cli: Cli, cluster: LocalCluster) -> None:
    topic = cli.topic("damage", 1)
    cli.fill(topic, 300, "--batch-bytes", 1000)
    directory = _closed_directory(cluster, topic)
    (segment,) = directory.glob("*.log")
    valid = segment.read_bytes()
    flipped, torn = directory / f"1{segment.name}", directory / f"2{segment.name}"
    flipped.write_bytes(valid[:100] + bytes([valid[100] ^ 1]) + valid[101:])
    torn.write_bytes(valid[:-10])
    items = _items(cli, flipped, code=1)
    equal(sum(not item["crc_ok"] for item in items if item["type"] == "batch"), 1, "one batch is damaged")
    contains(cli.run("dump-log -q", torn, code=1).out, ["DAMAGED", "ends after"], "a torn end")
    cli.run("dump-log", segment, torn, code=4)
    cli.run("dump-log", directory / "00000000000000000001.log", code=3)
    cli.run("dump-log", directory, code=2)
    shortened = subprocess.run(
        ["bash", "-c", f"{cli.binary} dump-log --print-records {segment} | head -n 1; exit ${{PIPESTATUS[0]}}"],
        capture_output=True, text=True, check=False,
    )
    equal((shortened.returncode, shortened.stderr), (0, ""), "broken pipe")
