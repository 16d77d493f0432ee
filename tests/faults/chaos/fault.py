"""The fault registry, and the context passed to a running fault."""

import enum
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from faults.chaos.rig import Rig
from harness.history import History


class Resource(enum.Enum):
    """The resource that a fault affects. Concurrent faults never affect the same resource of the same node."""

    PROCESS = "process"
    NETWORK = "network"
    DISK = "disk"
    #: Permanent data loss, which is allowed on only one node at a time (P-14).
    DATA = "data"


@dataclass
class Injection:
    """One injection of a fault: its target nodes, duration and probe results."""

    rig: Rig
    history: History
    random: Random
    fault: str
    nodes: tuple[int, ...]
    #: Display text for the target nodes and their role.
    target: str
    #: The topics that the workload produces to.
    topics: tuple[str, ...]
    #: The fault's duration, unless the fault has its own schedule.
    seconds: float
    log: Callable[[str], None]
    probes: list[str] = field(default_factory=list)
    #: Nodes that are allowed to exit because of this fault.
    may_exit: set[int] = field(default_factory=set)

    @property
    def node(self) -> int:
        """The target of a single-node fault."""
        return self.nodes[0]

    def seen(self, in_force: bool, description: str) -> None:
        """Records the result of a probe, an independent check that the fault took effect."""
        self.history.note(
            "nemesis", "fault", phase="probe", fault=self.fault, target=self.target, in_force=in_force, seen=description
        )
        if in_force:
            self.probes.append(description)
        self.log(f"{self.fault} on {self.target}: {'' if in_force else 'NO EFFECT: '}{description}")

    def hold(self, seconds: float | None = None) -> None:
        """Sleeps while the fault stays active."""
        time.sleep(self.seconds if seconds is None else seconds)

    def unreachable(self, node: int, limit_s: float = 1.0) -> bool:
        """Returns whether clients fail to connect to the node."""
        return not self.rig.links.reaches(*self.rig.kafka(node), limit_s=limit_s)

    def until(self, condition: Callable[[], bool], limit_s: float) -> bool:
        """Polls `condition` and returns whether it became true within `limit_s`."""
        deadline = time.monotonic() + limit_s
        while not condition():
            if time.monotonic() > deadline:
                return False
            time.sleep(0.05)
        return True


Injector = Callable[[Injection], None]


@dataclass(frozen=True)
class Fault:
    """One kind of fault."""

    name: str
    inject: Injector
    resources: frozenset[Resource]
    #: Whether the fault targets all nodes instead of one.
    all_nodes: bool
    #: The range from which the fault's duration is drawn.
    seconds: tuple[float, float]
    #: Whether the fault requires the `namespaces` rig and cannot run in containers.
    local: bool
    #: The longest partition stall allowed when this is the only active fault.
    stall_s: float
    #: Duration after which the target must have lost its leaderships and left every ISR, or None if not guaranteed.
    replaced_after_s: float | None

    @property
    def description(self) -> str:
        """The first line of the fault function's docstring, shown in `--list` and in reports."""
        return (self.inject.__doc__ or "").strip().partition("\n")[0]


FAULTS: dict[str, Fault] = {}


def fault(
    name: str, *resources: Resource, all_nodes: bool = False, seconds: tuple[float, float] = (1.0, 8.0),
    local: bool = False, stall_s: float = 15.0, replaced_after_s: float | None = None,
) -> Callable[[Injector], Injector]:
    """Registers a function that injects a fault, probes it, waits and then removes it."""

    def register(inject: Injector) -> Injector:
        FAULTS[name] = Fault(name, inject, frozenset(resources), all_nodes, seconds, local, stall_s, replaced_after_s)
        return inject

    return register
