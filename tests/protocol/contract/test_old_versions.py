"""The API versions that Kafka 4 dropped (KIP-896) and Ottla serves, encoded and decoded by kafka-python."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kafka.protocol import admin, commit, list_offsets, offset_for_leader_epoch
from kafka.protocol.parser import KafkaProtocol

from harness import requests
from harness.authorized import AuthorizedNode
from harness.plugins.failures import running
from harness.protocol.partition import batch
from harness.waiting import until

#: The first version in Kafka 4.3 of each API that Ottla serves from version 0.
FIRST_IN_KAFKA = {
    "ListOffsets": 1, "OffsetCommit": 2, "OffsetFetch": 1, "CreateTopics": 2, "DeleteTopics": 1,
    "OffsetForLeaderEpoch": 2, "DescribeAcls": 1, "CreateAcls": 1, "DeleteAcls": 1, "DescribeConfigs": 1,
    "DescribeLogDirs": 1,
}
_UNKNOWN_TOPIC, _UNSUPPORTED_VERSION, _TOPIC_EXISTS = 3, 35, 36
_TOPIC, _ANY, _READ, _ALLOW = 2, 1, 3, 3


@pytest.fixture(scope="module")
def node(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[AuthorizedNode]:
    """A node whose topic `t` has three records."""
    with running(AuthorizedNode(target, binary), request.session) as node:
        node.ensure_topic("t")
        topic = dict(Name="t", PartitionData=[dict(Records=batch(["a", "b", "c"]))])
        node.admin.succeed("Produce", 9, TransactionalId=None, Acks=-1, TimeoutMs=20_000, TopicData=[topic])
        yield node


def call(node: AuthorizedNode, request: Any) -> Any:
    """Sends a request of kafka-python as `admin`, and returns its response."""
    protocol = KafkaProtocol("old")
    protocol.send_request(request)
    body = node.admin.exchange(protocol.send_bytes()[4:])
    ((_, response),) = protocol.receive_bytes(len(body).to_bytes(4) + body)
    assert response.encode() == body[4:], "the response has other fields"
    return response


@pytest.mark.targets("kafka")
def test_only_the_listed_apis_have_a_lower_minimum_version_than_in_kafka(node: AuthorizedNode) -> None:
    first = {api: versions.start for api, versions in node.admin.served().items()}
    assert {api: first[api] for api in FIRST_IN_KAFKA} == (
        FIRST_IN_KAFKA if node.is_kafka else dict.fromkeys(FIRST_IN_KAFKA, 0)
    )
    assert (first["Fetch"], first["WriteTxnMarkers"]) == (4, 1)


@pytest.mark.parametrize("version", [0, 1])
def test_old_versions_of_create_topics_and_delete_topics_work(node: AuthorizedNode, version: int) -> None:
    def create(*validate_only: bool) -> tuple[Any, ...]:
        topics = [("old", 2, 1, [], [("retention.ms", "5000")])]
        return call(node, admin.CreateTopicsRequest[version](topics, 20_000, *validate_only)).topic_errors[0]

    def delete() -> list[tuple[str, int]]:
        return call(node, admin.DeleteTopicsRequest[0](["old"], 20_000)).topic_error_codes

    if version:
        assert create(True)[1] == 0
    assert delete() == [("old", _UNKNOWN_TOPIC)]
    assert [create(*[False] * version)[1] for _ in range(2)] == [0, _TOPIC_EXISTS]
    assert len(node.admin.succeed("Metadata", 12, Topics=[dict(Name="old")])["Topics"][0]["Partitions"]) == 2
    assert delete() == [("old", 0)]


def test_old_versions_of_list_offsets_work(node: AuthorizedNode) -> None:
    for asked, expected in [
        ((0, -1, 1), (0, 0, [3])), ((0, -2, 5), (0, 0, [0])), ((0, -1, 0), (0, 0, [])),
        ((0, 1000, 1), (0, _UNSUPPORTED_VERSION, [])), ((7, -1, 1), (7, _UNKNOWN_TOPIC, [])),
    ]:
        assert call(node, list_offsets.ListOffsetsRequest[0](-1, [("t", [asked])])).topics == [("t", [expected])]


def test_old_versions_of_offset_commit_and_offset_fetch_work(node: AuthorizedNode) -> None:
    node.admin.call("FindCoordinator", 1, Key="g")
    for request, expected in [
        (commit.OffsetCommitRequest[0]("g", [("t", [(0, 1, "v0")])]), (0, 1, "v0", 0)),
        (commit.OffsetCommitRequest[1]("g", -1, "", [("t", [(0, 2, -1, "v1")])]), (0, 2, "v1", 0)),
    ]:
        until("the commit", 30, lambda: call(node, request).topics == [("t", [(0, 0)])])
        assert call(node, commit.OffsetFetchRequest[0]("g", [("t", [0])])).topics == [("t", [expected])]


@pytest.mark.parametrize(("version", "expected"), [(0, (0, 0, 3)), (1, (0, 0, 0, 3))])
def test_old_versions_of_offset_for_leader_epoch_work(
    node: AuthorizedNode, version: int, expected: tuple[int, ...]
) -> None:
    request = offset_for_leader_epoch.OffsetForLeaderEpochRequest[version]([("t", [(0, 0)])])
    assert call(node, request).topics == [("t", [expected])]


def test_old_versions_of_the_acl_apis_use_literal_patterns(node: AuthorizedNode) -> None:
    grant, everything = ("User:bob", "*", _READ, _ALLOW), (_ANY, None, None, None, _ANY, _ANY)
    node.set_acls(requests.acl("bob", requests.Op.READ, requests.Kind.TOPIC, "p", prefixed=True))
    assert call(node, admin.CreateAclsRequest[0]([(_TOPIC, "t", *grant)])).creation_responses[0][0] == 0
    assert call(node, admin.DescribeAclsRequest[0](*everything)).resources == [(_TOPIC, "t", [grant])]
    ((error, _, deleted),) = call(node, admin.DeleteAclsRequest[0]([everything])).filter_responses
    assert (error, [row[2:] for row in deleted], node.count_acls()) == (0, [(_TOPIC, "t", *grant)], 1)


def test_old_versions_of_describe_configs_mark_default_values(node: AuthorizedNode) -> None:
    topic = dict(ResourceType=_TOPIC, ResourceName="t", Configs=[dict(Name="segment.ms", Value="9000000")])
    node.admin.succeed("IncrementalAlterConfigs", 1, Resources=[topic])
    (result,) = call(node, admin.DescribeConfigsRequest[0]([(_TOPIC, "t", ["retention.ms", "segment.ms"])])).resources
    assert result[-1] == [
        ("retention.ms", "604800000", False, True, False), ("segment.ms", "9000000", False, False, False),
    ]


def test_old_versions_of_describe_log_dirs_work(node: AuthorizedNode) -> None:
    ((error, _, topics),) = call(node, admin.DescribeLogDirsRequest[0](None)).log_dirs
    ((index, size, lag, is_future),) = dict(topics)["t"]
    assert (error, index, size > 0, lag, is_future) == (0, 0, True, 0, False)
