"""One cluster with connection limits for all hostile input. No test may make a node exit or panic."""

from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from harness.cluster import Cluster
from harness.plugins.failures import running
from harness.target import create
from protocol.hostile.cases import World

_LIMITS = {
    "max.connections": "2000", "max.connections.per.ip": "256", "max.connection.creation.rate": "400",
    "offsets.topic.num.partitions": "3", "group.initial.rebalance.delay.ms": "0",
}
_TOPIC = "rules"


@pytest.fixture(scope="session")
def limits() -> dict[str, str]:
    """The server properties of a cluster under attack."""
    return _LIMITS


@pytest.fixture(scope="package")
def shared_cluster(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[Cluster]:
    with running(create(target, binary, _LIMITS), request.session) as cluster:
        World(cluster, _TOPIC).create_topic(_TOPIC, 3)
        yield cluster


@pytest.fixture
def world(shared_cluster: Cluster) -> World:
    return World(shared_cluster, _TOPIC)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None, None, None]:
    yield
    if world := item.funcargs.get("world"):
        assert [node for node in world.cluster.node_ids if not world.cluster.is_running(node)] == [], "nodes exited"
        assert [line for line in world.cluster.logs().splitlines() if "panic" in line] == []
