"""A client's text sends no control characters to a terminal, and reaches a pipe unchanged."""

import contextlib
import json
import pty
import subprocess
from pathlib import Path

from features.cli import LIMIT_S
from harness.assertions import contains, equal
from harness.cli import Cli
from harness.cluster import Cluster
from harness.names import unique
from harness.waiting import until

TEXT = "a\x1b[41mb\x9b42mc\u202ed"
ESCAPED = r"a\u{1b}[41mb\u{9b}42mc\u{202e}d"


def _at_terminal(cli: Cli, line: str, *arguments: object) -> str:
    """Returns what a command writes to a terminal, after checking that it has no control characters."""
    ours, theirs = pty.openpty()
    with open(ours, "rb", buffering=0) as terminal:
        with open(theirs, "wb") as end:
            command = cli.command(line, *arguments)
            subprocess.run(command, stdout=end, stderr=end, env=cli.environment(), timeout=LIMIT_S, check=False)
        shown = b""
        # Reading fails at the end of the output.
        with contextlib.suppress(OSError):
            while chunk := terminal.read(4096):
                shown += chunk
    text = shown.decode().replace("\r\n", "\n")
    equal([it for it in text if not it.isprintable() and it not in "\n\t"], [], text)
    return text


def test_a_group_id_is_escaped_in_tables_warnings_and_errors(cli: Cli) -> None:
    topic, group = cli.topic("terminal", 1), f"{unique('group')}{TEXT}"
    contains(_at_terminal(cli, "group describe", group), [ESCAPED], "an error")
    reset = _at_terminal(cli, "group reset-offsets", group, "--topic", topic, "--to-earliest", "--execute")
    contains(reset, [f"{ESCAPED} is a new group"], "a warning")
    script = ("kafka-consumer-groups --describe --bootstrap-server", cli.bootstrap, "--group", group)
    equal(_at_terminal(cli, *script).count(ESCAPED), 2, "the script's warning and table")
    piped = cli.run(*script)
    equal((TEXT in piped.out, TEXT in piped.err), (True, True), "a pipe")
    (deleted,) = json.loads(_at_terminal(cli, "group delete -y -o json", group))
    equal(deleted["item"], group, "JSON")


def test_the_console_consumer_escapes_records(cli: Cli) -> None:
    topic, record = cli.topic("terminal", 1), f"Grüße\t{TEXT}".encode() + b"\xff\n"
    cli.run("produce", topic, stdin=record)
    line = f"kafka-console-consumer --topic {topic} --partition 0 --offset 0 --max-messages 1 --bootstrap-server"
    contains(_at_terminal(cli, line, cli.bootstrap), [f"Grüße\t{ESCAPED}\\xff\n"], "a terminal")
    piped = subprocess.run(cli.command(line, cli.bootstrap), capture_output=True, timeout=LIMIT_S, check=True)
    equal(piped.stdout, record, "a pipe")


def test_dump_log_escapes_records(shared_cluster: Cluster, binary: Path) -> None:
    topic = shared_cluster.cli.topic("terminal", 1)
    shared_cluster.cli.run("produce", topic, "-H", f"{TEXT}=x", stdin=TEXT)
    offline = Cli(binary)
    (segment,) = until("the segment", LIMIT_S, lambda: list(shared_cluster.data_dir(1).glob(f"{topic}-0/*.log")))
    until("the record", LIMIT_S, lambda: "42mc" in offline.attempt("dump-log --print-records", segment).out)
    contains(_at_terminal(offline, "dump-log --print-records", segment), [ESCAPED], "the text")
    lines = _at_terminal(offline, "dump-log --print-records -o json", segment).splitlines()
    assert TEXT in [json.loads(line).get("value") for line in lines if line.startswith("{")]
