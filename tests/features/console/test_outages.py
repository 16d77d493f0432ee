"""When part of the cluster is down, pages load in bounded time and say which part."""

import time
from collections.abc import Callable

import pytest

from features.console import data
from harness.clients.web_console import Site
from harness.ottla import OttlaProcesses

pytestmark = pytest.mark.full
_PAGE_LIMIT_S = 4


@pytest.mark.parametrize(("fault", "controller_survives"), [("kill", True), ("pause", False)])
def test_the_console_reports_a_lost_controller_majority(
    cluster: OttlaProcesses, fault: str, controller_survives: bool
) -> None:
    data.lagging_group(cluster, "billing", "orders")
    active = cluster.wait_controller()
    survivor = active if controller_survives else active % 3 + 1
    site, victims = Site(cluster.nodes[survivor].http), [node for node in cluster.nodes if node != survivor]
    site.wait("", "The cluster is healthy.")
    for node in victims:
        getattr(cluster, fault)(node)
    site.wait("", "The controller quorum is unavailable")
    for path in ("", "topics", "topics/orders", "groups", "groups/view?id=billing", "transactions"):
        began = time.monotonic()
        page = site.get(path)
        assert time.monotonic() - began < _PAGE_LIMIT_S, path
        assert "brokers {} and {} are un".format(*victims) in page.text.lower()
    if fault == "pause":
        cluster.kill(*victims)


def test_the_console_reports_offline_partitions_and_a_dead_controller(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster({}, brokers=2, controllers=3)
    site = Site(cluster.nodes[1].http)
    site.post("topics/+new", name="single", partitions=2, replicas=1)
    cluster.kill(2, 103)
    reason = "the election waits for the log of broker 2, because no other is known to be complete"
    site.wait("", f"Broker 2 is down, controller 103 is unreachable, 1 partition is offline and {reason}.")
    page = site.get("topics", show="unhealthy").follow("single")
    assert "Broker 2 is unavailable" in page.text
    rows = zip(page.column("Status"), page.column("End offset"), strict=True)
    assert sorted(rows) == [("in sync", "0"), ("offline", "–")]
    brokers = site.get("brokers", sort="free", order="asc")
    assert (brokers.column("State"), brokers.column("Out of sync")) == (["up", "down"], ["0", "1"])
    dead = brokers.follow("Broker 2")
    assert dead.column("This replica", "#replicas") == ["offline"] and not dead.texts(".chart")
    assert "Broker 2 is down." in dead.follow("Configs").text
