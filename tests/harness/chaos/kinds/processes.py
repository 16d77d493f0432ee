"""Process faults: short pauses, and CPU and file descriptor starvation."""

import resource
import time

from harness.chaos.fault import Injection, Resource, fault


@fault("hiccup", Resource.PROCESS, seconds=(0, 1))
def hiccup(act: Injection) -> None:
    """a node is paused for less than the broker session timeout"""
    cluster = act.rig.cluster
    cluster.pause(act.node)
    try:
        act.seen(act.until(lambda: cluster.is_paused(act.node), 5), "the process is suspended")
        act.hold(act.seconds + 0.3)
    finally:
        cluster.resume(act.node)


@fault("starve", Resource.PROCESS, seconds=(5, 12), expects_writes=True)
def starve(act: Injection) -> None:
    """a node is paused 95% of the time"""
    cluster, end = act.rig.cluster, time.monotonic() + act.seconds
    stops = 0
    while time.monotonic() < end or not act.ended.is_set():
        cluster.pause(act.node)
        time.sleep(0.095)
        # Check after the sleep: a process that is waiting for a CPU only stops once it is scheduled.
        stops += cluster.is_paused(act.node)
        cluster.resume(act.node)
        time.sleep(0.005)
    act.seen(stops > 20, f"paused {stops} times for 95 of every 100 ms")


@fault("few-files", Resource.PROCESS, seconds=(3, 10))
def few_files(act: Injection) -> None:
    """a node runs out of file descriptors and cannot open files or accept connections"""
    pid, refusals = act.rig.cluster.process(act.node).pid, _count_emfile(act)
    before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    # RLIMIT_NOFILE bounds the descriptor number, so a limit of 3 prevents every new descriptor.
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, before[1]))
    try:
        act.seen(act.until(lambda: _count_emfile(act) > refusals, 10), "the node logs EMFILE errors")
        act.hold()
    finally:
        if act.rig.cluster.is_running(act.node):
            resource.prlimit(pid, resource.RLIMIT_NOFILE, before)


def _count_emfile(act: Injection) -> int:
    """Opens a connection to provoke EMFILE, and returns how many such errors the node has logged."""
    act.unreachable(act.node)
    return act.rig.cluster.log(act.node).count("Too many open files")
