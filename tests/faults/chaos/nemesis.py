"""Injects rounds of one to three seeded random faults, and waits for recovery after each round."""

import threading
import time
import traceback
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from random import Random

from faults.chaos import roles
from faults.chaos.fault import Fault, Injection, Resource
from faults.chaos.rig import Rig
from harness import topics
from harness.history import History
from harness.waiting import LimitExceeded

#: Time allowed from the end of the faults until every replica is in sync (F-6).
HEAL_LIMIT_S = 60.0
#: Extra wait after the recovery deadline, to distinguish slow recovery from no recovery.
_EXTRA_WAIT_S = 120.0
_SETTLE_S = 0.5


@dataclass
class Round:
    """A set of faults that were active concurrently."""

    faults: list[str]
    targets: list[str]
    #: Whether leaders and ISRs must have changed, because a single fault lasted long enough to force a failover.
    replaces: bool
    began: float
    healed: float = 0.0
    #: Seconds from the end of the last fault until every replica was in sync.
    recovery_s: float = 0.0


@dataclass
class Nemesis:
    """Schedules faults from a shuffled deck, so that every kind is drawn before any is repeated."""

    rig: Rig
    history: History
    faults: list[Fault]
    random: Random
    topics: tuple[str, ...]
    group: str
    log: Callable[[str], None]
    #: Duration of every fault, or None for random durations.
    hold_s: float | None = None
    rounds: list[Round] = field(default_factory=list)
    #: Violated guarantees and other failures.
    findings: list[str] = field(default_factory=list)
    _deck: list[Fault] = field(default_factory=list)

    def run(self, until: float) -> None:
        """Runs rounds until the monotonic time `until`, including recovery from the last round."""
        while time.monotonic() < until:
            time.sleep(self.random.choice((0.5, 2.0, 4.0)))
            self._check_no_exits(set())
            self.round(self.deal())

    def round(self, mix: Iterable[Fault]) -> None:
        """Injects the given faults concurrently and waits for the cluster to recover."""
        acts = self.acts(mix)
        names, targets = [fault.name for fault, _ in acts], [act.target for _, act in acts]
        round_ = Round(names, targets, len(acts) == 1 and _replaces(*acts[0]), time.monotonic())
        self.rounds.append(round_)
        threads = [threading.Thread(target=self._run, args=pair, name=pair[0].name, daemon=True) for pair in acts]
        for thread in threads:
            thread.start()
            time.sleep(self.random.choice((0.0, 0.3, 2.0)))
        for thread in threads:
            thread.join()
        self._check_no_exits(set().union(*(act.may_exit for _, act in acts)))
        self.rig.heal(lambda label: self.findings.append(f"after {round_.faults}: {label}"))
        round_.healed = time.monotonic()
        self._wait_recovered(round_)

    def deal(self) -> list[Fault]:
        """Draws the next one to three faults from the shuffled deck."""
        mix: list[Fault] = []
        for _ in range(self.random.choice((1, 1, 2, 3))):
            if not self._deck:
                self._deck = self.random.sample(self.faults, len(self.faults))
            if self._deck[-1] not in mix:
                mix.append(self._deck.pop())
        return mix

    def acts(self, mix: Iterable[Fault]) -> list[tuple[Fault, Injection]]:
        """Assigns target nodes to faults. A fault without an available target returns to the deck."""
        taken: set[tuple[Resource, int]] = set()
        acts = []
        for fault in mix:
            nodes = set(self.rig.cluster.node_ids)
            free = {node for node in nodes if not any((resource, node) in taken for resource in fault.resources)}
            loses_data = Resource.DATA in fault.resources and any(resource is Resource.DATA for resource, _ in taken)
            if loses_data or (free != nodes if fault.all_nodes else not free):
                self._deck.insert(0, fault)
                continue
            acts.append((fault, self._act(fault, free)))
            taken |= {(resource, node) for resource in fault.resources for node in acts[-1][1].nodes}
        return acts

    def _act(self, fault: Fault, free: set[int]) -> Injection:
        role = "all" if fault.all_nodes else self.random.choice(roles.ROLES)
        if fault.all_nodes:
            chosen, target = tuple(sorted(free)), "all nodes"
        else:
            node = self.role_of(role, free)
            chosen, target = (node,), f"node {node}" + ("" if role == "any" else f", {role}")
        return Injection(
            rig=self.rig, history=self.history, random=Random(self.random.random()), fault=fault.name, nodes=chosen,
            target=target, topics=self.topics, seconds=self.hold_s or self.random.uniform(*fault.seconds), log=self.log,
        )

    def role_of(self, role: str, free: set[int]) -> int:
        """Picks a node from `free`, preferring the one that currently has `role`."""
        return roles.choose(self.rig, self.topics[0], self.group, self.random, role, free)

    def _run(self, fault: Fault, act: Injection) -> None:
        fields = {"fault": fault.name, "target": act.target}
        self.history.note("nemesis", "fault", phase="start", **fields)
        try:
            fault.inject(act)
        except Exception as error:  # Report the exception and let the other faults continue.
            self.findings.append(f"{fault.name} on {act.target}: {type(error).__name__}: {error}")
            self.log("".join(traceback.format_exception(error)))
        finally:
            self.history.note("nemesis", "fault", phase="stop", **fields)

    def _check_no_exits(self, may: set[int]) -> None:
        for node in self.rig.cluster.node_ids:
            if node not in may and not self.rig.cluster.is_running(node):
                self.findings.append(f"node {node} exited unexpectedly: {self._last_errors(node)}")
                self.rig.cluster.start_node(node)

    def _last_errors(self, node: int) -> str:
        lines = [line for line in self.rig.log_text(node).splitlines() if "ERROR" in line or "panicked" in line]
        return " | ".join(lines[-2:])[:400]

    def _wait_recovered(self, round_: Round) -> None:
        """Waits until every node is running and every replica is in sync (R-19)."""
        began = time.monotonic()
        deadline = began + HEAL_LIMIT_S + _EXTRA_WAIT_S
        missing = "?"
        while missing and time.monotonic() < deadline:
            missing = self._missing()
            time.sleep(0.1)
        round_.recovery_s = time.monotonic() - began
        if missing or round_.recovery_s > HEAL_LIMIT_S:
            state = f"NOT recovered: {missing}" if missing else "recovered"
            self.findings.append(f"R-19, F-6: {round_.recovery_s:.0f} s after {round_.faults} the cluster has {state}")
        if missing:
            raise LimitExceeded(self.findings[-1])
        time.sleep(_SETTLE_S)

    def _missing(self) -> str:
        for node in self.rig.cluster.node_ids:
            if not self.rig.cluster.is_running(node):
                return f"node {node} is down"
        client = topics.admin(self.rig.cluster.bootstrap)
        for topic in self.topics:
            found = topics.describe(client, topic)
            if not found:
                return f"no metadata for {topic}"
            for number, partition in found.items():
                if partition.leader < 0 or len(partition.isr) < 3:
                    return f"{topic}-{number}: leader {partition.leader}, ISR {partition.isr}"
        return ""


def _replaces(fault: Fault, act: Injection) -> bool:
    return fault.replaced_after_s is not None and act.seconds >= fault.replaced_after_s
