"""Runs a sequence of membership changes on one group and times each rebalance."""

import math
import time
from dataclasses import dataclass

from harness.console import Console
from harness.groups.group import Group, Host, Member
from harness.waiting import LimitExceeded, until

#: The minimum session timeout that Kafka allows by default, so that crashes are detected quickly.
SESSION_MS = 6_000
_SETTLE_LIMIT_S = 60.0
#: Number of members per host process.
_PER_HOST = 5
#: One in this many members is static.
_STATIC_SHARE = 4


@dataclass(frozen=True)
class Change:
    """A membership change and the time until the group was balanced again."""

    kind: str
    seconds: float


class Script:
    """The sequence of membership changes for one group."""

    def __init__(self, group: Group, members: int, rounds: int, console: Console) -> None:
        self.group = group
        self.changes: list[Change] = []
        self._members, self._rounds, self._console = members, rounds, console
        self._hosts: list[Host] = []
        self._mortal: list[Host] = []
        self._static: list[Member] = []
        self._next = 1

    def play(self) -> list[str]:
        """Runs all membership changes and returns any failures."""
        self._hosts = [self.group.new_host() for _ in range(math.ceil(self._members / _PER_HOST))]
        try:
            self._gather()
            for _ in range(self._rounds):
                self._leave(1)
                self._leave(max(2, self._members // 5))
                self._restart_static()
                self._kill()
                self._join(self._missing())
        except LimitExceeded as error:
            return [str(error)]
        return []

    def _gather(self) -> None:
        """Starts half of the members together, then a few one by one, then the rest together."""
        statics = self._members // _STATIC_SHARE
        began = time.monotonic()
        for number in range(statics):
            self._static.append(self._start_static(f"static-{number + 1}"))
        for _ in range(self._members // 2 - statics):
            self._start(self._hosts)
        self._settled("first members", began)
        for _ in range(min(3, self._missing() // 2)):
            self._join(1)
        self._mortal.append(self.group.new_host())
        self._join(1, self._mortal)
        self._join(self._missing())

    def _missing(self) -> int:
        return self._members - len(self.group.present)

    def _join(self, count: int, hosts: list[Host] | None = None) -> None:
        if count < 1:
            return
        began = time.monotonic()
        for _ in range(count):
            self._start(hosts or self._hosts)
        self._settled("one joins" if count == 1 else "several join", began)

    def _leave(self, count: int) -> None:
        leaving = [m for m in self.group.present if m not in self._static and m.host not in self._mortal]
        began = time.monotonic()
        for member in leaving[:count]:
            self.group.close(member)
        self._settled("one leaves" if count == 1 else "several leave", began)

    def _restart_static(self) -> None:
        """Restarts a static member with the same instance id, which should not affect the other members."""
        member = self._static.pop(0)
        began = time.monotonic()
        self.group.close(member)
        until(f"{member.name} closed", _SETTLE_LIMIT_S, lambda: self.group.update() or member.closed_at)
        self._static.append(self._start_static(member.name))
        self._settled("static returns", began)

    def _kill(self) -> None:
        """Kills a host process. Its members' sessions expire and their partitions are reassigned."""
        if not self._mortal:
            self._mortal.append(self.group.new_host())
            self._join(1, self._mortal)
        began = time.monotonic()
        self.group.kill(self._mortal.pop())
        self._settled("one dies", began)

    def _settled(self, kind: str, began: float) -> None:
        at = self.group.settle(_SETTLE_LIMIT_S)
        seconds = max(0.0, at - began)
        self.changes.append(Change(kind, seconds))
        self._console.step(
            f"{self.group.name}: {kind}, {len(self.group.present)} members: settled after {seconds * 1000:,.0f} ms"
        )

    def _start(self, hosts: list[Host]) -> Member:
        host = hosts[self._next % len(hosts)]
        member = self.group.start(f"{self.group.name}-{self._next}", host)
        self._next += 1
        return member

    def _start_static(self, name: str) -> Member:
        host = self._hosts[len(self._static) % len(self._hosts)]
        return self.group.start(name, host, config={"group.instance.id": f"{self.group.name}-{name}"})
