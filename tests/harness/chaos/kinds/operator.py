"""Operator mistakes: wrong settings, removed files, copied nodes, wrong clocks and missing volumes."""

import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import topics
from harness.chaos.fault import Injection, Resource, fault
from harness.chaos.names import PREFIX
from harness.waiting import LimitExceeded, until

_REFUSAL_LIMIT_S = 30.0
_MONTH_S = 30 * 86_400


@fault("mistake", Resource.PROCESS, seconds=(0, 1))
def mistake(act: Injection) -> None:
    """a node is started with another cluster's id, another node's id, or another node's directory"""
    other = act.random.choice([node for node in act.rig.cluster.node_ids if node != act.node])
    changes, reason = act.random.choice((
        ({"cluster.id": "another-cluster"}, "belongs to cluster"),
        ({"node.id": str(other)}, "belongs to node"),
        ({"log.dirs": str(act.rig.disks[other].log.path)}, "locked by another process"),
    ))
    act.rig.cluster.kill(act.node)
    code, output = act.rig.start_with_changes(act.node, changes, _REFUSAL_LIMIT_S)
    if code is None:
        raise LimitExceeded(f"node {act.node} did not exit in {_REFUSAL_LIMIT_S:.0f} s with {changes}")
    lines = [line for line in output.splitlines() if reason in line]
    act.seen(code > 0 and bool(lines), f"exit code {code} with {changes}: {(lines or output.splitlines())[-1:]}")
    act.hold()
    act.rig.cluster.restart(act.node)


def _take_down(act: Injection, node: int) -> None:
    act.random.choice((act.rig.cluster.kill, act.rig.cluster.stop))(node)


@fault("lost-files", Resource.PROCESS, Resource.DISK, seconds=(0, 2), loses_data=True)
def lost_files(act: Injection) -> None:
    """a stopped node loses the first, the last, a random or every segment of some partitions, or their directories"""
    _take_down(act, act.node)
    data = act.rig.cluster.data_dir(act.node)
    partitions = sorted(path for topic in act.topics for path in data.glob(f"{topic}-*[0-9]"))
    removed = []
    for directory in act.random.sample(partitions, (len(partitions) + 1) // 2):
        if segments := sorted(directory.glob("*.log")):
            one = act.random.sample(segments, 1)
            removed += act.random.choice((segments[:1], segments[-1:], one, segments, [directory]))
    for path in removed:
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    act.seen(bool(removed), f"{len(removed)} segments or partition directories are removed")
    act.hold()
    act.rig.cluster.restart(act.node)


# No other fault runs meanwhile: a copy that starts while its original is unreachable is an ordinary restore.
@fault("copy", Resource.PROCESS, Resource.NETWORK, Resource.DISK, all_nodes=True)
def copy(act: Injection) -> None:
    """a snapshot of a running node is started beside it, on other ports"""
    node = act.random.choice(act.nodes)
    disks, (host, _) = act.rig.disks[node], act.rig.cluster.address(node)
    with tempfile.TemporaryDirectory(dir=disks.log.path.parent.parent) as directory:
        act.rig.cluster.pause(node)
        try:
            subprocess.run(["cp", "--archive", disks.log.path, disks.metadata.path, directory], check=True)
        finally:
            act.rig.cluster.resume(node)
        act.hold()
        code, output = act.rig.start_with_changes(node, {
            "log.dirs": f"{directory}/log", "metadata.log.dir": f"{directory}/metadata", "http.listener": f"{host}:3",
            "listeners": f"PLAINTEXT://{host}:1,CONTROLLER://{host}:2", "advertised.listeners": f"PLAINTEXT://{host}:1",
        }, 2 * _REFUSAL_LIMIT_S)
    if code is None:
        raise LimitExceeded(f"the copy of node {node} did not exit")
    act.seen(code > 0, f"the copy of node {node} exits with code {code}: {output.splitlines()[-1:]}")


@fault("clock-at-start", Resource.PROCESS, Resource.DISK, seconds=(6, 12), loses_data=True)
def clock_at_start(act: Injection) -> None:
    """a node starts with its clock a month ahead or behind and takes its leaderships back; then it is corrected"""
    shim, shift_s = act.rig.disks[act.node].shim, act.random.choice((_MONTH_S, _MONTH_S, -_MONTH_S))
    _take_down(act, act.node)
    before = shim.hits("clock")
    shim.plan(f"clock={shift_s}")
    try:
        act.rig.cluster.restart(act.node)
        act.seen(shim.hits("clock") > before, f"the clock is off by {shift_s} s")
        act.rig.cluster.cli.attempt("topic elect-leaders --all")
        act.hold()
    finally:
        shim.clear()


@contextmanager
def _hidden(volume: Path) -> Iterator[None]:
    """Covers a volume with an empty directory."""
    with tempfile.TemporaryDirectory(dir=volume.parent) as empty:
        subprocess.run(["mount", "--bind", empty, volume], check=True)
        try:
            yield
        finally:
            subprocess.run(["umount", "--lazy", volume], check=True)


def _start_without(act: Injection, volumes: list[Path]) -> None:
    cluster = act.rig.cluster
    for node in act.nodes:
        _take_down(act, node)
    with ExitStack() as stack:
        for volume in volumes:
            stack.enter_context(_hidden(volume))
        for node in act.nodes:
            cluster.start_node(node)
        used = act.until(lambda: all(any(volume.iterdir()) for volume in volumes), _REFUSAL_LIMIT_S)
        act.hold()
        cluster.kill(*act.nodes)
    act.seen(used, f"ran on an empty {' and '.join(sorted({volume.name for volume in volumes}))} directory")
    for node in act.random.sample(act.nodes, len(act.nodes)):
        cluster.start_node(node)
    for node in act.nodes:
        cluster.wait_ready(node)


@fault("unmounted", Resource.PROCESS, Resource.DISK, loses_data=True)
def unmounted(act: Injection) -> None:
    """a node runs once without its log volume, its metadata volume or both, and then gets them back"""
    log, metadata = act.rig.disks[act.node].log.path, act.rig.disks[act.node].metadata.path
    _start_without(act, act.random.choice(([log], [metadata], [log, metadata])))


@fault("unmounted-all", Resource.PROCESS, Resource.DISK, all_nodes=True)
def unmounted_all(act: Injection) -> None:
    """all nodes run once without their log volumes, and then get them back"""
    _start_without(act, [act.rig.disks[node].log.path for node in act.nodes])
    # A topic created meanwhile had all its logs on the discarded directories, so it rightly waits for an operator.
    # Only the empty topics of `TopicChurn` get one: the topics with records must recover by themselves.
    client = topics.admin(act.rig.cluster.bootstrap)
    for name, partitions in until("the topics", _REFUSAL_LIMIT_S, lambda: topics.describe_all(client)).items():
        if name.startswith(PREFIX) and partitions[0].leader < 0:
            act.rig.cluster.cli.attempt("topic elect-leaders --unclean", name)
