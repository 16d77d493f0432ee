"""Nothing reports a healthy cluster while nodes are dead or frozen, not even just after the fault.

See the guarantee `accurate-health`.
"""

import os
from collections.abc import Callable

import pytest

from harness import http, tagged, topics
from harness.cli import Cli
from harness.clients import librdkafka
from harness.clients.web_console import Site
from harness.cluster import Cluster
from harness.codec import Client, errors
from harness.ottla import Launch, OttlaProcesses
from harness.waiting import until

STALE = "ottla_metadata_stale_seconds"
UNDER_REPLICATED = "kafka_server_replicamanager_underreplicatedpartitions"
LOST, BACK = "no contact with the controller quorum", "in contact with the controller quorum again"


@pytest.mark.parametrize(
    ("fault", "leader_survives"), [("kill", True), pytest.param("pause", False, marks=pytest.mark.full)]
)
def test_the_last_running_node_of_three_reports_that_its_metadata_is_stale(
    cluster: OttlaProcesses, fault: str, leader_survives: bool
) -> None:
    topics.create(cluster.bootstrap, "orders", 3)
    cluster.cli.run("cluster health --wait 60s")
    active = cluster.wait_controller()
    survivor = active if leader_survives else active % 3 + 1
    victims, address = [node for node in cluster.nodes if node != survivor], cluster.nodes[survivor].http
    # Pause both nodes before killing them, or the second could still help to fence the first.
    for node in victims:
        cluster.pause(node)
    if fault == "kill":
        cluster.kill(*victims)

    remaining = Cli(cluster.binary, cluster.bootstrap.split(",")[survivor - 1])
    assert "state is unknown" in remaining.run("topic list --under-replicated", code=1).err
    cluster.wait_logged(survivor, LOST, 40)
    report = remaining.run("cluster health", code=1).out
    assert "quorum is unavailable" in report and "brokers {} and {} are unreachable".format(*victims) in report
    remaining.run(f"cluster health --safe-to-stop {survivor}", code=1)
    listed = remaining.run("topic list -o json")
    assert LOST in listed.err and {row["under_replicated"] for row in listed.json} == {None}
    assert remaining.run("cluster describe", code=1).out.count("unreachable") == 2
    assert "quorum is unavailable" in remaining.run("quorum describe", code=1).err
    assert LOST in until("/readyz", 30, lambda: http.get(address, "/readyz"))[1]
    metrics = until("/metrics", 30, lambda: http.get(address, "/metrics"))[1]
    assert f"\n{STALE} " in metrics and f"\n{STALE} 0.0\n" not in metrics
    assert UNDER_REPLICATED not in metrics and "kafka_cluster_partition_underreplicated{" not in metrics
    with Client(cluster.address(survivor)) as client:
        assert all(errors(client.call("FindCoordinator", 1, Key="payments", KeyType=1)) for _ in range(3))
    site = Site(address)
    assert LOST in site.get("topics/+new").texts("#outdated")[0]
    page = site.get("topics")
    assert page.column("Status") == ["unknown"] and page.column("Records")[0].startswith("≥")
    assert {cell["class"][0] for cell in site.get().html.select(".lane i")} == {"unknown"}

    for node in victims:
        (cluster.start_node if fault == "kill" else cluster.resume)(node)
    cluster.cli.run("cluster health --wait 90s")
    cluster.wait_logged(survivor, BACK, 40)
    log = cluster.log(survivor).splitlines()
    assert sum("internal topic creation failed" in line and "__transaction_state" in line for line in log) == 1
    until("current metrics", 30, lambda: http.metric(address, STALE) == 0 == http.metric(address, UNDER_REPLICATED))
    until("no banner", 30, lambda: site.get("topics").texts("#outdated") == [""])


@pytest.mark.full
@pytest.mark.targets("kafka")
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_the_health_check_names_a_failed_node_and_says_that_stopping_another_is_unsafe(
    cluster: Cluster, fault: str
) -> None:
    topics.create(cluster.bootstrap, "orders", 3, {"min.insync.replicas": "2"})
    cluster.cli.run("cluster health --wait 60s")
    cluster.cli.run("cluster health --safe-to-stop 1 --wait 60s")
    assert "no such node" in cluster.cli.run("cluster health --safe-to-stop 9", code=1).out
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "w") as unread:
        assert cluster.cli.start("cluster health --safe-to-stop=9", stdout=unread).wait() == 1
    getattr(cluster, fault)(3)
    # The cluster has not noticed yet, and the failed node is a bootstrap server.
    cluster.cli.run("cluster health --safe-to-stop 1", code=1)

    def settled() -> dict | None:
        report = cluster.cli.run("cluster health --safe-to-stop 1 -o json", code=1).json
        problems = [problem["message"] for problem in report["problems"]]
        return report if problems == ["broker 3 is down", "3 partitions are under-replicated"] else None

    majority, min_isr = until("broker 3 is fenced", 90, settled)["risks"]
    assert "lose its majority" in majority["message"]
    assert min_isr == dict(message="3 partitions would be below min ISR", partitions=[f"orders-{n}" for n in range(3)])
    cluster.cli.run("cluster health --safe-to-stop 3 --wait 60s")
    described = cluster.cli.run("cluster describe -o json").json
    assert [(row["id"], row["state"]) for row in described["fenced_brokers"]] == [(3, "down")]
    assert "broker 3 is down" in cluster.cli.run("cluster log-dirs").err
    assert "waiting: " in cluster.cli.run("cluster health --wait 5s", code=1).err
    (cluster.start_node if fault == "kill" else cluster.resume)(3)
    cluster.cli.run("cluster health --wait 110s")


@pytest.mark.full
def test_the_health_check_reports_dead_dedicated_controllers_and_offline_sole_replicas(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster({}, brokers=2, controllers=3)
    topics.assign(cluster.bootstrap, "single", [[2]])
    cluster.cli.run("cluster health --wait 60s")
    assert "would be offline: single-0" in cluster.cli.run("cluster health --safe-to-stop 2", code=1).out
    cluster.kill(2)
    until("an offline partition", 30, lambda: "is offline: single-0" in cluster.cli.run("cluster health", code=1).out)
    cluster.restart(2)
    cluster.kill(103)
    named = "controller 103 is unreachable"
    until(named, 30, lambda: named in cluster.cli.run("cluster health", code=1).out)
    cluster.cli.run("cluster health --safe-to-stop 1 --wait 60s")
    cluster.cli.run("cluster health --safe-to-stop 101", code=1)
    cluster.kill(102)
    assert "quorum is unavailable" in cluster.cli.run("cluster health", code=1).out
    cluster.wait_logged(101, LOST, 40)
    assert not http.is_serving(cluster.nodes[101].http)
    until("the gauge", 30, lambda: cluster.metric(101, STALE))
    # A node that starts without a quorum has never had contact to lose.
    cluster.kill(1)
    cluster.log_path(1).unlink()
    cluster.start_node(1)
    cluster.wait_logged(1, LOST, 40)
    cluster.start_node(102)
    cluster.wait_logged(101, BACK, 40)


@pytest.mark.full
def test_the_health_check_reports_a_configured_controller_that_is_not_a_voter(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster({}, brokers=1, controllers=3)
    cluster.cli.run("cluster health --wait 60s")
    # A controller with a new disk leaves the voters first. If it fails before it is back, two are left.
    # A fourth one that is listed but has never started is in the same state.
    cluster.stop(1)
    voters = ",".join(f"{node.id}@{node.host}:{node.controller_port}" for node in cluster.nodes.values() if node.id > 1)
    cluster.launch[1] = Launch(env={"KAFKA_CONTROLLER_QUORUM_VOTERS": f"{voters},104@127.0.0.1:1"})
    cluster.restart(1)
    assert "controller 104 is not voting" in cluster.cli.run("cluster health", code=1).out
    cluster.cli.run("cluster health --safe-to-stop 101 --wait 60s")


@pytest.mark.full
def test_a_listing_warns_if_some_coordinators_are_unavailable(start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start_cluster({"offsets.topic.replication.factor": "1"})
    topics.create(cluster.bootstrap, "orders", partitions=1)
    tagged.write(cluster, "orders", "order", count=10)
    librdkafka.commit(topics.admin(cluster.bootstrap), "billing", "orders", 4)
    assert cluster.cli.run("group list").err == ""
    cluster.kill(3)
    until("the warning", 30, lambda: "may be incomplete" in cluster.cli.run("group list").err)
