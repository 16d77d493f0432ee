"""Runs one chaos episode: starts a cluster, injects faults under load and verifies the result."""

import json
import shutil
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from faults.chaos import figures, keyed, transactions
from faults.chaos.fault import FAULTS, Fault
from faults.chaos.load import GROUP, OURS, PARTITIONS, THEIRS, Load
from faults.chaos.names import TopicChurn
from faults.chaos.nemesis import Nemesis
from faults.chaos.offsets import Offsets
from faults.chaos.queue import Queue
from faults.chaos.rig import Rig
from faults.chaos.transactions import CopyJob
from faults.chaos.watch import Watch
from harness import history as histories
from harness.cluster import Violation
from harness.history import History
from harness.invariants import violated_invariants
from harness.load import number_in
from harness.logread import LogReader
from harness.recorded import OUTAGE_EVENTS, FinalRead
from harness.replicas import unequal
from harness.waiting import LimitExceeded, until

TOPICS = (THEIRS, OURS)
#: The recovery deadline (F-6) passed to the verifier. It includes the time that consumers need to reconnect.
_HEAL_LIMIT_MS = 60_000
#: The minimum segment size, so that segments roll during faults.
_SEGMENT_BYTES = 1 << 20


@dataclass
class Settings:
    """The parameters of an episode. All random choices derive from `seed`."""

    seed: int
    minutes: float
    faults: list[str]
    rate: float
    #: Use flush mode `page` instead of `ack`. This excludes the `power-all` fault.
    flush_page: bool = False
    #: Duration of every fault, or None for random durations.
    hold_s: float | None = None
    #: The clients that run an exactly-once copy job.
    copy_jobs: list[str] = field(default_factory=list)
    #: The members of the consumer group, as keys of `load.MEMBERS`.
    members: list[str] = field(default_factory=list)
    #: The client of each share consumer.
    share_consumers: list[str] = field(default_factory=list)


@dataclass
class Outcome:
    """The result of an episode."""

    settings: Settings
    rig: str
    seconds: float = 0.0
    #: The verifier's exit code, or None if the episode failed before verification.
    verdict: int | None = None
    output: str = ""
    findings: list[str] = field(default_factory=list)
    events: dict[str, int] = field(default_factory=dict)
    figures: dict[str, Any] = field(default_factory=dict)

    @property
    def is_good(self) -> bool:
        """Whether no guarantee was violated and the history has enough evidence to show it."""
        return self.verdict == 0 and not self.findings

    @property
    def word(self) -> str:
        """The verdict: "valid", "FAILED", or "unproven" if there is no violation but too little evidence."""
        if self.is_good:
            return "valid"
        return "unproven" if self.verdict == 3 and len(self.findings) == 1 else "FAILED"

    def save(self, path: Path) -> None:
        """Writes the outcome as JSON for the parent process, which builds the report."""
        path.write_text(json.dumps(asdict(self)))


def play(rig: Rig, settings: Settings, directory: Path, log: Callable[[str], None]) -> Outcome:
    """Runs an episode. Failures are returned in the outcome, and the node logs are then kept."""
    outcome, began = Outcome(settings, rig.name), time.monotonic()
    random, body = Random(settings.seed), History(directory / "body.jsonl")
    try:
        commands = transactions.commands(settings.copy_jobs, log)
        with rig.cluster, body, ExitStack() as stack:
            config = {"segment.bytes": str(_SEGMENT_BYTES)}
            if settings.flush_page:
                config["flush.messages"] = str(2**63 - 1)
            load = Load(rig.cluster.bootstrap, directory, body, settings.rate, config, settings.members)
            with load, ExitStack() as consumers:
                jobs = [
                    stack.enter_context(CopyJob(rig, client, command, directory, body, settings.seed, config))
                    for client, command in commands.items()
                ]
                queue = None
                if settings.share_consumers:
                    queue = consumers.enter_context(Queue(rig, body, settings.share_consumers))
                    queue.wait_for_progress()
                outputs = [job.output for job in jobs]
                names = (*TOPICS, keyed.KEYED, *outputs)
                nemesis = Nemesis(rig, body, _chosen(rig, settings), random, names, GROUP, log, settings.hold_s)
                offsets = Offsets(rig.cluster.bootstrap, GROUP, THEIRS, PARTITIONS, body)
                with Watch(rig, TOPICS, body) as watch, TopicChurn(rig, body, settings.seed), offsets:
                    try:
                        nemesis.run(time.monotonic() + settings.minutes * 60)
                    finally:
                        outcome.findings += nemesis.findings
                        outcome.events = watch.events
                        for job in jobs:
                            job.heal()
                outcome.findings += offsets.findings
                log("faults finished; waiting for consumers to catch up")
                if queue:
                    queue.wait_for_progress()
                outcome.findings += load.finish()
                if queue:
                    queue.drain()
                    log(f"commits of the share consumers: {dict(queue.commits)}")
            outcome.findings += _finish_jobs(rig, jobs, load.acknowledged, log)
            _read_all(rig, body)
            removed = keyed.final_read(rig.cluster.bootstrap, body)
            log(f"compaction has removed {removed} records of {keyed.KEYED}")
            # In the containers, the log cleaner runs only every 15 seconds.
            if not removed and (rig.name != "compose" or settings.minutes >= 1):
                outcome.findings.append(f"L-6: {keyed.KEYED} was never compacted")
            outcome.findings += _replicas(rig, [*TOPICS, *outputs])
            outcome.findings += violated_invariants(rig.binary, rig.cluster.bootstrap)
            outcome.findings += _panics(rig)
            _run_verifier(directory, body, jobs, nemesis, outcome, log)
            if not outcome.is_good:
                raise Violation(outcome.findings)
    except Violation:
        pass
    except Exception as error:  # Report any exception as a finding.
        outcome.findings.append(f"{type(error).__name__}: {error}")
        outcome.findings += _panics(rig)
    outcome.seconds = time.monotonic() - began
    outcome.figures = figures.read(body.path)
    return outcome


def _chosen(rig: Rig, settings: Settings) -> list[Fault]:
    chosen = [FAULTS[name] for name in settings.faults if rig.disks or not FAULTS[name].local]
    return [fault for fault in chosen if not (settings.flush_page and fault.name == "power-all")]


def _finish_jobs(rig: Rig, jobs: list[CopyJob], inputs: int, log: Callable[[str], None]) -> list[str]:
    """Lets the copy jobs catch up, checks that no transaction stays open, and reads the output topics."""
    found = [finding for job in jobs for finding in job.finish(inputs)]
    found += transactions.open_transactions(rig)
    for job in jobs:
        job.final_read()
        log(job.summary())
    return found


def _read_all(rig: Rig, body: History) -> None:
    for topic in TOPICS:
        for _ in LogReader(rig.cluster.bootstrap, topic, recorded=FinalRead(body, topic, number_in)):
            pass


def _replicas(rig: Rig, names: list[str]) -> list[str]:
    """Checks that the replicas of each partition become byte-identical (R-2)."""
    found = []
    for topic in names:
        try:
            until(f"equal replicas of {topic}", 30, partial(_equal, rig, topic), poll_s=0.5)
        except LimitExceeded as error:
            found += [f"R-2: {error}", *unequal(rig, topic)[:6]]
    return found


def _equal(rig: Rig, topic: str) -> bool:
    return not unequal(rig, topic)


def _panics(rig: Rig) -> list[str]:
    found = []
    for node in rig.cluster.node_ids:
        lines = rig.log_text(node).splitlines()
        found += [f"node {node}: {line[:300]}" for line in lines if "panicked at" in line][:5]
    return found


def _run_verifier(
    directory: Path, body: History, jobs: list[CopyJob], nemesis: Nemesis, outcome: Outcome, log: Callable[[str], None]
) -> None:
    """Prepends the history header and runs the verifier.

    The header lists the injected faults and their expected events, which are known only at the end.
    """
    whole = directory / "history.jsonl"
    planned = sorted({name for round_ in nemesis.rounds for name in round_.faults})
    wanted = (*OUTAGE_EVENTS, "coordinator-move") if any(round_.replaces for round_ in nemesis.rounds) else ()
    with History(whole) as history:
        topics = {keyed.KEYED: {"compacted": True}} | {job.output: {"transactional": True} for job in jobs}
        copies = {job.output: THEIRS for job in jobs}
        history.begin(f"chaos {outcome.settings.seed}", planned, wanted, topics, _HEAL_LIMIT_MS, copies)
    with whole.open("ab") as to, body.path.open("rb") as rest:
        shutil.copyfileobj(rest, to)
        to.writelines(job.history_lines() for job in jobs)
    log("verifying the history")
    outcome.verdict, outcome.output = histories.run_verifier(whole)
    if outcome.verdict != 0:
        outcome.findings.append(f"ottla-verifier exited with code {outcome.verdict}")
