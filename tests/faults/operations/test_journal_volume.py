"""What an operator can do to a journal volume. See docs/operations/hardware.md#a-volume-for-the-journal."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import http, tagged, topics
from harness.disks import SmallDisk
from harness.ottla import OttlaProcesses, Start
from harness.refusals import assert_refused
from harness.shim import Shim
from harness.waiting import until

KEY = "ottla.journal.dir"
_WRITES = "ottla_journal_writes_total"
_DEGRADED = "ottla_log_dir_journal_volume_degraded"
_ABSENT = "start with the journal volume that was used last"


class _Records:
    """Writes to a topic with a replica on broker 1, and checks that it keeps everything."""

    def __init__(self, cluster: OttlaProcesses, topic: str = "orders") -> None:
        self._cluster = cluster
        self._topic = topic
        self._written: tagged.Records = {}
        topics.assign(cluster.bootstrap, topic, [cluster.broker_ids])
        topics.wait_in_sync(cluster, topic)

    def write(self) -> None:
        self._written |= tagged.write(self._cluster, self._topic, f"batch-{len(self._written)}")

    def write_through_journal(self) -> None:
        before = self._cluster.metric(1, _WRITES) or 0
        until("a journal write", 30, lambda: self.write() or self._cluster.metric(1, _WRITES) > before)

    def check(self) -> None:
        assert tagged.read(self._cluster, self._topic) == self._written


def _journal_files(directory: Path) -> list[Path]:
    return list(directory.rglob("*.wal"))


def _expect_problem(cluster: OttlaProcesses, text: str) -> None:
    until(f"health says {text!r}", 30, lambda: text in cluster.cli.attempt("cluster health").all)
    assert cluster.cli.attempt("cluster health").code == 1
    assert cluster.metric(1, _DEGRADED) == 1


def test_a_journal_volume_is_added_moved_and_removed(start_cluster: Start, workspace: Path) -> None:
    cluster = start_cluster({"ottla.journal.bytes": str(8 << 20)}, brokers=1)
    records = _Records(cluster)
    records.write_through_journal()
    cluster.kill(1)
    cluster.reconfigure(1, {KEY: str(workspace / "first")})
    cluster.restart(1)
    records.write_through_journal()
    assert _journal_files(workspace / "first") and not _journal_files(cluster.data_dir(1))
    _, page = http.get(cluster.nodes[1].http, "/metrics", 20)
    assert f'ottla_log_dir_sync_seconds{{path="{cluster.data_dir(1)}"}}' in page

    cluster.kill(1)
    assert_refused(cluster, 1, _ABSENT, {KEY: str(workspace / "second")})
    assert_refused(cluster, 1, _ABSENT, {KEY: ""})
    (workspace / "first").rename(workspace / "moved")
    cluster.reconfigure(1, {KEY: str(workspace / "moved")})
    cluster.restart(1)
    for value in (str(workspace / "second"), ""):
        records.write_through_journal()
        cluster.restart_with(1, {KEY: value})
    assert not _journal_files(workspace)
    records.check()
    cluster.cli.run("cluster health --wait 30s")


@pytest.mark.full
def test_a_wrong_journal_directory_is_refused(start_cluster: Start, workspace: Path) -> None:
    volumes = {node: workspace / f"journal-{node}" for node in (1, 2, 3)}
    cluster = start_cluster(only={node: {KEY: str(path)} for node, path in volumes.items()})
    other = start_cluster({KEY: str(workspace / "other")}, brokers=1)
    until("the cluster id on the volume", 30, lambda: "cluster.id" in (workspace / "other/meta.properties").read_text())
    other.stop(1)
    cluster.stop(1)
    cluster.stop(2)
    (workspace / "file").touch()
    for path, reason in {
        volumes[2]: "belongs to node 2",
        volumes[3]: KEY,
        workspace / "other": "cluster",
        workspace / "file": KEY,
    }.items():
        assert_refused(cluster, 1, reason, {KEY: str(path)})
    process, log = cluster.start_with_changes(1, {KEY: str(cluster.data_dir(1) / "journal")})
    assert process.wait(30) == 2 and "overlaps the log directory" in log.read_text()
    cluster.restart(1, 2)
    cluster.cli.run("cluster health --wait 30s")


@pytest.mark.full
def test_a_node_that_lost_its_journal_volume_in_a_crash_is_repaired(start_cluster: Start, workspace: Path) -> None:
    cluster = start_cluster(only={1: {KEY: str(workspace / "journal")}})
    records = _Records(cluster)
    records.write_through_journal()
    cluster.kill(1)
    shutil.rmtree(workspace / "journal")
    assert_refused(cluster, 1, _ABSENT)
    advice = (cluster.directory / "wrong-1.log").read_text()
    control = Path(re.search(r"rename (\S+) to", advice)[1])
    control.rename(control.with_suffix(""))
    cluster.restart(1)
    cluster.cli.with_limit(90).run("cluster health --wait 1m")
    records.check()


@pytest.mark.full
@pytest.mark.parametrize("fault", ["sync-eio write-eio", "removal"])
def test_a_running_node_outlives_its_journal_volume(binary: Path, workspace: Path, fault: str) -> None:
    volume = workspace / "journal"
    cluster = OttlaProcesses(binary, brokers=1, extra={KEY: str(volume)})
    shim = Shim(workspace, volume)
    cluster.launch[1] = shim.launch
    with cluster:
        records = _Records(cluster)
        records.write_through_journal()
        if fault == "removal":
            for path in _journal_files(volume):
                path.unlink()
        else:
            shim.plan(fault)
        records.write()
        _expect_problem(cluster, f"broker 1's journal volume {volume} has failed")
        until("a journal in the log directory", 30, lambda: records.write() or _journal_files(cluster.data_dir(1)))
        cluster.kill(1)
        shim.clear()
        cluster.restart(1)
        records.check()
        cluster.cli.run("cluster health --wait 30s")


@pytest.mark.full
@pytest.mark.root
@pytest.mark.isolated("mount")
def test_a_full_journal_volume_is_reported_and_an_unmounted_one_is_refused(binary: Path, workspace: Path) -> None:
    disk = SmallDisk(workspace, "journal", 64, "ext4")
    with OttlaProcesses(binary, brokers=1, extra={KEY: str(disk.path)}) as cluster:
        records = _Records(cluster)
        records.write_through_journal()
        cluster.stop(1)
        disk.fill(leave_mib=1)
        cluster.restart(1)
        records.write()
        _expect_problem(cluster, "is too full or too small")
        disk.release()
        cluster.cli.run("cluster health --wait 30s")
        records.write_through_journal()
        records.check()
        cluster.stop(1)
        subprocess.run(["umount", disk.path], check=True)
        assert_refused(cluster, 1, "nothing is mounted on")
        assert not list(disk.path.iterdir())


@pytest.mark.full
@pytest.mark.root
@pytest.mark.isolated("mount")
@pytest.mark.parametrize("file_system", ["tmpfs", "ramfs"])
def test_a_journal_in_memory_is_refused_unless_the_logs_are_too(
    binary: Path, workspace: Path, file_system: str
) -> None:
    memory = workspace / "memory"
    memory.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "none", memory], check=True)
    journal = workspace / "journal"
    journal.mkdir()
    subprocess.run(["mount", "-t", file_system, "none", journal], check=True)
    settings = {KEY: str(journal / "new"), "log.dirs": str(memory / "logs")}
    with OttlaProcesses(binary, brokers=1, extra=settings) as cluster:
        cluster.stop(1)
        process, log = cluster.start_with_changes(1, {"log.dirs": f"{memory / 'logs'},{workspace / 'logs'}"})
        try:
            assert process.wait(10) == 2 and "is in memory" in log.read_text()
        finally:
            process.signal(9)
        assert not (workspace / "logs").exists()


@pytest.mark.full
def test_a_hung_log_directory_does_not_block_another_with_the_same_journal_volume(
    binary: Path, workspace: Path
) -> None:
    working = workspace / "working"
    hung = workspace / "hung"
    settings = {KEY: str(workspace / "journal"), "log.dirs": f"{working},{hung}"}
    cluster = OttlaProcesses(binary, brokers=1, extra=settings)
    shim = Shim(workspace, hung)
    cluster.launch[1] = shim.launch
    with cluster:
        records = {directory: _Records(cluster, directory.name) for directory in (working, hung)}
        for directory, each in records.items():
            cluster.cli.run(f"cluster move-replica {directory.name}:0 --broker 1 --to {directory} --wait")
            each.write_through_journal()
        shim.plan("sync-delay=600000 write-delay=600000")
        until("a stalled disk", 30, lambda: "stalled disk" in cluster.cli.attempt("cluster health").all)
        records[working].write_through_journal()
        records[working].check()
        shim.clear()
        records[hung].check()


@pytest.mark.full
def test_the_partitions_of_a_node_with_a_hung_journal_volume_stay_writable(binary: Path, workspace: Path) -> None:
    volume = workspace / "journal"
    cluster = OttlaProcesses(binary, only={1: {KEY: str(volume)}})
    shim = Shim(workspace, volume)
    cluster.launch[1] = shim.launch
    with cluster:
        records = _Records(cluster)
        records.write_through_journal()
        shim.plan("sync-delay=600000 write-delay=600000")
        until("health names the volume", 30, lambda: str(volume) in cluster.cli.attempt("cluster health").all)
        records.write()
        shim.clear()
        topics.wait_in_sync(cluster, "orders")
        records.check()
