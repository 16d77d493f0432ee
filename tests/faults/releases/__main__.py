"""Adds a release's data directories: `tests/python.sh -m faults.releases 0.6.0`. Needs root, for loop devices."""

import argparse
import itertools
import os
import socket
import subprocess
import sys
import time
import uuid
from pathlib import Path

from faults.releases import state
from faults.releases.archive import BUCKET, DATA, WRITTEN_AT_S, Archive, ReleaseCluster
from faults.releases.workload import BEHIND_OPEN, LOGINS, ORDERS, PAYMENTS, Workload
from harness import topics
from harness.bucket.rig import Site, until
from harness.bucket.topic import Topic
from harness.disks import SmallDisk
from harness.levels import FINALIZED
from harness.local import cache_directory
from harness.releases import COMMITS, commit_binary
from harness.shim import Shim

#: The number of nodes in each case, and how they end.
_CASES = {
    "stop": (3, "stop"), "kill": (3, "kill"), "power-cut": (3, "power cut"), "power-cut-single": (1, "power cut"),
}
_INSIDE = "OTTLA_RELEASES_ISOLATED"
_ROOT = Path("/srv")
#: No test gets these ports, so a node that calls a stored address reaches no other test's cluster.
_FIRST_PORT = 28_000
_DISK_MIB = 400
_LAST_RECORDS = 10
_ATTEMPTS = 10
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_SETTINGS = {"ottla.controller.snapshot.entries": "100"}
_BUCKET_SETTINGS = {"remote.log.manager.task.interval.ms": "100", "ottla.backup.retention.ms": "0"}


def main() -> None:
    parser = argparse.ArgumentParser(prog="faults.releases", description=__doc__)
    parser.add_argument("release", help="the name of the folder in data/")
    parser.add_argument("--commit", help="the commit to build (default: the release's in harness/releases.py)")
    parser.add_argument("--binary", type=Path, help="a build of that commit")
    parser.add_argument("--case", choices=_CASES, action="append", help="write only this case; may be repeated")
    parser.add_argument("--into", type=Path, default=DATA, help="another folder than data/")
    options = parser.parse_args()
    commit = options.commit or COMMITS.get(options.release) or parser.error("an unknown release needs --commit")
    binary = (options.binary or commit_binary(commit)).absolute()
    if _INSIDE in os.environ:
        archive = Archive(options.release, options.case[0], options.into)
        sys.exit(0 if _add(archive, commit, binary) else os.EX_TEMPFAIL)
    for case in options.case or _CASES:
        command = ["unshare", "--mount", "--net", "--uts", sys.executable, "-m", "faults.releases", options.release]
        command += ["--commit", commit, "--binary", str(binary), "--case", case, "--into", str(options.into)]
        for _ in range(_ATTEMPTS):
            code = subprocess.run(command, env={**os.environ, _INSIDE: "1"}, check=False).returncode
            if code != os.EX_TEMPFAIL:
                break
            print(f"{options.release}-{case}: the last records reached a segment, so the case runs again")
        if code:
            sys.exit(f"{options.release}: the case {case} failed")


def _add(archive: Archive, commit: str, binary: Path) -> bool:
    """Runs one case. Returns False if a background sync came between the last records and the power cut."""
    count, end = _CASES[archive.case]
    private = [os.fsencode(it) for it in (Path.home(), cache_directory(), binary.parent, socket.gethostname())]
    _hide_the_machine()
    disks = {node: SmallDisk(_ROOT, f"disk-{node}", _DISK_MIB, "ext4") for node in range(1, count + 1)}
    directories = [disk.path / f"data-{node}" for node, disk in disks.items()]
    has_bucket = b"ottla.remote.storage.url" in binary.read_bytes()
    only = {node: {"log.dirs": str(path)} for node, path in zip(disks, directories, strict=True)}
    cluster = ReleaseCluster(binary, count, _SETTINGS | (_BUCKET_SETTINGS if has_bucket else {}), only, _FIRST_PORT)
    if has_bucket:
        cluster.use_bucket(_ROOT / BUCKET)
    shim = Shim(_ROOT, _ROOT / "nothing")
    shim.plan(f"clock={WRITTEN_AT_S - int(time.time())}")
    cluster.launch = dict.fromkeys(disks, shim.launch)
    with cluster:
        expected, last_values = _fill(cluster, has_bucket)
        cluster.stop_all() if end == "stop" else cluster.kill(*disks)
        if end == "power cut":
            for disk in disks.values():
                disk.lose_unwritten()
            lost = [value for value in last_values if not _files_with(_ROOT, value, "disk-*/*/*/*.log")]
            if lost != last_values:
                return False
            for path, value in itertools.product(directories, lost):
                assert _files_with(path, value, "ottla-journal.*"), f"the journal in {path} lacks {value!r}"
            expected["only in the journals"] = [value.decode() for value in lost]
        directories += [_ROOT / BUCKET] * has_bucket
        for text in (it for it in private if len(it) > 6):
            assert not [file for path in directories for file in _files_with(path, text, "**/*")], text
        size = archive.save(directories, {"commit": commit, "nodes": count, "end": end} | expected)
    print(f"{archive}: {size:,} bytes")
    return True


def _hide_the_machine() -> None:
    """Gives this process's namespaces a neutral directory, host name and boot id, which the nodes store."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "none", _ROOT], check=True)
    socket.sethostname("ottla")
    # With the machine's own id, the tests would take another path after its next reboot.
    (_ROOT / "boot_id").write_text(f"{uuid.uuid4()}\n")
    subprocess.run(["mount", "--bind", _ROOT / "boot_id", _BOOT_ID], check=True)


def _fill(cluster: ReleaseCluster, has_bucket: bool) -> tuple[dict[str, object], list[bytes]]:
    """Runs the workload. Returns what the release itself then reports, and the values of the last records."""
    site = Site(cluster)
    workload = Workload(site, WRITTEN_AT_S * 1000)
    workload.write(has_bucket)
    if has_bucket:
        _await_restore_point()
    assert state.logins(cluster, list(LOGINS)) == LOGINS
    for topic in topics.describe_all(site.admin):
        topics.wait_in_sync(cluster, topic)
    level = cluster.metric(1, FINALIZED)
    found = state.observe(site)
    # The nodes end right after these writes, so that little time is left for a sync or a checkpoint.
    workload.open_transaction()
    last_values = workload.write_last_records(_LAST_RECORDS)
    found["partitions"] |= {f"{name}-0": state.partition_state(Topic(site, topic=name)) for name in (ORDERS, PAYMENTS)}
    found |= {"groups": state.groups(site), "transactions": state.transactions(site)}
    workload.check(found)
    expected = {"level": int(level) if level else None, "producers": workload.producers, "state": found}
    return expected, [BEHIND_OPEN.encode(), *last_values]


def _await_restore_point() -> None:
    """The second new restore point has everything that was written before this call."""
    points, seen = _ROOT / BUCKET / "points", set()
    known = set(points.glob("*-complete"))
    until("two restore points", lambda: seen.update(set(points.glob("*-complete")) - known) or len(seen) >= 2)


def _files_with(directory: Path, text: bytes, pattern: str) -> list[Path]:
    paths = (path for path in directory.glob(pattern) if path.is_file() and not path.name.startswith("LOG"))
    return [path for path in paths if text in path.read_bytes()]


if __name__ == "__main__":
    main()
