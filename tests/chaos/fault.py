"""What a fault is, and what it is given when it happens."""

import enum
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from chaos.rig import Rig
from harness.history import History


class Harm(enum.Enum):
    """What a fault takes hold of. Two faults at once never take hold of the same thing of one node."""

    PROCESS = "process"
    NETWORK = "network"
    DISK = "disk"
    #: Data are lost for good, which one node at a time may suffer (P-14).
    DATA = "data"


@dataclass
class Act:
    """One fault as it happens: to whom, for how long, and what was seen of it."""

    rig: Rig
    history: History
    random: Random
    fault: str
    nodes: tuple[int, ...]
    #: In words: the nodes, and why they were chosen.
    target: str
    #: What the load writes to.
    topics: tuple[str, ...]
    #: How long it lasts, where the fault has no course of its own.
    seconds: float
    say: Callable[[str], None]
    probes: list[str] = field(default_factory=list)
    #: Nodes that may end by themselves under this fault.
    may_end: set[int] = field(default_factory=set)

    @property
    def node(self) -> int:
        """The node, of a fault that has one."""
        return self.nodes[0]

    def seen(self, in_force: bool, what: str) -> None:
        """What a probe found, which does not trust the fault's own command."""
        self.history.note(
            "nemesis", "fault", phase="probe", fault=self.fault, target=self.target, in_force=in_force, seen=what
        )
        if in_force:
            self.probes.append(what)
        self.say(f"{self.fault} on {self.target}: {'' if in_force else 'NOT IN FORCE: '}{what}")

    def hold(self, seconds: float | None = None) -> None:
        """Lets the fault last."""
        time.sleep(self.seconds if seconds is None else seconds)

    def unreachable(self, node: int, limit_s: float = 1.0) -> bool:
        """Whether clients get no connection to a node."""
        return not self.rig.links.reaches(*self.rig.kafka(node), limit_s=limit_s)

    def until(self, condition: Callable[[], bool], limit_s: float) -> bool:
        """Waits for what a probe looks for; whether it came."""
        deadline = time.monotonic() + limit_s
        while not condition():
            if time.monotonic() > deadline:
                return False
            time.sleep(0.05)
        return True


Course = Callable[[Act], None]


@dataclass(frozen=True)
class Fault:
    """One kind of fault."""

    name: str
    #: Its numbers in docs/reference/reliability.md.
    ids: str
    course: Course
    harms: frozenset[Harm]
    #: Every node, instead of one that is chosen.
    everyone: bool
    #: Between which bounds its length is drawn.
    seconds: tuple[float, float]
    #: Whether it needs processes, disks and links of our own making.
    local: bool
    #: What longest stall of a partition section H allows where it comes alone, counted from its start.
    stall_s: float
    #: A node that it lasts so long on has left every ISR, and others lead its partitions; None where that is not sure.
    replaced_after_s: float | None

    @property
    def what(self) -> str:
        """The first line of its description."""
        return (self.course.__doc__ or "").strip().partition("\n")[0]


FAULTS: dict[str, Fault] = {}


def fault(
    name: str, ids: str, *harms: Harm, everyone: bool = False, seconds: tuple[float, float] = (1.0, 8.0),
    local: bool = False, stall_s: float = 15.0, replaced_after_s: float | None = None,
) -> Callable[[Course], Course]:
    """Registers the course of a fault: it begins, is probed, lasts, and is undone, all in one function."""

    def register(course: Course) -> Course:
        FAULTS[name] = Fault(
            name, ids, course, frozenset(harms), everyone, seconds, local, stall_s, replaced_after_s
        )
        return course

    return register
