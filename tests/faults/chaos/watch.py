"""Records leader changes, coordinator moves, ISR changes and log truncations in the history."""

import threading
from collections.abc import Mapping
from dataclasses import replace

from faults.chaos.rig import Rig
from harness import topics
from harness.history import Fields, History, place
from harness.topics import Partition

_EVERY_S = 0.25
#: The leader of a partition of this topic is the coordinator of the groups in that partition.
_OFFSETS = "__consumer_offsets"
#: The message that a follower logs when it truncates its log to match the leader's.
_TRUNCATING = "truncating log"


class Watch:
    """A thread that polls metadata and records changes in the history, for the duration of a `with` block."""

    def __init__(self, rig: Rig, names: tuple[str, ...], history: History) -> None:
        self._rig, self._names, self._history = rig, names, history
        self._known: dict[tuple[str, int], Partition] = {}
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="watch")
        #: Number of occurrences by event type.
        self.events: dict[str, int] = {}

    def __enter__(self) -> "Watch":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._thread.join()
        self._count_truncations()

    def _run(self) -> None:
        client = topics.admin(self._rig.cluster.bootstrap)
        while not self._stopping.wait(_EVERY_S):
            self.take(topics.describe_all(client) or {})

    def take(self, found: Mapping[str, Mapping[int, Partition]]) -> None:
        """Records the leader and ISR changes since the previous metadata snapshot."""
        for name in (*self._names, _OFFSETS):
            for number, now in found.get(name, {}).items():
                before = self._known.get((name, number), now)
                self._compare(name, number, before, now)
                # Remember the last leader while there is none, so that the next leader is compared with it.
                self._known[name, number] = now if now.leader >= 0 else replace(now, leader=before.leader)

    def _compare(self, name: str, number: int, before: Partition, now: Partition) -> None:
        if now.leader not in (before.leader, -1):
            event = "coordinator-move" if name == _OFFSETS else "leader-change"
            self._note(event, f"{before.leader}, then {now.leader}", place(name, number))
        if set(before.isr) - set(now.isr):
            self._note("isr-shrink", f"{before.isr}, then {now.isr}", place(name, number))
        if set(now.isr) - set(before.isr):
            self._note("isr-growth", f"{before.isr}, then {now.isr}", place(name, number))

    def _count_truncations(self) -> None:
        # Counts truncations in the node logs. A metric would be reset by every restart.
        for node in self._rig.cluster.node_ids:
            count = self._rig.log_text(node).count(_TRUNCATING)
            if count:
                self._note("truncation", f"node {node}, {count} times", times=count)

    def _note(self, event: str, seen: str, *partitions: dict[str, Fields], times: int = 1) -> None:
        self.events[event] = self.events.get(event, 0) + times
        self._history.note("watch", "event", event=event, partitions=list(partitions), seen=seen)
