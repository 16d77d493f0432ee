"""Disk faults (I/O errors, delays, full disks, lost and corrupt files) and wall clock jumps."""

import os
from collections.abc import Callable
from pathlib import Path

from harness.chaos.fault import Injection, Resource, fault

_CLOCK_JUMPS_S = (-86_400 * 30, -3_600, -5, 5, 700, 3_600, 86_400 * 30)


def restart(act: Injection, node: int) -> None:
    """Kills the node if it is still running, and restarts it."""
    act.rig.cluster.kill(node)
    act.rig.cluster.restart(node)


def _shimmed(act: Injection, plan: str, containing: str) -> None:
    """Applies a shim fault plan to the node for the fault's duration. A stopped node is affected once it restarts."""
    shim = act.rig.disks[act.node].shim
    before = shim.hits(containing)
    shim.plan(plan)
    try:
        act.seen(act.until(lambda: shim.hits(containing) > before, 30), f"the shim injected {plan}")
        act.hold()
        act.ended.wait()
    finally:
        shim.clear()


@fault("slow-disk", Resource.DISK, seconds=(3, 15), expects_writes=True)
def slow_disk(act: Injection) -> None:
    """each sync in the log directory takes between 50 ms and the whole duration of the fault"""
    _shimmed(act, f"at=/log/ sync-delay={act.random.choice((50, 300, 1000, 60_000))}", "/log/")


# A node cannot start on a hung disk, so claim its process to keep other faults from restarting it.
@fault("hung-disk", Resource.DISK, Resource.PROCESS, seconds=(5, 12), expects_writes=True)
def hung_disk(act: Injection) -> None:
    """writes and syncs hang, in the log directory or also in the metadata directory"""
    _shimmed(act, f"at={act.random.choice(('/log/', '/'))} write-delay=600000 sync-delay=600000", "/log/")


@fault("slow-metadata", Resource.DISK, seconds=(3, 10), expects_writes=True)
def slow_metadata(act: Injection) -> None:
    """each sync in the metadata directory takes between 50 ms and 1 s"""
    _shimmed(act, f"at=/metadata/ sync-delay={act.random.choice((50, 300, 1000))}", "/metadata/")


@fault("io-error", Resource.DISK, Resource.PROCESS, seconds=(1, 6))
def io_error(act: Injection) -> None:
    """syncs or writes in the log directory fail; the directory stays offline until the node restarts"""
    _shimmed(act, f"at=/log/ {act.random.choice(('sync-eio', 'write-eio'))}", "/log/")
    restart(act, act.node)


@fault("io-error-metadata", Resource.DISK, Resource.PROCESS, seconds=(1, 6))
def io_error_metadata(act: Injection) -> None:
    """syncs in the metadata directory fail, which makes the node exit"""
    _shimmed(act, "at=/metadata/ sync-eio", "/metadata/")
    restart(act, act.node)


# A node cannot start on a full disk, so claim its process to keep other faults from restarting it.
@fault("full-disk", Resource.DISK, Resource.PROCESS, seconds=(2, 10))
def full_disk(act: Injection) -> None:
    """the log directory's disk fills up completely, then space is freed"""
    disk = act.rig.disks[act.node].log
    disk.fill()
    try:
        act.seen(disk.free_bytes < 1 << 20, f"{disk.free_bytes} bytes are free")
        act.hold()
    finally:
        disk.release()


@fault("full-metadata", Resource.DISK, Resource.PROCESS, seconds=(2, 10))
def full_metadata(act: Injection) -> None:
    """the metadata directory's disk fills up completely; the node exits with an error if a write fails"""
    disk = act.rig.disks[act.node].metadata
    disk.fill()
    try:
        act.seen(disk.free_bytes < 1 << 20, f"{disk.free_bytes} bytes are free")
        act.hold()
    finally:
        disk.release()
    # A node whose last write failed may still be exiting.
    if act.until(lambda: not act.rig.cluster.is_running(act.node), 3):
        restart(act, act.node)


@fault("clock", Resource.DISK, seconds=(2, 12))
def clock(act: Injection) -> None:
    """a node's wall clock jumps forward or backward by seconds, hours or a month, then returns"""
    _shimmed(act, f"clock={act.random.choice(_CLOCK_JUMPS_S)}", "")


@fault("derived-files", Resource.PROCESS, Resource.DISK, seconds=(0, 2))
def derived_files(act: Injection) -> None:
    """a stopped node's indexes, checkpoints and producer snapshots are deleted, truncated or corrupted"""
    # A new cluster has no index or checkpoint files yet.
    act.until(lambda: len(_derived(act)) > 1, 30)
    act.rig.cluster.kill(act.node)
    corruptions: tuple[Callable[[Path], None], ...] = (_delete, _halve, _scramble)
    found = _derived(act)
    chosen = act.random.sample(found, len(found) // 2)
    for path in chosen:
        act.random.choice(corruptions)(path)
    act.seen(bool(chosen), f"{len(chosen)} of {len(found)} derived files are damaged")
    act.hold()
    act.rig.cluster.restart(act.node)


def _derived(act: Injection) -> list[Path]:
    kinds = (".index", ".timeindex", ".txnindex", ".snapshot", "checkpoint")
    # os.walk tolerates partition directories that are deleted during the scan.
    everything = os.walk(act.rig.cluster.data_dir(act.node))
    return [Path(at) / name for at, _, names in everything for name in names if name.endswith(kinds)]


def _delete(path: Path) -> None:
    path.unlink()


def _halve(path: Path) -> None:
    with path.open("r+b") as file:
        file.truncate(path.stat().st_size // 2)


def _scramble(path: Path) -> None:
    path.write_bytes(bytes(byte ^ 0x5A for byte in path.read_bytes()))
