"""Tests of the `ottla chaos` command: its faults, verdicts, reports and refusals."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from features.chaos.test_nodes import process_state
from harness.waiting import until

_NOBODY = 65534
_EVERY_FAULT = """
kill leader for 1s
stop controller for 1s
freeze coordinator for 4s
partition leader for 4s
isolate controller for 4s
delay 2 for 3s by 200ms and kill 2 for 1s after 1s
wipe leader for 1s
power 3 for 1s
power all for 1s
freeze all for 2s
stop all for 1s
"""


@contextmanager
def _chaos(
    binary: Path, directory: Path, *arguments: str, scenario: str | None = None, **options: Any
) -> Iterator[subprocess.Popen[str]]:
    """Starts the command in `directory`, where it also keeps its data."""
    if scenario is not None:
        (directory / "scenario.txt").write_text(scenario)
        arguments = ("--scenario", "scenario.txt", *arguments)
    with subprocess.Popen(
        [binary, "chaos", "-o", "json", *arguments], cwd=directory, env=os.environ | {"TMPDIR": str(directory)},
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, **options,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def _outcome(process: subprocess.Popen[str], code: int) -> dict[str, Any]:
    out, err = process.communicate()
    assert process.returncode == code, out + err
    return json.loads(out)


def _wait_for(process: subprocess.Popen[str], text: str) -> None:
    assert process.stderr and any(text in line for line in process.stderr), f"no progress line has {text!r}"


def _nodes(directory: Path) -> dict[int, str]:
    """Returns the command lines of the processes that keep their data in `directory`, by pid."""
    found = {}
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            if f"{directory}/ottla-chaos-" in (line := path.read_text(errors="replace")):
                found[int(path.parent.name)] = line
        except OSError:  # The process has just exited.
            pass
    return found


def test_a_short_chaos_run_passes_and_leaves_no_file_but_its_report(binary: Path, workspace: Path) -> None:
    with _chaos(binary, workspace, "--seed", "5", "--faults", "kill:leader", "--hold", "1s", "-d", "1s") as process:
        outcome = _outcome(process, 0)
    (fault,) = outcome["faults"]
    assert (outcome["verdict"], outcome["seed"], fault["kind"]) == ("passed", 5, "kill")
    assert fault["evidence"] and fault["start_ms"] < fault["end_ms"] <= fault["recovered_ms"]
    assert outcome["scenario"].endswith("kill leader for 1s\n")
    assert [found["status"] for found in outcome["properties"] if "once and in order" in found["claim"]] == ["passed"]
    assert any(client["records_acknowledged"] for client in outcome["clients"])
    assert "PASSED" in (workspace / "ottla-chaos.html").read_text()
    assert not list(workspace.glob("ottla-chaos-*")) and not _nodes(workspace)


@pytest.mark.parametrize(("scenario", "arguments", "message"), [
    ("kill 1 for 1s\nwipe 1 for 1s and wipe 2 for 1s", (), "line 2 (wipe 1 for 1s and wipe 2 for 1s): a wipe is safe"),
    ("power all for 1s", ("--override", "log.flush.interval.messages=1000"), "before fsync"),
    ("\nkill leader 5s", (), "scenario.txt: line 2: expected"),
    ("\ufeffwait 1s\r\nkill leader 5s", (), "scenario.txt: line 2: expected"),
    ("wipe 1 for 1s", ("--compose", "compose.yml", "--project-name", "test"), "confirm with --yes"),
    ("wipe 1 for 1s", ("--compose", "compose.yml", "--yes"), "a wipe needs --project-name"),
], ids=["two-wipes", "no-fsync", "syntax", "byte-order-mark", "unconfirmed-wipe", "unnamed-project"])
def test_an_invalid_chaos_scenario_is_refused_before_any_node_starts(
    binary: Path, workspace: Path, scenario: str, arguments: tuple[str, ...], message: str
) -> None:
    # No node could start from this binary.
    nodes = () if "--compose" in arguments else ("--binary", "/missing")
    with _chaos(binary, workspace, *arguments, *nodes, scenario=scenario) as process:
        out, err = process.communicate()
    assert (process.returncode, out) == (2, "") and message in err, err


def test_a_config_override_that_the_nodes_would_ignore_is_refused(binary: Path, workspace: Path) -> None:
    with _chaos(binary, workspace, "--override=min.insync.replica=1", "--binary=/missing") as process:
        _, err = process.communicate()
    assert process.returncode == 2 and "min.insync.replicas" in err, err


@pytest.mark.full
@pytest.mark.isolated("mount")
def test_a_chaos_run_is_refused_on_a_disk_with_too_little_space(binary: Path, workspace: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=40m", "tmpfs", workspace], check=True)
    try:
        with _chaos(binary, workspace, "--binary=/missing") as process:
            _, err = process.communicate()
    finally:
        subprocess.run(["umount", workspace], check=True)
    assert process.returncode == 2 and "set TMPDIR" in err, err


@pytest.mark.full
def test_a_chaos_run_under_nohup_ignores_sighup_and_lists_the_faults_that_it_did_not_try(
    binary: Path, workspace: Path
) -> None:
    def nohup() -> None:
        signal.signal(signal.SIGHUP, signal.SIG_IGN)

    with _chaos(binary, workspace, "--faults=kill:1,stop:1", "--hold=1s", "-d1s", preexec_fn=nohup) as process:
        _wait_for(process, "seed")
        process.send_signal(signal.SIGHUP)
        outcome = _outcome(process, 0)
    (missed,) = {"kill", "stop"} - {fault["kind"] for fault in outcome["faults"]}
    assert f"{missed}:1" in outcome["untried_faults"]


@pytest.mark.full
def test_killing_a_chaos_run_also_ends_descendants_in_other_process_groups(binary: Path, workspace: Path) -> None:
    # The run looks for new groups twice a second.
    script = "setsid sh -c 'sleep 2; echo descendant $$; exec sleep 600' & wait"
    with _chaos(binary, workspace, "--show-output", "--", "sh", "-c", script) as process:
        assert process.stderr
        pid = int(next(line for line in process.stderr if line.startswith("descendant")).split()[1])
    try:
        until("the descendant has ended", 10, lambda: process_state(pid) == "Z")
    finally:
        if process_state(pid) != "Z":
            os.kill(pid, signal.SIGKILL)


@pytest.mark.full
@pytest.mark.timeout(600)
def test_every_fault_takes_effect_without_root(binary: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        directory, user = Path(name), {}
        if os.geteuid() == 0:
            directory.chmod(0o777)
            binary, user = Path(shutil.copy(binary, directory)), {"user": _NOBODY, "group": _NOBODY, "extra_groups": []}
        with _chaos(binary, directory, scenario=_EVERY_FAULT, **user) as process:
            outcome = _outcome(process, 0)
    kinds = [word for line in _EVERY_FAULT.split("\n") for fault in line.split(" and ") for word in fault.split()[:1]]
    assert [fault["kind"] for fault in outcome["faults"]] == kinds
    assert all("fenced" in fault["evidence"] for fault in outcome["faults"][2:5])
    for leaders in outcome["leaders"]:
        assert None in [node for _, node in leaders["changes"]], f"{leaders['name']} was led with all nodes down"


@pytest.mark.full
def test_the_disk_wipe_fault_is_refused_if_a_topic_has_one_replica(binary: Path, workspace: Path) -> None:
    override = "--override=offsets.topic.replication.factor=1"
    with _chaos(binary, workspace, override, scenario="wait 5s\nwipe 1 for 1s") as process:
        outcome = _outcome(process, 2)
    assert not outcome["faults"] and "__consumer_offsets has replication factor 1" in outcome["gaps"][0]


@pytest.mark.full
def test_wiping_the_disks_of_all_nodes_fails_the_chaos_run(binary: Path, workspace: Path) -> None:
    with _chaos(binary, workspace, "--unsafe", scenario="wipe all for 1s") as process:
        outcome = _outcome(process, 1)
    assert (Path(outcome["directory"]) / "node-1.log").is_file()


@pytest.mark.full
def test_a_node_that_exits_by_itself_fails_the_chaos_run(binary: Path, workspace: Path) -> None:
    with _chaos(binary, workspace, scenario="delay 1 for 5s") as process:
        _wait_for(process, "node 1 has a slow network")
        (pid,) = (pid for pid, line in _nodes(workspace).items() if "/node-2/" in line)
        os.kill(pid, signal.SIGKILL)
        outcome = _outcome(process, 1)
    assert outcome["failures"][0].startswith("node 2 exited by itself")


@pytest.mark.full
def test_an_interrupted_chaos_run_removes_its_faults_and_writes_its_report(binary: Path, workspace: Path) -> None:
    with _chaos(binary, workspace, scenario="freeze leader for 1h", start_new_session=True) as process:
        _wait_for(process, "is frozen")
        os.killpg(process.pid, signal.SIGINT)
        outcome = _outcome(process, 2)
    assert outcome["gaps"][0] == "the run was interrupted" and outcome["faults"][0]["recovered_ms"]
    assert "NO VERDICT" in (workspace / "ottla-chaos.html").read_text() and not _nodes(workspace)


@pytest.mark.full
def test_the_exit_code_is_correct_even_if_stdout_and_stderr_are_closed(binary: Path, workspace: Path) -> None:
    with _chaos(binary, workspace, scenario="kill 1 for 1s") as process:
        assert process.stdout and process.stderr
        process.stdout.close()
        process.stderr.close()
        assert process.wait() == 0


@pytest.mark.full
@pytest.mark.parametrize(("status", "code"), [(0, 2), (3, 1)])
def test_a_chaos_run_does_not_pass_if_the_application_sends_no_traffic(
    binary: Path, workspace: Path, status: int, code: int
) -> None:
    with _chaos(binary, workspace, "--", "sh", "-c", f"echo ${{OTTLA_BOOTSTRAP:?}}; exit {status}") as process:
        outcome = _outcome(process, code)
    assert "no client produced or fetched" in outcome["gaps"][0]
    assert [finding["kind"] for finding in outcome["findings"]] == (["crashed"] if status else [])
