"""Sends every version of every served API with and without each permission that it needs.

See the guarantee `access-control`.
"""


import pytest

from harness import requests
from harness.authorized import AuthorizedNode
from harness.codec import Message, errors
from harness.protocol.permissions import GROUP, NAMES, OPEN, ROWS, TOPIC, TXN, C, G, Row, T, X
from harness.requests import DENIED, Kind, Op, acl

pytestmark = pytest.mark.targets("kafka")

#: The columns of the matrix. Each is a user whose ACLs `_acls` generates.
ALLOWED_USERS = ("prefix", "allow")
USERS = ("ANONYMOUS", "no_acl", "wrong_resource", "wrong_operation", "deny", *ALLOWED_USERS)
#: Kafka 4.3 lacks these, or serves them only with a plugin.
NOT_IN_KAFKA = {
    "GetTelemetrySubscriptions", "PushTelemetry", "StreamsGroupTopologyDescriptionUpdate", "UnregisterController",
}
#: Versions that only Kafka serves and whose requests differ: calls between brokers.
KAFKA_ONLY_SINCE = {"AddPartitionsToTxn": 4}


#: Other operations that grant an operation. ALTER on the cluster also permits WriteTxnMarkers.
_GRANTED_BY = {
    Op.DESCRIBE: {Op.READ, Op.WRITE, Op.DELETE, Op.ALTER}, Op.DESCRIBE_CONFIGS: {Op.ALTER_CONFIGS},
    Op.CLUSTER_ACTION: {Op.ALTER},
}


def _acls(row: Row, kind: Kind) -> list[Message]:
    """Returns ACLs that vary the permission on `kind` by user, and grant everyone the row's other permissions."""
    op, name = row.needs[kind], NAMES[kind]
    unrelated = set(Op) - {Op.ALL, op} - _GRANTED_BY.get(op, set())
    return [
        *(acl("*", needed, other, NAMES[other]) for other, needed in row.needs.items() if other != kind),
        acl("wrong_resource", Op.ALL, G, name) if kind == C else acl("wrong_resource", Op.ALL, kind, name[:-1]),
        *(acl("wrong_operation", other, kind, name) for other in unrelated),
        acl("deny", op, kind, name),
        acl("deny", op, kind, name if kind == C else "*", deny=True),
        acl("prefix", op, kind, name if kind == C else "matrix-", prefixed=True),
        acl("allow", op, kind, name),
    ]


def test_every_served_api_is_in_the_permission_matrix(node: AuthorizedNode) -> None:
    served, covered = node.admin.served().keys(), {row.api for row in ROWS} | OPEN.keys()
    assert served >= covered - NOT_IN_KAFKA if node.is_kafka else served == covered


def test_apis_without_authorization_need_no_permission(node: AuthorizedNode) -> None:
    node.set_acls()
    for api in OPEN.keys() & node.admin.served().keys():
        assert not errors(node.connect("ANONYMOUS").call(api, 0, **OPEN[api])) & set(DENIED.values()), api


@pytest.mark.parametrize(
    ("row", "kind"), [pytest.param(row, kind, id=f"{row.api}-{kind.name}") for row in ROWS for kind in row.needs]
)
def test_every_api_version_is_allowed_only_with_its_permission(node: AuthorizedNode, row: Row, kind: Kind) -> None:
    topic_id = node.ensure_topic(TOPIC)
    if G in row.needs:
        node.retry("OffsetCommit", 8, requests.commit(GROUP, TOPIC))
    if X in row.needs:
        node.retry("InitProducerId", 4, requests.init_producer(TXN))
    node.set_acls(*_acls(row, kind))
    end = KAFKA_ONLY_SINCE.get(row.api, 99) if node.is_kafka else 99
    versions = [version for version in node.admin.served().get(row.api, ()) if row.since <= version < end]
    for user in USERS:
        client, allowed = node.connect(user), user in ALLOWED_USERS
        for version in versions:
            request = row.request(topic_id) if callable(row.request) else row.request
            response = client.call(row.api, version, **request)
            cell = f"v{version} as {user}: {response}"
            if row.listing:
                assert (errors(response), NAMES[kind] in str(response)) == (set(), allowed), cell
            elif allowed:
                assert not errors(response) & set(DENIED.values()), cell
            else:
                assert errors(response) == {DENIED[kind]}, cell
            if user == "no_acl" and kind == T:
                for secret in (repr(TOPIC), repr(topic_id)):
                    assert secret in str(request) or secret not in str(response), cell
            if allowed and row.api == "DeleteTopics":
                topic_id = node.ensure_topic(TOPIC)
