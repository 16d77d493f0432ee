"""Tests `harness.groups.verdict` and the verifier with hand-written member events."""

import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.groups import recorded
from harness.groups.events import Event, Kind
from harness.groups.group import Group
from harness.groups.verdict import GroupReport, read, unread
from harness.history import History, place, run_verifier, verifier


class _History:
    """Builds member events, timestamped one second apart in call order."""

    def __init__(self) -> None:
        self._now = 0.0
        self.members: dict[str, SimpleNamespace] = {}

    def add(self, name: str, kind: Kind, *offsets: int) -> "_History":
        """Adds events for partition 0. Each record's number equals its offset."""
        for offset in offsets or (-1,):
            self._now += 1
            number = offset if kind == Kind.RECORD else -1
            self._member(name).events.append(Event(self._now, kind, 0, offset, number))
        return self

    def kill(self, name: str) -> "_History":
        self._now += 1
        self._member(name).killed_at = self._now
        return self

    def read(self) -> GroupReport:
        return read(self.group())

    def group(self) -> Group:
        members = list(self.members.values())
        return SimpleNamespace(name="g", topic="t", members=members)  # type: ignore[return-value]

    def _member(self, name: str) -> SimpleNamespace:
        reader = SimpleNamespace(path=Path(name))
        return self.members.setdefault(name, SimpleNamespace(name=name, events=[], killed_at=None, reader=reader))


def _owner(name: str, *records: int, stored: int | None = None, history: _History | None = None) -> _History:
    history = history or _History()
    history.add(name, Kind.ASSIGNED).add(name, Kind.RECORD, *records)
    return history if stored is None else history.add(name, Kind.COMMITTED, stored)


class TestVerdictFinds:
    def test_the_group_check_accepts_redelivered_uncommitted_records(self) -> None:
        history = _owner("a", 0, 1, 2, stored=1).add("a", Kind.REVOKED)
        found = _owner("b", 1, 2, 3, history=history).read()
        assert (found.violations, found.redelivered) == ([], 2)
        assert unread(found, {number: (0, number) for number in range(4)}) == []

    def test_the_group_check_reports_redelivered_committed_records(self) -> None:
        history = _owner("a", 0, 1, 2, stored=3).add("a", Kind.REVOKED)
        assert "3 was committed" in _owner("b", 2, 3, history=history).read().violations[0]

    def test_the_group_check_reports_skipped_records(self) -> None:
        history = _owner("a", 0, 1).add("a", Kind.REVOKED)
        found = _owner("b", 3, history=history).read()
        assert "only 2 was reached" in found.violations[0]
        assert len(unread(found, {number: (0, number) for number in range(4)})) == 1

    def test_the_group_check_reports_gaps_and_repeats_while_one_member_owns_a_partition(self) -> None:
        assert "instead of 1" in _owner("a", 0, 2).read().violations[0]
        assert "instead of 1" in _owner("a", 0, 0).read().violations[0]

    def test_the_group_check_reports_two_concurrent_owners_of_a_partition(self) -> None:
        assert "one-owner-per-partition" in _owner("b", 1, history=_owner("a", 0)).read().violations[0]

    def test_the_group_check_accepts_a_new_owner_if_the_previous_one_was_killed_or_evicted(self) -> None:
        assert _owner("b", 0, history=_owner("a", 0).kill("a")).read().violations == []
        assert _owner("b", 0, history=_owner("a", 0).add("a", Kind.LOST)).read().violations == []

    def test_the_group_check_reports_a_record_delivered_to_a_member_that_does_not_own_it(self) -> None:
        found = _owner("a", 0).add("a", Kind.REVOKED).add("a", Kind.RECORD, 1).read()
        assert "nobody's" in found.violations[0]


@pytest.mark.skipif(not verifier().exists(), reason="ottla-verifier is not built")
class TestVerifier:
    """Runs the verifier on histories converted from member events."""

    def _run_verifier(self, history: _History, committed: int) -> str:
        """Appends an offset fetch that returns `committed`, and returns the verifier's output."""
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "run.jsonl"
            with History(path) as run:
                run.begin("groups")
                recorded.write(path, history.group())
                number = run.invoke("watch", "committed-offset", group="g", partitions=[place("t", 0)])
                run.ok(number, partitions=[place("t", 0, committed)])
            return run_verifier(path)[1]

    def _committed(self) -> _History:
        return _owner("a", 0, 1, 2).add("a", Kind.COMMITTING, 3).add("a", Kind.COMMITTED, 3)

    def test_a_committed_offset_must_not_decrease(self) -> None:
        assert "committed-offset-went-back" not in self._run_verifier(self._committed(), 3)
        assert "committed-offset-went-back" in self._run_verifier(self._committed(), 2)

    def test_a_successful_commit_proves_that_the_member_still_owned_the_partition(self) -> None:
        history = _owner("b", 1, history=_owner("a", 0)).add("a", Kind.COMMITTING, 1)
        history.add("b", Kind.COMMITTING, 2).add("b", Kind.COMMITTED, 2)
        assert "two-owners" not in self._run_verifier(history, 2)
        assert "two-owners" in self._run_verifier(history.add("a", Kind.COMMITTED, 1), 2)

    def test_a_commit_after_eviction_does_not_prove_that_the_member_owned_the_partition(self) -> None:
        history = _owner("b", 1, history=_owner("a", 0)).add("a", Kind.COMMITTING, 1).add("a", Kind.LOST)
        history.add("b", Kind.COMMITTING, 2).add("b", Kind.COMMITTED, 2)
        assert "two-owners" not in self._run_verifier(history.add("a", Kind.COMMITTED, 1), 2)
