"""The node that the authorization and quota tests share."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import requests
from harness.authorized import AuthorizedNode, SetQuota
from harness.plugins.failures import running
from harness.requests import Kind, Op, acl


@pytest.fixture(scope="package")
def node(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[AuthorizedNode]:
    """A running node with both coordinator topics. Each test sets the ACLs that it needs."""
    node = AuthorizedNode(target, binary)
    with running(node, request.session):
        for key_type in (0, 1):
            node.retry("FindCoordinator", 1, dict(Key="any", KeyType=key_type))
        yield node


@pytest.fixture
def set_quota(node: AuthorizedNode) -> Iterator[SetQuota]:
    """Sets quotas that are removed after the test. Every user may access every topic."""
    removals = []

    def apply(entity: dict[str, str | None], key: str, value: float) -> None:
        node.admin.succeed("AlterClientQuotas", 1, **requests.set_quota(entity, key, value))
        removals.append(requests.set_quota(entity, key, None))
        # Metadata is applied in order, so this also waits for the quota.
        node.set_acls(acl("*", Op.ALL, Kind.TOPIC, "*"))

    yield apply
    for removal in removals:
        node.admin.succeed("AlterClientQuotas", 1, **removal)
