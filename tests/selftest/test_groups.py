"""`groups.verdict` and the verifier on what members saw, made by hand."""

import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from groups import recorded
from groups.events import Event, Kind
from groups.group import Group
from groups.verdict import Reading, read, unread
from harness.history import History, judge, place, verifier


class _History:
    """Events of some members, a second apart in the order of the calls."""

    def __init__(self) -> None:
        self._now = 0.0
        self.members: dict[str, SimpleNamespace] = {}

    def tell(self, name: str, kind: Kind, *offsets: int) -> "_History":
        """Events of partition 0; the number of a record is its offset."""
        for offset in offsets or (-1,):
            self._now += 1
            number = offset if kind == Kind.RECORD else -1
            self._member(name).events.append(Event(self._now, kind, 0, offset, number))
        return self

    def kill(self, name: str) -> "_History":
        self._now += 1
        self._member(name).killed_at = self._now
        return self

    def read(self) -> Reading:
        return read(self.group())

    def group(self) -> Group:
        members = list(self.members.values())
        return SimpleNamespace(name="g", topic="t", members=members)  # type: ignore[return-value]

    def _member(self, name: str) -> SimpleNamespace:
        follower = SimpleNamespace(path=Path(name))
        return self.members.setdefault(name, SimpleNamespace(name=name, events=[], killed_at=None, follower=follower))


def _owner(name: str, *records: int, stored: int | None = None, history: _History | None = None) -> _History:
    history = history or _History()
    history.tell(name, Kind.ASSIGNED).tell(name, Kind.RECORD, *records)
    return history if stored is None else history.tell(name, Kind.COMMITTED, stored)


class TestVerdictFinds:
    def test_nothing_where_what_was_not_stored_is_read_again(self) -> None:
        history = _owner("a", 0, 1, 2, stored=1).tell("a", Kind.REVOKED)
        found = _owner("b", 1, 2, 3, history=history).read()
        assert (found.violations, found.again) == ([], 2)
        assert unread(found, {number: (0, number) for number in range(4)}) == []

    def test_stored_records_that_are_read_again(self) -> None:
        history = _owner("a", 0, 1, 2, stored=3).tell("a", Kind.REVOKED)
        assert "3 was stored" in _owner("b", 2, 3, history=history).read().violations[0]

    def test_records_that_nobody_read(self) -> None:
        history = _owner("a", 0, 1).tell("a", Kind.REVOKED)
        found = _owner("b", 3, history=history).read()
        assert "only 2 was reached" in found.violations[0]
        assert len(unread(found, {number: (0, number) for number in range(4)})) == 1

    def test_a_gap_and_a_repetition_within_one_ownership(self) -> None:
        assert "instead of 1" in _owner("a", 0, 2).read().violations[0]
        assert "instead of 1" in _owner("a", 0, 0).read().violations[0]

    def test_two_owners_at_once(self) -> None:
        assert "G-3" in _owner("b", 1, history=_owner("a", 0)).read().violations[0]

    def test_no_second_owner_where_the_first_died_or_was_told_that_it_lost_its_place(self) -> None:
        assert _owner("b", 0, history=_owner("a", 0).kill("a")).read().violations == []
        assert _owner("b", 0, history=_owner("a", 0).tell("a", Kind.LOST)).read().violations == []

    def test_a_record_for_somebody_who_does_not_own_the_partition(self) -> None:
        found = _owner("a", 0).tell("a", Kind.REVOKED).tell("a", Kind.RECORD, 1).read()
        assert "nobody's" in found.violations[0]


@pytest.mark.skipif(not verifier().exists(), reason="ottla-verifier is not built")
class TestJudged:
    """The history that members leave, as the verifier takes it."""

    def _judge(self, history: _History, committed: int) -> str:
        """In the end this offset is read from outside."""
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "run.jsonl"
            with History(path) as run:
                run.begin("groups")
                recorded.write(path, history.group())
                number = run.invoke("watch", "committed-offset", group="g", partitions=[place("t", 0)])
                run.ok(number, partitions=[place("t", 0, committed)])
            return judge(path)[1]

    def _committed(self) -> _History:
        return _owner("a", 0, 1, 2).tell("a", Kind.COMMITTING, 3).tell("a", Kind.COMMITTED, 3)

    def test_an_offset_that_was_confirmed_must_not_go_back(self) -> None:
        assert "K-20" not in self._judge(self._committed(), 3)
        assert "K-20" in self._judge(self._committed(), 2)

    def test_whoever_commits_still_owns_the_partition(self) -> None:
        history = _owner("b", 1, history=_owner("a", 0)).tell("a", Kind.COMMITTING, 1)
        history.tell("b", Kind.COMMITTING, 2).tell("b", Kind.COMMITTED, 2)
        assert "K-21" not in self._judge(history, 2)
        assert "K-21" in self._judge(history.tell("a", Kind.COMMITTED, 1), 2)

    def test_a_commit_of_one_who_has_lost_its_place_proves_nothing(self) -> None:
        history = _owner("b", 1, history=_owner("a", 0)).tell("a", Kind.COMMITTING, 1).tell("a", Kind.LOST)
        history.tell("b", Kind.COMMITTING, 2).tell("b", Kind.COMMITTED, 2)
        assert "K-21" not in self._judge(history.tell("a", Kind.COMMITTED, 1), 2)
