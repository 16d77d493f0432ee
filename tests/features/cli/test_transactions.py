"""Tests of `ottla transaction`, `ottla produce --transactional-id` and `ottla bench transactions`."""

import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from features.cli import LIMIT_S
from harness.assertions import contains
from harness.cli import Cli
from harness.names import unique
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")


@contextmanager
def open_transaction(cli: Cli, topic: str, name: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs `ottla produce` with one uncommitted record in partition 0. Closing its input commits."""
    with cli.start("produce", topic, "-p", 0, "--transactional-id", name, stdin=subprocess.PIPE) as producer:
        try:
            producer.stdin.write(b"pending\n")
            producer.stdin.flush()
            until("the uncommitted record", LIMIT_S, lambda: "pending" in cli.lines(topic, "--read-uncommitted"))
            yield producer
        finally:
            producer.kill()


def committed_lines(cli: Cli, topic: str) -> list[str]:
    """Waits until all markers are replicated, and returns the sorted values that read_committed consumers get."""
    until("the markers", LIMIT_S, lambda: cli.attempt("transaction list --open --topic", topic).code == 3)
    for partition in range(3):  # An acknowledged write implies that the earlier markers are replicated.
        cli.run("produce", topic, "-p", partition, stdin="end\n")
    lines = cli.lines(topic, "--read-committed")
    assert lines.count("end") == 3
    return sorted(line for line in lines if line != "end")


def test_produce_commits_all_lines_or_none(cli: Cli) -> None:
    topic, name = cli.topic("atomic"), unique("import")
    malformed = '{"value":"aborted"}\n' * 3000 + "not JSON\n"
    failed = cli.run("produce", topic, "--transactional-id", name, "-i", "json", stdin=malformed, code=1)
    contains(failed.err, ["nothing was committed"], "malformed input")
    lines = cli.fill(topic, 3000, "--transactional-id", name)
    assert committed_lines(cli, topic) == sorted(lines)


def test_consume_prints_committed_records_and_says_what_an_open_transaction_hides(cli: Cli) -> None:
    topic = cli.topic("hidden")
    cli.run("produce", topic, "-p", 0, "--transactional-id", unique("done"), stdin="committed\n")
    assert cli.lines(topic) == ["committed"]
    with open_transaction(cli, topic, unique("open")) as producer:
        for end in (["--until-end"], ["--idle-timeout", "3s"]):
            done = cli.run("consume", topic, "--from-beginning", *end)
            assert done.out == "committed\n"
            contains(done.err, ["open transaction", f"{topic}-0 at offset 2"], str(done))
        producer.send_signal(signal.SIGINT)
        producer.wait(LIMIT_S)
    assert committed_lines(cli, topic) == ["committed"]
    assert cli.run("consume", topic, "--from-beginning", "--until-end").err == ""


def test_sigint_aborts_the_transaction_of_the_produce_command(cli: Cli) -> None:
    topic = cli.topic("interrupted")
    with open_transaction(cli, topic, unique("import")) as producer:
        producer.send_signal(signal.SIGINT)
        assert producer.wait(LIMIT_S) == 130
    assert committed_lines(cli, topic) == []


def test_an_open_transaction_can_be_found_and_aborted(cli: Cli) -> None:
    topic, name = cli.topic("open"), unique("stuck")
    before = cli.fill(topic, 2, "-p", 0)
    with open_transaction(cli, topic, name) as producer:
        assert cli.lines(topic, "--read-committed") == before
        (listed,) = cli.run("transaction list --id", name, "--state", "ongoing").rows
        (described,) = cli.json("transaction describe", name)
        assert (described["state"], described["partitions"]) == ("Ongoing", [f"{topic}:0"])
        assert described["coordinator"] == int(listed["COORDINATOR"])
        assert described["open_ms"] >= 0
        (row,) = cli.run("transaction list --open --topic", topic).rows
        assert (row["START-OFFSET"], row["TRANSACTIONAL-ID"], row["HANGING"]) == ("2", name, "no")
        cli.run("transaction list --hanging --topic", topic, code=3)
        cli.run("transaction abort", name)
        producer.stdin.close()
        assert producer.wait(LIMIT_S) == 1
    assert committed_lines(cli, topic) == before
    cli.run("transaction abort", name, code=3)


@pytest.mark.full
def test_group_describe_names_the_open_transaction_that_blocks_the_group(cli: Cli) -> None:
    topic, name, group = cli.topic("blocked", 1), unique("stuck"), unique("group")
    cli.fill(topic, 2)
    cli.run("consume", topic, "--group", group, "--from-beginning", "--until-end")
    with open_transaction(cli, topic, name):
        (found,) = until(
            "the hint", LIMIT_S, lambda: cli.json("group describe", group)[0]["blocking_transactions"]
        )
        assert (found["transactional_id"], found["partitions"]) == (name, {f"{topic}:0": 2})
        contains(cli.run("group describe", group).out, [f"of {name} is open since", f"{topic}:0 at 2"], "the hint")


def test_aborting_a_live_transaction_on_one_partition_needs_the_force_option(cli: Cli) -> None:
    topic = cli.topic("forced")
    abort = ("transaction", "abort", "--partition", f"{topic}:0", "--start-offset")
    with open_transaction(cli, topic, unique("stuck")):
        contains(cli.run(*abort, 0, code=1).err, ["not hanging"], "without --force")
        cli.run(*abort, 1, "--force", code=3)
        cli.run(*abort, 0, "--force")
        assert committed_lines(cli, topic) == []


def test_invalid_transaction_commands_are_reported(cli: Cli) -> None:
    produce = ("produce", cli.topic("misuse"), "--transactional-id")
    cli.run(*produce, "id", "--acks", 1, code=2)
    cli.run(*produce, "", code=2)
    too_long = cli.run(*produce, unique("id"), "--transaction-timeout", "24h", code=1)
    contains(too_long.err, ["transaction.max.timeout.ms"], "timeout")
    for command in ("describe", "abort"):
        cli.run("transaction", command, unique("unknown"), code=3)
    cli.run("transaction list --topic orders", code=2)


@pytest.mark.parametrize("version", [1, 2])
def test_the_benchmark_commits_whole_transactions(cli: Cli, version: int) -> None:
    topic, prefix = cli.topic("bench"), unique("bench")
    report = cli.json(
        "bench", "transactions", "--topic", topic, "--clients", 2, "--duration", "1s", "--warm-up", "0s",
        "--record-bytes", 10, "--transaction-version", version, "--transactional-id", prefix,
    )
    assert (report["failed"], report["records"]) == (0, 10 * report["commits"])
    assert 0 < report["p50_ms"] <= report["longest_gap_ms"] * 1.01
    # Each producer's last transaction may commit after the end of the measurement.
    assert len(committed_lines(cli, topic)) - report["records"] in (0, 10, 20)
    (described,) = cli.json("transaction describe", f"{prefix}-0")
    assert (described["producer_epoch"] > 0) == (version == 2)
