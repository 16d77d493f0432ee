"""Summarizes all episodes of a chaos run as terminal output and as an HTML report."""

import json
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from chaos import page
from chaos.episode import Outcome, Settings
from chaos.fault import FAULTS
from harness.console import Console


@dataclass
class Tally:
    """Statistics for one kind of fault over a whole run."""

    name: str
    times: int = 0
    seen: int = 0
    #: The longest partition stall of each injection, without (`alone_s`) and with (`mixed_s`) concurrent faults.
    alone_s: list[float] = field(default_factory=list)
    mixed_s: list[float] = field(default_factory=list)

    @property
    def limit_s(self) -> float:
        """The longest stall that docs/reference/reliability.md allows when this is the only active fault."""
        return FAULTS[self.name].stall_s

    @property
    def is_slow(self) -> bool:
        """Whether this fault alone caused a stall longer than `limit_s`."""
        return max(self.alone_s, default=0.0) > self.limit_s


def load(path: Path) -> Outcome:
    """Loads the outcome that an episode's process saved."""
    found = json.loads(path.read_text())
    return Outcome(**{**found, "settings": Settings(**found["settings"])})


def lost(seed: int, rig: str, code: int) -> Outcome:
    """Returns a failed outcome for an episode whose process exited without saving a result."""
    return Outcome(Settings(seed, 0, [], 0), rig, findings=[f"the episode's process exited with code {code}"])


def tallies(outcomes: Sequence[Outcome]) -> list[Tally]:
    """Returns statistics by kind of fault, longest stall first."""
    found: dict[str, Tally] = {}
    for outcome in outcomes:
        faults = outcome.figures.get("faults", [])
        for fault in faults:
            tally = found.setdefault(fault["fault"], Tally(fault["fault"]))
            tally.times += 1
            tally.seen += any(probe["in_force"] for probe in fault["probes"])
            alone = not any(other is not fault and _meet(other, fault) for other in faults)
            (tally.alone_s if alone else tally.mixed_s).append(fault["stall_s"])
    return sorted(found.values(), key=lambda tally: -max(tally.alone_s + tally.mixed_s))


def operations(outcomes: Sequence[Outcome]) -> int:
    """Returns the total number of completed client operations."""
    counts: dict[str, int] = defaultdict(int)
    for outcome in outcomes:
        for kind, count in outcome.figures.get("operations", {}).items():
            counts[kind] += count
    return sum(counts.values())


def print_summary(outcomes: Sequence[Outcome]) -> None:
    """Prints the stalls by fault, and each episode's timeline and verdict."""
    console = Console()
    console.table(("fault", "times", "seen", "alone s", "mixed s", "limit s"), [
        (t.name, t.times, t.seen, max(t.alone_s, default=0.0), max(t.mixed_s, default=0.0), t.limit_s)
        for t in tallies(outcomes)
    ])
    for tally in tallies(outcomes):
        if tally.is_slow:
            print(f"!! SLOW: {tally.name}: a partition stalled for {max(tally.alone_s):.1f} s")
    for outcome in outcomes:
        _print_timeline(console, outcome)
        done = f"{operations([outcome]):,} operations, {outcome.seconds:.0f} s"
        events = ", ".join(f"{count} × {name}" for name, count in sorted(outcome.events.items()))
        print(f"seed {outcome.settings.seed}: {outcome.word}, {done}; {_rates(outcome)}; {events or 'no events'}")
        for finding in outcome.findings[:20]:
            print(f"!! VIOLATION: {finding}")
        if not outcome.is_good:
            print(outcome.said[:6000])
    good = sum(outcome.is_good for outcome in outcomes)
    print(f"{good} passed, {len(outcomes) - good} failed", flush=True)


def _print_timeline(console: Console, outcome: Outcome) -> None:
    faults = outcome.figures.get("faults", [])
    if faults:
        print(f"\nseed {outcome.settings.seed}, fault timeline in seconds:")
        console.table(("from", "to", "fault", "at", "longest stall s"), [
            (f"{of['at']:.0f}", f"{of['end']:.0f}", of["fault"], of["target"], of["stall_s"]) for of in faults
        ])


def _rates(outcome: Outcome) -> str:
    """Formats the combined throughput and failure count of all clients."""
    seconds = max(outcome.figures.get("seconds", 0), 1)
    sums: dict[str, int] = defaultdict(int)
    for name, counts in outcome.figures.get("series", {}).items():
        sums[name.split()[0]] += sum(counts)
    written, failed, read = (sums[what] for what in ("acknowledged", "failed", "read"))
    return f"{written / seconds:,.0f} records/s written, {read / seconds:,.0f} read, {failed:,} writes failed"


def write_page(path: Path, outcomes: Sequence[Outcome]) -> None:
    """Writes the HTML report."""
    path.write_text(page.render(outcomes, tallies(outcomes), operations(outcomes)))
    print(f"report: {path.absolute()}", flush=True)


def _meet(one: dict[str, float], other: dict[str, float]) -> bool:
    """Returns whether two faults overlapped or were so close that either could have caused a stall."""
    return one["at"] < other["end"] + 5 and other["at"] < one["end"] + 5
