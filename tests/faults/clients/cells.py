"""Measures what a fault did to one client."""

import enum
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from faults.clients.events import PARTITIONS, Kind, Role
from faults.clients.fleet import Client


class Harm(enum.StrEnum):
    """The ways in which a fault can harm a client, other than by delaying it."""

    #: Acknowledged records that are not in the log, or offsets that a member skipped.
    LOST = "lost"
    #: Further copies of records in the log, or further deliveries to a member.
    TWICE = "twice"
    REORDERED = "reordered"
    #: Records of aborted transactions that a `read_committed` consumer receives.
    EXPOSED = "exposed"
    FAILED = "failed"
    FATAL = "fatal"


@dataclass(frozen=True)
class Cell:
    """The result of one client in one fault."""

    client: Client
    #: The longest time in which one of the partitions made no progress.
    stall_s: float
    harms: Counter[Harm]

    def __str__(self) -> str:
        harms = ", ".join(f"{count} {harm}" for harm, count in self.harms.items())
        return f"{self.stall_s:.0f} ({harms})" if harms else f"{self.stall_s:.0f}"


def measure(client: Client, began: float, ended: float, stored: Sequence[Sequence[int]]) -> Cell:
    """Judges the events up to `ended`. `stored` has the values in each partition of a producer's topic."""
    events = [event for event in client.events if event.at <= ended]
    kinds = Counter(event.kind for event in events if event.at > began)
    harms = Counter({Harm.FAILED: kinds[Kind.FAILED], Harm.FATAL: kinds[Kind.FATAL]})
    stall_s = 0.0
    for partition in range(PARTITIONS):
        own = [event for event in events if event.partition == partition]
        done = [event for event in own if event.kind is Kind.DONE]
        times = [began, *(event.at for event in done if event.at > began), ended]
        stall_s = max(stall_s, *(later - earlier for earlier, later in pairwise(times)))
        numbers = [event.number for event in done]
        if client.role.is_member:
            harms += _compare(expected=range(max(numbers)), found=numbers)
        else:
            harms += _compare(expected=numbers, found=stored[partition])
        if client.role is Role.TRANSACTIONAL:
            aborted = {event.number for event in own if event.kind is Kind.FAILED}
            harms += Counter({Harm.EXPOSED: len(aborted.intersection(stored[partition]))})
    return Cell(client, stall_s, harms)


def _compare(expected: Sequence[int], found: Sequence[int]) -> Counter[Harm]:
    first_copies = list(dict.fromkeys(found))
    return Counter({
        Harm.LOST: len(set(expected) - set(found)),
        Harm.TWICE: len(found) - len(first_copies),
        Harm.REORDERED: sum(later < earlier for earlier, later in pairwise(first_copies)),
    })
