"""The faults that the rig adds to those of `ottla chaos`, and the context of a running one."""

import enum
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from harness.chaos.rig import Rig


class Resource(enum.StrEnum):
    """What a fault occupies on its node. Concurrent faults never occupy the same resource of one node."""

    PROCESS = "process"
    NETWORK = "network"
    DISK = "disk"


@dataclass
class Injection:
    """One injection of a fault."""

    rig: Rig
    random: Random
    nodes: tuple[int, ...]
    #: The topics that the workloads produce to.
    topics: tuple[str, ...]
    #: The fault's duration, unless the fault has its own schedule.
    seconds: float
    #: What the probes saw.
    evidence: list[str] = field(default_factory=list)
    #: Set when `ottla chaos` ends the fault: after `seconds`, or later if it waits for a fencing or a write.
    ended: threading.Event = field(default_factory=threading.Event)

    @property
    def node(self) -> int:
        """The target of a single-node fault."""
        return self.nodes[0]

    def seen(self, in_force: bool, description: str) -> None:
        """Records the result of a probe, an independent check that the fault took effect."""
        if in_force:
            self.evidence.append(description)
        else:
            print(f"NO EFFECT on nodes {self.nodes}: {description}", flush=True)

    def hold(self, seconds: float | None = None) -> None:
        """Sleeps while the fault stays active."""
        time.sleep(self.seconds if seconds is None else seconds)

    def unreachable(self, node: int, limit_s: float = 1.0) -> bool:
        """Returns whether clients fail to connect to the node."""
        return not self.rig.links.reaches(*self.rig.cluster.address(node), limit_s=limit_s)

    def until(self, condition: Callable[[], bool], limit_s: float) -> bool:
        """Polls `condition` and returns whether it became true within `limit_s`."""
        deadline = time.monotonic() + limit_s
        while not condition():
            if time.monotonic() > deadline:
                return False
            time.sleep(0.05)
        return True


Injector = Callable[[Injection], None]

#: Each fault's function, and its row for `crates/tools/chaos/src/cluster/rig.rs`.
FAULTS: dict[str, tuple[Injector, dict[str, object]]] = {}


def fault(
    name: str, *resources: Resource, all_nodes: bool = False, seconds: tuple[int, int] = (1, 8),
    loses_data: bool = False, expects_fencing: bool = False, expects_writes: bool = False,
) -> Callable[[Injector], Injector]:
    """Registers a function that injects a fault, probes it, waits and then removes it.

    A round has at most one fault that `loses_data` (guarantee `leader-completeness`). `ottla chaos` checks that the
    cluster takes writes during a fault that `expects_writes` (guarantee `majority-stays-writable`), which must last
    until `Injection.ended`.
    """

    def register(inject: Injector) -> Injector:
        FAULTS[name] = inject, {
            "name": name, "resources": resources, "scope": "all" if all_nodes else "one", "seconds": seconds,
            "loss": "disk" if loses_data else "nothing", "expects_fencing": expects_fencing,
            "expects_writes": expects_writes,
        }
        return inject

    return register
