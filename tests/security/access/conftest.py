"""The node that the authorization and quota tests share."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from plugins.failures import running
from security.access.authorized import AuthorizedNode


@pytest.fixture(scope="package")
def node(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[AuthorizedNode]:
    """A running node with both coordinator topics. Each test sets the ACLs that it needs."""
    node = AuthorizedNode(target, binary)
    with running(node, request.session):
        for key_type in (0, 1):
            node.retry("FindCoordinator", 1, dict(Key="any", KeyType=key_type))
        yield node
