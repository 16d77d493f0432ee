"""Writes the operation history that `ottla-verifier` checks.

An operation takes two lines: `invoke` assigns its id, and `ok`, `fail` (definitely not applied) or `info` (outcome
unknown) completes it. Any other event is a one-line `note`. Each line is a single write, so several processes can
append to one file. See crates/tools/verifier/README.md and `crates/tools/verifier/src/format.rs`.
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

from harness.target import build_hint, default_binary

#: Any JSON value.
Fields = Any

#: Reuse one encoder: a run writes tens of thousands of lines per second while it measures latency.
_ENCODER = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False)


def place(topic: str, partition: int, offset: int | None = None) -> dict[str, Fields]:
    """Builds the history entry for a partition, with an optional offset."""
    found: dict[str, Fields] = {"topic": topic, "partition": partition}
    return found if offset is None else found | {"offset": offset}


def bounds(topic: str, partition: int, start: int, end: int) -> dict[str, Fields]:
    """Builds the history entry for a partition's log start and end offsets in the final read."""
    return place(topic, partition) | {"start": start, "end": end}


def sent(
    topic: str, partition: int | None, value: str, offset: int | None = None, epoch: int | None = None
) -> dict[str, Fields]:
    """Builds the history entry for a produced record, with the acknowledged offset and epoch if known."""
    fields = {"topic": topic, "partition": partition, "value": value, "offset": offset, "epoch": epoch}
    return {name: field for name, field in fields.items() if field is not None}


def polled(topic: str, partition: int, records: Iterable[Sequence[Fields]]) -> dict[str, Fields]:
    """Builds the history entry for polled records, each (offset, value) or (offset, value, leader epoch)."""
    return {"topic": topic, "partition": partition, "records": [list(record) for record in records]}


class History:
    """Appends events to a history file.

    As a context manager, closes the file on exit.

    Threads may share an instance. Each process name identifies one client and must not be used concurrently.
    """

    def __init__(self, path: Path, clock: Any = time.monotonic_ns) -> None:
        self.path = path
        self._clock = clock
        self._lock = threading.Lock()
        self._next_id = 1
        #: Process name and operation type of each pending operation, by id.
        self._open: dict[int, tuple[str, str]] = {}
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)

    def __enter__(self) -> "History":
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._file)

    def begin(
        self, run: str, faults: Sequence[str] = (), wanted: Sequence[str] = (),
        topics: Mapping[str, Mapping[str, bool]] | None = None, heal_limit_ms: int | None = None,
        copies: Mapping[str, str] | None = None,
    ) -> None:
        """Writes the header line. Exactly one process must call this, before any event is written."""
        header: dict[str, Fields] = {"history": 1, "run": run, "faults": list(faults), "wanted": list(wanted)}
        if topics:
            header["topics"] = topics
        if copies:
            header["copies"] = copies
        if heal_limit_ms is not None:
            header["heal_limit_ms"] = heal_limit_ms
        self._write(header)

    def invoke(self, process: str, op: str, **fields: Fields) -> int:
        """Records the start of an operation and returns its id."""
        with self._lock:
            number = self._next_id
            self._next_id += 1
            self._open[number] = (process, op)
            self._event(process, "invoke", op, {"id": number, **fields})
        return number

    def ok(self, number: int, **fields: Fields) -> None:
        """Records that the operation succeeded."""
        self._end(number, "ok", fields)

    def fail(self, number: int, **fields: Fields) -> None:
        """Records that the operation definitely did not and will not take effect."""
        self._end(number, "fail", fields)

    def info(self, number: int, **fields: Fields) -> None:
        """Records that the operation's outcome is unknown: it may have taken effect, or may do so later."""
        self._end(number, "info", fields)

    def note(self, process: str, op: str, **fields: Fields) -> None:
        """Records a standalone event that has no completion."""
        with self._lock:
            self._event(process, "info", op, fields)

    def _end(self, number: int, kind: str, fields: Mapping[str, Fields]) -> None:
        with self._lock:
            process, op = self._open.pop(number)
            self._event(process, kind, op, {"id": number, **fields})

    def _event(self, process: str, kind: str, op: str, fields: Mapping[str, Fields]) -> None:
        # The caller holds the lock, so this process writes its lines in timestamp order.
        self._write({"time": self._clock(), "process": process, "kind": kind, "op": op, **fields})

    def _write(self, line: Mapping[str, Fields]) -> None:
        data = (_ENCODER.encode(line) + "\n").encode()
        if os.write(self._file, data) != len(data):
            raise OSError(f"{self.path}: short write")


def verifier() -> Path:
    """Returns the path of `ottla-verifier`, by default next to the binary under test."""
    return Path(os.environ.get("OTTLA_VERIFIER", default_binary().with_name("ottla-verifier")))


def require_verifier() -> None:
    """Exits with a build hint if the verifier is missing, before any time is spent on a run."""
    if not verifier().is_file():
        sys.exit(build_hint(verifier()))


def run_verifier(path: Path) -> tuple[int, str]:
    """Runs the verifier and returns its exit code (0 valid, 1 anomalies, 2 bad input, 3 unproven) and output."""
    done = subprocess.run([verifier(), path], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr
