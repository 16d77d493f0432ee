"""Tests of `ottla topic`."""

import json
import tempfile
from pathlib import Path

import pytest

from features.cli.world import World
from harness.assertions import contains, equal
from harness.names import unique
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")


def test_topics_are_created_listed_described_grown_and_deleted(world: World) -> None:
    one, two = unique("life"), unique("life")
    world.run("topic", "create", one, two, "-p", 3, "-r", 3, "-c", "retention.ms=3600000")
    listed = {row["topic"]: row for row in world.json("topic", "list", "--topic", f"{one[:-1]}*")}
    equal(listed[one]["partitions"], 3, "partitions")
    equal(listed[one]["replication_factor"], 3, "replicas")
    rows = world.run("topic", "list", "--topic", one, "--topic", two).rows
    equal({row["TOPIC"] for row in rows}, {one, two}, "the table")
    (described,) = world.json("topic", "describe", one)
    equal(described["configs"].get("retention.ms"), "3600000", "config")
    equal([row["partition"] for row in described["partitions"]], [0, 1, 2], "partitions")
    for row in described["partitions"]:
        equal((len(row["isr"]), row["leader"] in row["replicas"], row["elr"]), (3, True, []), f"{row}")
    contains(world.run("topic", "describe", one).out, [one, "retention.ms=3600000", "LAST-KNOWN-ELR"], "describe")
    world.run("topic", "alter", one, "-p", 5)
    equal(len(world.json("topic", "describe", one)[0]["partitions"]), 5, "after alter")
    world.run("topic", "alter", one, "-p", 4, exit=1)
    world.run("topic", "delete", "-y", one, two)
    world.run("topic", "describe", one, exit=3)
    world.run("topic", "list", "--topic", one, exit=3)


def test_exit_codes_reflect_per_topic_results(world: World) -> None:
    name, missing = unique("code"), unique("missing")
    world.run("topic", "create", name, "--dry-run")
    world.run("topic", "describe", name, exit=3)
    world.run("topic", "create", name)
    contains(world.run("topic", "create", name, exit=1).err, ["TOPIC_ALREADY_EXISTS", "--if-not-exists"], "again")
    world.run("topic", "create", name, "--if-not-exists")
    done = world.run("topic", "create", name, unique("code"), exit=4)
    contains(done.out, ["created"], "the other one")
    report = {row["item"]: row for row in world.json("topic", "delete", "-y", name, missing, exit=4)}
    equal((report[name]["ok"], report[missing]["ok"]), (True, False), "the report")
    contains(world.run("topic", "delete", "-y", missing, exit=3).err, [missing, "`ottla topic list`"], "missing")
    world.run("topic", "delete", "-y", missing, "--if-exists")
    world.run("topic", "list", "--topic", f"{missing}*", exit=3)
    world.run("topic", "create", "not/a/name", exit=1)
    world.run("topic", "create", unique("code"), "-r", 99, exit=1)
    world.run("topic", "create", unique("code"), "-c", "no.such.key=1", exit=1)


def test_topics_are_filtered_by_pattern_and_replication_state(world: World) -> None:
    names = {unique("filter-a"), unique("filter-b")}
    world.run("topic", "create", *names)
    found = {row["topic"] for row in world.json("topic", "list", "--topic", "filter-?-*")}
    equal(found, names, "glob")
    found = {row["topic"] for row in world.json("topic", "list", "--topic", "/filter-[a].*/")}
    equal(found, {name for name in names if name.startswith("filter-a")}, "regular expression")
    for flag in ("--under-replicated", "--unavailable", "--under-min-isr"):
        equal(world.json("topic", "list", "--topic", "filter-*", flag, exit=3), [], flag)
        equal(world.json("topic", "describe", "filter-*", flag, exit=3), [], flag)
    internal = {row["topic"] for row in world.json("topic", "list", "--exclude-internal")}
    equal([name for name in internal if name.startswith("__")], [], "internal topics")


def test_replicas_can_be_assigned_explicitly(world: World) -> None:
    name = unique("placed")
    world.run("topic", "create", name, "--replicas", "1,2,3", "--replicas", "3,1,2")
    (described,) = world.json("topic", "describe", name)
    equal([row["replicas"] for row in described["partitions"]], [[1, 2, 3], [3, 1, 2]], "replicas")
    equal([row["leader"] for row in described["partitions"]], [1, 3], "leaders")


def test_describe_partition_shows_each_replica(world: World) -> None:
    topic = world.topic("deep", 2)
    world.fill(topic, 25, "--partition", 1)
    shown = world.json("topic", "describe-partition", topic, 1)
    offsets = [shown[key] for key in ("log_start_offset", "last_stable_offset", "high_watermark")]
    equal(offsets, [0, 25, 25], "offsets")
    equal((sorted(shown["isr"]), shown["elr"], shown["last_known_elr"]), ([1, 2, 3], [], []), f"{shown}")
    logs = {log["broker"]: log for log in shown["replica_logs"]}
    equal(set(logs), {1, 2, 3}, "replicas")
    for broker, log in logs.items():
        is_leader = broker == shown["leader"]
        equal((log["role"] == "leader", log["in_sync"], log["error"]), (is_leader, True, None), f"{log}")
        equal((log["log_end_offset"], log["lag"]), (25, 0), f"{log}")
    text = world.run("topic", "describe-partition", topic, 1).out
    contains(text, ["leader epoch", "last known elr", "high watermark", "LOG-END-OFFSET"], "the table")
    world.run("topic", "describe-partition", topic, 7, exit=3)
    world.run("topic", "describe-partition", unique("none"), 0, exit=3)


def test_offsets_are_found_by_end_and_by_time(world: World) -> None:
    topic = world.topic("offsets", 1)
    times = (1_600_000_000_000, 1_600_000_060_000, 1_600_000_120_000)
    records = "".join(json.dumps({"value": "v", "timestamp": time}) + "\n" for time in times)
    world.run("produce", topic, "--input", "json", stdin=records)
    (row,) = world.json("topic", "offsets", topic)
    equal((row["earliest"], row["latest"], row["records"]), (0, 3, 3), f"{row}")
    for timestamp, offset in (("2020-09-13T12:26:41Z", 1), ("1600000120000", 2), ("1600000120001", None)):
        (row,) = world.json("topic", "offsets", f"{topic}:0", "--at", timestamp)
        equal(row["offset"], offset, timestamp)
    (row,) = world.json("topic", "offsets", topic, "--spec", "max-timestamp")
    equal((row["offset"], row["timestamp"]), (2, times[2]), f"{row}")
    equal(world.run("topic", "offsets", topic).rows[0]["LATEST"], "3", "the table")
    world.run("topic", "offsets", f"{topic}:5", exit=3)


def test_the_oldest_records_are_deleted(world: World) -> None:
    topic = world.topic("trim", 2)
    world.fill(topic, 20, "--partition", 0)
    command = ("topic", "delete-records", "-y", f"{topic}:0", "--before-offset", 12)
    if world.not_served("DeleteRecords", *command):
        return
    contains(world.run(*command).out, [f"{topic}-0 begins at 12"], "the report")
    equal(world.lines(topic), [f"line {n}" for n in range(12, 20)], "what is left")
    world.run("topic", "delete-records", "-y", f"{topic}:0", "--before-offset", 99, exit=1)
    world.run("topic", "delete-records", "-y", topic, "--all")
    equal(world.lines(topic), [], "after all")
    world.run("topic", "delete-records", "-y", topic, "--before-time", "0", exit=3)


def test_preferred_leaders_are_elected(world: World) -> None:
    topic = world.topic("elect", 2)
    command = ("topic", "elect-leaders", topic)
    if world.not_served("ElectLeaders", *command):
        return
    contains(world.run(*command).out, ["needs no election"], "nothing to do")
    world.run("topic", "elect-leaders", "--all")


def _verified(world: World, *plan: object) -> None:
    """Retries `reassign verify`, because the finished reassignment reaches brokers asynchronously."""

    def done() -> bool:
        return world.attempt("topic", "reassign", "verify", *plan).code == 0

    until(f"{plan} to be verified", 10, done, poll_s=0.1)


def test_partitions_are_moved_by_hand_and_by_plan(world: World) -> None:
    topic = unique("move")
    world.run("topic", "create", topic, "--replicas", "1,2", "--replicas", "2,3")
    world.fill(topic, 50)
    plan = world.run("topic", "reassign", "plan", topic, "--brokers", "1,3").out
    placed = json.loads(plan)["partitions"]
    equal([set(row["replicas"]) for row in placed], [{1, 3}, {1, 3}], "the plan")
    equal(placed[0]["replicas"] != placed[1]["replicas"], True, "leaders are spread")
    equal(world.json("topic", "reassign", "list"), [], "nothing moves")
    command = ("topic", "reassign", "execute", f"{topic}:0=3,1", "--wait", "30s")
    if world.not_served("AlterPartitionReassignments", *command):
        return
    world.run(*command)
    _verified(world, f"{topic}:0=3,1")
    contains(world.run("topic", "reassign", "verify", f"{topic}:0=1,2", exit=1).err, ["is on 3,1"], "verify")
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "plan.json"
        path.write_text(plan)
        world.run("topic", "reassign", "execute", "--file", path, "--wait", "30s")
        _verified(world, "--file", path)
    equal(sorted(world.lines(topic)), sorted(f"line {n}" for n in range(50)), "every record is still there")
    world.run("topic", "reassign", "cancel", topic, exit=3)
    world.run("topic", "reassign", "execute", f"{topic}:0=1,99", exit=1)
