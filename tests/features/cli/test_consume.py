"""Tests of `ottla consume`."""

import json
import os
import pty
import signal
import subprocess
import time

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli
from harness.names import unique

pytestmark = pytest.mark.targets("kafka")


def test_consume_until_end_reads_every_record_once(cli: Cli) -> None:
    topic = cli.topic("all")
    lines = cli.fill(topic, 2000)
    equal(sorted(cli.lines(topic)), sorted(lines), "lines")
    equal(cli.lines(cli.topic("empty")), [], "an empty topic")
    cli.run("consume", unique("none"), "--until-end", code=3)


def test_consume_starts_at_the_chosen_offset_or_time(cli: Cli) -> None:
    topic = cli.topic("from", 1)
    cli.fill(topic, 10)
    cases = {
        ("--offset", 7): ["line 7", "line 8", "line 9"],
        ("--last", 2): ["line 8", "line 9"],
        ("--last", 99): [f"line {n}" for n in range(10)],
        ("--from-beginning", "-n", 3): ["line 0", "line 1", "line 2"],
        ("--since", "1h"): [f"line {n}" for n in range(10)],
        ("--since", "2100-01-01"): [],
        (): [],
    }
    for arguments, expected in cases.items():
        found = cli.run("consume", topic, "--until-end", *arguments).out.splitlines()
        equal(found, expected, f"{arguments}")
    done = cli.run("consume", topic, "--until-end", "--offset", 11, code=3)
    contains(done.err, ["out of range", "ottla topic offsets"], str(done))


def test_filters_and_last_select_records_of_all_partitions(cli: Cli) -> None:
    topic = cli.topic("filter")
    start_ms = int(time.time() - 600) * 1000
    records = [
        dict(key=f"k{n % 10}", value={"amount": n * 100}, headers={"n": n}, partition=n % 3, timestamp=start_ms + n)
        for n in range(30)
    ]
    # The transaction's markers take the last offset of each partition.
    cli.run("produce", topic, "-i", "json", "--transactional-id", topic, stdin="\n".join(map(json.dumps, records)))

    def found(*arguments: object) -> list[int]:
        lines = cli.run("consume", topic, "-e", "-o", "embedded-json", *arguments).out.splitlines()
        return [json.loads(line)["value"]["amount"] // 100 for line in lines]

    equal(found("--last", 4), [26, 27, 28, 29], "the last records")
    equal(found("--last", 4, "-n", 1), [26], "the first of them")
    equal(found("--last", 2, "--key", "k1"), [11, 21], "the last matches")
    equal(found("--last", 99, "--field", "amount>800", "--field", "amount<=1100"), [9, 10, 11], "fields")
    equal(found("--from-beginning", "-H", "n=17", "-n", 1), [17], "a header")
    equal(found("--from-beginning", "--contains", "2500"), [25], "text")
    equal(sorted(found("--since", start_ms + 5, "--until", start_ms + 7)), [5, 6, 7], "times")
    equal(sorted(found("--until", start_ms + 1)), [0, 1], "only an end")


def test_consume_says_at_a_terminal_that_it_is_waiting(cli: Cli) -> None:
    topic = cli.topic("wait")
    cli.fill(topic, 7)
    cases = {(): "waiting for new records; up to 7 are older, see --from-beginning", ("--last", 1): "new records"}
    cases[("--until-end",)] = "without a start, --until-end prints nothing: see --from-beginning"
    for arguments, expected in cases.items():
        ours, theirs = pty.openpty()
        with open(ours, "rb", buffering=0) as terminal:
            running = cli.start("consume", topic, "--idle-timeout", "20s", *arguments, stderr=theirs)
            os.close(theirs)
            try:
                line = terminal.readline().decode().strip()
            finally:
                running.terminate()
                running.communicate(timeout=15)
        equal(line.endswith(expected), True, line)


def test_consume_reads_only_the_chosen_partitions(cli: Cli) -> None:
    topic = cli.topic("parts")
    for partition in range(3):
        cli.run("produce", topic, "-p", partition, stdin=f"in {partition}\n")
    equal(sorted(cli.lines(topic, "-p", "0,2")), ["in 0", "in 2"], "two of three")
    cli.run("consume", topic, "-p", 3, "--until-end", code=3)


def test_consume_prints_records_in_the_chosen_format(cli: Cli) -> None:
    topic = cli.topic("print", 1)
    cli.run("produce", topic, "-K", ":", "-H", "a=1", "--null", "-", stdin="k:v\n-:-\n")
    equal(cli.lines(topic, "-o", "key-value", "-k", "=", "--null", "nothing"), ["k=v", "nothing=nothing"], "pairs")
    # In `produce`, -k is the key.
    assert "--key selects" in cli.run("consume", topic, "-k", "k", "--until-end", code=2).err
    out = cli.run("consume", topic, "--from-beginning", "-n", 2, "--record-separator", "\\0").out
    equal(out, "v\0\0", "separator")
    first, second = map(json.loads, cli.lines(topic, "-o", "json"))
    equal((first["topic"], first["partition"], first["offset"]), (topic, 0, 0), "place")
    equal((first["key"], first["value"], first["headers"]), ("k", "v", [{"key": "a", "value": "1"}]), "content")
    equal(abs(first["timestamp"] / 1000 - time.time()) < 600, True, "timestamp")
    equal((second["key"], second["value"], second["offset"]), (None, None, 1), "nulls")


def test_consume_runs_until_a_signal(cli: Cli) -> None:
    topic = cli.topic("follow", 1)
    running = cli.start("consume", topic, "--from-beginning")
    assert running.stdout is not None
    for n in range(3):
        cli.run("produce", topic, stdin=f"{n}\n")
        equal(running.stdout.readline(), f"{n}\n".encode(), "the next line")
    running.send_signal(signal.SIGINT)
    equal((running.wait(10), running.stdout.read()), (0, b""), "the end")


def test_consume_exits_after_the_idle_timeout(cli: Cli) -> None:
    topic = cli.topic("idle", 1)
    cli.fill(topic, 5)
    began = time.monotonic()
    equal(len(cli.run("consume", topic, "--from-beginning", "--idle-timeout", "700ms").out.splitlines()), 5, "lines")
    equal(0.6 < time.monotonic() - began < 10, True, "time")


def test_a_broken_pipe_exits_cleanly_without_skipping_records(cli: Cli) -> None:
    topic = cli.topic("pipe", 1)
    cli.fill(topic, 20_000)
    group = unique("pipe")
    command = (
        f"{cli.binary} consume {topic} --group {group} --from-beginning | head -n 3; exit ${{PIPESTATUS[0]}}"
    )
    done = subprocess.run(
        ["bash", "-c", command], capture_output=True, text=True, timeout=30, check=False,
        env=cli.environment(),
    )
    equal((done.returncode, done.stderr), (0, ""), "exit code and standard error")
    equal(done.stdout.splitlines(), ["line 0", "line 1", "line 2"], "lines")
    # At-least-once delivery: only printed records may have been committed.
    rest = cli.run("consume", topic, "--group", group, "--from-beginning", "--until-end").out.splitlines()
    equal(rest[-1], "line 19999", "the rest")
    equal(rest == [f"line {n}" for n in range(20_000 - len(rest), 20_000)], True, "without a hole")


def test_a_group_resumes_from_its_committed_offsets(cli: Cli) -> None:
    topic, group = cli.topic("resume", 2), unique("resume")
    lines = cli.fill(topic, 100)
    both = ("--group", group, "--from-beginning")
    first = cli.run("consume", topic, *both, "-n", 30).out.splitlines()
    equal(len(first), 30, "as many as asked for")
    peeked = cli.run("consume", topic, *both, "--no-commit", "--until-end").out.splitlines()
    rest = cli.run("consume", topic, *both, "--until-end").out.splitlines()
    equal(sorted(peeked), sorted(rest), "without a commit the same again")
    equal(sorted(first + rest), sorted(lines), "each line once")
    equal(cli.run("consume", topic, *both, "--until-end").out, "", "nothing is left")


def test_a_group_whose_offset_was_deleted_goes_on_at_the_log_start_and_says_so(cli: Cli) -> None:
    topic, group = cli.topic("passed", 1), unique("passed")
    lines = cli.fill(topic, 10)
    cli.run("consume", topic, "--group", group, "--from-beginning", "-n", 2)
    cli.run("topic delete-records", topic, "--before-offset", 5, "--yes")
    done = cli.run("consume", topic, "--group", group, "--until-end")
    equal(done.out.splitlines(), lines[5:], "the remaining records")
    contains(done.err, ["missed 3 offsets (2 to 4)"], str(done))
    equal(cli.run("consume", topic, "--group", group, "--until-end").all, "", "the next run")


def test_consume_commands_in_one_group_share_the_partitions(cli: Cli) -> None:
    topic, group = cli.topic("share", 4), unique("share")
    members = [cli.start("consume", topic, "--group", group, "--from-beginning") for _ in range(2)]
    try:
        deadline = time.monotonic() + 20
        while True:
            described = cli.run("group members", group, "-o", "json", code=0).json if _exists(cli, group) else []
            counts = sorted(sum(map(len, member["assignment"].values())) for member in described)
            if counts == [2, 2]:
                break
            if time.monotonic() > deadline:
                raise AssertionError(f"not shared: {described}")
            time.sleep(0.2)
        lines = cli.fill(topic, 200)
    finally:
        time.sleep(1)  # Let both members print their records.
        for member in members:
            member.send_signal(signal.SIGTERM)
    printed = [line for member in members for line in member.communicate(timeout=15)[0].decode().splitlines()]
    equal([member.returncode for member in members], [0, 0], "exit codes")
    equal(sorted(printed), sorted(lines), "each line once")


def _exists(cli: Cli, group: str) -> bool:
    return any(row["group"] == group for row in cli.json("group list"))
