"""The live part: three processes with a planted bug, a scenario that triggers it, and the verifier's verdict."""

import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from harness.history import History, judge
from harness.ottla import Launch, OttlaProcesses
from harness.waiting import LimitExceeded
from mutants import commits, lag, owners, power
from mutants.catalogue import Mutant
from mutants.simulation import target_directory

#: The variable that chooses a mutant; a binary that has none does not contain its name.
VARIABLE = "OTTLA_MUTANT"
#: Exit codes of the verifier where it could read the history: valid, anomalies, unproven. A scenario plans no faults
#: and stands still while nodes are down, so that it may well prove less than a run of its own has to.
_JUDGED = (0, 1, 3)

Scenario = Callable[[OttlaProcesses, History], None]
#: Those that play on three plain processes; `power` brings machines of its own.
_ON_PROCESSES: dict[str, Scenario] = {"lag": lag.play, "commits": commits.play, "owners": owners.play}


@dataclass(frozen=True)
class Judged:
    """What came of one run."""

    name: str
    scenario: str
    #: The anomalies it found, by rule.
    rules: tuple[str, ...]
    expected: tuple[str, ...]
    #: What else was wrong: the history cannot be read, or the cluster did not heal.
    trouble: tuple[str, ...]
    seconds: float

    @property
    def good(self) -> bool:
        """A mutant must be called by a name that fits; the binary as it is must be called nothing, and heal."""
        return bool(set(self.rules) & set(self.expected)) if self.expected else not self.rules + self.trouble

    @property
    def found(self) -> str:
        """In one line."""
        return ", ".join(self.rules + self.trouble) or "nothing"

    def cell(self) -> str:
        """For the page."""
        fitting = [rule for rule in self.rules if rule in self.expected]
        return f"{', '.join(fitting)}: `{self.scenario}`, {self.seconds:.0f} s" if fitting else "**survives**"


def build() -> Path:
    """The server with the planted bugs, under another name than the one without, which is there again afterwards."""
    plain = target_directory() / "release/ottla"
    mutated = plain.with_name("ottla-with-mutants")
    command = ["deploy/cargo.sh", "build", "--locked", "--release", "--workspace", "--bin", "ottla"]
    try:
        subprocess.run([*command, "--features", "ottla-mutants/mutants"], check=True)
        shutil.move(plain, mutated)
    finally:
        subprocess.run(command, check=True)
    return mutated


def run(binary: Path, mutant: Mutant | None, scenario: str) -> Judged:
    """Plays one scenario with this bug planted, or with none."""
    if VARIABLE.encode() not in binary.read_bytes():
        raise RuntimeError(f"{binary} was built without the planted bugs")
    name = mutant.name if mutant else "none"
    began = time.monotonic()
    env = {VARIABLE: name} if mutant else {}
    trouble = []
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        refused: tuple[str, ...] = ()
        if scenario == "power":
            refused = power.play(binary, env, path)
        else:
            trouble += _on_processes(binary, env, f"{name}, {scenario}", _ON_PROCESSES[scenario], path)
        code, said = judge(path)
    if code not in _JUDGED:
        trouble.append(f"ottla-verifier ends with {code}: {said.strip()[:300]}")
    rules = refused + tuple(dict.fromkeys(re.findall(r"^ANOMALY (K-\d+)", said, re.MULTILINE)))
    return Judged(name, scenario, rules, mutant.rules if mutant else (), tuple(trouble), time.monotonic() - began)


def _on_processes(binary: Path, env: dict[str, str], title: str, scenario: Scenario, path: Path) -> list[str]:
    """What was waited for in vain."""
    extra = {"offsets.topic.num.partitions": "1", "replica.lag.time.max.ms": "1000"}
    cluster = OttlaProcesses(binary, extra=extra)
    cluster.launch = {node: Launch(env=env) for node in cluster.node_ids}
    with History(path) as history:
        history.begin(title)
        with cluster:
            try:
                scenario(cluster, history)
            except LimitExceeded as error:
                # A planted bug may keep the cluster from healing; what was read until then is judged.
                return [str(error)]
    return []
