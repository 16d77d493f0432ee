"""Tests of `ottla topic`."""

import json
import tempfile
from pathlib import Path

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli
from harness.names import unique
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")


def test_topics_are_created_listed_described_grown_and_deleted(cli: Cli) -> None:
    one, two = unique("life"), unique("life")
    cli.run("topic create", one, two, "-p", 3, "-r", 3, "-c", "retention.ms=3600000")
    listed = {row["topic"]: row for row in cli.json("topic list --topic", f"{one[:-1]}*")}
    equal(listed[one]["partitions"], 3, "partitions")
    equal(listed[one]["replication_factor"], 3, "replicas")
    rows = cli.run("topic list --topic", one, "--topic", two).rows
    equal({row["TOPIC"] for row in rows}, {one, two}, "the table")
    (described,) = cli.json("topic describe", one)
    equal(described["configs"].get("retention.ms"), "3600000", "config")
    equal([row["partition"] for row in described["partitions"]], [0, 1, 2], "partitions")
    for row in described["partitions"]:
        equal((len(row["isr"]), row["leader"] in row["replicas"], row["elr"]), (3, True, []), f"{row}")
    contains(cli.run("topic describe", one).out, [one, "retention.ms=3600000", "LAST-KNOWN-ELR"], "describe")
    cli.fill(one, 4, "-p", 1)
    (described,) = cli.json("topic describe", one)
    logs = [(row["earliest"], row["latest"], row["size_bytes"] > 0) for row in described["partitions"]]
    equal(logs, [(0, 0, False), (0, 4, True), (0, 0, False)], "offsets and sizes")
    cli.run("topic alter", one, "-p", 5)
    equal(len(cli.json("topic describe", one)[0]["partitions"]), 5, "after alter")
    cli.run("topic alter", one, "-p", 4, code=1)
    cli.run("topic delete -y", one, two)
    cli.run("topic describe", one, code=3)
    cli.run("topic list --topic", one, code=3)


def test_exit_codes_reflect_per_topic_results(cli: Cli) -> None:
    name, missing = unique("code"), unique("missing")
    cli.run("topic create", name, "--dry-run")
    cli.run("topic describe", name, code=3)
    cli.run("topic create", name)
    contains(cli.run("topic create", name, code=1).err, ["TOPIC_ALREADY_EXISTS", "--if-not-exists"], "again")
    cli.run("topic create", name, "--if-not-exists")
    done = cli.run("topic create", name, unique("code"), code=4)
    contains(done.out, ["created"], "the other one")
    report = {row["item"]: row for row in cli.json("topic delete -y", name, missing, code=4)}
    equal((report[name]["ok"], report[missing]["ok"]), (True, False), "the report")
    contains(cli.run("topic delete -y", missing, code=3).err, [missing, "`ottla topic list`"], "missing")
    cli.run("topic delete -y", missing, "--if-exists")
    cli.run("topic list --topic", f"{missing}*", code=3)
    cli.run("topic create", "not/a/name", code=1)
    cli.run("topic create", unique("code"), "-r", 99, code=1)
    cli.run("topic create", unique("code"), "-c", "no.such.key=1", code=1)


def test_topics_are_filtered_by_pattern_and_replication_state(cli: Cli) -> None:
    names = {unique("filter-a"), unique("filter-b")}
    cli.run("topic create", *names)
    found = {row["topic"] for row in cli.json("topic list --topic", "filter-?-*")}
    equal(found, names, "glob")
    found = {row["topic"] for row in cli.json("topic list --topic", "/filter-[a].*/")}
    equal(found, {name for name in names if name.startswith("filter-a")}, "regular expression")
    for flag in ("--under-replicated", "--unavailable", "--under-min-isr"):
        equal(cli.json("topic list --topic", "filter-*", flag, code=3), [], flag)
        equal(cli.json("topic describe", "filter-*", flag, code=3), [], flag)
    internal = {row["topic"] for row in cli.json("topic list --exclude-internal")}
    equal([name for name in internal if name.startswith("__")], [], "internal topics")


def test_replicas_can_be_assigned_explicitly(cli: Cli) -> None:
    name = unique("placed")
    cli.run("topic create", name, "--replicas", "1,2,3", "--replicas", "3,1,2")
    (described,) = cli.json("topic describe", name)
    equal([row["replicas"] for row in described["partitions"]], [[1, 2, 3], [3, 1, 2]], "replicas")
    equal([row["leader"] for row in described["partitions"]], [1, 3], "leaders")


def test_describe_partition_shows_each_replica(cli: Cli) -> None:
    topic = cli.topic("deep", 2)
    cli.fill(topic, 25, "--partition", 1)
    shown = cli.json("topic describe-partition", topic, 1)
    offsets = [shown[key] for key in ("log_start_offset", "last_stable_offset", "high_watermark")]
    equal(offsets, [0, 25, 25], "offsets")
    equal((sorted(shown["isr"]), shown["elr"], shown["last_known_elr"]), ([1, 2, 3], [], []), f"{shown}")
    logs = {log["broker"]: log for log in shown["replica_logs"]}
    equal(set(logs), {1, 2, 3}, "replicas")
    for broker, log in logs.items():
        is_leader = broker == shown["leader"]
        equal((log["role"] == "leader", log["in_sync"], log["error"]), (is_leader, True, None), f"{log}")
        equal((log["log_end_offset"], log["lag"]), (25, 0), f"{log}")
    text = cli.run("topic describe-partition", topic, 1).out
    contains(text, ["leader epoch", "last known elr", "high watermark", "LOG-END-OFFSET"], "the table")
    cli.run("topic describe-partition", topic, 7, code=3)
    cli.run("topic describe-partition", unique("none"), 0, code=3)


def test_offsets_are_listed_for_the_log_ends_and_by_timestamp(cli: Cli) -> None:
    topic = cli.topic("offsets", 1)
    times = (1_600_000_000_000, 1_600_000_060_000, 1_600_000_120_000)
    records = "".join(json.dumps({"value": "v", "timestamp": time}) + "\n" for time in times)
    cli.run("produce", topic, "--input", "json", stdin=records)
    (row,) = cli.json("topic offsets", topic)
    equal((row["earliest"], row["latest"], row["records"]), (0, 3, 3), f"{row}")
    for timestamp, offset in (("2020-09-13T12:26:41Z", 1), ("1600000120000", 2), ("1600000120001", None)):
        (row,) = cli.json("topic offsets", f"{topic}:0", "--at", timestamp)
        equal(row["offset"], offset, timestamp)
    (row,) = cli.json("topic offsets", topic, "--spec", "max-timestamp")
    equal((row["offset"], row["timestamp"]), (2, times[2]), f"{row}")
    equal(cli.run("topic offsets", topic).rows[0]["LATEST"], "3", "the table")
    cli.run("topic offsets", f"{topic}:5", code=3)


def test_topic_delete_records_deletes_the_records_before_an_offset(cli: Cli) -> None:
    topic = cli.topic("trim", 2)
    cli.fill(topic, 20, "--partition", 0)
    deleted = cli.run("topic delete-records -y", f"{topic}:0", "--before-offset", 12)
    equal(deleted.out, f"{topic}-0 begins at 12: deleted up to 12 records (offsets 0 to 11)\n", "the report")
    equal(cli.lines(topic), [f"line {n}" for n in range(12, 20)], "what is left")
    cli.run("topic delete-records -y", f"{topic}:0", "--before-offset", 99, code=1)
    equal([row["records"] for row in cli.json("topic delete-records -y", topic, "--all")], [8, 0], "the counts")
    equal(cli.lines(topic), [], "after all")


def test_deleting_by_time_empties_a_partition_whose_records_are_all_older(cli: Cli) -> None:
    topic = cli.topic("aged", 4, retention_ms=-1)
    old, new = 1_600_000_000_000, 1_700_000_000_000
    times = {0: [old, old, new], 1: [old, old, old], 2: [new]}
    records = [{"value": f"{at}", "partition": number, "timestamp": at} for number in times for at in times[number]]
    cli.run("produce", topic, "--input", "json", stdin="".join(json.dumps(record) + "\n" for record in records))
    report = cli.json("topic delete-records -y", topic, "--before-time", "2022-01-01")
    deleted = [(row["partition"], row["start_offset"], row["end_offset"], row["records"]) for row in report]
    equal(deleted, [(0, 0, 2, 2), (1, 0, 3, 3), (2, 0, 0, 0), (3, 0, 0, 0)], "the report")
    equal(cli.lines(topic), [f"{new}"] * 2, "what is left")
    report = cli.json("topic delete-records -y", topic, "--before-time", "2024-01-01")
    equal(([row["records"] for row in report], cli.lines(topic)), ([1, 0, 1, 0], []), "without any newer record")


def test_topic_delete_reports_the_records_of_each_partition(cli: Cli) -> None:
    one, two = cli.topic("counted", 2), cli.topic("counted", 2)
    for topic in (one, two):
        cli.fill(topic, 20, "--partition", 0)
        cli.run("topic delete-records -y", f"{topic}:0", "--before-offset", 5)
    lines = [f"{one} deleted: up to 15 records", f"  {one}-0: up to 15 records (offsets 5 to 19)"]
    equal(cli.run("topic delete -y", one).out.splitlines(), [*lines, f"  {one}-1: no records"], "the text")
    (row,) = cli.json("topic delete -y", two)
    equal((row["done"], row["records"], [it["records"] for it in row["partitions"]]), ("deleted", 15, [15, 0]), "JSON")


def test_preferred_leaders_are_elected(cli: Cli) -> None:
    topic = cli.topic("elect", 2)
    contains(cli.run("topic elect-leaders", topic).out, ["needs no election"], "nothing to do")
    cli.run("topic elect-leaders --all")


def _verified(cli: Cli, *plan: object) -> None:
    """Retries `reassign verify`, because the finished reassignment reaches brokers asynchronously."""

    def done() -> bool:
        return cli.attempt("topic reassign verify", *plan).code == 0

    until(f"{plan} to be verified", 10, done, poll_s=0.1)


def test_partitions_are_moved_by_hand_and_by_plan(cli: Cli) -> None:
    topic = unique("move")
    cli.run("topic create", topic, "--replicas", "1,2", "--replicas", "2,3")
    cli.fill(topic, 50)
    plan = cli.run("topic reassign plan", topic, "--brokers", "1,3").out
    placed = json.loads(plan)["partitions"]
    equal([set(row["replicas"]) for row in placed], [{1, 3}, {1, 3}], "the plan")
    equal(placed[0]["replicas"] != placed[1]["replicas"], True, "leaders are spread")
    equal(cli.json("topic reassign list"), [], "nothing moves")
    cli.run("topic reassign execute", f"{topic}:0=3,1", "--wait", "30s")
    _verified(cli, f"{topic}:0=3,1")
    contains(cli.run("topic reassign verify", f"{topic}:0=1,2", code=1).err, ["is on 3,1"], "verify")
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "plan.json"
        path.write_text(plan)
        cli.run("topic reassign execute --file", path, "--wait", "30s")
        _verified(cli, "--file", path)
    equal(sorted(cli.lines(topic)), sorted(f"line {n}" for n in range(50)), "every record is still there")
    cli.run("topic reassign cancel", topic, code=3)
    cli.run("topic reassign execute", f"{topic}:0=1,99", code=1)
