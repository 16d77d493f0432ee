"""Files and times as people save and type them."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli
from harness.names import unique

ENCODINGS = ("utf-8", "utf-16-le", "utf-16-be")


def save(path: Path, text: str, encoding: str) -> Path:
    """Writes `text` as Windows does, with a byte-order mark and CRLF."""
    path.write_text("\ufeff" + text, encoding, newline="\r\n")
    return path


def script(cli: Cli, line: str, *arguments: object, code: int = 0) -> str:
    return replace(cli, bootstrap="").run(line, *arguments, "--bootstrap-server", cli.bootstrap, code=code).all


def reset(cli: Cli, group: str, *arguments: object, code: int = 0) -> str:
    return script(cli, "kafka-consumer-groups --reset-offsets --dry-run --export --group", group, *arguments, code=code)


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_files_from_windows_give_the_result_of_the_clean_ones(cli: Cli, tmp_path: Path, encoding: str) -> None:
    topic = cli.topic("saved", 2)
    cli.run("produce", topic, "-p", 0, stdin="a\nb\n")
    offsets = save(tmp_path / "offsets.csv", f'"{topic}","0","1"\n,,\n\n{topic}, 1, 0\n', encoding)
    equal(reset(cli, "g", "--from-file", offsets).replace('"', "").split(), [f"{topic},0,1", f"{topic},1,0"], "offsets")

    client = save(tmp_path / "client.properties", f"bootstrap.servers={cli.bootstrap}\n", encoding)
    equal(replace(cli, bootstrap="").run("cluster id --command-config", client).out, cli.run("cluster id").out, "id")

    plan = json.loads(cli.run("topic reassign plan", topic).out)
    del plan["version"]
    cli.run("topic reassign execute --file", save(tmp_path / "plan.json", json.dumps(plan, indent=2), encoding))


def test_a_latin1_comment_is_ignored_and_a_latin1_value_is_refused_with_its_line(cli: Cli, tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text("# Größe\nclient.id=reports\n", "latin-1")
    cli.run("cluster id --command-config", file)
    file.write_text("# Größe\nclient.id=Größe\n", "latin-1")
    contains(cli.run("cluster id --command-config", file, code=2).err, [file.name, "line 2: invalid UTF-8"], "a value")


def test_the_names_of_a_reset_file_are_checked_like_those_of_options(cli: Cli, tmp_path: Path) -> None:
    topic, missing, file = cli.topic("named", 1), unique("missing"), tmp_path / "offsets.csv"
    for name, partition in ((missing, 0), (topic, 7)):
        file.write_text(f"{name},{partition},0\n")
        expected = reset(cli, "g", "--topic", f"{name}:{partition}", "--to-offset", 0, code=1)
        equal(reset(cli, "g", "--from-file", file, code=1), expected, name)
        contains(expected, [name], "the error")


def test_an_exported_group_is_no_formula_and_reads_back(cli: Cli, tmp_path: Path) -> None:
    topic, file = cli.topic("formula", 1), tmp_path / "offsets.csv"
    file.write_text(reset(cli, "=1+1", "--group", "g", "--topic", topic, "--to-latest"))
    contains(file.read_text(), ["\"'=1+1\","], "the export")
    equal(reset(cli, "=1+1", "--group", "g", "--from-file", file), file.read_text(), "read back")


def test_a_time_in_seconds_is_refused_with_its_unit(cli: Cli) -> None:
    topic = cli.topic("seconds", 1)
    expected = ["looks like seconds", "1700000000000"]
    contains(cli.run("topic offsets", topic, "--at", 1_700_000_000, code=2).err, expected, "--at")
    contains(script(cli, "kafka-get-offsets --time 1700000000 --topic", topic, code=1), expected, "--time")
