"""Runs `ottla-sim-mutants`, which simulates each mutant in turn and prints one JSON result per line."""

import json
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness.target import build_directory, cargo_profile

_PROGRAM = "ottla-sim-mutants"
#: The simulator's name for the baseline run without a mutant.
BASELINE = "none"


@dataclass(frozen=True)
class SimResult:
    """The simulation result for one mutant or for the baseline."""

    name: str
    #: Id of the violated guarantee in docs/reference/guarantees.md, or None if nothing was detected.
    caught_by: str | None
    says: str
    seeds: int
    events: int
    seconds: float

    @property
    def good(self) -> bool:
        """Whether the mutant was detected or, for the baseline, nothing was."""
        return (self.caught_by is None) == (self.name == BASELINE)

    def cell(self) -> str:
        """Formats the result as a table cell for tests/faults/mutants/README.md."""
        seeds = f"{self.seeds} seed{'s' if self.seeds > 1 else ''}, {self.events:,} events"
        return f"{self.caught_by}: {seeds}" if self.caught_by else f"**survives** {seeds}"


def build() -> None:
    """Builds `ottla-sim-mutants`, the simulator with the mutants feature."""
    # --workspace resolves the same dependency features as the main build, so its artifacts are reused.
    command = ["deploy/cargo.sh", "build", "--locked", "--profile", cargo_profile(), "--workspace", "--bin", _PROGRAM]
    subprocess.run([*command, "--features", "ottla-sim/mutants"], check=True)


class SimulatorError(Exception):
    """The simulator exited early, or its exit code contradicts its results."""


def run(names: Sequence[str], seeds: int) -> Iterator[SimResult]:
    """Yields results as they arrive, the baseline last. Mutants that cannot be simulated are omitted."""
    yield from results([build_directory() / _PROGRAM, "--seeds", str(seeds), *names])


def results(command: Sequence[str | Path]) -> Iterator[SimResult]:
    """Parses the simulator's output, and checks that it exits with 0 if all results are good and 1 otherwise."""
    good, last = True, None
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        for line in process.stdout:
            found = json.loads(line)
            last = SimResult(
                found["mutant"], found["caught_by"], found["says"] or "", found["seeds"], found["events"],
                found["seconds"],
            )
            good &= last.good
            yield last
    if last is None or last.name != BASELINE:
        raise SimulatorError(f"exited with code {process.returncode} before the baseline run")
    if process.returncode != (0 if good else 1):
        raise SimulatorError(f"exit code {process.returncode} contradicts the results")
