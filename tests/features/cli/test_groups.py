"""Tests of `ottla group`."""

import signal
import time

import pytest

from features.cli.world import World
from harness.assertions import contains, equal
from harness.names import unique

pytestmark = pytest.mark.targets("kafka")


def _group(world: World, count: int = 10, partitions: int = 1) -> tuple[str, str]:
    """Creates a topic and an empty group that has committed all of its records."""
    topic, group = world.topic("group", partitions), unique("group")
    world.fill(topic, count)
    world.run("consume", topic, "--group", group, "--from-beginning", "--until-end")
    return topic, group


def _committed(world: World, group: str) -> dict[int, int]:
    (described,) = world.json("group", "describe", group)
    return {row["partition"]: row["committed_offset"] for row in described["partitions"]}


def test_groups_are_listed_and_described_with_their_lag(world: World) -> None:
    topic, group = _group(world)
    world.fill(topic, 5)
    (listed,) = world.json("group", "list", "--group", group)
    equal(listed["state"].lower(), "empty", f"{listed}")
    equal(world.run("group", "list", "--group", f"{group}*").rows[0]["GROUP"], group, "the table")
    (described,) = world.json("group", "describe", group)
    (row,) = described["partitions"]
    equal((row["topic"], row["committed_offset"], row["log_end_offset"], row["lag"]), (topic, 10, 15, 5), f"{row}")
    equal((described["members"], described["total_lag"]), (0, 5), f"{described}")
    equal(world.run("group", "list", "--state", "empty", "--group", group).rows[0]["STATE"].lower(), "empty", "state")
    contains(world.run("group", "describe", group).out, [group, "total lag 5", topic], "describe")
    world.run("group", "list", "--group", f"{group}-none*", exit=3)
    world.run("group", "describe", unique("none"), exit=3)


def test_a_partial_lag_is_not_a_total(world: World) -> None:
    topic, group = _group(world)
    world.fill(topic, 5)
    world.run("topic", "alter", topic, "--partitions", 3)
    world.fill(topic, 7, "-p", 1)
    (described,) = world.json("group", "describe", group)
    rows = [(row["log_end_offset"], row["lag"]) for row in described["partitions"]]
    equal(rows, [(15, 5), (7, None), (0, 0)], "rows")
    equal([described[key] for key in ("total_lag", "known_lag", "unknown_lag_partitions")], [None, 5, 1], "the sums")
    expected = ["total lag at least 5", "1 of 3 partitions is unknown: no committed offset"]
    contains(world.run("group", "describe", group).out, expected, "the table")


def test_members_are_shown_and_removed(world: World) -> None:
    topic, group = world.topic("member"), unique("member")
    running = world.start("consume", topic, "--group", group)
    try:
        deadline = time.monotonic() + 20
        members: list[dict] = []
        while not any(member["assignment"] for member in members) and time.monotonic() < deadline:
            listed = {row["group"] for row in world.json("group", "list")}
            members = world.json("group", "members", group) if group in listed else []
        equal([member["assignment"] for member in members], [{topic: [0, 1, 2]}], "the assignment")
        contains(world.run("group", "members", group).out, [f"{topic}:0,1,2", "ottla-cli"], "the table")
        (described,) = world.json("group", "describe", group)
        equal({row["member_id"] for row in described["partitions"]}, {members[0]["member_id"]}, "assigned member")
        world.run("group", "delete", "-y", group, exit=1)
        done = world.run("group", "reset-offsets", group, "--topic", topic, "--to-earliest", "--execute", exit=1)
        contains(done.out + done.err, ["UNKNOWN_MEMBER_ID"], str(done))
        done = world.run("group", "remove-member", group, "--all")
        contains(done.out, [members[0]["member_id"], "removed"], str(done))
        world.run("group", "remove-member", group, "--member", "nobody", exit=3)
    finally:
        running.send_signal(signal.SIGTERM)
        running.communicate(timeout=15)


def test_offsets_are_reset_in_every_way(world: World) -> None:
    topic, group = _group(world, 20)
    reset = ("group", "reset-offsets", group)
    cases = {
        ("--to-earliest",): 0, ("--to-latest",): 20, ("--to-offset", 7): 7, ("--shift-by", -3): 4,
        ("--shift-by", 2): 6, ("--to-current",): 6, ("--to-datetime", "2000-01-01"): 0,
        ("--to-datetime", "2100-01-01"): 20, ("--by-duration", "1h"): 0, ("--to-offset", 99): 20,
    }
    for options, expected in cases.items():
        before = _committed(world, group)
        plan = world.json(*reset, "--topic", topic, *options)
        equal((plan["executed"], plan["partitions"][0]["new_offset"]), (False, expected), f"{options}")
        equal(_committed(world, group), before, "a dry run changes nothing")
        world.run(*reset, "--all-topics", *options, "--execute")
        equal(_committed(world, group), {0: expected}, f"{options}")
    done = world.run(*reset, "--topic", topic, "--to-earliest")
    contains(done.err, ["nothing was changed", "--execute"], str(done))
    equal(done.rows[0]["NEW"], "0", "the table")
    world.run(*reset, "--topic", unique("none"), "--to-earliest", exit=3)
    world.run("group", "reset-offsets", unique("new"), "--all-topics", "--to-earliest", exit=3)
    world.run("group", "reset-offsets", unique("new"), "--topic", topic, "--shift-by", 1, exit=1)
    started = unique("new")
    world.run("group", "reset-offsets", started, "--topic", f"{topic}:0", "--to-offset", 5, "--execute")
    equal(_committed(world, started), {0: 5}, "a group that did not exist")


def test_records_are_consumed_again_after_a_reset(world: World) -> None:
    topic, group = _group(world, 10)
    world.run("group", "reset-offsets", group, "--topic", topic, "--shift-by", -4, "--execute")
    found = world.run("consume", topic, "--group", group, "--until-end").out.splitlines()
    equal(found, [f"line {n}" for n in range(6, 10)], "the last four")


def test_offsets_and_groups_are_deleted(world: World) -> None:
    topic, group = _group(world, 10, partitions=2)
    done = world.run("group", "delete-offsets", "-y", group, f"{topic}:0")
    contains(done.out, [f"{topic}-0"], str(done))
    equal(_committed(world, group).get(0), None, "partition 0 has none any more")
    world.run("group", "delete-offsets", "-y", group, unique("none"), exit=3)
    missing = unique("none")
    report = {row["item"]: row["ok"] for row in world.json("group", "delete", "-y", group, missing, exit=4)}
    equal(report, {group: True, missing: False}, "the report")
    world.run("group", "delete", "-y", group, exit=3)
