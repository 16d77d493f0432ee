"""The clusters of `ottla chaos`: its own processes, which can lose power, and a running compose project."""

import contextlib
import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from harness import containers
from harness.waiting import until

LIMIT_S = 600


@contextlib.contextmanager
def started(
    binary: Path, workspace: Path, scenario: str, *options: str, **variables: str
) -> Iterator[subprocess.Popen[str]]:
    (workspace / "scenario").write_text(scenario)
    command = [str(binary), "chaos", "--scenario=scenario", "--output=json", *options]
    environment = {**os.environ, "TMPDIR": str(workspace), **variables}
    with subprocess.Popen(command, cwd=workspace, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def run(binary: Path, workspace: Path, scenario: str, *options: str, **variables: str) -> dict[str, Any]:
    with started(binary, workspace, scenario, *options, **variables) as process:
        report: dict[str, Any] = json.loads(process.communicate(timeout=LIMIT_S)[0])
    return report


def lost(report: dict[str, Any]) -> int:
    return sum(found["count"] for found in report["findings"] if found["kind"] == "lost")


def process_state(pid: int) -> str:
    """Returns the state letter of proc_pid_stat(5). A process that is gone counts as a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "Z"


def children(pid: int) -> list[int]:
    lists = Path(f"/proc/{pid}/task").glob("*/children")
    with contextlib.suppress(OSError):
        return [int(child) for path in lists for child in path.read_text().split()]
    return []


def test_a_power_loss_of_all_nodes_loses_nothing_that_was_synced_before_its_ack(binary: Path, workspace: Path) -> None:
    # A node that read these variables would not start.
    report = run(binary, workspace, "wait 1s\npower all for 100ms", KAFKA_NUM_PARTITIONS="x", OTTLA_CHAOS_NODE="x")
    assert report["verdict"] == "passed", report


@pytest.mark.full
@pytest.mark.parametrize(("fault", "loses"), [("power", True), ("kill", False)])
def test_records_acknowledged_from_the_page_cache_survive_a_kill_but_no_power_loss(
    binary: Path, workspace: Path, fault: str, loses: bool
) -> None:
    page_mode = "--override=log.flush.interval.messages=1000000000"
    report = run(binary, workspace, f"{fault} all for 100ms", page_mode, "--unsafe")
    assert (report["verdict"], lost(report) > 0) == ("failed" if loses else "passed", loses), report


@pytest.mark.full
def test_a_power_loss_covers_every_log_directory(binary: Path, workspace: Path) -> None:
    page_mode = "--override=log.flush.interval.messages=1000000000"
    report = run(binary, workspace, "power all for 100ms", page_mode, "--log-dirs=2", "--unsafe")
    assert lost(report) > 0, report
    for node in (1, 2, 3):
        (log,) = workspace.glob(f"ottla-chaos-*/node-{node}.log")
        assert len(re.findall(r"dropped unsynced changes.*files\D+[1-9]", log.read_text())) == 2


@pytest.mark.full
def test_chaos_can_fail_fill_and_hang_a_single_log_directory(binary: Path, workspace: Path) -> None:
    faults = ["full-disk 1 for 5s", "hung-disk leader for 7s", "io-error controller for 4s", "power all for 100ms"]
    report = run(binary, workspace, "\n".join(faults), "--log-dirs=2")
    assert (report["verdict"], len(report["faults"])) == ("passed", len(faults)), report


@pytest.mark.full
@pytest.mark.timeout(LIMIT_S)
def test_chaos_checks_that_writes_continue_while_one_node_is_slow_or_partly_unreachable(
    binary: Path, workspace: Path
) -> None:
    faults = ["slow-disk controller for 5s", "block-in controller for 5s", "hung-disk controller for 5s"]
    faults += ["block-out controller for 5s", "block-port 1 for 5s", "stutter 2 for 5s by 400ms"]
    report = run(binary, workspace, "\n".join(faults))
    assert report["verdict"] == "passed", report
    assert [fault["progress"]["stalled"] for fault in report["faults"]] == [[]] * len(faults), report
    assert any("6 of 6 faults" in (found["remark"] or "") for found in report["properties"]), report


@pytest.mark.full
def test_a_chaos_run_fails_if_a_partition_accepts_no_writes_during_a_fault(binary: Path, workspace: Path) -> None:
    """The test stops a second node behind the back of the run, for as long as the run's own fault lasts."""
    with started(binary, workspace, "wait 100ms\nfreeze 2 for 5s") as process:
        until("a frozen node", LIMIT_S, lambda: "T" in map(process_state, children(process.pid)))
        frozen, second, _ = sorted(children(process.pid), key=lambda node: process_state(node) != "T")
        os.kill(second, signal.SIGSTOP)
        until("the end of the fault", LIMIT_S, lambda: process_state(frozen) != "T")
        os.kill(second, signal.SIGCONT)
        report = json.loads(process.communicate(timeout=LIMIT_S)[0])
    # On a starved machine a missed time limit is a gap.
    (stall,) = (line for line in report["failures"] + report["gaps"] if "majority-stays-writable" in line)
    assert "-probe-0" in stall and "node 2 is frozen" in stall, report
    assert report["verdict"] == ("failed" if stall in report["failures"] else "no_verdict"), report
    assert not [finding for finding in report["findings"] if finding["client"] is None], report


@pytest.mark.full
def test_killing_a_chaos_run_also_kills_its_frozen_nodes(binary: Path, workspace: Path) -> None:
    with started(binary, workspace, "wait 100ms\nfreeze 2 for 1h") as process:
        until("a frozen node", LIMIT_S, lambda: "T" in map(process_state, children(process.pid)))
        nodes = children(process.pid)
        assert [os.getpgid(node) for node in nodes] == nodes, "Ctrl-C would reach the nodes"
        assert len(nodes) == 3
    try:
        until("no node is left", 30, lambda: all(process_state(node) == "Z" for node in nodes))
    finally:
        for node in nodes:
            if process_state(node) != "Z":
                os.kill(node, signal.SIGKILL)


def test_a_server_refuses_ottla_chaos_node_unless_ottla_chaos_started_it(binary: Path, workspace: Path) -> None:
    settings = ["listeners=PLAINTEXT://127.0.0.1:0", "http.listener=", f"log.dirs={workspace}/data"]
    command = [str(binary), "server", *(f"--override={setting}" for setting in settings)]
    variables = {"OTTLA_CHAOS_NODE": "true"}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, "only for the nodes" in done.stderr) == (2, True), done.stderr


def test_chaos_does_not_kill_a_compose_node_whose_volume_is_in_memory(binary: Path, workspace: Path) -> None:
    file, docker = workspace / "compose.yml", workspace / "docker"
    labels = {"com.docker.compose.project": workspace.name, "com.docker.compose.project.config_files": str(file)}
    container = {
        "Id": "1", "Name": "node", "Path": "ottla", "Args": ["server"], "State": {"Status": "running"},
        "Config": {"Labels": labels, "Hostname": "node", "Env": ["KAFKA_LOG_DIRS=/data"]},
        "Mounts": [{"Type": "volume", "Name": "data", "Destination": "/data"}],
    }
    answers = f"ps) echo 1;; container) echo '{json.dumps([container])}';; volume) echo tmpfs;;"
    docker.write_text(f"#!/bin/sh\ncase $1 in {answers} esac\n")
    docker.chmod(0o755)
    file.touch()
    command = [str(binary), "chaos", f"--compose={file}"]
    variables = {"PATH": str(workspace)}
    done = subprocess.run(command, cwd=workspace, env=variables, capture_output=True, text=True, check=False)
    assert (done.returncode, "keeps its data on the tmpfs /data" in done.stderr) == (2, True), done.stderr


@pytest.mark.full
@pytest.mark.docker
@pytest.mark.timeout(1500)
def test_a_compose_cluster_is_repaired_after_a_killed_run_and_survives_faults(binary: Path, workspace: Path) -> None:
    containers.build_image(binary)
    with containers.OttlaContainers() as cluster:
        options = (f"--compose={containers.DEPLOY}/docker-compose.yml", f"--project-name={cluster.project}", "--yes")

        def state() -> list[tuple[str, dict[str, set[str]]]]:
            found = [cluster.inspect(node) for node in cluster.node_ids]
            pairs = [(it["State"]["Status"], it["NetworkSettings"]["Networks"]) for it in found]
            return [(status, {name: set(at["Aliases"]) for name, at in joined.items()}) for status, joined in pairs]

        before = state()
        with started(binary, workspace, "isolate 1 for 1h and freeze 2 for 1h and kill 3 for 1h", *options):
            until("all three faults", LIMIT_S, lambda: not cluster.is_running(3), poll_s=0.2)
        assert all(was != now for was, now in zip(before, state(), strict=True))

        faults = ["isolate leader for 5s", "kill all for 1s", "stop controller for 1s"]
        faults += ["freeze leader for 4s", "wipe 2 for 1s"]
        report = run(binary, workspace, "\n".join(faults), *options)
        assert (report["verdict"], len(report["faults"])) == ("passed", len(faults)), report
        assert state() == before
        left = ["docker", "network", "ls", "--quiet", f"--filter=label=ottla.chaos.project={cluster.project}"]
        assert subprocess.run(left, capture_output=True, text=True, check=True).stdout == ""
