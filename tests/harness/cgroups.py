"""Limits a running node as a container runtime would. Requires root and version 1 of cgroups."""

import os
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from harness.local import LocalCluster
from harness.scenario import Skipped

_ROOT = Path("/sys/fs/cgroup")


def disk_limit(
    cluster: LocalCluster, node: int, mib_per_s: int, writes_per_s: int = 0
) -> AbstractContextManager[None]:
    """Limits the node's reads, and separately the writes of its syncs. A limit of 0 is none."""
    number = cluster.log_dirs(node)[0].stat().st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    if not device.exists():
        raise Skipped("the data directory is not on a block device")
    disk = device.parent if (device / "partition").exists() else device
    name = (disk / "dev").read_text().strip()
    limits = {"read_bps": mib_per_s << 20, "write_bps": mib_per_s << 20, "write_iops": writes_per_s}
    values = {f"throttle.{kind}_device": f"{name} {limit}" for kind, limit in limits.items()}
    return _limited(cluster, node, "blkio", values)


def cpu_limit(cluster: LocalCluster, node: int, cores: float) -> AbstractContextManager[None]:
    """Limits the node's CPU time in each period of 100 ms."""
    return _limited(cluster, node, "cpu", {"cfs_quota_us": int(cores * 100_000)})


def memory_limit(cluster: LocalCluster, node: int, mib: int) -> AbstractContextManager[None]:
    """Limits what the node allocates from now on, including its page cache."""
    return _limited(cluster, node, "memory", {"limit_in_bytes": mib << 20})


@contextmanager
def container(mib: int, name: str = "container") -> Iterator[tuple[str, ...]]:
    """Yields the prefix of a command that starts with a memory limit. The command must end within the context."""
    group = _create("memory", f"{name}-{os.getpid()}")
    try:
        (group / "memory.limit_in_bytes").write_text(str(mib << 20))
        yield "sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "-"
    finally:
        group.rmdir()


def evict(cluster: LocalCluster, node: int, topics: str) -> None:
    """Removes from the page cache the node's segments of the topics that match a shell pattern."""
    os.sync()
    for segment in cluster.data_dir(node).glob(f"{topics}-*/*.log"):
        with segment.open() as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextmanager
def _limited(cluster: LocalCluster, node: int, controller: str, values: Mapping[str, object]) -> Iterator[None]:
    pid = cluster.process(node).pid
    group = _create(controller, str(pid))
    try:
        for name, value in values.items():
            (group / f"{controller}.{name}").write_text(str(value))
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        for member in (group / "cgroup.procs").read_text().split():
            (group.parent / "cgroup.procs").write_text(member)
        group.rmdir()


def _create(controller: str, name: str) -> Path:
    group = _ROOT / controller / f"ottla-test-{name}"
    try:
        group.mkdir()
    except OSError as error:
        raise Skipped(f"cannot create a version 1 cgroup: {error}") from error
    return group
