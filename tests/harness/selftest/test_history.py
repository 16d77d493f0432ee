"""Checks `harness.history` against the golden file that the Rust recorder is also tested with."""

import itertools
import json
import tempfile
from pathlib import Path

from harness.history import History, bounds, place, polled, sent

GOLDEN = Path(__file__).parents[3] / "crates/tools/verifier/golden/format/every-op.jsonl"


def write(path: Path) -> None:
    """Writes a history with every kind of line."""
    ticks = itertools.count(10, 10)
    with History(path, clock=lambda: next(ticks)) as history:
        history.begin("every op", ["cut"], ["leader-change"], {"t": {"trimmed": True}}, heal_limit_ms=1000)
        _clients(history)
        _rest(history)


def _clients(history: History) -> None:
    number = history.invoke("p", "send", sends=[sent("t", None, "a"), sent("t", 1, "b")], idempotent=False)
    history.ok(number, sends=[sent("t", 0, "a", 5, 2), sent("t", 1, "b")])
    number = history.invoke("p", "send", sends=[sent("t", 0, "7")])
    history.fail(number, error="zu groß")
    history.note("c", "assign", partitions=[place("t", 0, 5)])
    history.note("c", "seek", partitions=[place("t", 0, 5)])
    history.note("c", "subscribe", topics=["t"], group="g")
    number = history.invoke("c", "poll")
    # A value may be an integer.
    history.info(number, polls=[polled("t", 0, [(5, "a", 2), (6, 7)])], rebalanced=[place("t", 0)])
    history.note("c", "crash-client")


def _rest(history: History) -> None:
    number = history.invoke("c", "commit-offset", group="g", partitions=[place("t", 0, 5)])
    history.ok(number)
    number = history.invoke("c", "committed-offset", group="g", partitions=[place("t", 0)])
    history.ok(number, partitions=[place("t", 0)])
    number = history.invoke("c", "list-offsets", spec="latest", partitions=[place("t", 0)])
    history.ok(number, partitions=[place("t", 0, 9)])
    number = history.invoke("c", "final-read")
    history.ok(number, partitions=[bounds("t", 0, 5, 9)])
    number = history.invoke("a", "admin", action="configure", name="t", configs={"k": "v", "l": None})
    history.fail(number, error="INVALID_CONFIG")
    number = history.invoke("a", "admin", action="describe", name="t")
    history.ok(number, exists=True, configs={"k": "v", "l": None})
    history.note("c", "ownership", group="g", change="assigned", partitions=[place("t", 0)])
    history.note("n", "fault", fault="cut", phase="probe", target="node 2", in_force=True, seen="refused")
    history.note("n", "event", event="leader-change", seen="epoch 3")
    for op in ("begin-transaction", "abort-transaction", "begin-transaction"):
        history.note("p", op)
    history.ok(history.invoke("p", "commit-transaction"))


class TestAgreement:
    def test_the_python_history_writer_matches_the_golden_file(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "every-op.jsonl"
            write(path)
            lines = [json.loads(line) for line in path.read_text().splitlines()]
        assert lines == [json.loads(line) for line in GOLDEN.read_text().splitlines()]
