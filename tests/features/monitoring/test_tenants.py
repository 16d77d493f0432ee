"""The subscriptions of one tenant neither hide the lag of another nor make a measurement unbounded.

See the guarantee `tenant-fairness`.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import http, requests
from harness.authorized import AuthorizedNode
from harness.codec import Client
from harness.plugins.failures import running
from harness.protocol.classic_group import subscription
from harness.protocol.streams_group import join_request
from harness.requests import Kind, Op, acl
from harness.waiting import until

pytestmark = pytest.mark.full


@pytest.fixture
def node(request: pytest.FixtureRequest, binary: Path) -> Iterator[AuthorizedNode]:
    settings = {"ottla.metrics.sample.interval.ms": "500", "ottla.http.metrics.public": "true"}
    node = AuthorizedNode("processes", binary, settings)
    with running(node, request.session):
        node.retry("FindCoordinator", 1, dict(Key="any"))
        node.retry("OffsetFetch", 3, dict(GroupId="any", Topics=None))
        kinds = Kind.TOPIC, Kind.GROUP
        node.set_acls(*(acl(user, Op.ALL, kind, user, prefixed=True) for user in ("alice", "bob") for kind in kinds))
        yield node


def _join(client: Client, group: str, topic: str, size: int = 0) -> None:
    """Joins with a subscription that is padded to `size` bytes."""
    padded = subscription(topic).ljust(size, b"\0")
    client.succeed("JoinGroup", 3, GroupId=group, SessionTimeoutMs=600_000, RebalanceTimeoutMs=600_000,
                   ProtocolType="consumer", Protocols=[dict(Name="range", Metadata=padded)])


def _sampled(node: AuthorizedNode, group: str) -> str:
    """Waits for the first sample of a group, and returns its series."""

    def series() -> str:
        page = (http.get(node.http, "/metrics", 30) or (0, ""))[1]
        return "\n".join(line for line in page.splitlines() if f'consumergroup="{group}"' in line)

    return until(f"a sample of {group}", 60, series, poll_s=0.5)


@pytest.mark.parametrize(("groups", "size"), [(8, 256 << 10), (1_000, 0)], ids=["bytes", "partitions"])
def test_one_tenants_large_subscriptions_do_not_hide_the_lag_of_another_tenant(
    node: AuthorizedNode, groups: int, size: int
) -> None:
    node.admin.succeed("CreateTopics", 7, **requests.create_topic("wide", 100))
    node.ensure_topic("bob")
    alice = node.connect("alice")
    for number in range(groups):
        _join(alice, f"alice-{number}", "wide", size)
    _join(node.connect("bob"), "bob", "bob")
    assert 'kafka_consumergroup_lag_sum{consumergroup="bob",topic="bob"} 0' in _sampled(node, "bob")


def test_the_source_topics_of_a_streams_group_count_as_its_subscription_for_lag(node: AuthorizedNode) -> None:
    sources = [f"alice-{number}-" + "x" * 200 for number in range(1_500)]
    join = join_request("alice", "m", [dict(SourceTopics=sources)])
    node.connect("alice").succeed("StreamsGroupHeartbeat", 0, **join)
    assert 'unknown_lag_partitions{consumergroup="alice"} 1' in _sampled(node, "alice")
