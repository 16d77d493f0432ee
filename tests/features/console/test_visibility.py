"""Pages built from the node's own metadata and statistics show only what the user's ACLs allow."""

from collections.abc import Callable

import pytest

from features.console import data
from harness import topics
from harness.clients.web_console import Site
from harness.codec import Client, errors
from harness.credentials import plain_users
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY
from harness.protocol.classic_group import subscription
from harness.waiting import until

pytestmark = pytest.mark.full
_AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "ottla.http.security.listener.name": "PLAINTEXT",
}
_LOGIN = plain_users("WEB", "alice") | {
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,WEB:SASL_PLAINTEXT",
    "ottla.http.security.listener.name": "WEB",
    "sasl.enabled.mechanisms": "PLAIN",
}
_LISTS = (
    "", "topics?show=all", "groups", "groups/view?id=public", "groups/reset?id=public&to=latest", "registry",
    "brokers/1",
)


def test_a_console_user_sees_only_the_resources_that_acls_permit(start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start_cluster(REGISTRY | _AUTHORIZER, only={2: _LOGIN})
    admin, alice = Site(cluster.nodes[1].http), Site(cluster.nodes[2].http, ("alice", "alice-secret"))
    for group, topic in (("public", "public"), ("public", "secret"), ("secret", "secret-2")):
        data.lagging_group(cluster, group, topic)
        data.register(cluster, f"{topic}-value", "id")
    acls = admin.get("security/acls")
    for kind in ("topic", "group"):
        acls = acls.submit("Add ACL", principal="User:alice", operation="describe", type=kind, name="public")

    admin.wait("groups", "public, secret")
    admin.wait("groups", "secret-2")
    for path in _LISTS:
        page = alice.get(path)
        assert "secret" in admin.get(path).text
        assert page.status == 200 and "public" in page.text and "secret" not in str(page.html)
    assert alice.get("groups/view?id=public").texts("#lag") == ["≥ 6"]
    assert alice.get("brokers").column("Free disk") == ["–"] * 3 and not alice.get("brokers/1").texts(".chart, #disks")
    assert alice.get("topics").column("Cleanup") == ["–"]
    assert not alice.get("groups?topic=secret").texts("td") and not alice.get().texts(".chart, #quorum")
    for path in (
        "topics/secret", "topics/missing", "topics/secret/settings", "groups/view?id=secret", "groups/reset?id=secret",
        "registry/view?subject=secret-value", "security", "security/acls", "security/quotas", "brokers/1/configs",
    ):
        assert alice.get(path).status == 403, path
    assert not alice.get("topics/public/settings").texts("main form")
    assert alice.post("topics/public/empty", confirm="public").status == 403
    assert alice.post("topics/public/delete", confirm="public").status == 403
    assert alice.post("groups/reset", id="public", offsets="public:0:0").status == 403

    producer = data.open_transaction(cluster, "secret-writer", "public")
    admin.wait("groups/view?id=public", "secret-writer")
    page = alice.get("groups/view?id=public")
    assert "A transaction is open" in page.text and "secret" not in str(page.html)
    producer.abort_transaction(30)

    assert "No ACLs yet" in acls.submit("Delete").submit("Delete").text
    assert alice.get("topics/public").status == 403


def test_a_subscription_does_not_reveal_whether_a_topic_exists(start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start_cluster(_AUTHORIZER | {"offsets.topic.num.partitions": "1"}, only={2: _LOGIN})
    admin, alice = Site(cluster.nodes[1].http), Site(cluster.nodes[2].http, ("alice", "alice-secret"))
    topics.create(cluster.bootstrap, "secret", 1)
    for group, topic in (("first", "missing"), ("second", "secret")):
        admin.get("security/acls").submit("Add ACL", principal="User:alice", operation="describe", type="group",
                                          name=group)
        _subscribe(cluster, group, topic)
    admin.wait("groups", "secret")
    page = alice.wait("groups", "second")
    assert page.column("Group") == ["first", "second"] and page.column("Lag") == ["≥ 0"] * 2
    first, second = (alice.get(f"groups/view?id={group}").texts("#lag, .chart, .notice, #partitions")
                     for group in ("first", "second"))
    assert first == second


def _subscribe(cluster: OttlaProcesses, group: str, topic: str) -> None:
    """Joins without a client library, which would leave out a topic that does not exist."""
    join = dict(GroupId=group, SessionTimeoutMs=120_000, RebalanceTimeoutMs=120_000, ProtocolType="consumer",
                Protocols=[dict(Name="range", Metadata=subscription(topic))])

    def joins(address: tuple[str, int]) -> bool:
        with Client(address) as client:
            client.call("FindCoordinator", 1, Key=group)
            return not errors(client.call("JoinGroup", 3, **join))

    until("the group", 30, lambda: any(joins(node.address) for node in cluster.nodes.values()))
