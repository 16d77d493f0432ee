"""Tests the fault scheduling, stall statistics and event detection of `chaos`."""

import tempfile
from pathlib import Path
from random import Random
from types import SimpleNamespace

from faults.chaos import figures, kinds
from faults.chaos.fault import FAULTS, Resource
from faults.chaos.nemesis import Nemesis
from faults.chaos.watch import Watch
from harness.history import History, sent
from harness.topics import Partition

_DOCS = Path(__file__).resolve().parents[3] / "docs/internals/chaos.md"


def _nemesis(seed: int) -> Nemesis:
    cluster = SimpleNamespace(node_ids=(1, 2, 3), active_controller=lambda: 2)
    rig = SimpleNamespace(cluster=cluster, disks={1: None})
    return Nemesis(rig, None, list(FAULTS.values()), Random(seed), ("t",), "g", print)  # type: ignore[arg-type]


class TestScheduling:
    def setup_method(self) -> None:
        # There is no real cluster, so stub the role lookup.
        kinds.processes  # noqa: B018 - registers the faults.
        self.nemesis = _nemesis(7)
        self.nemesis.role_of = lambda role, free: min(free)  # type: ignore[method-assign]

    def test_every_fault_is_drawn_before_any_repeats(self) -> None:
        dealt: list[str] = []
        while len(dealt) < len(FAULTS):
            dealt += [fault.name for fault, _ in self.nemesis.acts(self.nemesis.deal())]
        assert set(dealt[:len(FAULTS)]) == set(FAULTS)

    def test_concurrent_faults_never_share_a_resource(self) -> None:
        for _ in range(300):
            taken: set[tuple[Resource, int]] = set()
            acts = self.nemesis.acts(self.nemesis.deal())
            assert acts
            for fault, act in acts:
                held = {(resource, node) for resource in fault.resources for node in act.nodes}
                assert not held & taken, [fault.name for fault, _ in acts]
                taken |= held
            assert sum(resource is Resource.DATA for resource, _ in taken) <= 1


class TestStalls:
    def test_a_stall_is_the_time_in_which_a_record_waited(self) -> None:
        times = iter(int(at * 1e9) for at in (10.0, 10.1, 11.0, 11.0, 12.0, 14.0, 14.1, 20.0, 20.1))
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "h"
            with History(path, lambda: next(times)) as history:
                first = history.invoke("p", "send", sends=[sent("t", 0, "1")])
                history.ok(first, sends=[sent("t", 0, "1", 0)])
                history.note("nemesis", "fault", phase="start", fault="kill", target="node 1")
                second = history.invoke("p", "send", sends=[sent("t", 0, "2")])
                history.note("nemesis", "fault", phase="stop", fault="kill", target="node 1")
                history.ok(second, sends=[sent("t", 0, "2", 1)])
                third = history.invoke("p", "send", sends=[sent("t", 0, "3")])
                history.ok(third, sends=[sent("t", 0, "3", 2)])
            found = figures.read(path)
        assert [stall["s"] for stall in found["stalls"]] == [3.0, 5.9]
        assert found["faults"][0]["stall_s"] == 5.9
        assert found["operations"] == {"ok": 3}


class TestWatching:
    def _events(self, *leaders: int) -> dict[str, int]:
        """Returns the events recorded for a sequence of partition leaders, where -1 means no leader."""
        with tempfile.TemporaryDirectory() as directory, History(Path(directory) / "h") as history:
            watch = Watch(None, ("t",), history)  # type: ignore[arg-type]
            for leader in leaders:
                watch.take({"t": {0: Partition(leader, (1, 2, 3), (1, 2, 3))}})
            return watch.events

    def test_a_returning_leader_is_not_a_change(self) -> None:
        assert self._events(1, -1, 1) == {}

    def test_a_new_leader_after_a_leaderless_period_is_a_change(self) -> None:
        assert self._events(1, -1, -1, 2) == {"leader-change": 1}


class TestDocumented:
    def test_the_page_has_every_fault(self) -> None:
        page = _DOCS.read_text()
        missing = [name for name, fault in FAULTS.items() if f"| `{name}` | {fault.description} |" not in page]
        assert missing == []
