"""A per-member file of consumer group events, with fixed-size entries.

Each event is written before the cluster can observe its effect: records before their offsets are committed, and
revocations before the callback returns. The file of a killed member is therefore complete.
"""

import enum
import os
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

#: Entry layout: monotonic time (shared by all processes on a machine), kind, partition, offset, record number.
_ENTRY = struct.Struct("<dbiqq")


class Kind(enum.IntEnum):
    """The type of a group member event."""

    #: The partition was assigned to the member.
    ASSIGNED = 0
    #: The partition was revoked in a rebalance.
    REVOKED = 1
    #: The member lost the partition because it was evicted from the group.
    LOST = 2
    #: The member received a record.
    RECORD = 3
    #: An offset commit succeeded.
    COMMITTED = 4
    #: An offset commit failed. The event's `offset` holds the error code.
    COMMIT_FAILED = 5
    #: The member subscribed and started to join the group.
    BEGAN = 6
    #: The consumer was closed. A static member stays in the group until its session expires.
    CLOSED = 7
    #: The member sent an offset commit.
    COMMITTING = 8


@dataclass(frozen=True, slots=True)
class Event:
    """One entry in a member's event file."""

    at: float
    kind: Kind
    partition: int
    offset: int
    number: int


class Writer:
    """Appends to a member's event file without buffering, so the events survive SIGKILL."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)

    def write(self, *events: Event) -> None:
        """Appends the events with a single system call."""
        packed = (_ENTRY.pack(e.at, e.kind, e.partition, e.offset, e.number) for e in events)
        os.write(self._file, b"".join(packed))


class EventReader:
    """Reads a member's file as it grows."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._read = 0

    def new(self) -> Iterator[Event]:
        """Yields the events appended since the last call."""
        if not self.path.exists():
            return
        with self.path.open("rb") as file:
            file.seek(self._read)
            data = file.read()
        data = data[: len(data) - len(data) % _ENTRY.size]
        self._read += len(data)
        for at, kind, partition, offset, number in _ENTRY.iter_unpack(data):
            yield Event(at, Kind(kind), partition, offset, number)
