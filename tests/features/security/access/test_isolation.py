"""A principal or unauthenticated client that exhausts its share of a node does not block other principals.

See the guarantee `tenant-fairness`.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from itertools import islice

import pytest

from harness import requests
from harness.authorized import AuthorizedNode
from harness.codec import Client, errors
from harness.hostile import tenant
from harness.requests import INVALID_REQUEST
from harness.waiting import until

_BROKER, _GROUP = 4, 32


@pytest.mark.full
@pytest.mark.parametrize(("attack", "connections"), [(tenant.unread_responses, 40), (tenant.unfinished_frames, 8)])
def test_one_principal_that_holds_request_memory_does_not_block_another(
    node: AuthorizedNode, attack: Callable[[tenant.Target], tenant.Steps], connections: int
) -> None:
    node.set_acls(*tenant.ACLS)
    node.ensure_topic("isolated")
    with closing(attack(tenant.Target(node.address(1), node.http))) as steps:
        list(islice(steps, connections))
        until("the node has taken what it will", 120, node.is_idle)
        for size in 1, 900_000:
            node.admin.succeed("Produce", 7, **requests.produce("isolated", size))
        # The largest request needs more than the hostile principal has left.
        node.admin.succeed("Metadata", 12, tags={99: bytes(99 << 20)})


@contextmanager
def guest_limit(node: AuthorizedNode, key: str, value: str) -> Iterator[None]:
    def configure(value: str | None) -> None:
        change = requests.set_config(_BROKER, "1", f"listener.name.guests.{key}", value)
        node.admin.succeed("IncrementalAlterConfigs", 1, **change)

    configure(value)
    try:
        yield
    finally:
        configure(None)


@pytest.mark.full
def test_the_connection_rate_limit_of_a_listener_can_be_changed_dynamically(node: AuthorizedNode) -> None:
    with guest_limit(node, "max.connection.creation.rate", "4"):
        began = time.monotonic()
        assert all(node.connect("ANONYMOUS").served() for _ in range(9))
        assert time.monotonic() - began > 1


def test_a_listener_has_a_dynamic_connection_limit_that_is_shared_fairly(node: AuthorizedNode) -> None:
    def connect(source: str) -> Client | None:
        try:
            (client := node.connect("ANONYMOUS", source=source)).served()
        except OSError:
            return None
        return client

    with guest_limit(node, "max.connections", "6"):
        greedy = [connect(tenant.SOURCE) for _ in range(8)]
        assert greedy[0] and not greedy[-1]
        assert connect("127.0.0.7") and node.connect("alice").served()
    until("no limit", 10, lambda: all([connect(tenant.SOURCE) for _ in range(8)]))


@pytest.mark.full
def test_describe_configs_describes_at_most_10000_groups_per_request(node: AuthorizedNode) -> None:
    groups = [dict(ResourceType=_GROUP, ResourceName=str(name), ConfigurationKeys=["-"]) for name in range(10_001)]
    *described, last = node.admin.call("DescribeConfigs", 4, Resources=groups)["Results"]
    assert (errors(described), errors(last)) == (set(), {INVALID_REQUEST})
