"""Missing ACLs as a cause, what a user may see of a diagnosis, and the recent errors of clients."""

import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer

from harness import requests
from harness.authorized import AuthorizedNode
from harness.plugins.failures import running
from harness.requests import CLUSTER, Kind, Op, acl
from harness.waiting import until


@pytest.fixture(scope="module")
def node(binary: Path, request: pytest.FixtureRequest) -> Iterator[AuthorizedNode]:
    with running(AuthorizedNode("processes", binary, {"auto.create.topics.enable": "false"}), request.session) as node:
        for topic in "open", "secret":
            node.ensure_topic(topic)
            node.retry("Produce", 9, requests.produce(topic))
        node.set_acls(
            acl("alice", Op.READ, Kind.GROUP, "alice-", prefixed=True),
            acl("alice", Op.DESCRIBE, Kind.GROUP, "closed"),
            acl("alice", Op.ALL, Kind.TOPIC, "open", prefixed=True),
            acl("alice", Op.DESCRIBE, Kind.TOPIC, "secret"),
            acl("bob", Op.DESCRIBE, Kind.GROUP, "*"),
            acl("bob", Op.DESCRIBE, Kind.CLUSTER, CLUSTER),
        )
        yield node


def _alice(node: AuthorizedNode, client_id: str) -> dict[str, str]:
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    login |= {"sasl.username": "alice", "sasl.password": "alice-secret"}
    return login | {"bootstrap.servers": node.bootstrap, "client.id": client_id}


def _diagnosis(node: AuthorizedNode, user: str, group: str) -> dict:
    response = node.connect(user).succeed("DiagnoseGroups", 0, GroupIds=[group])
    return next(iter(response["Groups"]), {})


@pytest.mark.parametrize(
    ("group", "topic", "cause", "words"),
    [
        ("alice-reads", "secret", "access-denied", "denied READ on the topic secret"),
        ("alice-describes", "hidden", "access-denied", "denied DESCRIBE on the topic hidden"),
        ("closed", "open", "access-denied", "denied READ on the group"),
        ("alice-misspells", "open-ordres", "missing-topic", "the topic open-ordres, which does not exist"),
    ],
)
def test_a_refused_consumer_is_explained_to_those_who_may_know(
    node: AuthorizedNode, group: str, topic: str, cause: str, words: str
) -> None:
    with closing(Consumer(_alice(node, group) | {"group.id": group, "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe([topic])

        def is_explained() -> bool:
            consumer.poll(0.1)
            return _diagnosis(node, "admin", group).get("Cause") == cause

        until("the cause", 30, is_explained)
        assert words in node.admin_cli().run(f"group describe {group}").out
        assert words in _diagnosis(node, "alice", group)["Summary"]
        seen_by_bob = _diagnosis(node, "bob", group)
        assert (seen_by_bob["Status"] == "unknown") == (group != "closed")
        assert topic not in seen_by_bob["Summary"]


def test_the_client_list_says_why_a_batch_was_refused(node: AuthorizedNode) -> None:
    producer = Producer(_alice(node, "shipper") | {"linger.ms": "200"})
    for hours in 0, 2:
        producer.produce("open", b"line", timestamp=int((time.time() + 3600 * hours) * 1000))
    assert producer.flush(30) == 0
    del producer

    def error_seen_by(user: str) -> dict:
        clients = node.connect(user).succeed("DescribeClients", 1)["Clients"]
        ((error,),) = [client["Errors"] for client in clients if client["ClientId"] == "shipper"]
        return error

    error = error_seen_by("alice")
    assert (error["Api"], error["Code"], error["Resource"]) == ("Produce", "INVALID_TIMESTAMP", "TOPIC:open")
    assert "index 1" in error["Reason"] and "message.timestamp.after.max.ms" in error["Reason"]
    assert error["Reason"] in node.admin_cli().run("cluster clients").out
    hidden = error_seen_by("bob")
    assert (hidden["Code"], hidden["Resource"], hidden["Reason"]) == ("INVALID_TIMESTAMP", "", "")


def test_the_client_list_does_not_name_a_hidden_topic_that_was_requested_by_its_id(node: AuthorizedNode) -> None:
    node.ensure_topic("payroll")
    (topic,) = node.connect("admin").succeed("Metadata", 12, **requests.metadata("payroll"))["Topics"]
    by_id = [{"Name": None, "TopicId": topic["TopicId"]}]
    alice = node.connect("alice", "by-id")
    alice.call("Metadata", 12, Topics=by_id)
    alice.call("DeleteTopics", 6, Topics=by_id, TimeoutMs=1000)
    alice.call("DeleteTopics", 6, Topics=by_id * 2, TimeoutMs=1000)
    alice.call("Fetch", 13, **requests.fetch("", topic["TopicId"]))
    clients = alice.succeed("DescribeClients", 1)["Clients"]
    (errors,) = [client["Errors"] for client in clients if client["ClientId"] == "by-id"]
    assert {error["Api"] for error in errors} == {"Metadata", "DeleteTopics", "Fetch"}
    assert "payroll" not in str(clients)


def test_a_stranger_cannot_hide_why_a_group_does_not_exist(node: AuthorizedNode) -> None:
    group = "alice-waits"
    stranger = node.connect("no_acl", "stranger")
    stranger.call("FindCoordinator", 1, Key=group, KeyType=0)
    # More errors than a connection's record keeps.
    for index in range(20):
        stranger.call("Metadata", 12, **requests.metadata(f"other-{index}"))
    assert _diagnosis(node, "admin", group)["Status"] == "warning"
    alice = node.connect("alice", "waits")
    alice.call("FindCoordinator", 1, Key=group, KeyType=0)
    alice.call("Metadata", 12, **requests.metadata("open-absent"))
    assert _diagnosis(node, "alice", group)["Cause"] == "missing-topic"
