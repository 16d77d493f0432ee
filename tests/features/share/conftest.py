"""A new partition for each test, on the module's cluster."""

import pytest

from features.transactions.brokers import Brokers
from features.transactions.partition import Partition
from harness.local import LocalCluster


@pytest.fixture(scope="module")
def brokers(shared_cluster: LocalCluster) -> Brokers:
    return Brokers(shared_cluster)


@pytest.fixture
def partition(brokers: Brokers) -> Partition:
    return Partition(brokers)
