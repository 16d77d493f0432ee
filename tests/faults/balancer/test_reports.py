"""What the commands and the console tell an operator about brokers and their disks."""

from collections.abc import Callable
from pathlib import Path

import pytest

from faults.operations.steps import Operator
from harness import http
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = pytest.mark.full

Start = Callable[..., OttlaProcesses]


def test_maintenance_is_shown(start_cluster: Start, binary: Path) -> None:
    cluster = start_cluster({"ottla.balancer.disk.percent.max": "100"}, brokers=2, controllers=1)
    operator, address = Operator(binary, cluster), cluster.nodes[2].http
    operator.run("broker maintenance 2 on")
    for path in ("/brokers", "/brokers/2"):
        until(path, 30, lambda path=path: "up, maintenance" in http.get(address, path, 30)[1])
    assert "up, maintenance" in operator.run("cluster health --wait 60s")
    assert [row["flags"] for row in operator.json("cluster describe")["brokers"]] == [[], ["maintenance"]]
