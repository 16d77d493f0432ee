"""Runs the demo's three consumer processes and tracks the records that they receive."""

import subprocess
import sys
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from examples.flights.member import ASSIGNED, ENTRY
from harness.topics import CLIENT

MEMBERS = 3
NAME = "flights-readers"


class Group:
    """The demo's consumer group. As a context manager, starts the members and kills them on exit."""

    def __init__(self, bootstrap: str, topic: str, flights: int, directory: Path, history: Path | None) -> None:
        self._bootstrap, self._topic, self._history = bootstrap, topic, history
        self._files = [directory / f"member-{n}.bin" for n in range(MEMBERS)]
        self._read = [0] * MEMBERS
        self._latest: list[dict[int, int]] = [{} for _ in range(MEMBERS)]
        self._members: list[subprocess.Popen[bytes]] = []
        #: The (partition, offset) at which the group received each row.
        self.places: dict[int, tuple[int, int]] = {}
        self.received = [0] * MEMBERS
        self.assignments = [0] * MEMBERS
        self.violations: list[str] = []
        self._flights = flights

    def __enter__(self) -> "Group":
        for file in self._files:
            file.touch()
            command = [sys.executable, "-m", "examples.flights.member", "--bootstrap", self._bootstrap]
            command += ["--topic", self._topic, "--group", NAME, "--file", str(file)]
            command += ["--history", str(self._history)] if self._history else []
            self._members.append(subprocess.Popen(command, stdin=subprocess.PIPE))
        return self

    def __exit__(self, *_: object) -> None:
        for member in self._members:
            if member.poll() is None:
                member.kill()
            member.wait()

    @property
    def complete(self) -> bool:
        """Whether the group has received every flight."""
        return len(self.places) == self._flights

    def update(self) -> None:
        """Reads the entries that the members have appended to their files since the last call."""
        for n, path in enumerate(self._files):
            with path.open("rb") as file:
                file.seek(self._read[n])
                new = file.read()
            new = new[: len(new) - len(new) % ENTRY.size]
            self._read[n] += len(new)
            for partition, offset, row in ENTRY.iter_unpack(new):
                self._take(n, partition, offset, row)
            code = self._members[n].poll()
            if code:
                raise RuntimeError(f"consumer {n} exited with code {code}")

    def leave(self, limit_s: float = 30) -> None:
        """Signals the members to commit and leave the group, and waits for them to exit."""
        for member in self._members:
            if member.stdin:
                member.stdin.close()
        for n, member in enumerate(self._members):
            try:
                code = member.wait(limit_s)
            except subprocess.TimeoutExpired:
                self.violations.append(f"group: consumer {n} did not close within {limit_s:.0f} s")
                continue
            if code != 0:
                self.violations.append(f"group: consumer {n} exited with code {code}")
        self.update()

    def committed(self, partitions: int) -> dict[int, int]:
        """Returns the group's committed offset for each partition, or -1 if there is none."""
        consumer = Consumer({"bootstrap.servers": self._bootstrap, "group.id": NAME, "log_level": 2, **CLIENT})
        try:
            asked = [TopicPartition(self._topic, number) for number in range(partitions)]
            return {p.partition: max(p.offset, -1) for p in consumer.committed(asked, timeout=30)}
        finally:
            consumer.close()

    def _take(self, member: int, partition: int, offset: int, row: int) -> None:
        latest = self._latest[member]
        if partition == ASSIGNED:
            self.assignments[member] += 1
            latest.clear()
            return
        self.received[member] += 1
        if offset <= latest.get(partition, -1):
            self.violations.append(f"group: consumer {member} got {partition}@{offset} after {latest[partition]}")
        latest[partition] = offset
        place = self.places.setdefault(row, (partition, offset))
        if place != (partition, offset):
            self.violations.append(f"group: row {row} at {place} and at {(partition, offset)}")
