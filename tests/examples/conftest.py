"""Fixtures of the examples."""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from harness.clients.applications import Applications
from harness.cluster import Cluster


@pytest.fixture
def cluster(start_cluster: Callable[..., Cluster]) -> Cluster:
    """Three nodes whose log cleaners look for work five times a second."""
    return start_cluster({"log.cleaner.backoff.ms": "200", "group.initial.rebalance.delay.ms": "0"})


@pytest.fixture
def apps(cluster: Cluster, workspace: Path) -> Iterator[Applications]:
    """Runs programs, and kills them before the cluster stops."""
    with closing(Applications(workspace)) as applications:
        yield applications
