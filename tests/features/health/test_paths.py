"""Health names the node, the disk or the link that makes no progress, without any traffic.

See the guarantee `accurate-health`.
"""

import json
from pathlib import Path

import pytest

from harness import http, topics
from harness.clients.web_console import Site
from harness.network import Network
from harness.ottla import OttlaProcesses, Start
from harness.shim import Shim
from harness.waiting import until


def _expect(cluster: OttlaProcesses, command: str, code: int, text: str = "") -> str:
    def output() -> str | None:
        done = cluster.cli.attempt(command)
        return done.out if done.code == code and text in done.out else None

    return until(f"`{command}` exits with {code} and says {text!r}", 60, output, poll_s=0.2)


def test_the_health_check_lists_the_network_links_of_a_healthy_cluster(cluster: OttlaProcesses) -> None:
    report = json.loads(_expect(cluster, "cluster health --wait 60s --brokers 3 -o json", 0))
    pairs = [(one, other) for one in (1, 2, 3) for other in (1, 2, 3) if one != other]
    expected = [(role, *pair, "up") for role in ("broker", "controller") for pair in pairs]
    assert [(link["role"], link["from"], link["to"], link["state"]) for link in report["links"]] == expected
    _expect(cluster, "cluster health --brokers 4", 1, "3 of 4 brokers have registered")
    assert len(Site(cluster.nodes[1].http).get("brokers/2").texts("#links .badge")) == 4


@pytest.mark.full
def test_a_slow_disk_is_named_in_every_health_report(cluster: OttlaProcesses, workspace: Path) -> None:
    shim, address = Shim(workspace, cluster.data_dir(3)), cluster.nodes[3].http
    cluster.stop(3)
    cluster.launch[3] = shim.launch
    cluster.restart(3)
    topics.create(cluster.bootstrap, "orders", 3)
    shim.plan("sync-delay=600")
    evidence = f"a sync of {cluster.data_dir(3)} takes"
    assert "full" not in _expect(cluster, "cluster health", 1, f"broker 3 is demoted: {evidence}")
    _expect(cluster, "cluster events", 0, f"broker 3 is demoted (slow disk): {evidence}")
    _expect(cluster, "cluster health --safe-to-stop 3", 0)
    _expect(cluster, "cluster health --safe-to-stop 1", 1, "would be below min ISR")
    until("/readyz", 30, lambda: evidence in http.get(address, "/readyz", 30)[1])
    until("a serving broker", 30, lambda: http.is_serving(address))
    metrics = http.get(address, "/metrics", 30)[1]
    assert 'ottla_broker_degraded{kind="demoted"} 1' in metrics
    for path in ("", "brokers/3"):
        until("the console", 30, lambda path=path: evidence in str(Site(address).get(path).texts(".evidence")))
    shim.clear()
    _expect(cluster, "cluster health --wait 60s", 0)
    _expect(cluster, "cluster events", 0, "broker 3 is no longer demoted")


@pytest.mark.full
def test_a_stalled_disk_of_a_single_broker_is_named(start_cluster: Start, workspace: Path) -> None:
    data = workspace / "logs"
    cluster = start_cluster({"metadata.log.dir": str(workspace / "metadata"), "log.dirs": str(data)}, brokers=1)
    shim = Shim(workspace, data)
    cluster.stop(1)
    cluster.launch[1] = shim.launch
    cluster.restart(1)
    shim.plan("sync-delay=600000")
    try:
        _expect(cluster, "cluster health", 1, f"broker 1 is on a stalled disk: a sync of {data} has not ended")
        _expect(cluster, "cluster events", 0, f"broker 1 has a stalled disk: {data}")
        assert not http.is_ready(cluster.nodes[1].http)
    finally:
        shim.clear()
    _expect(cluster, "cluster health --wait 60s", 0)


@pytest.mark.full
@pytest.mark.isolated("net", "mount")
def test_stopping_the_active_controller_is_unsafe_while_the_standbys_cannot_reach_each_other(binary: Path) -> None:
    network = Network((1, 101, 102, 103))
    cluster = OttlaProcesses(binary, brokers=1, controllers=3, hosts=network.hosts)
    cluster.launch = {node: network.launch(node) for node in network.hosts}
    with cluster:
        _expect(cluster, "cluster health --wait 60s", 0)
        active = cluster.wait_controller()
        one, other = (node for node in (101, 102, 103) if node != active)
        network.cut_from(one, other)
        named = f"controller {one} cannot reach controller {other} at {network.hosts[other]}:"
        _expect(cluster, "cluster health", 1, named)
        assert "lose its majority" in _expect(cluster, f"cluster health --safe-to-stop {active}", 1, named)
        _expect(cluster, f"cluster health --safe-to-stop {one}", 0)
        network.heal(one)
        _expect(cluster, "cluster health --wait 60s", 0)


@pytest.mark.full
def test_a_new_cluster_is_not_healthy_until_every_combined_node_has_registered_its_broker(binary: Path) -> None:
    cluster = OttlaProcesses(binary)
    # Its controller votes, and its broker never gets beyond opening the log directory.
    cluster.reconfigure(3, {"metadata.log.dir": str(cluster.directory / "metadata-3")})
    cluster.data_dir(3).mkdir(parents=True, exist_ok=True)
    shim = Shim(cluster.directory, cluster.data_dir(3))
    cluster.launch[3] = shim.launch
    shim.plan("sync-delay=600000")
    try:
        for node in cluster.nodes:
            cluster.start_node(node)
        _expect(cluster, "cluster health", 1, "broker 3 is not registered")
        shim.clear()
        _expect(cluster, "cluster health --wait 60s", 0)
    finally:
        shim.clear()
        cluster.close(failed=False)
