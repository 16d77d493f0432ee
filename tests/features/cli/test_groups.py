"""Tests of `ottla group`."""

import signal
import time

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli
from harness.names import unique

pytestmark = pytest.mark.targets("kafka")


def _group(cli: Cli, count: int = 10, partitions: int = 1) -> tuple[str, str]:
    """Creates a topic and an empty group that has committed all of its records."""
    topic, group = cli.topic("group", partitions), unique("group")
    cli.fill(topic, count)
    cli.run("consume", topic, "--group", group, "--from-beginning", "--until-end")
    return topic, group


def _committed(cli: Cli, group: str) -> dict[int, int]:
    (described,) = cli.json("group describe", group)
    return {row["partition"]: row["committed_offset"] for row in described["partitions"]}


def test_groups_are_listed_and_described_with_their_lag(cli: Cli) -> None:
    topic, group = _group(cli)
    cli.fill(topic, 5)
    (listed,) = cli.json("group list --group", group)
    equal(listed["state"].lower(), "empty", f"{listed}")
    equal(cli.run("group list --group", f"{group}*").rows[0]["GROUP"], group, "the table")
    (described,) = cli.json("group describe", group)
    (row,) = described["partitions"]
    equal((row["topic"], row["committed_offset"], row["log_end_offset"], row["lag"]), (topic, 10, 15, 5), f"{row}")
    equal((described["members"], described["total_lag"]), (0, 5), f"{described}")
    equal(cli.run("group list --state empty --group", group).rows[0]["STATE"].lower(), "empty", "state")
    contains(cli.run("group describe", group).out, [group, "total lag 5", topic], "describe")
    cli.run("group list --group", f"{group}-none*", code=3)
    cli.run("group describe", unique("none"), code=3)


def test_total_lag_is_shown_as_unknown_if_a_partition_has_no_committed_offset(cli: Cli) -> None:
    topic, group = _group(cli)
    cli.fill(topic, 5)
    cli.run("topic alter", topic, "--partitions", 3)
    cli.fill(topic, 7, "-p", 1)
    (described,) = cli.json("group describe", group)
    rows = [(row["log_end_offset"], row["lag"]) for row in described["partitions"]]
    equal(rows, [(15, 5), (7, None), (0, 0)], "rows")
    equal([described[key] for key in ("total_lag", "known_lag", "unknown_lag_partitions")], [None, 5, 1], "the sums")
    expected = ["total lag at least 5", "1 of 3 partitions is unknown: no committed offset"]
    contains(cli.run("group describe", group).out, expected, "the table")


def test_the_cli_shows_and_removes_group_members(cli: Cli) -> None:
    topic, group = cli.topic("member"), unique("member")
    running = cli.start("consume", topic, "--group", group)
    try:
        deadline = time.monotonic() + 20
        members: list[dict] = []
        while not any(member["assignment"] for member in members) and time.monotonic() < deadline:
            listed = {row["group"] for row in cli.json("group list")}
            members = cli.json("group members", group) if group in listed else []
        equal([member["assignment"] for member in members], [{topic: [0, 1, 2]}], "the assignment")
        contains(cli.run("group members", group).out, [f"{topic}:0,1,2", "ottla-cli"], "the table")
        (described,) = cli.json("group describe", group)
        equal({row["member_id"] for row in described["partitions"]}, {members[0]["member_id"]}, "assigned member")
        cli.run("group delete -y", group, code=1)
        done = cli.run("group reset-offsets", group, "--topic", topic, "--to-earliest", "--execute", code=1)
        contains(done.err, ["has members", f"ottla group members {group}"], str(done))
        equal("UNKNOWN_MEMBER_ID" in done.all, False, str(done))
        done = cli.run("group remove-member", group, "--all")
        contains(done.out, [members[0]["member_id"], "removed"], str(done))
        cli.run("group remove-member", group, "--member", "nobody", code=3)
    finally:
        running.send_signal(signal.SIGTERM)
        running.communicate(timeout=15)


def test_offsets_are_reset_with_every_strategy(cli: Cli) -> None:
    topic, group = _group(cli, 20)
    reset = ("group", "reset-offsets", group)
    cases = {
        ("--to-earliest",): 0, ("--to-latest",): 20, ("--to-offset", 7): 7, ("--shift-by", -3): 4,
        ("--shift-by", 2): 6, ("--to-current",): 6, ("--to-datetime", "2000-01-01"): 0,
        ("--to-datetime", "2100-01-01"): 20, ("--by-duration", "1h"): 0, ("--to-offset", 99): 20,
    }
    for options, expected in cases.items():
        before = _committed(cli, group)
        plan = cli.json(*reset, "--topic", topic, *options)
        equal((plan["executed"], plan["partitions"][0]["new_offset"]), (False, expected), f"{options}")
        equal(_committed(cli, group), before, "a dry run changes nothing")
        cli.run(*reset, "--all-topics", *options, "--execute")
        equal(_committed(cli, group), {0: expected}, f"{options}")
    done = cli.run(*reset, "--topic", topic, "--to-earliest")
    contains(done.err, ["nothing was changed", "--execute"], str(done))
    equal(done.rows[0]["NEW"], "0", "the table")
    cli.run(*reset, "--topic", unique("none"), "--to-earliest", code=3)
    cli.run("group reset-offsets", unique("new"), "--all-topics", "--to-earliest", code=3)
    cli.run("group reset-offsets", unique("new"), "--topic", topic, "--shift-by", 1, code=1)
    started = unique("new")
    cli.run("group reset-offsets", started, "--topic", f"{topic}:0", "--to-offset", 5, "--execute")
    equal(_committed(cli, started), {0: 5}, "a group that did not exist")


def test_records_are_consumed_again_after_a_reset(cli: Cli) -> None:
    topic, group = _group(cli, 10)
    (row,) = cli.run("group reset-offsets", group, "--topic", topic, "--shift-by", -4, "--execute").rows
    equal([row[name] for name in ("CURRENT", "NEW", "SKIPPED", "REPEATED")], ["10", "6", "0", "4"], "the report")
    found = cli.run("consume", topic, "--group", group, "--until-end").out.splitlines()
    equal(found, [f"line {n}" for n in range(6, 10)], "the last four")


def test_deleted_offsets_are_reported_with_their_values(cli: Cli) -> None:
    topic, other, group = cli.topic("group", 3), cli.topic("other", 1), unique("group")
    cli.fill(topic, 7, "--partition", 0)
    reset = ("group reset-offsets", group, "--topic", f"{topic}:0,1", "--to-latest", "--execute")
    cli.run(*reset)
    report = cli.json("group delete-offsets -y", group, f"{topic}:0,2")
    equal([(row["partition"], row["old_offset"]) for row in report], [(0, 7), (2, None)], "named partitions")
    done = cli.run("group delete-offsets -y", group, topic, other, code=4)
    equal(done.out, f"{topic}-1 offset deleted: was at 0\n", "a whole topic")
    contains(done.err, [f"{other}: {group} has no offsets"], "a topic without offsets")
    cli.run(*reset)
    lines = [f"{group} deleted: 2 offsets", f"  {topic}-0: was at 7", f"  {topic}-1: was at 0"]
    equal(cli.run("group delete -y", group).out.splitlines(), lines, "a group")


def test_offsets_and_groups_are_deleted(cli: Cli) -> None:
    topic, group = _group(cli, 10, partitions=2)
    done = cli.run("group delete-offsets -y", group, f"{topic}:0")
    contains(done.out, [f"{topic}-0"], str(done))
    equal(_committed(cli, group).get(0), None, "partition 0 has none any more")
    cli.run("group delete-offsets -y", group, unique("none"), code=3)
    missing = unique("none")
    report = {row["item"]: row["ok"] for row in cli.json("group delete -y", group, missing, code=4)}
    equal(report, {group: True, missing: False}, "the report")
    cli.run("group delete -y", group, code=3)
