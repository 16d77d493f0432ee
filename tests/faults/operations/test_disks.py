"""docs/operations/hardware.md#several-disks: brokers with several log directories.

See the guarantees `disk-failure-isolation`, `stale-disks-detected` and `safe-reassignment`.
"""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import http, kafka, tagged, topics
from harness.clients.web_console import Site
from harness.disks import SmallDisk
from harness.ottla import Launch, OttlaProcesses, Start
from harness.shim import Shim
from harness.waiting import until

pytestmark = pytest.mark.full

RATE = "replica.alter.log.dirs.io.max.bytes.per.second"


def log_dirs(*paths: Path) -> dict[str, str]:
    return {"log.dirs": ",".join(map(str, paths))}


def placed(cluster: OttlaProcesses, topic: str, future: bool = False) -> dict[int, Path]:
    """Returns the log directory of each replica of broker 1, or of each copy that a move is filling."""
    dirs = cluster.cli.json(f"cluster log-dirs --broker 1 --topic {topic}")
    return {row["partition"]: Path(it["path"]) for it in dirs for row in it["partitions"] if row["future"] == future}


def test_log_directories_can_be_added_reordered_emptied_and_removed(start_cluster: Start, workspace: Path) -> None:
    a, b = workspace / "a", workspace / "b"
    cluster = start_cluster(log_dirs(a), brokers=1)
    cluster.cli.run("topic create old")
    old = tagged.write(cluster, "old", "old")
    cluster.restart_with(1, log_dirs(b, a))
    assert not (b / "__cluster_metadata").exists()
    cluster.cli.run("topic create orders -p 4")
    written = tagged.write(cluster, "orders", "kept")
    assert sorted(placed(cluster, "orders").values()) == [a, a, b, b]
    assert f'ottla_log_dir_offline{{path="{b}"}} 0' in http.get(cluster.nodes[1].http, "/metrics", 10)[1]

    cluster.cli.run("topic delete-records -y orders --before-offset 3")
    assert "LOG_DIR_NOT_FOUND" in cluster.cli.run(f"cluster move-replica orders:0 --broker 1 --to {b}/", code=1).err
    cluster.cli.run(f"cluster move-replica orders:0 orders:1 orders:2 orders:3 --broker 1 --to {a} --wait")
    assert f"move a replica of broker 1: orders-3 to {a}" in cluster.log(1)
    cluster.kill(1)
    cluster.reconfigure(1, log_dirs(a))
    cluster.restart(1)
    assert tagged.read(cluster, "orders") == {place: value for place, value in written.items() if place[1] >= 3}
    assert tagged.read(cluster, "old") == old


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_disks_without_their_meta_properties_keep_their_replicas(
    start_cluster: Start, workspace: Path, end: str
) -> None:
    a, b = workspace / "a", workspace / "b"
    cluster = start_cluster({"metadata.log.dir": str(workspace / "metadata"), **log_dirs(a, b)}, brokers=1)
    cluster.cli.run("topic create orders -p 4")
    written = {}
    for disks in ([b], [a, b]):
        written |= tagged.write(cluster, "orders", f"before {len(disks)}")
        cluster.stop(1) if end == "stop" else cluster.kill(1)
        for disk in disks:
            (disk / "meta.properties").unlink()
        cluster.restart(1)
        cluster.cli.run("cluster health --wait 30s")
        assert tagged.read(cluster, "orders") == written


def test_a_broker_refuses_to_start_with_foreign_or_duplicated_log_directories(
    start_cluster: Start, workspace: Path
) -> None:
    a, b, copy, foreign = (workspace / name for name in ("a", "b", "copy", "foreign"))
    cluster = start_cluster({"metadata.log.dir": str(workspace / "metadata"), **log_dirs(a, b)}, brokers=1)
    cluster.cli.run("topic create orders -p 2")
    written = tagged.write(cluster, "orders", "kept")
    cluster.stop(1)

    def refusal(*paths: Path) -> str:
        process, log = cluster.start_with_changes(1, log_dirs(*paths))
        try:
            assert process.wait(60) not in (0, None), log.read_text()
        finally:
            process.signal(9)
        return log.read_text()

    assert "is the same directory as" in refusal(a, b, a)
    assert "is inside" in refusal(a, b, a / "inner")
    shutil.copytree(b, copy)
    assert "same directory.id" in refusal(a, b, copy)
    foreign.mkdir()
    (foreign / "meta.properties").write_text("version=1\nnode.id=7\n")
    assert "belongs to node 7" in refusal(a, b, foreign)
    (foreign / "meta.properties").write_text("version=1\nnode.id=1\ncluster.id=another\n")
    assert "belongs to cluster" in refusal(a, b, foreign)
    (log,) = a.glob("orders-*")
    shutil.copytree(log, b / log.name)
    assert f"partition {log.name} is in several log directories" in refusal(a, b)
    shutil.rmtree(log)
    cluster.restart(1)
    assert tagged.read(cluster, "orders") == written


def test_a_node_refuses_to_start_without_the_log_directory_that_holds_its_metadata(
    start_cluster: Start, workspace: Path
) -> None:
    a, b = workspace / "a", workspace / "b"
    cluster = start_cluster(only={1: log_dirs(a, b)})
    cluster.stop(1)
    process, log = cluster.start_with_changes(1, log_dirs(b))
    try:
        assert process.wait(30) not in (0, None) and f"the controller's store belongs in {a}" in log.read_text()
    finally:
        process.signal(9)
    (a / "__cluster_metadata").rename(b / "__cluster_metadata")
    cluster.reconfigure(1, log_dirs(b))
    cluster.restart(1)


@pytest.mark.isolated("mount")
def test_an_unmounted_disk_counts_as_failed(start_cluster: Start, workspace: Path) -> None:
    a, disk = workspace / "a", SmallDisk(workspace, "disk", 512)
    cluster = start_cluster(log_dirs(a, disk.path / "b"), brokers=1)
    cluster.cli.run(f"config set broker/1 cordoned.log.dirs={a}")
    cluster.cli.run("topic create hidden")
    tagged.write(cluster, "hidden", "kept")
    cluster.cli.run("config unset broker/1 cordoned.log.dirs")
    cluster.stop(1)
    subprocess.run(["umount", disk.path], check=True)
    for topic in ("first", "second"):
        cluster.restart(1)
        cluster.cli.run(f"topic create {topic} -p 4")
        tagged.write(cluster, topic, "kept")
        page = Site(cluster.nodes[1].http).get("brokers/1")
        assert page.column("Log directory", "#disks") == [str(a), f"{disk.path / 'b'} failed"]
        assert not list(disk.path.iterdir())
        cluster.stop(1)
    assert "its log is missing, or in a log directory that is absent" in cluster.log(1)
    # A replacement needs no confirmation.
    subprocess.run(["mount", "-t", "tmpfs", "none", disk.path], check=True)
    cluster.restart(1)
    cluster.cli.run("topic delete hidden --yes")
    cluster.cli.run("cluster health --wait 60s")


def test_the_replicas_of_a_failed_disk_are_rebuilt_on_the_brokers_other_disk(binary: Path, workspace: Path) -> None:
    a, b = workspace / "a", workspace / "b"
    cluster, shim = OttlaProcesses(binary, only={1: log_dirs(a, b)}), Shim(workspace, b)
    cluster.launch[1] = shim.launch
    with cluster:
        topics.create(cluster.bootstrap, "orders", 6)
        written = tagged.write(cluster, "orders", "before")
        assert set(placed(cluster, "orders").values()) == {a, b}
        shim.plan("sync-eio")
        written |= tagged.write(cluster, "orders", "after")
        until("the rebuild", 60, lambda: placed(cluster, "orders") == dict.fromkeys(range(6), a))
        assert tagged.read(cluster, "orders") == written
        until("readiness on one disk", 60, lambda: http.is_ready(cluster.nodes[1].http))
        cluster.cli.run("cluster health", code=1)
        page = Site(cluster.nodes[2].http).get("brokers/1", q="orders")
        assert page.column("Log directory", "#disks") == [str(a), f"{b} failed"]
        assert page.column("Log directory", "#replicas") == [str(a)] * 6
        cluster.launch[1] = Launch()
        cluster.restart_with(1, log_dirs(a, b))
        assert tagged.read(cluster, "orders") == written
        assert len(list(b.glob("orders-*-stray"))) == 3 and len(list(a.glob("orders-?"))) == 6
        cluster.cli.run("cluster debug-check")


def test_a_hung_disk_does_not_block_the_replicas_of_the_other(binary: Path, workspace: Path) -> None:
    a, b = workspace / "a", workspace / "b"
    settings = {"replica.high.watermark.checkpoint.interval.ms": "500", **log_dirs(a, b)}
    cluster, shim = OttlaProcesses(binary, only={1: settings}), Shim(workspace, b)
    cluster.launch[1] = shim.launch
    with cluster:
        topics.create(cluster.bootstrap, "doomed", 6)
        topics.assign(cluster.bootstrap, "kept", [[1]])
        cluster.cli.run(f"cluster move-replica kept:0 --broker 1 --to {a} --wait")
        assert b in placed(cluster, "doomed").values()
        shim.plan("sync-delay=600000 at=offset-checkpoint")
        tagged.write(cluster, "doomed", "before")
        until("a checkpoint that hangs", 30, shim.hits)
        shim.plan("sync-delay=600000")
        cluster.cli.run("topic delete -y doomed")
        written = tagged.write(cluster, "kept", "after")
        assert tagged.read(cluster, "kept") == written
        shim.clear()
        until("the removal", 60, lambda: not list(b.glob("doomed-?")))


def test_kafka_reassign_partitions_chooses_the_log_dir_of_a_replica_that_does_not_exist_yet(
    start_cluster: Start, workspace: Path
) -> None:
    home = kafka.kafka_home()
    if home is None:
        pytest.skip("needs KAFKA_HOME")
    a, b = workspace / "a", workspace / "b"
    cluster = start_cluster(brokers=2, only={1: log_dirs(a, b)})
    cluster.cli.run("topic create orders --replicas 1 --replicas 2")
    written = tagged.write(cluster, "orders", "kept")
    target = b if placed(cluster, "orders") == {0: a} else a
    rows = [dict(topic="orders", partition=index, replicas=[1], log_dirs=[str(target)]) for index in (0, 1)]
    plan = workspace / "plan.json"
    plan.write_text(json.dumps(dict(version=1, partitions=rows)))

    def reassign(*arguments: str) -> str:
        common = ["--bootstrap-server", cluster.bootstrap, "--reassignment-json-file", str(plan)]
        return kafka.tool(home, "kafka-reassign-partitions.sh", *common, *arguments, limit_s=120)

    reassign("--execute", "--replica-alter-log-dirs-throttle", "1")
    assert placed(cluster, "orders", future=True) == {0: target}
    cluster.cli.run(f"config set broker/1 {RATE}=1000000")
    until("the moves", 60, lambda: placed(cluster, "orders") == {0: target, 1: target})
    assert reassign("--verify").count("completed successfully") == 2
    assert tagged.read(cluster, "orders") == written


@pytest.mark.isolated("mount")
def test_replicas_move_from_an_almost_full_disk_to_the_brokers_other_disk(
    start_cluster: Start, workspace: Path
) -> None:
    a, b = SmallDisk(workspace, "a", 512), SmallDisk(workspace, "b", 512)
    settings = {"metadata.log.dir": str(workspace / "metadata"), **log_dirs(a.path, b.path)}
    cluster = start_cluster(settings, brokers=1)
    cluster.cli.run("topic create orders -p 2")
    written = tagged.write(cluster, "orders", "x" * 10_000, count=200)
    assert set(placed(cluster, "orders").values()) == {a.path, b.path}
    a.fill(leave_mib=100)
    until("the move", 90, lambda: set(placed(cluster, "orders").values()) == {b.path})
    assert tagged.read(cluster, "orders") == written


@pytest.mark.isolated("mount")
def test_a_follower_moves_from_a_full_disk_to_the_brokers_other_disk(start_cluster: Start, workspace: Path) -> None:
    a, b = SmallDisk(workspace, "a", 512), SmallDisk(workspace, "b", 512)
    settings = {"metadata.log.dir": str(workspace / "metadata"), **log_dirs(a.path, b.path)}
    cluster = start_cluster({"min.insync.replicas": "1"}, brokers=2, controllers=1, only={1: settings})
    cluster.cli.run("topic create orders --replicas 2,1 --replicas 2,1")
    written = tagged.write(cluster, "orders", "before")
    assert set(placed(cluster, "orders").values()) == {a.path, b.path}
    cluster.cli.run(f"config set broker/1 cordoned.log.dirs={b.path}")
    a.fill(leave_mib=8)
    console = Site(cluster.nodes[2].http)
    until("the console shows the disk", 30, lambda: console.get("brokers/1").texts("#state") != ["up"])
    written |= tagged.write(cluster, "orders", "after")
    until("the follower is out of sync", 60, lambda: console.get("brokers/1", show="out-of-sync").texts("#replicas"))
    cluster.cli.run("cluster health", code=1)
    cluster.cli.run("config unset broker/1 cordoned.log.dirs")
    until("the move", 90, lambda: set(placed(cluster, "orders").values()) == {b.path})
    assert tagged.read(cluster, "orders") == written


def test_a_paused_scrub_keeps_no_deleted_file_open(start_cluster: Start) -> None:
    cluster = start_cluster({"ottla.scrub.period.ms": "604800000", "log.segment.delete.delay.ms": "0"}, brokers=1)
    cluster.cli.run("topic create orders -p 1 --config segment.bytes=2000000")
    tagged.write(cluster, "orders", "x" * 10_000, count=500)
    cluster.roll(1)

    def held() -> list[str]:
        listing = subprocess.getoutput(f"ls -l /proc/{cluster.process(1).pid}/fd")
        return [line for line in listing.splitlines() if "/orders-0" in line]

    def has_segment(line: str) -> bool:
        return f"/{0:020}.log" in line

    until("the scrub begins", 60, lambda: sum(map(has_segment, held())) == 2)
    cluster.cli.run("topic delete-records -y orders --before-offset 450")
    until("the first segment is closed", 60, lambda: not any(map(has_segment, held())))
    cluster.cli.run("topic delete -y orders")
    until("the log is closed", 60, lambda: not held())
