"""Injects rounds of one to three seeded random faults, and waits for recovery after each round."""

import threading
import time
import traceback
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from random import Random

from chaos import roles
from chaos.fault import Act, Fault, Harm
from chaos.rig import Rig
from harness import topics
from harness.history import History
from harness.waiting import LimitExceeded

#: Time allowed from the end of the faults until every replica is in sync (F-6).
HEAL_LIMIT_S = 60.0
#: Extra wait after the recovery deadline, to distinguish slow recovery from no recovery.
_PATIENCE_S = 120.0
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
    whole_after_s: float = 0.0


@dataclass
class Nemesis:
    """Schedules faults from a shuffled deck, so that every kind is drawn before any is repeated."""

    rig: Rig
    history: History
    faults: list[Fault]
    random: Random
    topics: tuple[str, ...]
    group: str
    say: Callable[[str], None]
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
            self._nobody_ended(set())
            self.round(self.deal())

    def round(self, mix: Iterable[Fault]) -> None:
        """Injects the given faults concurrently and waits for the cluster to recover."""
        acts = self.acts(mix)
        names, targets = [of.name for of, _ in acts], [act.target for _, act in acts]
        this = Round(names, targets, len(acts) == 1 and _replaces(*acts[0]), time.monotonic())
        self.rounds.append(this)
        threads = [threading.Thread(target=self._run, args=pair, name=pair[0].name, daemon=True) for pair in acts]
        for thread in threads:
            thread.start()
            time.sleep(self.random.choice((0.0, 0.3, 2.0)))
        for thread in threads:
            thread.join()
        self._nobody_ended(set().union(*(act.may_end for _, act in acts)))
        self.rig.heal(lambda what: self.findings.append(f"after {this.faults}: {what}"))
        this.healed = time.monotonic()
        self._wait_whole(this)

    def deal(self) -> list[Fault]:
        """Draws the next one to three faults from the shuffled deck."""
        mix: list[Fault] = []
        for _ in range(self.random.choice((1, 1, 2, 3))):
            if not self._deck:
                self._deck = self.random.sample(self.faults, len(self.faults))
            if self._deck[-1] not in mix:
                mix.append(self._deck.pop())
        return mix

    def acts(self, mix: Iterable[Fault]) -> list[tuple[Fault, Act]]:
        """Assigns target nodes to faults. A fault without an available target returns to the deck."""
        taken: set[tuple[Harm, int]] = set()
        acts = []
        for of in mix:
            nodes = set(self.rig.cluster.node_ids)
            free = {node for node in nodes if not any((harm, node) in taken for harm in of.harms)}
            loses_data = Harm.DATA in of.harms and any(harm is Harm.DATA for harm, _ in taken)
            if loses_data or (free != nodes if of.everyone else not free):
                self._deck.insert(0, of)
                continue
            acts.append((of, self._act(of, free)))
            taken |= {(harm, node) for harm in of.harms for node in acts[-1][1].nodes}
        return acts

    def _act(self, of: Fault, free: set[int]) -> Act:
        role = "all" if of.everyone else self.random.choice(roles.ROLES)
        if of.everyone:
            chosen, target = tuple(sorted(free)), "all nodes"
        else:
            node = self.role_of(role, free)
            chosen, target = (node,), f"node {node}" + ("" if role == "any" else f", {role}")
        return Act(
            rig=self.rig, history=self.history, random=Random(self.random.random()), fault=of.name, nodes=chosen,
            target=target, topics=self.topics, seconds=self.hold_s or self.random.uniform(*of.seconds), say=self.say,
        )

    def role_of(self, role: str, free: set[int]) -> int:
        """Picks a node from `free`, preferring the one that currently has `role`."""
        return roles.choose(self.rig, self.topics[0], self.group, self.random, role, free)

    def _run(self, of: Fault, act: Act) -> None:
        fields = {"fault": of.name, "target": act.target}
        self.history.note("nemesis", "fault", phase="start", **fields)
        try:
            of.course(act)
        except Exception as error:  # Report the exception and let the other faults continue.
            self.findings.append(f"{of.name} on {act.target}: {type(error).__name__}: {error}")
            self.say("".join(traceback.format_exception(error)))
        finally:
            self.history.note("nemesis", "fault", phase="stop", **fields)

    def _nobody_ended(self, may: set[int]) -> None:
        for node in self.rig.cluster.node_ids:
            if node not in may and not self.rig.cluster.is_running(node):
                self.findings.append(f"node {node} exited unexpectedly: {self._last_words(node)}")
                self.rig.cluster.start_node(node)

    def _last_words(self, node: int) -> str:
        lines = [line for line in self.rig.log_text(node).splitlines() if "ERROR" in line or "panicked" in line]
        return " | ".join(lines[-2:])[:400]

    def _wait_whole(self, this: Round) -> None:
        """Waits until every node is running and every replica is in sync (R-19)."""
        began = time.monotonic()
        deadline = began + HEAL_LIMIT_S + _PATIENCE_S
        missing = "?"
        while missing and time.monotonic() < deadline:
            missing = self._missing()
            time.sleep(0.1)
        this.whole_after_s = time.monotonic() - began
        if missing or this.whole_after_s > HEAL_LIMIT_S:
            state = f"NOT recovered: {missing}" if missing else "recovered"
            self.findings.append(f"R-19, F-6: {this.whole_after_s:.0f} s after {this.faults} the cluster has {state}")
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


def _replaces(of: Fault, act: Act) -> bool:
    return of.replaced_after_s is not None and act.seconds >= of.replaced_after_s
