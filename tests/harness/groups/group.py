"""Manages a consumer group's members and host processes, and tracks the assignments that they report."""

import itertools
import json
import subprocess
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness.groups.events import Event, EventReader, Kind
from harness.waiting import LimitExceeded, until

_MOVES = (Kind.ASSIGNED, Kind.REVOKED, Kind.LOST, Kind.CLOSED)
#: Each client library's names for the same four settings.
_SETTING_NAMES = {
    "librdkafka": ("group.id", "bootstrap.servers", "session.timeout.ms", "heartbeat.interval.ms"),
    "java": ("group.id", "bootstrap.servers", "session.timeout.ms", "heartbeat.interval.ms"),
    "kafka-python": ("group_id", "bootstrap_servers", "session_timeout_ms", "heartbeat_interval_ms"),
}
#: The client config for KIP-848. `None` removes the settings that the broker then decides.
CONSUMER_PROTOCOL = {"group.protocol": "consumer", "session.timeout.ms": None, "heartbeat.interval.ms": None}


def server_timeouts(session_ms: int, heartbeat_ms: int = 1_000) -> dict[str, str]:
    """Returns the server properties that give KIP-848 members these timeouts."""
    values = {"session.timeout.ms": session_ms, "heartbeat.interval.ms": heartbeat_ms}
    return {f"group.consumer.{bound}{key}": str(ms) for key, ms in values.items() for bound in ("", "min.")}


class Host:
    """A process that runs group members. Their clients log to `log`."""

    def __init__(self, log: Path) -> None:
        self.log = log
        with log.open("ab") as output:
            command = [sys.executable, "-m", "harness.groups.host"]
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=output, text=True)

    def command(self, **fields: object) -> None:
        """Sends the host process a command to start or close a member."""
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps(fields) + "\n")
        self._process.stdin.flush()

    def kill(self) -> None:
        """Kills the process, so its members disappear without leaving the group."""
        self._process.kill()
        self._process.wait()

    def end(self) -> None:
        """Signals the process to close its members and exit."""
        if self._process.stdin is not None and not self._process.stdin.closed:
            self._process.stdin.close()

    def wait(self, limit_s: float) -> int:
        """Waits for the process to exit and returns its exit code."""
        return self._process.wait(limit_s)


@dataclass
class Member:
    """The observed state of a current or former group member."""

    name: str
    host: Host
    reader: EventReader
    events: list[Event] = field(default_factory=list)
    owned: set[int] = field(default_factory=set)
    #: False once the test has closed or killed the member.
    wanted: bool = True
    began_at: float | None = None
    closed_at: float | None = None
    killed_at: float | None = None
    #: Time of the member's last assignment change.
    moved_at: float = 0.0
    #: The record numbers that the member has received.
    numbers: set[int] = field(default_factory=set)

    def update(self) -> None:
        """Applies the new events from the member's file."""
        for event in self.reader.new():
            self.events.append(event)
            if event.kind in _MOVES:
                self.moved_at = event.at
            match event.kind:
                case Kind.RECORD:
                    self.numbers.add(event.number)
                case Kind.BEGAN:
                    self.began_at = event.at
                case Kind.ASSIGNED if event.partition >= 0:
                    self.owned.add(event.partition)
                case Kind.REVOKED | Kind.LOST:
                    self.owned.discard(event.partition)
                case Kind.CLOSED:
                    self.closed_at = event.at
                    self.owned.clear()


class Group:
    """A consumer group under test. As a context manager, kills the remaining members on exit."""

    def __init__(
        self, name: str, bootstrap: str, topic: str, partitions: int, directory: Path,
        config: Mapping[str, Any] | None = None, session_ms: int = 10_000, heartbeat_ms: int = 1_000,
    ) -> None:
        self.name, self.topic, self.partitions = name, topic, partitions
        self.members: list[Member] = []
        self._bootstrap, self._directory, self._config = bootstrap, directory, config or {}
        self._session_ms, self._heartbeat_ms = session_ms, heartbeat_ms
        self._hosts: list[Host] = []
        self._host_numbers = itertools.count()

    def __enter__(self) -> "Group":
        return self

    def __exit__(self, *_: object) -> None:
        for host in self._hosts:
            host.kill()

    def new_host(self) -> Host:
        """Starts another process to host members."""
        self._hosts.append(Host(self._directory / f"{self.name}-host-{next(self._host_numbers)}.log"))
        return self._hosts[-1]

    def start(
        self, name: str, host: Host, client: str = "librdkafka", config: Mapping[str, Any] | None = None
    ) -> Member:
        """Starts a member. The name of a closed or killed member may be reused."""
        file = self._directory / f"{self.name}-{len(self.members)}-{name}.events"
        member = Member(name, host, EventReader(file))
        self.members.append(member)
        group, bootstrap, session, heartbeat = _SETTING_NAMES[client]
        settings = {
            group: self.name, bootstrap: self._bootstrap, session: self._session_ms, heartbeat: self._heartbeat_ms,
            **self._config, **(config or {}),
        }
        settings = {key: value for key, value in settings.items() if value is not None}
        host.command(start=file.stem, client=client, file=str(file), topic=self.topic, config=settings)
        return member

    def close(self, member: Member) -> None:
        """Closes a member's consumer. A static member does not send LeaveGroup."""
        member.wanted = False
        member.host.command(close=member.reader.path.stem)

    def kill(self, host: Host) -> list[Member]:
        """Kills a host process and returns the members that were running in it."""
        self.update()
        dead = [member for member in self.members if member.host is host and member.wanted]
        at = time.monotonic()
        host.kill()
        self._hosts.remove(host)
        for member in dead:
            member.wanted, member.killed_at = False, at
            member.update()
            member.owned.clear()
        return dead

    def update(self) -> None:
        """Applies the new events of all members."""
        for member in self.members:
            member.update()

    @property
    def present(self) -> list[Member]:
        """The members that should be in the group."""
        return [member for member in self.members if member.wanted]

    def is_settled(self) -> bool:
        """Returns whether all partitions are evenly assigned to the current members."""
        self.update()
        shares = sorted(len(member.owned) for member in self.present)
        owned = set().union(*(member.owned for member in self.present))
        gone = all(m.closed_at or m.killed_at for m in self.members if not m.wanted)
        return gone and len(owned) == sum(shares) == self.partitions and shares[-1] - shares[0] <= 1

    def settle(self, limit_s: float, quiet_s: float = 1.0) -> float:
        """Waits until the assignment is balanced and unchanged for `quiet_s`. Returns the time of the last change."""
        def quiet() -> bool:
            return self.is_settled() and time.monotonic() - self._moved_at() > quiet_s

        try:
            until("", limit_s, quiet)
        except LimitExceeded:
            shares = {member.name: sorted(member.owned) for member in self.present}
            raise LimitExceeded(f"{self.name} did not settle within {limit_s:.0f} s: {shares}") from None
        return self._moved_at()

    def drain(self, records: int, limit_s: float = 60) -> list[str]:
        """Waits until the group has read `records` distinct records. Returns a violation on a timeout."""
        def done() -> bool:
            self.update()
            return len(set().union(*(member.numbers for member in self.members))) >= records

        try:
            until("", limit_s, done, poll_s=0.5)
        except LimitExceeded:
            return [f"{self.name} has not read everything {limit_s:.0f} s after the last record"]
        return []

    def leave(self, limit_s: float = 60) -> list[str]:
        """Closes all members, waits for their processes to exit, and returns any failures."""
        for host in self._hosts:
            host.end()
        violations = []
        for host in self._hosts:
            try:
                code = host.wait(limit_s)
            except subprocess.TimeoutExpired:
                violations.append(f"{self.name}: a member did not close within {limit_s:.0f} s: see {host.log}")
                continue
            if code != 0:
                violations.append(f"{self.name}: a member's process exited with code {code}: see {host.log}")
        self.update()
        return violations

    def _moved_at(self) -> float:
        return max(member.moved_at for member in self.members)
