"""Disk faults (power loss, I/O errors, delays, full disks, lost and corrupt files) and wall clock jumps."""

import os
import shutil
from collections.abc import Callable
from pathlib import Path

from faults.chaos.fault import Injection, Resource, fault
from faults.chaos.rig import Rig

_CLOCK_JUMPS_S = (-86_400 * 30, -3_600, -5, 5, 700, 3_600, 86_400 * 30)


def restart(act: Injection, node: int) -> None:
    """Kills the node if it is still running, and restarts it."""
    act.rig.cluster.kill(node)
    act.rig.cluster.restart(node)


@fault("power", Resource.PROCESS, Resource.DISK, seconds=(0.0, 6.0), local=True, replaced_after_s=4.0)
def power(act: Injection) -> None:
    """one node loses power, and with it all unsynced data"""
    lose_power(act)


def cut_power(rig: Rig, nodes: tuple[int, ...]) -> bool:
    """Shuts down the file systems of already killed nodes. Returns whether writes now fail on all of them."""
    disks = [disk for node in nodes for disk in (rig.disks[node].log, rig.disks[node].metadata)]
    for disk in disks:
        disk.cut_power()
    return all(disk.is_dead() for disk in disks)


def restore_disks(rig: Rig, nodes: tuple[int, ...]) -> None:
    """Remounts the nodes' file systems with only the synced data, and simulates a reboot."""
    for node in nodes:
        rig.disks[node].log.restore_power()
        # The kernel's boot id has not changed. Delete the stored one so that the node assumes a reboot.
        (rig.disks[node].log.path / "ottla-boot").unlink(missing_ok=True)
        rig.disks[node].metadata.restore_power()


def lose_power(act: Injection) -> None:
    """Kills the nodes, discards their unsynced data and later restarts them in random order."""
    act.rig.cluster.kill(*act.nodes)
    act.seen(cut_power(act.rig, act.nodes), "writes to the file systems fail")
    act.hold()
    restore_disks(act.rig, act.nodes)
    for node in act.random.sample(act.nodes, len(act.nodes)):
        act.rig.cluster.start_node(node)
    for node in act.nodes:
        act.rig.cluster.wait_ready(node)


def _shimmed(act: Injection, plan: str, containing: str) -> None:
    """Applies a shim fault plan to the node for the fault's duration. A stopped node is affected once it restarts."""
    shim = act.rig.disks[act.node].shim
    before = shim.hits(containing)
    shim.plan(plan)
    try:
        act.seen(act.until(lambda: shim.hits(containing) > before, 30), f"the shim injected {plan}")
        act.hold()
    finally:
        shim.clear()


@fault("slow-disk", Resource.DISK, seconds=(3.0, 15.0), local=True, stall_s=25.0)
def slow_disk(act: Injection) -> None:
    """each sync in the log directory takes between 50 ms and the whole duration of the fault"""
    _shimmed(act, f"at=/log/ sync-delay={act.random.choice((50, 300, 1000, 60_000))}", "/log/")


@fault("slow-metadata", Resource.DISK, seconds=(3.0, 10.0), local=True, stall_s=25.0)
def slow_metadata(act: Injection) -> None:
    """each sync in the metadata directory takes between 50 ms and 1 s"""
    _shimmed(act, f"at=/metadata/ sync-delay={act.random.choice((50, 300, 1000))}", "/metadata/")


@fault("io-error", Resource.DISK, Resource.PROCESS, seconds=(1.0, 6.0), local=True)
def io_error(act: Injection) -> None:
    """syncs or writes in the log directory fail; the directory stays offline until the node restarts"""
    act.may_exit.add(act.node)
    _shimmed(act, f"at=/log/ {act.random.choice(('sync-eio', 'write-eio'))}", "/log/")
    restart(act, act.node)


@fault("io-error-metadata", Resource.DISK, Resource.PROCESS, seconds=(1.0, 6.0), local=True)
def io_error_metadata(act: Injection) -> None:
    """syncs in the metadata directory fail, which makes the node exit"""
    act.may_exit.add(act.node)
    _shimmed(act, "at=/metadata/ sync-eio", "/metadata/")
    restart(act, act.node)


# A node cannot start on a full disk, so claim its process to keep other faults from restarting it.
@fault("full-disk", Resource.DISK, Resource.PROCESS, seconds=(2.0, 10.0), local=True)
def full_disk(act: Injection) -> None:
    """the log directory's disk fills up completely, then space is freed"""
    disk = act.rig.disks[act.node].log
    disk.fill()
    try:
        act.seen(disk.free_bytes < 1 << 20, f"{disk.free_bytes} bytes are free")
        act.hold()
    finally:
        disk.release()


@fault("full-metadata", Resource.DISK, Resource.PROCESS, seconds=(2.0, 10.0), local=True)
def full_metadata(act: Injection) -> None:
    """the metadata directory's disk fills up completely; the node exits with an error if a write fails"""
    act.may_exit.add(act.node)
    disk = act.rig.disks[act.node].metadata
    disk.fill()
    try:
        act.seen(disk.free_bytes < 1 << 20, f"{disk.free_bytes} bytes are free")
        act.hold()
    finally:
        disk.release()
    if not act.rig.cluster.is_running(act.node):
        act.log(f"node {act.node} exited")
        restart(act, act.node)


@fault("clock", Resource.DISK, seconds=(2.0, 12.0), local=True)
def clock(act: Injection) -> None:
    """a node's wall clock jumps forward or backward by seconds, hours or a month, then returns"""
    _shimmed(act, f"clock={act.random.choice(_CLOCK_JUMPS_S)}", "")


@fault("wipe", Resource.PROCESS, Resource.DISK, Resource.DATA, seconds=(0.0, 5.0), local=True)
def wipe(act: Injection) -> None:
    """a node restarts with an empty log directory, an empty metadata directory, or both"""
    act.rig.cluster.kill(act.node)
    disks = act.rig.disks[act.node]
    chosen = act.random.choice(((disks.log,), (disks.metadata,), (disks.log, disks.metadata)))
    for disk in chosen:
        empty(disk.path)
    left = [path for disk in chosen for path in disk.path.iterdir() if path.name != "lost+found"]
    act.seen(not left, f"{' and '.join(disk.path.name for disk in chosen)}: empty")
    act.hold()
    act.rig.cluster.restart(act.node)


def empty(directory: Path) -> None:
    """Deletes everything in the directory except lost+found."""
    for path in directory.iterdir():
        if path.is_dir() and path.name != "lost+found":
            shutil.rmtree(path)
        elif path.is_file():
            path.unlink()


@fault("derived-files", Resource.PROCESS, Resource.DISK, seconds=(0.0, 2.0), local=True)
def derived_files(act: Injection) -> None:
    """a stopped node's indexes, checkpoints and producer snapshots are deleted, truncated or corrupted (S-3)"""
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
    everything = os.walk(act.rig.data_dir(act.node))
    return [Path(at) / name for at, _, names in everything for name in names if name.endswith(kinds)]


def _delete(path: Path) -> None:
    path.unlink()


def _halve(path: Path) -> None:
    with path.open("r+b") as file:
        file.truncate(path.stat().st_size // 2)


def _scramble(path: Path) -> None:
    path.write_bytes(bytes(byte ^ 0x5A for byte in path.read_bytes()))
