"""What the clients do, and the lines in which they report it. `libraries/MatrixClients.java` has the same constants."""

import enum
import os
import time
from dataclasses import dataclass

PARTITIONS = 3
#: The topic that all group members read.
FEED = "feed"
#: A producer pauses for this long after it has sent one record to each partition.
ROUND_S = 0.5


class Role(enum.StrEnum):
    """How a library is used."""

    DEFAULT = "default"
    IDEMPOTENT = "idempotent"
    TRANSACTIONAL = "transactional"
    MEMBER = "member"
    MEMBER_848 = "member-848"

    @property
    def is_member(self) -> bool:
        """Whether the client consumes."""
        return self in (Role.MEMBER, Role.MEMBER_848)


class Kind(enum.StrEnum):
    """What happened."""

    #: A record was acknowledged, committed in a transaction, or delivered to a member.
    DONE = "done"
    #: The producer gave up on a record, or aborted its transaction.
    FAILED = "failed"
    #: The application had to replace its client.
    FATAL = "fatal"


@dataclass(frozen=True)
class Event:
    """One line of a program's output."""

    #: The time of the monotonic clock, which all processes share.
    at: float
    name: str
    kind: Kind
    partition: int
    #: A producer's round, which is also the record's value, or the offset that a member received.
    number: int

    @classmethod
    def parse(cls, line: str) -> "Event":
        """Reads a line that `report` wrote."""
        nanos, name, kind, partition, number = line.split()
        return cls(int(nanos) / 1e9, name, Kind(kind), int(partition), int(number))


def report(name: str, kind: Kind, partition: int = -1, number: int = -1) -> None:
    """Writes an event to stdout, in one call, so that threads do not mix their lines."""
    os.write(1, f"{time.monotonic_ns()} {name} {kind} {partition} {number}\n".encode())
