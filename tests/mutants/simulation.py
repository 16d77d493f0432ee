"""The simulated part: `ottla-sim-mutants` plants one bug after the other and prints a JSON object for each."""

import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

_PROGRAM = "ottla-sim-mutants"
#: Its name for the run in which every guard stands.
SOUND = "none"


@dataclass(frozen=True)
class Simulated:
    """What became of one mutant, or of the code as it is."""

    name: str
    #: The statement of docs/reference/reliability.md that did not hold.
    caught_by: str | None
    says: str
    seeds: int
    events: int
    seconds: float

    @property
    def good(self) -> bool:
        """A mutant must be caught, the code as it is must not."""
        return (self.caught_by is None) == (self.name == SOUND)

    def cell(self) -> str:
        """For the page."""
        seeds = f"{self.seeds} seed{'s' if self.seeds > 1 else ''}, {self.events:,} events"
        return f"{self.caught_by}: {seeds}" if self.caught_by else f"**survives** {seeds}"


def target_directory() -> Path:
    """Where cargo builds."""
    return Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/ottla-target"))


def build() -> None:
    """Builds the simulator with the planted bugs, beside the one without."""
    # For the whole workspace, so that what others made is built as for everything else, once.
    command = ["deploy/cargo.sh", "build", "--locked", "--release", "--workspace", "--bin", _PROGRAM]
    subprocess.run([*command, "--features", "ottla-sim/mutants"], check=True)


class BrokenOff(Exception):
    """The simulator ended before it had tried everything, or says another thing than its results."""


def run(names: Sequence[str], seeds: int) -> Iterator[Simulated]:
    """Results as they come, the code as it is last; mutants that the simulator does not reach are left out."""
    yield from results([target_directory() / "release" / _PROGRAM, "--seeds", str(seeds), *names])


def results(command: Sequence[str | Path]) -> Iterator[Simulated]:
    """What the simulator prints. It ends with 0 where all is as it should be, and with 1 where something is not."""
    good, last = True, None
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        for line in process.stdout:
            found = json.loads(line)
            last = Simulated(
                found["mutant"], found["caught_by"], found["says"] or "", found["seeds"], found["events"],
                found["seconds"],
            )
            good &= last.good
            yield last
    if last is None or last.name != SOUND:
        raise BrokenOff(f"it ended with {process.returncode} and never ran the code as it is")
    if process.returncode != (0 if good else 1):
        raise BrokenOff(f"it ended with {process.returncode}, and its results say otherwise")
