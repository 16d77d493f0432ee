"""Only a node can make a connection act as another user (crates/gateway/gateway/src/forwarding.rs)."""

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from harness import requests
from harness.authorized import AuthorizedNode
from harness.codec import Client, Message, errors
from harness.credentials import Credentials, settings
from harness.requests import Kind, Op

_TAG, _TOPIC_AUTHORIZATION_FAILED = 20_309, requests.DENIED[Kind.TOPIC]
_ALICE = {"User": {"name": "alice", "address": "192.0.2.7"}}


def _cluster_acl(user: str, operation: Op, host: str = "*") -> Message:
    return requests.acl(user, operation, Kind.CLUSTER, requests.CLUSTER) | {"Host": host}


def _declare(client: Client, identity: object) -> Client:
    tags = {_TAG: json.dumps(identity).encode()}
    response = client.succeed("ApiVersions", 3, ClientSoftwareName="test", ClientSoftwareVersion="1", tags=tags)
    assert json.loads(response["tags"][_TAG]) == identity
    return client


def _create(client: Client, topic: str) -> set[int]:
    return errors(client.call("CreateTopics", 7, **requests.create_topic(topic)))


def test_a_forwarded_request_is_authorized_by_the_original_user_and_address(node: AuthorizedNode) -> None:
    node.set_acls(_cluster_acl("alice", Op.CREATE, "192.0.2.7"))
    elsewhere = {"User": {"name": "alice", "address": "192.0.2.8"}}
    assert _create(_declare(node.connect("admin"), elsewhere), "forwarded") == {_TOPIC_AUTHORIZATION_FAILED}
    assert not _create(_declare(node.connect("admin"), _ALICE), "forwarded")
    entry = r'change.*"User:alice" address=192.0.2.7 .*forwarded_by="User:admin@127.0.0.1"'
    assert re.search(entry, node.log(1))


def test_a_connection_acting_as_a_node_bypasses_acls_until_it_loses_cluster_action(node: AuthorizedNode) -> None:
    node.set_acls(_cluster_acl("bob", Op.CLUSTER_ACTION))
    assert _create(node.connect("bob"), "by-a-node") == {_TOPIC_AUTHORIZATION_FAILED}
    client = _declare(node.connect("bob"), "Node")
    assert not _create(client, "by-a-node")
    assert re.search('identity declared.*is_node=true forwarded_by="User:bob@', node.log(1))
    node.set_acls(_cluster_acl("alice", Op.CREATE))
    with pytest.raises(ConnectionError):
        _create(client, "too-late")


@pytest.mark.parametrize("case", ["no permission", "client listener", "no login", "second identity", "malformed"])
def test_a_refused_identity_forwarding_closes_the_connection(node: AuthorizedNode, case: str) -> None:
    node.set_acls(*(_cluster_acl(user, Op.CLUSTER_ACTION) for user in ("ANONYMOUS", "alice")))
    host, port = node.bootstrap.split(":")
    client = {
        "no permission": lambda: node.connect("bob"),
        "client listener": lambda: node.connect("ANONYMOUS"),
        "no login": lambda: Client((host, int(port))),
        "second identity": lambda: _declare(node.connect("admin"), _ALICE),
        "malformed": lambda: node.connect("admin"),
    }[case]()
    with pytest.raises(ConnectionError):
        _declare(client, "Nobody" if case == "malformed" else "Node")


@pytest.mark.full
def test_reauthentication_keeps_the_forwarded_user(binary: Path, workspace: Path, start_cluster: Callable) -> None:
    server = settings(Credentials(binary, workspace).generate(), "SASL_PLAINTEXT")
    cluster = start_cluster(server | {"connections.max.reauth.ms": "600000"}, brokers=1)
    client = Client(cluster.address(1))
    for is_first in (True, False):
        client.succeed("SaslHandshake", 1, Mechanism="PLAIN")
        client.succeed("SaslAuthenticate", 1, AuthBytes="\0node\0node-secret")
        if is_first:
            _declare(client, _ALICE)
        assert _create(client, "t") == {_TOPIC_AUTHORIZATION_FAILED}
