"""Runs a mutant on three real processes with a scenario that triggers it, and verifies the history."""

import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from faults.mutants import commits, lag, owners, power
from faults.mutants.catalogue import Mutant
from harness.history import History, run_verifier
from harness.ottla import Launch, OttlaProcesses
from harness.target import build_directory, cargo_profile
from harness.waiting import LimitExceeded

#: The environment variable that selects a mutant. Binaries built without mutants do not contain this string.
VARIABLE = "OTTLA_MUTANT"
#: Verifier exit codes for a readable history: valid, anomalies and unproven. Unproven is acceptable here, because these
#: scenarios declare no faults and make no progress while nodes are down.
_READABLE = (0, 1, 3)

Scenario = Callable[[OttlaProcesses, History], None]
#: Scenarios that run on plain processes. `power` sets up its own namespaces and disks.
_ON_PROCESSES: dict[str, Scenario] = {"lag": lag.play, "commits": commits.play, "owners": owners.play}


@dataclass(frozen=True)
class LiveResult:
    """The result of running one scenario with one mutant, or with none."""

    name: str
    scenario: str
    #: Ids of the violated rules.
    rules: tuple[str, ...]
    expected: tuple[str, ...]
    #: Other failures, such as an unreadable history or a cluster that did not recover.
    errors: tuple[str, ...]
    seconds: float

    @property
    def good(self) -> bool:
        """Whether an expected rule detected the mutant or, without a mutant, nothing failed."""
        return bool(set(self.rules) & set(self.expected)) if self.expected else not self.rules + self.errors

    @property
    def found(self) -> str:
        """A one-line summary of the violated rules and other failures."""
        return ", ".join(self.rules + self.errors) or "nothing"

    def cell(self) -> str:
        """Formats the result as a table cell for tests/faults/mutants/README.md."""
        fitting = [rule for rule in self.rules if rule in self.expected]
        return f"{', '.join(fitting)}: `{self.scenario}`, {self.seconds:.0f} s" if fitting else "**survives**"


def build() -> Path:
    """Builds the server with mutants as `ottla-with-mutants`, then rebuilds the normal binary."""
    plain = build_directory() / "ottla"
    mutated = plain.with_name("ottla-with-mutants")
    command = ["deploy/cargo.sh", "build", "--locked", "--profile", cargo_profile(), "--workspace", "--bin", "ottla"]
    try:
        subprocess.run([*command, "--features", "ottla-mutants/mutants"], check=True)
        shutil.move(plain, mutated)
    finally:
        subprocess.run(command, check=True)
    return mutated


def run(binary: Path, mutant: Mutant | None, scenario: str) -> LiveResult:
    """Runs one scenario with `mutant` enabled, or with no mutant if it is None."""
    if VARIABLE.encode() not in binary.read_bytes():
        raise RuntimeError(f"{binary} was built without the mutants feature")
    name = mutant.name if mutant else "none"
    began = time.monotonic()
    env = {VARIABLE: name} if mutant else {}
    errors = []
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        refused: tuple[str, ...] = ()
        if scenario == "power":
            refused = power.play(binary, env, path)
        else:
            errors += _on_processes(binary, env, f"{name}, {scenario}", _ON_PROCESSES[scenario], path)
        code, output = run_verifier(path)
    if code not in _READABLE:
        errors.append(f"ottla-verifier exited with code {code}: {output.strip()[:300]}")
    rules = refused + tuple(dict.fromkeys(re.findall(r"^ANOMALY (K-\d+)", output, re.MULTILINE)))
    return LiveResult(name, scenario, rules, mutant.rules if mutant else (), tuple(errors), time.monotonic() - began)


def _on_processes(binary: Path, env: dict[str, str], title: str, scenario: Scenario, path: Path) -> list[str]:
    """Runs a scenario on a new cluster and returns its timeout message, if any."""
    extra = {"offsets.topic.num.partitions": "1", "replica.lag.time.max.ms": "1000"}
    cluster = OttlaProcesses(binary, extra=extra)
    cluster.launch = {node: Launch(env=env) for node in cluster.node_ids}
    with History(path) as history:
        history.begin(title)
        with cluster:
            try:
                scenario(cluster, history)
            except LimitExceeded as error:
                # A mutant may prevent recovery. The partial history is still verified.
                return [str(error)]
    return []
