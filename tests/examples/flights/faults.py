"""The schedule of node failures for the secured cluster, whose traffic `ottla chaos` cannot read."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from harness.cluster import Cluster
from harness.console import Console
from harness.history import History
from harness.recorded import Outage
from harness.topics import wait_in_sync
from harness.waiting import until


@dataclass(frozen=True)
class Fault:
    """An outage that starts when the fraction `down_at` of flights is sent and lasts `down_for` of the run time."""

    description: str
    down_at: float
    down_for: float
    graceful: bool


SCHEDULE = (
    Fault("killing a broker with SIGKILL", 0.12, 0.12, graceful=False),
    Fault("killing the controller with SIGKILL", 0.40, 0.12, graceful=False),
    Fault("stopping a broker with SIGTERM", 0.68, 0.12, graceful=True),
)


class Progress(Protocol):
    """The waits that the fault schedule uses. Both keep the progress bar updated."""

    def reach(self, share: float) -> None:
        """Waits until the fraction `share` of the flights has been sent."""

    def spend(self, share: float) -> None:
        """Waits for the fraction `share` of the planned duration."""


def controller(cluster: Cluster, limit_s: float = 60) -> int:
    """Waits for an active controller and returns its node id."""
    return until("an active controller", limit_s, cluster.active_controller, poll_s=0.1)


def run(
    cluster: Cluster, topic: str, console: Console, history: History, rotate: Callable[[], None], progress: Progress
) -> None:
    """Runs the fault schedule. `rotate` replaces the certificates before each fault.

    Each fault waits until all replicas are in sync, because acks=all needs two of the three replicas.
    """
    killed: set[int] = set()
    for fault in SCHEDULE:
        progress.reach(fault.down_at)
        rotate()
        console.step("rotated the certificate of every node without a restart")
        wait_in_sync(cluster, topic)
        active = controller(cluster)
        victim = active if "controller" in fault.description else _other(cluster, active, killed)
        killed.add(victim)
        role = "the active controller" if victim == active else "not the active controller"
        console.step(f"FAULT: {fault.description} (node {victim}, {role})")
        down = Outage(history, cluster, topic, fault.description, victim)
        if fault.graceful:
            cluster.stop(victim)
            console.step(f"node {victim} has stopped")
        else:
            cluster.kill(victim)
        down.record_down()
        progress.spend(fault.down_for)
        console.step(f"restarting node {victim}")
        cluster.restart(victim)
        console.step(f"node {victim} is ready; waiting until every replica is in sync")
        partitions = wait_in_sync(cluster, topic)
        down.record_recovered()
        led = sum(p.leader == victim for p in partitions.values())
        console.step(f"every replica is in sync; node {victim} leads {led} of {len(partitions)} partitions")


def _other(cluster: Cluster, active: int, killed: set[int]) -> int:
    """Picks a node that has not failed yet, preferably not the active controller."""
    fresh = [node for node in cluster.node_ids if node not in killed] or list(cluster.node_ids)
    return next((node for node in fresh if node != active), fresh[0])
