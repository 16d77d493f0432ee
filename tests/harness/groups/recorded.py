"""Converts the event files of group members into verifier history entries."""

from collections.abc import Sequence
from itertools import groupby
from pathlib import Path

from harness.commits import record_commit
from harness.groups.events import Event, Kind
from harness.groups.group import Group, Member
from harness.history import History, place, polled

_CHANGES = {Kind.ASSIGNED: "assigned", Kind.REVOKED: "revoked", Kind.LOST: "lost"}


class _Clock:
    """A clock that replays the timestamps of recorded events."""

    def __init__(self) -> None:
        self.ns = 0

    def reach(self, at: float) -> None:
        """Advances the clock to `at`, unless it is already later."""
        self.ns = max(self.ns, int(at * 1e9))

    def __call__(self) -> int:
        return self.ns


def write(path: Path, group: Group) -> None:
    """Appends the events of all members to the history. Call it after the members have exited."""
    for member in group.members:
        clock = _Clock()
        with History(path, clock) as history:
            _write_member(history, clock, group, member)


def _write_member(history: History, clock: _Clock, group: Group, member: Member) -> None:
    process = member.reader.path.stem
    moved: set[int] = set()
    commits = _Commits(history, clock, process, group)
    # The records of one poll share a timestamp.
    for (at, kind), found in groupby(member.events, key=lambda event: (event.at, event.kind)):
        events = list(found)
        clock.reach(at)
        match kind:
            case Kind.BEGAN:
                history.note(process, "subscribe", topics=[group.topic], group=group.name)
            case Kind.ASSIGNED | Kind.REVOKED | Kind.LOST:
                numbers = [event.partition for event in events if event.partition >= 0]
                moved.update(numbers)
                commits.forget(numbers)
                places = [place(group.topic, number) for number in numbers]
                history.note(process, "ownership", group=group.name, change=_CHANGES[kind], partitions=places)
            case Kind.RECORD:
                _write_poll(history, process, group.topic, events, moved)
                moved.clear()
            case Kind.COMMITTING:
                commits.begin(events)
            case Kind.COMMITTED:
                commits.confirm(events)
            case Kind.CLOSED:
                history.note(process, "crash-client")
    if member.killed_at is not None:
        clock.reach(member.killed_at)
        history.note(process, "crash-client")


class _Commits:
    """Records a member's commits. A failed commit stays pending, because an earlier attempt may have succeeded."""

    def __init__(self, history: History, clock: _Clock, process: str, group: Group) -> None:
        self._history, self._clock, self._process, self._group = history, clock, process, group
        #: Operation id and start time of each pending commit, by (partition, offset).
        self._open: dict[tuple[int, int], tuple[int, int]] = {}

    def begin(self, events: Sequence[Event]) -> None:
        """Starts one commit operation per partition, because partitions succeed or fail independently."""
        for event in events:
            places = [place(self._group.topic, event.partition, event.offset)]
            number = self._history.invoke(self._process, "commit-offset", group=self._group.name, partitions=places)
            self._open[event.partition, event.offset] = number, self._clock.ns

    def confirm(self, events: Sequence[Event]) -> None:
        """Completes the pending commits that these events acknowledge."""
        for event in events:
            begun = self._open.pop((event.partition, event.offset), None)
            if begun is not None:
                number, began_ns = begun
                places = [place(self._group.topic, event.partition, event.offset)]
                seconds = (self._clock.ns - began_ns) / 1e9
                record_commit(self._history, number, self._process, self._group.name, places, seconds)

    def forget(self, partitions: Sequence[int]) -> None:
        """Leaves the pending commits of reassigned partitions unresolved.

        The client may retry them under a new member id, so a success would not prove that the old member still owned
        the partition.
        """
        for key in [key for key in self._open if key[0] in partitions]:
            del self._open[key]


def _write_poll(history: History, process: str, topic: str, events: Sequence[Event], moved: set[int]) -> None:
    number = history.invoke(process, "poll")
    polls = [
        polled(topic, partition, [(event.offset, str(event.number)) for event in found])
        for partition, found in groupby(events, key=lambda event: event.partition)
    ]
    history.ok(number, polls=polls, rebalanced=[place(topic, partition) for partition in sorted(moved)])
