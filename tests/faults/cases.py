"""The `world` that these tests are given."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from harness.cluster import Violation
from harness.console import Console
from harness.ottla import OttlaProcesses


@dataclass
class World:
    """What a case runs with, and where it leaves what it found."""

    binary: Path
    #: For file systems, shims and whatever else a case makes; kept if it fails.
    directory: Path
    console: Console
    violations: list[str] = field(default_factory=list)
    #: Proofs that a fault was real. A case without any proves nothing, and fails.
    probes: list[str] = field(default_factory=list)

    def cluster(
        self, extra: Mapping[str, str] | None = None, only: Mapping[int, Mapping[str, str]] | None = None,
        hosts: Mapping[int, str] | None = None, controllers: int = 0,
    ) -> OttlaProcesses:
        """Three combined nodes, or three brokers with so many controllers beside them; not yet started."""
        # Few partitions for groups: their files are most of what a small cluster makes, and what is made is removed.
        properties = {"offsets.topic.num.partitions": "3", **(extra or {})}
        return OttlaProcesses(self.binary, controllers=controllers, extra=properties, only=only, hosts=hosts)

    def step(self, text: str) -> None:
        """Something begins or happened."""
        self.console.step(text)

    def in_force(self, fault: str) -> None:
        """A probe saw the fault."""
        self.probes.append(fault)
        self.step(f"IN FORCE: {fault}")

    def measure(self, name: str, value: str) -> None:
        """Prints a measurement."""
        self.step(f"{name}: {value}")

    def check(self, holds: bool, promise: str, otherwise: str) -> bool:
        """A promise, by its id: where it does not hold, the case goes on and fails at its end."""
        if not holds:
            self.violations.append(f"{promise}: {otherwise}")
            self.step(f"!! {promise}: {otherwise}")
        return holds

    def verdict(self) -> None:
        """Raises what was found. Called inside the cluster's context, so that the nodes' logs are shown."""
        if self.violations:
            raise Violation(self.violations)
