"""Fixtures of the registry tests."""

import pytest

from harness.clients.rest import Rest, nodes
from harness.names import unique
from harness.ottla import OttlaProcesses


@pytest.fixture
def rest(shared_cluster: OttlaProcesses) -> Rest:
    """The registry of the module's first node."""
    return nodes(shared_cluster)[1]


@pytest.fixture
def subject() -> str:
    """An unused subject."""
    return unique("subject")
