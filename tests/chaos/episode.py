"""One episode: a fresh cluster, some minutes of faults under load, and the verdict on all of it."""

import json
import shutil
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from chaos import figures, keyed
from chaos.fault import FAULTS, Fault
from chaos.load import GROUP, OURS, PARTITIONS, THEIRS, Load
from chaos.names import Names
from chaos.nemesis import Nemesis
from chaos.offsets import Offsets
from chaos.rig import Rig
from chaos.watch import Watch
from harness import history as histories
from harness.cluster import Violation
from harness.history import History
from harness.load import number_in
from harness.logread import LogReader
from harness.recorded import WANTED, FinalRead
from harness.replicas import unequal
from harness.statements import broken
from harness.waiting import LimitExceeded, until

TOPICS = (THEIRS, OURS)
#: F-6, as the verifier is to take it: readers need the time to notice that their node is back.
_HEAL_LIMIT_MS = 60_000
#: The least that may be had: segments roll while nodes die.
_SEGMENT_BYTES = 1 << 20


@dataclass
class Settings:
    """What an episode is made of, all of it from its seed but the length and the choice of faults."""

    seed: int
    minutes: float
    faults: list[str]
    rate: float
    #: Mode `page` instead of `ack`: losses of power at all nodes are left out then.
    flush_page: bool = False
    #: How long each fault lasts; None leaves it to the seed.
    hold_s: float | None = None


@dataclass
class Outcome:
    """What came of it."""

    settings: Settings
    rig: str
    seconds: float = 0.0
    #: The verifier's exit code, None where it was not reached.
    verdict: int | None = None
    said: str = ""
    findings: list[str] = field(default_factory=list)
    events: dict[str, int] = field(default_factory=dict)
    figures: dict[str, Any] = field(default_factory=dict)

    @property
    def is_good(self) -> bool:
        """Whether no promise was broken, and the run was hard enough to tell."""
        return self.verdict == 0 and not self.findings

    @property
    def word(self) -> str:
        """The verdict: a run that looked at too little is no pass, and no broken promise either."""
        if self.is_good:
            return "valid"
        return "unproven" if self.verdict == 3 and len(self.findings) == 1 else "FAILED"

    def save(self, path: Path) -> None:
        """For whoever puts the report together."""
        path.write_text(json.dumps(asdict(self)))


def play(rig: Rig, settings: Settings, directory: Path, say: Callable[[str], None]) -> Outcome:
    """Runs it. Everything that is wrong is in the outcome; the cluster's logs are kept then."""
    outcome, began = Outcome(settings, rig.name), time.monotonic()
    random, body = Random(settings.seed), History(directory / "body.jsonl")
    try:
        with rig.cluster, body:
            config = {"segment.bytes": str(_SEGMENT_BYTES)}
            if settings.flush_page:
                config["flush.messages"] = str(2**63 - 1)
            with Load(rig.cluster.bootstrap, directory, body, settings.rate, config) as load:
                names = (*TOPICS, keyed.KEYED)
                nemesis = Nemesis(rig, body, _chosen(rig, settings), random, names, GROUP, say, settings.hold_s)
                offsets = Offsets(rig.cluster.bootstrap, GROUP, THEIRS, PARTITIONS, body)
                with Watch(rig, TOPICS, body) as watch, Names(rig, body, settings.seed), offsets:
                    try:
                        nemesis.run(time.monotonic() + settings.minutes * 60)
                    finally:
                        outcome.findings += nemesis.findings
                        outcome.events = watch.events
                outcome.findings += offsets.findings
                say("faults are over: everybody reads to the end")
                outcome.findings += load.finish()
            _read_all(rig, body)
            removed = keyed.final_read(rig.cluster.bootstrap, body)
            say(f"compaction has removed {removed} records of {keyed.KEYED}")
            # The containers look for dirty logs only every 15 seconds.
            if not removed and (rig.name != "compose" or settings.minutes >= 1):
                outcome.findings.append(f"L-6: {keyed.KEYED} was never compacted")
            outcome.findings += _replicas(rig)
            outcome.findings += broken(rig.binary, rig.cluster.bootstrap)
            outcome.findings += _panics(rig)
            _judge(directory, body, nemesis, outcome, say)
            if not outcome.is_good:
                raise Violation(outcome.findings)
    except Violation:
        pass
    except Exception as error:  # Whatever ends it is part of the outcome.
        outcome.findings.append(f"{type(error).__name__}: {error}")
        outcome.findings += _panics(rig)
    outcome.seconds = time.monotonic() - began
    outcome.figures = figures.read(body.path)
    return outcome


def _chosen(rig: Rig, settings: Settings) -> list[Fault]:
    chosen = [FAULTS[name] for name in settings.faults if rig.disks or not FAULTS[name].local]
    return [of for of in chosen if not (settings.flush_page and of.name == "power-all")]


def _read_all(rig: Rig, body: History) -> None:
    for topic in TOPICS:
        for _ in LogReader(rig.cluster.bootstrap, topic, recorded=FinalRead(body, topic, number_in)):
            pass


def _replicas(rig: Rig) -> list[str]:
    """R-2, byte for byte."""
    found = []
    for topic in TOPICS:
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


def _judge(
    directory: Path, body: History, nemesis: Nemesis, outcome: Outcome, say: Callable[[str], None]
) -> None:
    """Puts the header before the body: which faults came, and what they had to cause, is known only now."""
    whole = directory / "history.jsonl"
    planned = sorted({name for this in nemesis.rounds for name in this.faults})
    wanted = (*WANTED, "coordinator-move") if any(this.replaces for this in nemesis.rounds) else ()
    with History(whole) as history:
        topics = {keyed.KEYED: {"compacted": True}}
        history.begin(f"chaos {outcome.settings.seed}", planned, wanted, topics, heal_limit_ms=_HEAL_LIMIT_MS)
    with whole.open("ab") as to, body.path.open("rb") as rest:
        shutil.copyfileobj(rest, to)
    say("the verifier reads the history")
    outcome.verdict, outcome.said = histories.judge(whole)
    if outcome.verdict != 0:
        outcome.findings.append(f"ottla-verifier ends with {outcome.verdict}")
