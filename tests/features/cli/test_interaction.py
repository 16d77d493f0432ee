"""Confirmations, short forms of options, timeouts without a quorum, and the output of `ottla dev`."""

import os
import pty
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from features.cli import LIMIT_S
from harness.assertions import contains, equal
from harness.cli import Cli
from harness.cluster import Cluster
from harness.names import unique
from harness.ports import free_block
from harness.process import spawned
from harness.waiting import until


def test_a_deletion_without_a_terminal_needs_the_yes_option(cli: Cli) -> None:
    topic = cli.topic("unasked")
    for line in (f"topic delete-records {topic} --all", "group delete g", "topic delete __consumer_offsets"):
        contains(cli.run(*line.split(), stdin="y\n", code=2).err, ["--yes"], line)


def test_a_pattern_deletes_only_after_a_preview_and_never_an_internal_topic(cli: Cli) -> None:
    stem = unique("pattern")
    one, two, internal = f"{stem}-a", f"{stem}-b", f"_{stem}-c"
    cli.run("topic create", one, two, internal, "-p", 1)
    for name in (one, two):
        cli.run("group reset-offsets", name, "--topic", name, "--to-earliest", "--execute")
    pattern = f"*{stem}-?"
    for noun in ("group", "topic"):
        contains(cli.run(f"{noun} delete", pattern, code=2).err, [f"2 {noun}s ({one}, {two})", "--yes"], "the preview")
        contains(cli.run(f"{noun} delete -y", one, f"{stem}-none*", code=3).err, [f"no {noun} matches"], "a typo")
        deleted = [(row["item"], row["done"]) for row in cli.json(f"{noun} delete -y", pattern)]
        equal(deleted, [(one, "deleted"), (two, "deleted")], noun)
    equal(cli.json("topic delete --if-exists", f"_{stem}*"), [], "an internal topic")
    cli.run("topic describe", internal)


def test_commands_accept_format_templates_topic_patterns_client_properties_and_units(cli: Cli) -> None:
    topic = unique("short") + "x"
    cli.run("topic create", topic, "--partitions", 1, "--config", "retention.ms=7d")
    contains(cli.run("config describe", f"topic/{topic}").out, ["604800000"], "retention.ms")
    cli.run("produce", topic, "--key", "one", "-H", "h=x", "-X", "client.id=me", stdin="a\n")
    shown = cli.run("consume", f"{topic}*", "--from-beginning", "-e", "-f", r"%o %k=%v %h\n").out
    equal(shown, "0 one=a h=x\n", "the template")
    contains(cli.run("consume", f"{topic}-none*", code=3).err, ["no topic matches"], "a pattern")
    refused = cli.run("produce", topic, "-X", "linger.ms=1", code=2).err
    contains(refused, ["linger.ms is not a connection setting"], "a property")


def test_a_deletion_at_a_terminal_asks_for_confirmation(cli: Cli) -> None:
    topic = cli.topic("asked")
    for answer, code in ((b"\n", 1), (b"y\n", 0)):
        ours, theirs = pty.openpty()
        with open(ours, "r+b", buffering=0) as terminal, open(theirs, "r+b", buffering=0) as end:
            terminal.write(answer)
            command = cli.command("topic delete", topic)
            done = subprocess.run(command, stdin=end, stderr=end, env=cli.environment(), timeout=LIMIT_S, check=False)
            equal(done.returncode, code, f"after {answer!r}")
            shown = b""
            while b"[y/N]" not in shown:
                shown += terminal.read(4096)
            contains(shown.decode(), [f"delete {topic} with all records"], "the question")


@pytest.mark.full
def test_commands_keep_their_timeouts_without_a_quorum(cluster: Cluster) -> None:
    cli = cluster.cli.with_limit(LIMIT_S)
    topic = cli.topic("outage", 1)
    survivor = cli.json("topic describe-partition", topic, 0)["leader"]
    # The survivor gets a block of producer ids, so that a later record is sent and then waits for its replicas.
    for _ in range(8):
        cli.fill(topic, 1)
    for node in {1, 2, 3} - {survivor}:
        cluster.kill(node)
    # Each would otherwise outlast the limit of `Cli.run`.
    lines = (
        f"produce {topic} --delivery-timeout 2s --timeout 5m",
        f"produce {topic} --timeout 2s",
        f"produce {topic} --transactional-id t --timeout 2s",
        f"consume {topic} --group g --timeout 2s",
    )
    with ThreadPoolExecutor() as pool:
        for done in pool.map(lambda line: cli.run(*line.split(), stdin="1\n", code=1), lines):
            assert "in time" in done.err or "timed out" in done.err, str(done)


def test_ottla_dev_prints_only_its_banner(binary: Path, tmp_path: Path) -> None:
    port, log = free_block(11), tmp_path / "log"
    with spawned([binary, "dev", "--brokers=1", f"--port={port}", f"--http-port={port + 1}"], log):
        until("the banner", LIMIT_S, lambda: "Ctrl-C" in log.read_text())
        (tmp_path / "ottla").symlink_to(binary)
        environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
        steps = [line for line in log.read_text().splitlines() if line.startswith("  ")]
        run = {"shell": True, "env": environment, "capture_output": True, "text": True, "timeout": LIMIT_S}
        printed = subprocess.run(" && ".join(steps), check=True, **run).stdout
        equal(len(printed.splitlines()), 11, "the suggested commands")
        mistake = f"ottla topic list -b localhost:{port + 1} --timeout 1s"
        until("the port's kind", LIMIT_S, lambda: "an HTTP port" in subprocess.run(mistake, check=False, **run).stderr)
    text = log.read_text()
    assert f"bootstrap.servers=localhost:{port}\n" in text and " INFO " not in text, text


def test_a_wait_for_health_prints_each_reason_once(binary: Path) -> None:
    port = free_block(3)
    nowhere = Cli(binary, ",".join(f"127.0.0.1:{port + n}" for n in range(3)))
    lines = nowhere.run("cluster health --wait 6s", code=1).err.splitlines()
    assert 1 <= len(lines) == len(set(lines)) <= 3, lines
