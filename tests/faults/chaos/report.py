"""Summarizes all episodes of a chaos run as terminal output and as an HTML report."""

import json
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from faults.chaos import page
from faults.chaos.episode import Outcome, Settings
from faults.chaos.fault import FAULTS
from harness.console import Console


@dataclass
class FaultStats:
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


def fault_stats(outcomes: Sequence[Outcome]) -> list[FaultStats]:
    """Returns statistics by kind of fault, longest stall first."""
    found: dict[str, FaultStats] = {}
    for outcome in outcomes:
        faults = outcome.figures.get("faults", [])
        for fault in faults:
            stats = found.setdefault(fault["fault"], FaultStats(fault["fault"]))
            stats.times += 1
            stats.seen += any(probe["in_force"] for probe in fault["probes"])
            alone = not any(other is not fault and _overlap(other, fault) for other in faults)
            (stats.alone_s if alone else stats.mixed_s).append(fault["stall_s"])
    return sorted(found.values(), key=lambda stats: -max(stats.alone_s + stats.mixed_s))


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
        for t in fault_stats(outcomes)
    ])
    for stats in fault_stats(outcomes):
        if stats.is_slow:
            print(f"!! SLOW: {stats.name}: a partition stalled for {max(stats.alone_s):.1f} s")
    for outcome in outcomes:
        _print_timeline(console, outcome)
        done = f"{operations([outcome]):,} operations, {outcome.seconds:.0f} s"
        events = ", ".join(f"{count} × {name}" for name, count in sorted(outcome.events.items()))
        print(f"seed {outcome.settings.seed}: {outcome.word}, {done}; {_rates(outcome)}; {events or 'no events'}")
        for finding in outcome.findings[:20]:
            print(f"!! VIOLATION: {finding}")
        if not outcome.is_good:
            print(outcome.output[:6000])
    good = sum(outcome.is_good for outcome in outcomes)
    print(f"{good} passed, {len(outcomes) - good} failed", flush=True)


def _print_timeline(console: Console, outcome: Outcome) -> None:
    faults = outcome.figures.get("faults", [])
    if faults:
        print(f"\nseed {outcome.settings.seed}, fault timeline in seconds:")
        console.table(
            ("from", "to", "fault", "at", "longest stall s"),
            [
                (f"{fault['at']:.0f}", f"{fault['end']:.0f}", fault["fault"], fault["target"], fault["stall_s"])
                for fault in faults
            ],
        )


def _rates(outcome: Outcome) -> str:
    """Formats the combined throughput and failure count of all clients."""
    seconds = max(outcome.figures.get("seconds", 0), 1)
    sums: dict[str, int] = defaultdict(int)
    for name, counts in outcome.figures.get("series", {}).items():
        sums[name.split()[0]] += sum(counts)
    written, failed, read = (sums[label] for label in ("acknowledged", "failed", "read"))
    return f"{written / seconds:,.0f} records/s written, {read / seconds:,.0f} read, {failed:,} writes failed"


def write_page(path: Path, outcomes: Sequence[Outcome]) -> None:
    """Writes the HTML report."""
    path.write_text(page.render(outcomes, fault_stats(outcomes), operations(outcomes)))
    print(f"report: {path.absolute()}", flush=True)


def _overlap(one: dict[str, float], other: dict[str, float]) -> bool:
    """Returns whether two faults overlapped or were so close that either could have caused a stall."""
    return one["at"] < other["end"] + 5 and other["at"] < one["end"] + 5
