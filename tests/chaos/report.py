"""What a run came to, over all its episodes: the text for people, the page for a browser."""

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
    """One kind of fault over a whole run."""

    name: str
    times: int = 0
    seen: int = 0
    #: The longest stall of a partition, each time it came: alone, and among others.
    alone_s: list[float] = field(default_factory=list)
    mixed_s: list[float] = field(default_factory=list)

    @property
    def limit_s(self) -> float:
        """What section "Figures" of docs/reference/reliability.md allows where it comes alone."""
        return FAULTS[self.name].stall_s

    @property
    def is_slow(self) -> bool:
        """Whether it took the service away for longer than that."""
        return max(self.alone_s, default=0.0) > self.limit_s


def load(path: Path) -> Outcome:
    """An episode's result, as its process left it."""
    found = json.loads(path.read_text())
    return Outcome(**{**found, "settings": Settings(**found["settings"])})


def lost(seed: int, rig: str, code: int) -> Outcome:
    """An episode whose process ended without a result."""
    return Outcome(Settings(seed, 0, [], 0), rig, findings=[f"the episode's process ended with {code}"])


def tallies(outcomes: Sequence[Outcome]) -> list[Tally]:
    """By kind of fault, the most disruptive first."""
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
    """All that clients asked for."""
    counts: dict[str, int] = defaultdict(int)
    for outcome in outcomes:
        for kind, count in outcome.figures.get("operations", {}).items():
            counts[kind] += count
    return sum(counts.values())


def print_summary(outcomes: Sequence[Outcome]) -> None:
    """Tables on the terminal."""
    console = Console()
    console.table(("fault", "times", "seen", "alone s", "mixed s", "limit s"), [
        (t.name, t.times, t.seen, max(t.alone_s, default=0.0), max(t.mixed_s, default=0.0), t.limit_s)
        for t in tallies(outcomes)
    ])
    for tally in tallies(outcomes):
        if tally.is_slow:
            print(f"!! SLOW: {tally.name}: a partition stood still for {max(tally.alone_s):.1f} s")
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
        print(f"\nseed {outcome.settings.seed}, faults by second:")
        console.table(("from", "to", "fault", "at", "longest stall s"), [
            (f"{of['at']:.0f}", f"{of['end']:.0f}", of["fault"], of["target"], of["stall_s"]) for of in faults
        ])


def _rates(outcome: Outcome) -> str:
    """What clients got, all together."""
    seconds = max(outcome.figures.get("seconds", 0), 1)
    sums: dict[str, int] = defaultdict(int)
    for name, counts in outcome.figures.get("series", {}).items():
        sums[name.split()[0]] += sum(counts)
    written, failed, read = (sums[what] for what in ("acknowledged", "failed", "read"))
    return f"{written / seconds:,.0f} records a second written, {read / seconds:,.0f} read, {failed:,} writes failed"


def write_page(path: Path, outcomes: Sequence[Outcome]) -> None:
    """One file with everything in it."""
    path.write_text(page.render(outcomes, tallies(outcomes), operations(outcomes)))
    print(f"report: {path.absolute()}", flush=True)


def _meet(one: dict[str, float], other: dict[str, float]) -> bool:
    """Whether two faults were on at once, or so near that a stall may be either's."""
    return one["at"] < other["end"] + 5 and other["at"] < one["end"] + 5
