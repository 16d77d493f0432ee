"""ACL and quota cases from public bug reports about Kafka, Redpanda and their tools."""

import pytest

from harness import requests
from harness.authorized import AuthorizedNode, SetQuota
from harness.codec import errors
from harness.requests import DENIED, Kind, Op, acl

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]
_RATE, _MATCH = "producer_byte_rate", 2


def _is_throttled(node: AuthorizedNode, client_id: str) -> bool:
    node.ensure_topic("reported")
    response = node.connect("bob", client_id).succeed("Produce", 9, **requests.produce("reported", 200_000))
    return response["ThrottleTimeMs"] > 0


def test_a_one_character_prefixed_acl_matches_among_longer_prefixes(node: AuthorizedNode) -> None:
    """https://github.com/apache/kafka/pull/5994 (KAFKA-7702), https://github.com/redpanda-data/console/issues/440"""
    node.ensure_topic("reported")
    others = [acl("bob", Op.WRITE, Kind.TOPIC, name, prefixed=True) for name in ("ra", "repa", "reported-", "r*")]
    node.set_acls(acl("alice", Op.WRITE, Kind.TOPIC, "r", prefixed=True), *others)
    node.connect("alice").succeed("Produce", 9, **requests.produce("reported"))
    assert errors(node.connect("bob").call("Produce", 9, **requests.produce("reported"))) == {DENIED[Kind.TOPIC]}
    assert node.count_acls(ResourceNameFilter="reported", PatternTypeFilter=_MATCH) == 1


def test_write_on_any_topic_allows_an_idempotent_producer(node: AuthorizedNode) -> None:
    """https://github.com/redpanda-data/redpanda/issues/3366, https://github.com/banzaicloud/koperator/issues/365"""
    node.retry("InitProducerId", 4, requests.init_producer(None))
    allowed = acl("alice", Op.WRITE, Kind.TOPIC, "future-", prefixed=True)
    for denied_prefix, expected in (("future-secret", set()), ("fut", {DENIED[Kind.CLUSTER]})):
        node.set_acls(allowed, acl("alice", Op.WRITE, Kind.TOPIC, denied_prefix, prefixed=True, deny=True))
        assert errors(node.connect("alice").call("InitProducerId", 4, **requests.init_producer(None))) == expected


def test_acls_of_other_principal_types_are_listed_but_grant_nothing(node: AuthorizedNode) -> None:
    """https://github.com/redpanda-data/console/issues/142"""
    principals = ("Group:alice", "user:alice", "User:CN=alice,O=a:b")
    node.set_acls(*(acl("", Op.ALL, Kind.TOPIC, "rep", prefixed=True) | dict(Principal=name) for name in principals))
    assert [node.count_acls(PrincipalFilter=name) for name in principals] == [1, 1, 1]
    assert errors(node.connect("alice").call("Produce", 9, **requests.produce("reported"))) == {DENIED[Kind.TOPIC]}


@pytest.mark.parametrize("name", ["<default>", "team/a b%2F*"])
def test_a_quota_entity_name_with_special_characters_is_matched_literally(
    node: AuthorizedNode, set_quota: SetQuota, name: str
) -> None:
    """https://github.com/apache/kafka/pull/18966 (KAFKA-18808), https://github.com/apache/kafka/pull/15481"""
    set_quota({"client-id": name}, _RATE, 10_000)
    (entry,) = node.admin.succeed("DescribeClientQuotas", 1)["Entries"]
    assert entry["Entity"][0]["EntityName"] == name
    assert _is_throttled(node, name) and not _is_throttled(node, "another")


def test_the_default_quota_applies_unless_overridden(node: AuthorizedNode, set_quota: SetQuota) -> None:
    """https://github.com/apache/kafka/pull/8658 (KAFKA-9980)"""
    set_quota({"client-id": None}, _RATE, 10_000)
    set_quota({"client-id": "raised"}, _RATE, 10_000_000)
    set_quota({"client-id": "reader"}, "consumer_byte_rate", 10_000_000)
    assert [_is_throttled(node, name) for name in ("unlisted", "raised", "reader")] == [True, False, True]
