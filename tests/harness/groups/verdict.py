"""Checks a group's events: every record is delivered, and each partition has at most one owner at a time.

A new owner must resume at the last committed offset. It may reread uncommitted records, but must not reread committed
ones (guarantee `committed-offsets-survive`) or skip any. A commit is recorded only after it succeeded, so a commit
recorded before the new owner's first record really preceded it.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from harness.acks import Place
from harness.groups.events import Event, Kind
from harness.groups.group import Group, Member


@dataclass
class GroupReport:
    """The violations and statistics of one group."""

    violations: list[str] = field(default_factory=list)
    #: The (partition, offset) at which each record number was delivered.
    places: dict[int, Place] = field(default_factory=dict)
    #: Time of first delivery by record number.
    seen_at: dict[int, float] = field(default_factory=dict)
    #: Number of redelivered records. `rejected` counts failed commits by error code.
    redelivered: int = 0
    rejected: dict[int, int] = field(default_factory=lambda: defaultdict(int))
    #: Durations for which a partition had no owner during a handover.
    unowned_s: list[float] = field(default_factory=list)
    #: Number of partitions that members lost by being evicted from the group.
    lost: int = 0


@dataclass
class _Partition:
    owner: Member | None = None
    released_at: float | None = None
    #: Whether the current owner has yet to receive a record from this partition.
    fresh: bool = True
    #: One past the highest offset delivered to any member. `position` is the next offset for the current owner.
    reached: int = 0
    position: int = 0
    stored: int = 0


def read(group: Group) -> GroupReport:
    """Replays all members' events in time order and checks them."""
    found = GroupReport()
    partitions: dict[int, _Partition] = defaultdict(_Partition)
    for member, event in _in_order(group):
        if event is None:
            for partition in partitions.values():
                if partition.owner is member:
                    _release(partition, member.killed_at or 0.0)
            continue
        partition = partitions[event.partition]
        match event.kind:
            case Kind.ASSIGNED if event.partition >= 0:
                _assigned(found, partition, member, event)
            case Kind.REVOKED | Kind.LOST:
                found.lost += event.kind == Kind.LOST
                if partition.owner is member:
                    _release(partition, event.at)
            case Kind.RECORD:
                _record(found, partition, member, event)
            case Kind.COMMITTED:
                partition.stored = max(partition.stored, event.offset)
            case Kind.COMMIT_FAILED:
                found.rejected[event.offset] += 1
    return found


def unread(found: GroupReport, places: Mapping[int, Place]) -> list[str]:
    """Returns violations for records in the log that were not delivered, or were delivered at another offset."""
    missing = [number for number in places if number not in found.places]
    violations = [f"record {number} at {places[number]} was never delivered" for number in missing]
    for number, place in found.places.items():
        if places.get(number) != place:
            violations.append(f"record {number} was delivered at {place}, the log has it at {places.get(number)}")
    return violations


def _in_order(group: Group) -> Iterator[tuple[Member, Event | None]]:
    """Yields (member, event) in time order. An event of None means that the member was killed."""
    entries: list[tuple[float, int, Member, Event | None]] = []
    for member in group.members:
        entries += [(event.at, place, member, event) for place, event in enumerate(member.events)]
        if member.killed_at is not None:
            last = member.events[-1].at if member.events else 0.0
            entries.append((max(member.killed_at, last), len(member.events), member, None))
    entries.sort(key=lambda entry: entry[:2])
    for _, _, member, event in entries:
        yield member, event


def _release(partition: _Partition, at: float) -> None:
    partition.owner, partition.released_at = None, at


def _assigned(found: GroupReport, partition: _Partition, member: Member, event: Event) -> None:
    if partition.owner is not None and partition.owner is not member:
        found.violations.append(
            f"partition {event.partition} is {member.name}'s and still {partition.owner.name}'s "
            "(guarantee one-owner-per-partition)"
        )
    if partition.released_at is not None:
        found.unowned_s.append(event.at - partition.released_at)
    partition.owner, partition.released_at, partition.fresh = member, None, True


def _record(found: GroupReport, partition: _Partition, member: Member, event: Event) -> None:
    place = f"{event.partition}@{event.offset}"
    if partition.owner is not member:
        owner = partition.owner.name if partition.owner else "nobody"
        found.violations.append(f"{member.name} got {place}, which was {owner}'s")
    if partition.fresh and event.offset < partition.stored:
        found.violations.append(
            f"{member.name} began at {place}, but {partition.stored} was committed "
            "(guarantee committed-offsets-survive)"
        )
    if partition.fresh and event.offset > partition.reached:
        found.violations.append(f"{member.name} began at {place}, only {partition.reached} was reached")
    if not partition.fresh and event.offset != partition.position:
        found.violations.append(f"{member.name} got {place} instead of {partition.position}")
    partition.fresh, partition.position = False, event.offset + 1
    found.redelivered += event.offset < partition.reached
    partition.reached = max(partition.reached, event.offset + 1)
    known = found.places.setdefault(event.number, (event.partition, event.offset))
    if known != (event.partition, event.offset):
        found.violations.append(f"record {event.number} was delivered at {known} and at {place}")
    found.seen_at.setdefault(event.number, event.at)
