"""One cluster per target for the tests of the command line, which must also work with Apache Kafka."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from features.cli import LIMIT_S
from harness.cli import Cli
from harness.cluster import Cluster
from harness.plugins.failures import running
from harness.target import create


@pytest.fixture(scope="package")
def shared_cluster(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[Cluster]:
    with running(create(target, binary, {"group.initial.rebalance.delay.ms": "0"}), request.session) as cluster:
        yield cluster


@pytest.fixture(scope="package")
def cli(shared_cluster: Cluster) -> Cli:
    return shared_cluster.cli.with_limit(LIMIT_S)
