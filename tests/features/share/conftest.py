"""A new partition for each test, on the module's cluster."""

import pytest

from harness.local import LocalCluster
from harness.protocol.brokers import Brokers
from harness.protocol.partition import Partition


@pytest.fixture(scope="module")
def brokers(shared_cluster: LocalCluster) -> Brokers:
    return Brokers(shared_cluster)


@pytest.fixture
def partition(brokers: Brokers) -> Partition:
    return Partition(brokers)
