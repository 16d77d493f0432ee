"""One cluster per target for the tests that kill no node, and a producer for each protocol version."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.local import LocalCluster
from harness.plugins.failures import running
from harness.protocol.brokers import SETTINGS, Brokers
from harness.protocol.partition import GroupOffset, Partition
from harness.protocol.producer import Producer
from harness.protocol.versions import V1, V2, Versions
from harness.target import create


@pytest.fixture(scope="package")
def shared_cluster(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[LocalCluster]:
    with running(create(target, binary, SETTINGS), request.session) as cluster:
        yield cluster


@pytest.fixture(scope="package")
def brokers(shared_cluster: LocalCluster) -> Brokers:
    return Brokers(shared_cluster)


@pytest.fixture(params=[V1, V2], ids=["v1", "v2"])
def versions(request: pytest.FixtureRequest) -> Versions:
    return request.param


@pytest.fixture
def producer(brokers: Brokers, versions: Versions) -> Producer:
    return Producer(brokers, versions).start()


@pytest.fixture
def partition(brokers: Brokers) -> Partition:
    return Partition(brokers)


@pytest.fixture
def offset(partition: Partition) -> GroupOffset:
    return GroupOffset(partition)
