"""Tests Ottla's client library against a real cluster, without and with faults.

The `steady` example of crates/client/client produces and consumes while nodes are killed, paused and stopped. No
record may be lost, duplicated or reordered, and the client must retry so that no delivery fails.
"""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.cluster import Cluster
from harness.console import Console

pytestmark = pytest.mark.targets()

_RECOVERY_S = 8.0
_FROZEN_S = 6.0


def _kill(cluster: Cluster, node: int) -> None:
    cluster.kill(node)
    time.sleep(1.5)  # The duration of the outage.
    cluster.restart(node)


def _freeze(cluster: Cluster, node: int) -> None:
    cluster.pause(node)
    time.sleep(_FROZEN_S)
    cluster.resume(node)
    cluster.wait_ready(node)


def _example(binary: Path, name: str) -> Path:
    path = binary.parent / "examples" / name
    assert path.is_file(), f"{path} is missing: build the workspace with --examples"
    return path


def test_the_client_library_works_against_a_healthy_cluster(cluster: Cluster, binary: Path) -> None:
    subprocess.run([_example(binary, "live"), cluster.bootstrap], check=True)


@pytest.mark.full
@pytest.mark.parametrize("fault", [_kill, Cluster.roll, _freeze], ids=["killed", "stopped", "frozen"])
def test_no_delivery_fails_while_nodes_are_killed_paused_or_stopped(
    cluster: Cluster, binary: Path, console: Console, fault: Callable[[Cluster, int], None]
) -> None:
    seconds = 3 + len(cluster.broker_ids) * 12
    command = [_example(binary, "steady"), cluster.bootstrap, "steady", str(seconds)]
    load = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        while (line := load.stdout.readline()) and line.strip() != "begun":
            console.step(line.strip())
        time.sleep(2)  # Let the load reach a steady state. There is no event to wait for.
        for node in cluster.broker_ids:
            began = time.monotonic()
            fault(cluster, node)
            console.step(f"node {node} is back after {time.monotonic() - began:.1f} s")
            time.sleep(max(0.0, _RECOVERY_S - (time.monotonic() - began)))
        print(load.stdout.read())
        assert load.wait() == 0
    finally:
        load.kill()
