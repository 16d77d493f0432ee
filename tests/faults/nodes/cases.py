"""The `world` fixture's class, which collects a fault test's results."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from harness.cluster import Violation
from harness.console import Console
from harness.ottla import OttlaProcesses


@dataclass
class World:
    """A fault test's environment, and the violations and probe results that it collects."""

    binary: Path
    #: Scratch directory for disk images and shims. Kept if the test fails.
    directory: Path
    console: Console
    violations: list[str] = field(default_factory=list)
    #: Evidence that the fault took effect. A test that records none fails.
    probes: list[str] = field(default_factory=list)

    def cluster(
        self, extra: Mapping[str, str] | None = None, only: Mapping[int, Mapping[str, str]] | None = None,
        hosts: Mapping[int, str] | None = None, controllers: int = 0,
    ) -> OttlaProcesses:
        """Creates, without starting it, a three-broker cluster. `controllers` adds dedicated controllers."""
        # Use few `__consumer_offsets` partitions, which would otherwise dominate file creation and cleanup.
        properties = {"offsets.topic.num.partitions": "3", **(extra or {})}
        return OttlaProcesses(self.binary, controllers=controllers, extra=properties, only=only, hosts=hosts)

    def step(self, text: str) -> None:
        """Prints one line with the elapsed time."""
        self.console.step(text)

    def confirm_fault(self, fault: str) -> None:
        """Records that a probe confirmed the fault."""
        self.probes.append(fault)
        self.step(f"FAULT ACTIVE: {fault}")

    def measure(self, name: str, value: str) -> None:
        """Prints a measurement."""
        self.step(f"{name}: {value}")

    def check(self, holds: bool, guarantee: str, message: str) -> bool:
        """Records a violation of the guarantee `guarantee` unless `holds`. The test continues and fails at the end."""
        if not holds:
            self.violations.append(f"{guarantee}: {message}")
            self.step(f"!! {guarantee}: {message}")
        return holds

    def verdict(self) -> None:
        """Raises any recorded violations. Call it inside the cluster's `with` block to get the node logs printed."""
        if self.violations:
            raise Violation(self.violations)
