"""Writes the history of a run, which `ottla-verifier` judges: see docs/internals/verifier.md and `tests/crates/verifier/src/format.rs`.

An operation has two lines: `invoke` gives its id, and `ok`, `fail` (surely not done) or `info` (unknown) end it.
Everything else is one line, a `note`. Several processes may append to one file: each line is one write.
"""

import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from harness.target import default_binary

#: A field's value, as JSON has it.
Fields = Any

#: Made once: a run writes tens of thousands of lines a second beside what it measures.
_ENCODER = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False)


def place(topic: str, partition: int, offset: int | None = None) -> dict[str, Fields]:
    """A partition, with a position where one is meant."""
    found: dict[str, Fields] = {"topic": topic, "partition": partition}
    return found if offset is None else found | {"offset": offset}


def bounds(topic: str, partition: int, start: int, end: int) -> dict[str, Fields]:
    """A partition of a final read: from its log start up to its end."""
    return place(topic, partition) | {"start": start, "end": end}


def sent(
    topic: str, partition: int | None, value: str, offset: int | None = None, epoch: int | None = None
) -> dict[str, Fields]:
    """A record that is sent, with what its answer told."""
    fields = {"topic": topic, "partition": partition, "value": value, "offset": offset, "epoch": epoch}
    return {name: field for name, field in fields.items() if field is not None}


def polled(topic: str, partition: int, records: Iterable[Sequence[Fields]]) -> dict[str, Fields]:
    """Records of a partition in the order of delivery: (offset, value) or (offset, value, leader epoch)."""
    return {"topic": topic, "partition": partition, "records": [list(record) for record in records]}


class History:
    """Appends to a file. Threads may share one; a process name stands for one client, in one thread or under a lock.

    A context manager: leaving it closes the file.
    """

    def __init__(self, path: Path, clock: Any = time.monotonic_ns) -> None:
        self.path = path
        self._clock = clock
        self._lock = threading.Lock()
        self._next_id = 1
        #: What is under way: its process and op.
        self._open: dict[int, tuple[str, str]] = {}
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)

    def __enter__(self) -> "History":
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._file)

    def begin(
        self, run: str, faults: Sequence[str] = (), wanted: Sequence[str] = (),
        topics: Mapping[str, Mapping[str, bool]] | None = None, heal_limit_ms: int | None = None,
    ) -> None:
        """The header: the first line, written by one process only."""
        header: dict[str, Fields] = {"history": 1, "run": run, "faults": list(faults), "wanted": list(wanted)}
        if topics:
            header["topics"] = topics
        if heal_limit_ms is not None:
            header["heal_limit_ms"] = heal_limit_ms
        self._write(header)

    def invoke(self, process: str, op: str, **fields: Fields) -> int:
        """An operation begins; its id."""
        with self._lock:
            number = self._next_id
            self._next_id += 1
            self._open[number] = (process, op)
            self._event(process, "invoke", op, {"id": number, **fields})
        return number

    def ok(self, number: int, **fields: Fields) -> None:
        """It was done."""
        self._end(number, "ok", fields)

    def fail(self, number: int, **fields: Fields) -> None:
        """It was surely not done, and never will be."""
        self._end(number, "fail", fields)

    def info(self, number: int, **fields: Fields) -> None:
        """Nobody knows whether it was, or will be, done."""
        self._end(number, "info", fields)

    def note(self, process: str, op: str, **fields: Fields) -> None:
        """An event of one line."""
        with self._lock:
            self._event(process, "info", op, fields)

    def _end(self, number: int, kind: str, fields: Mapping[str, Fields]) -> None:
        with self._lock:
            process, op = self._open.pop(number)
            self._event(process, kind, op, {"id": number, **fields})

    def _event(self, process: str, kind: str, op: str, fields: Mapping[str, Fields]) -> None:
        # The lock is held: within a process the times of successive lines do not go back.
        self._write({"time": self._clock(), "process": process, "kind": kind, "op": op, **fields})

    def _write(self, line: Mapping[str, Fields]) -> None:
        data = (_ENCODER.encode(line) + "\n").encode()
        if os.write(self._file, data) != len(data):
            raise OSError(f"{self.path}: a line was written in part")


def verifier() -> Path:
    """The program, beside the binary that is tested."""
    return Path(os.environ.get("OTTLA_VERIFIER", default_binary().with_name("ottla-verifier")))


def require_verifier() -> None:
    """Ends with a hint where it was not built: better before a run than after it."""
    if not verifier().is_file():
        sys.exit(f"{verifier()} is missing: cargo build --release -p ottla-verifier")


def judge(path: Path) -> tuple[int, str]:
    """The verifier's exit code and what it says: 0 valid, 1 anomalies, 2 bad input, 3 unproven."""
    done = subprocess.run([verifier(), path], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr
