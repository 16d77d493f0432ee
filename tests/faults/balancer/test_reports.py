"""What the commands and the console tell an operator about brokers and their disks."""

import subprocess
from pathlib import Path

import pytest

from harness import http, tagged
from harness.disks import SmallDisk
from harness.ottla import Start
from harness.waiting import until

pytestmark = pytest.mark.full

# All nodes share one disk, which may be nearly full.
SETTINGS = {"ottla.balancer.disk.percent.max": "100"}


def test_a_broker_in_maintenance_mode_is_shown_as_such(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=2, controllers=1)
    address = cluster.nodes[2].http
    cluster.cli.run("broker maintenance 2 on")
    for path in ("/brokers", "/brokers/2"):
        until(path, 30, lambda path=path: "up, maintenance" in http.get(address, path, 30)[1])
    assert "up, maintenance" in cluster.cli.run("cluster health --wait 60s").out
    assert [row["flags"] for row in cluster.cli.json("cluster describe")["brokers"]] == [[], ["maintenance"]]
    controller = cluster.nodes[cluster.active_controller()]
    assert http.metric(controller.http, "ottla_controller_maintenance_brokers") == 1


@pytest.mark.isolated("mount")
def test_full_and_failed_disks_are_named_in_reports(start_cluster: Start, workspace: Path) -> None:
    small, good, broken = SmallDisk(workspace, "small", 512), workspace / "good", workspace / "broken"
    broken.write_text("not a directory")
    settings = {"metadata.log.dir": str(workspace / "metadata"), "log.dirs": f"{small.path},{good},{broken}"}
    cluster = start_cluster(settings, brokers=1)
    small.fill(leave_mib=0)
    until("a full disk", 60, lambda: cluster.cli.json("cluster log-dirs")[0]["error"] == "full", poll_s=0.5)
    report = cluster.cli.attempt("cluster health").out
    assert f"{small.path} of broker 1: full" in report and f"{broken} of broker 1: failed" in report
    until("the dry run", 60, lambda: "failed disk" in cluster.cli.run("cluster balance --dry-run").out, poll_s=0.5)


def test_the_balancer_shows_that_it_will_rebuild_the_replicas_of_a_stopped_broker(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, controllers=1)
    cluster.cli.run("topic create orders -p 3 -r 2")
    cluster.stop(3)
    reason = "broker 3 is down: "
    until("the dry run", 60, lambda: reason in cluster.cli.run("cluster balance --dry-run").out, poll_s=0.5)
    assert "will be rebuilt on other brokers" in http.get(cluster.nodes[1].http, "/brokers/balancer", 30)[1]


def test_cluster_balance_wait_fails_while_a_broker_is_in_maintenance_mode(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=2, controllers=1)
    cluster.cli.run("topic create orders -p 12 -r 2")
    cluster.cli.run("broker maintenance 2 on")
    cluster.add_broker(3, SETTINGS)
    until("planned moves", 60, lambda: cluster.cli.json("cluster balance --dry-run")["planned"], poll_s=0.5)
    assert "maintenance 2 off" in cluster.cli.run("cluster balance --wait", code=1).err


def test_the_move_replica_command_reports_errors_progress_and_cancellation(
    start_cluster: Start, workspace: Path
) -> None:
    a, b = workspace / "a", workspace / "b"
    rate = "replica.alter.log.dirs.io.max.bytes.per.second"
    cluster = start_cluster({"log.dirs": f"{a},{b}"}, brokers=1)
    cluster.cli.run("topic create orders")
    tagged.write(cluster, "orders", "x" * 10_000, count=200)
    cluster.cli.run(f"config set broker/1 {rate}=1")
    source, target = (a, b) if list(a.glob("orders-0")) else (b, a)
    move = "cluster move-replica orders:0 --broker 1 --to"
    assert f"exactly one of {a}, {b}" in cluster.cli.run(f"{move} {target}/", code=1).err
    assert "is already in" in cluster.cli.run(f"{move} {source}").out
    with cluster.cli.start(move, target, "--wait", stderr=subprocess.PIPE, text=True) as waiting:
        try:
            assert "MiB copied" in waiting.stderr.readline()
        finally:
            waiting.kill()
    assert "its move is cancelled" in cluster.cli.run(f"{move} {source}").out


def test_a_replication_factor_below_min_insync_replicas_needs_confirmation(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, controllers=1)
    cluster.cli.run("topic create strict -r 3 --config min.insync.replicas=2")
    cluster.cli.run("topic create plain -r 3")
    cluster.cli.run("topic alter plain -r 1")
    cluster.cli.run("topic alter strict -r 2 --wait")
    assert "min.insync.replicas=2" in cluster.cli.run("topic alter strict -r 1", code=2).err
    cluster.cli.run("topic alter strict -r 1 --yes --wait")


def test_a_replica_whose_log_directory_is_missing_is_shown_as_offline(start_cluster: Start, workspace: Path) -> None:
    a, b = workspace / "a", workspace / "b"
    cluster = start_cluster({"metadata.log.dir": str(workspace / "metadata"), "log.dirs": f"{a},{b}"}, brokers=1)
    cluster.cli.run("topic create orders")
    tagged.write(cluster, "orders", "kept")
    cluster.restart_with(1, {"log.dirs": str(b if list(a.glob("orders-0")) else a)})
    (replica,) = cluster.cli.json("topic describe-partition orders 0")["replica_logs"]
    assert not replica["in_sync"] and replica["error"].startswith("offline")
