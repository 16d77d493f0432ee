"""Tests of `ottla produce`."""

import json
import os
import pty
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli
from harness.names import unique

pytestmark = pytest.mark.targets("kafka")


def test_lines_of_standard_input_and_of_files_become_records(cli: Cli) -> None:
    topic = cli.topic("lines", 1)
    done = cli.run("produce", topic, stdin="a\n\nlast without an end")
    contains(done.err, ["3 records", "0 failed"], "the report")
    equal(done.out, "", "standard output")
    with tempfile.TemporaryDirectory() as directory:
        one, two = Path(directory) / "one", Path(directory) / "two"
        one.write_text("b\n")
        two.write_text("c\nd\n")
        report = cli.json("produce", topic, one, two)
        equal((report["delivered"], report["failed"], report["bytes"]), (3, 0, 3), f"{report}")
        cli.run("produce", topic, one, Path(directory) / "three", code=3)
    equal(cli.lines(topic), ["a", "", "last without an end", "b", "c", "d"], "the topic")


def test_lines_are_read_as_windows_saves_them(cli: Cli) -> None:
    topic = cli.topic("windows", 1)
    text = "ö:1\r\nb:NULL\r\n"
    produce = ("produce", topic, "-K", ":", "--null", "NULL")
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        cli.run(*produce, stdin=text.encode(encoding))
    cli.run(*produce, "--raw", stdin=text.encode("utf-8-sig"))
    cli.run("produce", topic, "-i", "json", stdin='\r\n{"value":"a"}\r\n\r\n'.encode("utf-16"))
    found = [(record["key"], record["value"]) for record in map(json.loads, cli.lines(topic, "-o", "json"))]
    equal(found, 3 * [("ö", "1"), ("b", None)] + [("\ufeffö", "1\r"), ("b", "NULL\r"), (None, "a")], "records")
    cut = cli.run(*produce, stdin=text.encode("utf-16")[:-3], code=1)
    contains(cut.err, ["line 2 of standard input", "UTF-16"], str(cut))


def test_the_produce_command_sets_keys_headers_and_partitions(cli: Cli) -> None:
    topic = cli.topic("keys")
    cli.run("produce", topic, "-K", ":", "-H", "source=test", "--null", "NULL", stdin="k1:v:1\nk2:NULL\n")
    cli.run("produce", topic, "--key", "fixed", "--partition", 2, stdin="v3\n")
    found = cli.run("consume", topic, "--from-beginning", "--until-end", "-o", "json").out.splitlines()
    records = {record["key"]: record for record in map(json.loads, found)}
    equal((records["k1"]["value"], records["k2"]["value"]), ("v:1", None), "values")
    equal(records["k1"]["headers"], [{"key": "source", "value": "test"}], "headers")
    equal((records["fixed"]["partition"], records["fixed"]["value"]), (2, "v3"), "partition")
    cli.run("produce", topic, "-K", ":", stdin="no separator\n", code=1)
    cli.run("produce", topic, "--partition", 9, stdin="x\n", code=3)


def test_produce_works_with_every_acks_setting_and_compression_codec(cli: Cli) -> None:
    topic = cli.topic("codecs", 1)
    lines = "".join(f"{'compressible ' * 20}{n}\n" for n in range(200))
    expected = 0
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        equal(cli.json("produce", topic, "-z", codec, stdin=lines)["delivered"], 200, codec)
        expected += 200
    for acks in ("0", "1", "all"):
        equal(cli.json("produce", topic, "--acks", acks, stdin="x\n")["delivered"], 1, acks)
        expected += 1
    equal(len(cli.lines(topic)), expected, "records")


def test_json_input_and_whole_files_keep_their_bytes(cli: Cli, tmp_path: Path) -> None:
    topic = cli.topic("exact", 1)
    values = ['{"z":1, "price":10.10,"wei":123456789012345678901}', '{\n  "id": 4\n}\n', ""]
    done = cli.run("produce", topic, "-i", "json", "-k", "k", stdin=f'{{"value":{values[0]}}}')
    contains(done.err, ["1 record ("], "the summary")
    (tmp_path / "order.json").write_text(values[1])
    cli.run("produce", topic, "-i", "file", "-k", "k", tmp_path / "order.json", "-", stdin=values[2])
    records = map(json.loads, cli.lines(topic, "-o", "json"))
    equal([(record["key"], record["value"]) for record in records], [("k", value) for value in values], "records")


def test_binary_records_survive_base64_and_json(cli: Cli) -> None:
    topic, copy = cli.topic("binary", 1), cli.topic("copy")
    cli.run("produce", topic, "--base64", "-K", ":", stdin="AP8=:AAECCg==\n")
    shown = cli.run("consume", topic, "--from-beginning", "--until-end", "-o", "key-value", "-k", ":", "--base64")
    equal(shown.out, "AP8=:AAECCg==\n", "base64")
    line = {"key": None, "value": "snow ☃ \u0000", "headers": [{"key": "h", "value_base64": "/w=="}],
            "timestamp": 1_600_000_000_123}
    cli.run("produce", topic, "-i", "json", stdin=json.dumps(line) + "\n")
    everything = ("--from-beginning", "--until-end", "-o", "json")
    original = cli.run("consume", topic, *everything).out
    cli.run("produce", copy, "-i", "json", stdin=original)
    copied = cli.run("consume", copy, *everything).out

    def content(text: str) -> list[dict]:
        return [{k: v for k, v in json.loads(one).items() if k not in ("topic", "leader_epoch")}
                for one in text.splitlines()]

    equal(content(copied), content(original), "the copy")
    equal(content(copied)[1]["timestamp"], 1_600_000_000_123, "timestamp")


def test_a_malformed_input_line_stops_the_produce_command(cli: Cli) -> None:
    topic = cli.topic("broken", 1)
    done = cli.run("produce", topic, "-i", "json", stdin='{"value":"a"}\n{"vlaue":"b"}\n{"value":"c"}\n', code=1)
    contains(done.err, ["line 2 of standard input", "vlaue"], "the message")
    equal(cli.lines(topic), ["a"], "what came before was delivered")


def test_rejected_records_are_counted_and_reported(cli: Cli) -> None:
    topic = cli.topic("small", 1, max_message_bytes=1000)
    report = cli.json("produce", topic, stdin=f"small\n{'x' * 5000}\n", code=1)
    # If both records share a batch, the small one may be rejected too, or retried separately.
    equal((report["delivered"] + report["failed"], report["failed"] >= 1), (2, True), f"{report}")
    done = cli.run("produce", topic, "--max-record-bytes", 1000, stdin="x" * 2000, code=1)
    contains(done.err, ["line 1 of standard input", "--max-record-bytes"], "the client's own limit")
    done = cli.run("produce", unique("none"), stdin="x\n", code=3)
    contains(done.err, ["ottla topic create"], "a topic that does not exist is not created")


def test_an_oversized_record_in_a_backlog_fails_alone_and_holds_up_no_other(cli: Cli) -> None:
    topic = cli.topic("backlog", 1, max_message_bytes=20_000)
    lines = [str(number) for number in range(1, 100_001)]
    lines[49_999] = "x" * 30_000
    done = cli.run("produce", topic, "--timeout", "8s", stdin="\n".join(lines), code=1)
    contains(done.err, ["line 50000 of standard input", " 1 failed"], "only that record fails")
    assert cli.lines(topic) == lines[:49_999] + lines[50_000:]


def test_json_input_in_latin_1_is_refused_with_its_cause(cli: Cli, tmp_path: Path) -> None:
    (tmp_path / "old.jsonl").write_bytes('{"value":"café"}\n'.encode("latin-1"))
    done = cli.attempt("produce", cli.topic("latin", 1), "--input", "json", tmp_path / "old.jsonl")
    contains(done.err, ["line 1 of", "not UTF-8"], "the error")


def test_records_without_acknowledgements_are_not_called_delivered(cli: Cli) -> None:
    done = cli.run("produce", cli.topic("unconfirmed", 1), "--acks", 0, stdin="x\n")
    contains(done.err, ["sent without confirmation"], "the summary")


def test_an_interrupt_flushes_the_lines_read_so_far(cli: Cli) -> None:
    topic = cli.topic("interrupt", 1)
    running = cli.start("produce", topic, stdin=subprocess.PIPE)
    assert running.stdin is not None
    running.stdin.write(b"one\ntwo\n")
    running.stdin.flush()
    deadline = time.monotonic() + 10
    while cli.lines(topic) != ["one", "two"] and time.monotonic() < deadline:
        pass
    running.send_signal(signal.SIGINT)
    equal(running.wait(10), 130, "exit code")
    running.stdin.close()
    equal(cli.lines(topic), ["one", "two"], "lines typed are sent without waiting for more")


def test_produce_shows_its_progress_only_on_a_terminal(cli: Cli) -> None:
    topic = cli.topic("bar", 1)
    ours, theirs = pty.openpty()
    running = cli.start("produce", topic, stdin=subprocess.PIPE, stderr=theirs)
    os.close(theirs)
    assert running.stdin is not None
    for _ in range(8):
        running.stdin.write(b"x\n" * 200)
        running.stdin.flush()
        time.sleep(0.2)  # Run long enough for the progress bar to appear.
    running.stdin.close()
    shown = b""
    while True:
        try:
            piece = os.read(ours, 65536)
        except OSError:  # The terminal's other end is closed.
            break
        if not piece:
            break
        shown += piece
    equal(running.wait(20), 0, "exit code")
    contains(shown.decode(), ["records", "1600 records"], "the terminal")
