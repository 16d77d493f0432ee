"""The faults of `ottla chaos`, carried out on a rig of Ottla or Kafka. Each returns when it has been undone."""

import enum
import time
from collections.abc import Callable
from dataclasses import dataclass

from harness.chaos.rig import Rig, empty
from harness.waiting import until

#: Longer than Kafka's broker session of 9 s, so that both systems fail over.
_HOLD_S = 15


class Effect(enum.Enum):
    """How Ottla's clients get through a fault."""

    #: No leader changes, so they only wait.
    NO_FAILOVER = enum.auto()
    #: An error or a closed connection sends them to the new leader.
    REDIRECT = enum.auto()
    #: They may wait for their own timeouts, or for the end of the fault.
    TIMEOUT = enum.auto()


@dataclass(frozen=True)
class Fault:
    """A fault, which `inject(rig, node, seconds)` carries out."""

    name: str
    inject: Callable[[Rig, int, float], None]
    effect: Effect
    seconds: float = _HOLD_S

    @property
    def needs_shim(self) -> bool:
        """Whether the nodes must preload `harness/shim.c`, which slows them down."""
        return self.inject in (_io_error, _slow_disk)


def _freeze(rig: Rig, node: int, seconds: float) -> None:
    rig.cluster.pause(node)
    time.sleep(seconds)
    rig.cluster.resume(node)


def _pause_each(rig: Rig, first: int, seconds: float) -> None:
    for node in (first, *rig.cluster.node_ids):
        _freeze(rig, node, seconds)
        time.sleep(2 * seconds)


def _kill(rig: Rig, node: int, seconds: float) -> None:
    rig.cluster.kill(node)
    time.sleep(seconds)
    rig.cluster.restart(node)


def _kill_all(rig: Rig, _: int, seconds: float) -> None:
    rig.cluster.kill(*rig.cluster.node_ids)
    time.sleep(seconds)
    rig.cluster.start()


def _stop(rig: Rig, node: int, seconds: float) -> None:
    rig.cluster.stop(node)
    time.sleep(seconds)
    rig.cluster.restart(node)


def _wipe(rig: Rig, node: int, seconds: float) -> None:
    rig.cluster.kill(node)
    empty(rig.disks[node].log.path)
    empty(rig.disks[node].metadata.path)
    time.sleep(seconds)
    rig.cluster.restart(node)


def _power(rig: Rig, node: int, seconds: float) -> None:
    rig.links.cut(node)  # A machine without power closes no connection.
    rig.cut_power(node)
    time.sleep(seconds)
    rig.links.heal(node)
    rig.cluster.restart(node)


def _partition(rig: Rig, node: int, seconds: float) -> None:
    rig.links.cut(node)
    time.sleep(seconds)
    rig.links.heal(node)


def _isolate(rig: Rig, node: int, seconds: float) -> None:
    for other in set(rig.cluster.node_ids) - {node}:
        rig.links.cut_from(node, other)
    time.sleep(seconds)
    rig.links.heal(node)


def _delay(rig: Rig, node: int, seconds: float) -> None:
    with rig.links.bad_wire(node, delay_s=0.1, jitter_s=0, twice=0):
        time.sleep(seconds)


def _follow_plan(rig: Rig, node: int, seconds: float, plan: str) -> None:
    shim = rig.disks[node].shim
    shim.plan(f"at=/log/ {plan}")
    until(f"the injection of {plan}", 30, shim.hits)
    time.sleep(seconds)
    shim.clear()


def _io_error(rig: Rig, node: int, seconds: float) -> None:
    _follow_plan(rig, node, seconds, "write-eio sync-eio")
    _kill(rig, node, 0)


def _slow_disk(rig: Rig, node: int, seconds: float) -> None:
    _follow_plan(rig, node, seconds, "sync-delay=60000")


def _full_disk(rig: Rig, node: int, seconds: float) -> None:
    rig.disks[node].log.fill()
    time.sleep(seconds)
    rig.disks[node].log.release()
    if not rig.cluster.is_running(node):  # Kafka exits.
        rig.cluster.restart(node)


FAULTS = (
    Fault("pause", _pause_each, Effect.NO_FAILOVER, 1.5),
    Fault("short-freeze", _freeze, Effect.TIMEOUT, 5),
    Fault("long-freeze", _freeze, Effect.TIMEOUT, 70),
    Fault("kill", _kill, Effect.REDIRECT),
    Fault("kill-all", _kill_all, Effect.TIMEOUT, 5),
    Fault("stop", _stop, Effect.REDIRECT),
    Fault("wipe", _wipe, Effect.REDIRECT),
    Fault("power", _power, Effect.TIMEOUT),
    Fault("partition", _partition, Effect.TIMEOUT),
    Fault("isolate", _isolate, Effect.TIMEOUT),
    Fault("delay", _delay, Effect.TIMEOUT),
    Fault("io-error", _io_error, Effect.REDIRECT),
    Fault("full-disk", _full_disk, Effect.REDIRECT),
    Fault("slow-disk", _slow_disk, Effect.TIMEOUT),
)
