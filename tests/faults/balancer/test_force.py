"""`ottla broker decommission --force` on real processes (P-56)."""

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from faults.operations.steps import Operator
from harness import topics
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = pytest.mark.full


def test_a_topic_on_every_broker_is_lowered(start_cluster: Callable[..., OttlaProcesses], binary: Path) -> None:
    cluster = start_cluster({"ottla.balancer.disk.percent.max": "100"}, controllers=1)
    operator = Operator(binary, cluster)
    operator.run("topic create wide -p 3 -r 3")
    operator.run("topic create narrow -p 3 -r 2")
    written = operator.write("wide", "before")
    assert "--force" in operator.run("broker decommission 3", code=1)
    command = [binary, "broker", "decommission", "3", "--force", "--wait", "-b", cluster.bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True)
    assert "factor of wide is lowered to 2" in done.stderr and "narrow" not in done.stderr
    assert "can be stopped" in done.stdout
    client = topics.admin(cluster.bootstrap)

    def replicas() -> set[tuple[int, ...]]:
        described = topics.describe_all(client) or {}
        return {tuple(sorted(it.replicas)) for topic in described.values() for it in topic.values()}

    until("two replicas each", 30, lambda: replicas() == {(1, 2)})
    assert operator.read("wide") == written
