"""One cluster per target for all compatibility tests."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from harness import topics
from harness.cluster import Cluster
from harness.kafka import kafka_home
from harness.plugins.failures import running
from harness.target import create
from harness.waiting import until
from protocol.compat.cases import World


@pytest.fixture(scope="package")
def shared_cluster(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[Cluster]:
    with running(create(target, binary, {"group.initial.rebalance.delay.ms": "0"}), request.session) as cluster:
        yield cluster


@pytest.fixture(scope="package")
def world(shared_cluster: Cluster) -> Iterator[World]:
    with closing(World(shared_cluster, kafka_home())) as world:
        yield world


@pytest.fixture
def loaded_coordinators(world: World) -> None:
    """Waits for every partition of the offsets topic. ListGroups fails while one loads, but not before that."""
    admin = topics.admin(world.bootstrap)
    # The hash of a single character is its code, so each of the 50 partitions gets one of these groups.
    groups = [chr(ord("A") + partition) for partition in range(50)]

    def all_respond() -> bool:
        results = admin.describe_consumer_groups(groups, request_timeout=10).values()
        return not any(result.exception() for result in results)

    until("loaded coordinators", 30, all_respond)


@pytest.fixture(autouse=True)
def _needed_apis(request: pytest.FixtureRequest) -> None:
    for marker in request.node.iter_markers("needs"):
        request.getfixturevalue("world").need(*marker.args)
