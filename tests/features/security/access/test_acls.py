"""Tests ACL administration, the information that denied clients get, and the audit log."""

from collections.abc import Callable
from pathlib import Path

import pytest

from harness import requests
from harness.authorized import AuthorizedNode
from harness.cli import Cli, CommandResult
from harness.codec import Client, Message, errors
from harness.ottla import OttlaProcesses
from harness.requests import CLUSTER, DENIED, INVALID_REQUEST, UNKNOWN_TOPIC, Kind, Op, acl
from harness.waiting import until

also_on_kafka = pytest.mark.targets("kafka")
TOPIC_DENIED, CLUSTER_DENIED = {DENIED[Kind.TOPIC]}, {DENIED[Kind.CLUSTER]}
SECURITY_DISABLED = 54


@also_on_kafka
def test_acls_are_validated_stored_once_and_selected_by_filters(node: AuthorizedNode) -> None:
    valid = acl("alice", Op.READ, Kind.TOPIC, "orders")
    node.set_acls(valid, valid | dict(ResourceName="*"), acl("bob", Op.ALL, Kind.TOPIC, "ord", prefixed=True))
    for change in (dict(ResourceName=""), dict(ResourceType=Kind.CLUSTER), dict(Principal="alice")):
        results = node.admin.call("CreateAcls", 3, Creations=[valid | change, valid])["Results"]
        assert [result["ErrorCode"] for result in results] == [INVALID_REQUEST, 0], change
    assert [node.count_acls(ResourceNameFilter="orders", PatternTypeFilter=n) for n in (1, 2, 3, 4)] == [1, 3, 1, 0]
    filters = [requests.ALL_ACLS | dict(Operation=Op.READ), requests.ALL_ACLS | dict(ResourceNameFilter="*")]
    results = node.admin.succeed("DeleteAcls", 3, Filters=filters)["FilterResults"]
    assert [len(result["MatchingAcls"]) for result in results] == [2, 1]
    until("one remaining ACL", 10, lambda: node.count_acls() == 1)


@also_on_kafka
def test_a_denied_client_cannot_tell_whether_a_topic_exists(node: AuthorizedNode) -> None:
    node.ensure_topic("present")
    node.set_acls()
    alice = node.connect("alice")

    def responses(name: str) -> str:
        partitions = [dict(Name=name, Partitions=[{}])]
        return str([
            alice.call("Produce", 9, **requests.produce(name)),
            alice.call("Fetch", 12, **requests.fetch(name)),
            alice.call("Metadata", 12, Topics=[dict(Name=name)], AllowAutoTopicCreation=True),
            alice.call("ListOffsets", 7, Topics=partitions),
            alice.call("CreateTopics", 7, **requests.create_topic(name)),
            alice.call("DeleteTopics", 5, TopicNames=[name, name], TimeoutMs=5000),
            alice.call("DeleteRecords", 2, Topics=partitions),
            alice.call("DescribeConfigs", 4, Resources=[dict(ResourceType=2, ResourceName=name)]),
            alice.call("DescribeProducers", 0, Topics=[dict(Name=name, PartitionIndexes=[0])]),
            alice.call("DescribeTopicPartitions", 0, Topics=[dict(Name=name)], ResponsePartitionLimit=9),
        ]).replace(name, "")

    assert responses("present") == responses("missing")
    assert alice.call("DescribeLogDirs", 1, Topics=None)["Results"] == []
    assert alice.call("Metadata", 0)["Topics"] == []
    assert errors(node.admin.call("Metadata", 12, Topics=[dict(Name="missing")])) == {UNKNOWN_TOPIC}


@also_on_kafka
def test_automatic_topic_creation_needs_the_create_permission(node: AuthorizedNode) -> None:
    node.set_acls(acl("*", Op.WRITE, Kind.TOPIC, "auto"), acl("bob", Op.CREATE, Kind.CLUSTER, CLUSTER))
    alice, bob, topics = node.connect("alice"), node.connect("bob"), [dict(Name="auto")]
    assert errors(alice.call("Metadata", 12, Topics=topics, AllowAutoTopicCreation=True)) == TOPIC_DENIED
    assert errors(alice.call("Metadata", 12, Topics=topics)) == {UNKNOWN_TOPIC}
    until("the topic", 10, lambda: not errors(bob.call("Metadata", 12, Topics=topics, AllowAutoTopicCreation=True)))
    (created,) = bob.succeed("CreateTopics", 7, **requests.create_topic("manual"))["Topics"]
    assert not created["Configs"], "configs need DESCRIBE_CONFIGS"
    until("WRITE on a topic grants a producer id", 10,
          lambda: not errors(alice.call("InitProducerId", 4, **requests.init_producer(None))))


@also_on_kafka
def test_a_request_succeeds_for_its_authorized_topics_only(node: AuthorizedNode) -> None:
    node.ensure_topic("mine"), node.ensure_topic("theirs")
    node.set_acls(acl("alice", Op.ALL, Kind.TOPIC, "mine"), acl("alice", Op.READ, Kind.GROUP, "mixed"))
    node.retry("OffsetCommit", 8, requests.commit("mixed", "mine"))
    alice, both = node.connect("alice"), requests.produce("theirs")
    both["TopicData"] += requests.produce("mine")["TopicData"]
    commit = requests.commit("mixed", "theirs", "mine")
    for rows in (alice.call("Produce", 9, **both)["Responses"], alice.call("OffsetCommit", 8, **commit)["Topics"]):
        assert {row["Name"]: errors(row) for row in rows} == {"mine": set(), "theirs": TOPIC_DENIED}
    assert node.admin.call("Fetch", 12, **requests.fetch("theirs"))["Responses"][0]["Partitions"][0]["Records"] == b""
    assert "theirs" not in str(node.admin.succeed("OffsetFetch", 7, GroupId="mixed", Topics=None))

    node.admin.succeed("OffsetCommit", 8, **commit)
    assert [row["Name"] for row in alice.succeed("OffsetFetch", 7, GroupId="mixed", Topics=None)["Topics"]] == ["mine"]
    named = alice.call("OffsetFetch", 7, GroupId="mixed", Topics=[dict(Name="theirs", PartitionIndexes=[0])])
    assert named["Topics"][0]["Partitions"][0]["CommittedOffset"] == -1


@also_on_kafka
def test_authorized_operations_follow_the_acls_of_the_client_address(node: AuthorizedNode) -> None:
    node.ensure_topic("present")
    write = acl("alice", Op.WRITE, Kind.TOPIC, "present") | dict(Host="127.0.0.2")
    node.set_acls(acl("alice", Op.READ, Kind.TOPIC, "*"), write, acl("alice", Op.CREATE, Kind.CLUSTER, CLUSTER))
    for source, extra in (("127.0.0.1", 0), ("127.0.0.2", 1 << Op.WRITE)):
        response = node.connect("alice", source=source).succeed(
            "Metadata", 10, Topics=[dict(Name="present")], IncludeTopicAuthorizedOperations=True,
            IncludeClusterAuthorizedOperations=True,
        )
        assert response["Topics"][0]["TopicAuthorizedOperations"] == 1 << Op.READ | 1 << Op.DESCRIBE | extra
        assert response["ClusterAuthorizedOperations"] == 0


@also_on_kafka
def test_a_revoked_acl_applies_to_an_open_fetch_session(node: AuthorizedNode) -> None:
    request = requests.fetch("present", node.ensure_topic("present"))
    node.set_acls(acl("alice", Op.READ, Kind.TOPIC, "present"))
    alice = node.connect("alice")
    session = alice.succeed("Fetch", 13, **request | dict(SessionEpoch=0))["SessionId"]
    node.set_acls()
    assert errors(alice.call("Fetch", 13, ReplicaId=-1, SessionId=session, SessionEpoch=1)) == TOPIC_DENIED


def test_topic_permissions_grant_neither_replication_nor_stray_partitions(node: AuthorizedNode) -> None:
    node.ensure_topic("present")
    node.set_acls(acl("alice", Op.ALL, Kind.TOPIC, "*"))
    alice = node.connect("alice")
    assert errors(alice.call("Fetch", 12, **requests.fetch("present") | dict(ReplicaId=1))) == CLUSTER_DENIED
    for api in ("ListStrays", "PurgeStrays", "ImportStrays", "StartScrub", "DescribeScrub", "RestoreTopic"):
        assert errors(alice.call(api, 0)) == CLUSTER_DENIED, api
    for api in ("DescribeBalancer", "StartBalancer", "AlterBrokerFlag", "AlterReplicationFactor", "AdoptTopics"):
        assert errors(alice.call(api, 0)) == CLUSTER_DENIED, api
    for api in ("AlterMirror", "DescribeMirrors"):
        assert errors(alice.call(api, 0)) == CLUSTER_DENIED, api
    node.set_acls(acl("alice", Op.ALTER, Kind.CLUSTER, CLUSTER))
    for topic, is_new in ("imported", True), ("present", False):
        assert errors(alice.call("ImportStrays", 0, Topic=topic, IsNew=is_new, PartitionCount=9)) == TOPIC_DENIED


@pytest.mark.full
def test_the_balancer_names_only_topics_that_the_caller_may_describe(node: AuthorizedNode) -> None:
    for topic in "present", "hidden":
        node.ensure_topic(topic)
    node.set_acls(acl("alice", Op.DESCRIBE, Kind.CLUSTER, CLUSTER), acl("alice", Op.DESCRIBE, Kind.TOPIC, "present"))
    alice, maintenance = node.connect("alice"), dict(TimeoutMs=30_000, Broker=1, Flag="maintenance")
    node.admin.succeed("AlterBrokerFlag", 0, **maintenance, Enable=True)
    status = alice.call("DescribeBalancer", 0, TimeoutMs=30_000, Broker=-1, Topic=None)
    node.admin.succeed("AlterBrokerFlag", 0, **maintenance, Enable=False)
    assert {row["Topic"] for row in status["Partitions"]} == {"present"} and status["Blocked"] >= 2
    for topic in "hidden", "missing":
        assert errors(alice.call("DescribeBalancer", 0, TimeoutMs=30_000, Topic=topic)) == TOPIC_DENIED


def test_api_versions_lists_ottlas_own_admin_apis_only_to_ottlas_client(node: AuthorizedNode) -> None:
    for name, expected in ("ottla-client", True), ("librdkafka", False):
        response = node.connect("alice").call("ApiVersions", 3, ClientSoftwareName=name, ClientSoftwareVersion="1")
        assert any(row["ApiKey"] >= 20_300 for row in response["ApiKeys"]) == expected


@pytest.mark.full
def test_an_undelete_needs_the_create_permission_and_a_purge_the_delete_permission(node: AuthorizedNode) -> None:
    node.ensure_topic("undone")
    node.set_acls(acl("alice", Op.DELETE, Kind.TOPIC, "undone"))
    alice = node.connect("alice")
    alice.succeed("DeleteTopics", 5, TopicNames=["undone"], TimeoutMs=5000)
    (topic,) = alice.call("ListDeletedTopics", 0)["Topics"]
    deletion = dict(TimeoutMs=5000, TopicId=topic["TopicId"], Index=topic["Index"])
    for api in ("CheckDeletedTopic", "UndeleteTopic"):
        assert errors(alice.call(api, 0, **deletion)) == TOPIC_DENIED
    node.set_acls(acl("alice", Op.CREATE, Kind.CLUSTER, CLUSTER))
    assert alice.call("ListDeletedTopics", 0)["Topics"] == []
    assert errors(alice.call("CheckDeletedTopic", 0, **deletion)) == TOPIC_DENIED
    node.set_acls(acl("alice", Op.CREATE, Kind.TOPIC, "undone"))
    assert errors(alice.call("PurgeTopic", 0, **deletion)) == TOPIC_DENIED
    checked = alice.call("CheckDeletedTopic", 0, **deletion)
    logs = dict(Broker=1, BrokerEpoch=checked["BrokerEpoch"], Partitions=checked["Partitions"])
    assert alice.call("UndeleteTopic", 0, **deletion, Logs=[logs])["ErrorCode"] == 0


def test_acls_apply_to_the_first_request_after_a_crash(node: AuthorizedNode) -> None:
    node.set_acls(acl("*", Op.READ, Kind.TOPIC, "*"), acl("alice", Op.ALL, Kind.TOPIC, "missing", deny=True))
    node.kill(1)
    node.restart(1)
    for user, expected in (("alice", TOPIC_DENIED), ("bob", {UNKNOWN_TOPIC})):
        assert errors(node.connect(user).call("Metadata", 12, Topics=[dict(Name="missing")])) == expected


def test_the_audit_log_has_denials_and_changes_but_no_secrets(node: AuthorizedNode) -> None:
    node.set_acls(acl("bob", Op.ALL, Kind.GROUP, "audited", prefixed=True, deny=True))
    bob = node.connect("bob")
    for _ in range(3):
        bob.call("Heartbeat", 0, GroupId="audited\nsecond line" + "x" * 5000)
    node.admin.succeed("IncrementalAlterConfigs", 1, **requests.set_config(4, "1", "plugin.token", "hunter2"))
    node.wait_logged(1, "plugin.token=[hidden]", 10)
    log = node.log(1)
    applied, created, denied = [line for line in log.splitlines() if "DENY ALL on GROUP:PREFIXED:audited" in line]
    assert "metadata change" in applied and "ACL added" in applied
    assert all(word in created for word in ("User:admin", "CreateAcls", "OK"))
    assert all(word in denied for word in ("access denied", "User:bob", "Heartbeat", "127.0.0.1", "second line"))
    assert len(denied) < 1000 and "hunter2" not in log and "-secret" not in log


def test_neither_a_padded_request_nor_a_log_level_hides_a_change_from_the_audit_log(node: AuthorizedNode) -> None:
    def set_level(logger: str, level: str) -> set[int]:
        return errors(node.admin.call("IncrementalAlterConfigs", 1, **requests.set_config(8, "1", logger, level)))

    node.ensure_topic("padded")
    request = requests.set_config(2, "padded", "retention.ms", "123456789")
    request["Resources"][0]["Configs"].insert(0, dict(Name="a" * 30_000, Value=None, ConfigOperation=1))
    assert not set_level("root", "FATAL") and set_level("audit", "FATAL")
    node.admin.succeed("IncrementalAlterConfigs", 1, **request)
    assert not set_level("root", "INFO")
    assert "retention.ms=123456789" in node.log(1)


@pytest.mark.full
@pytest.mark.kafka_home
def test_kafka_acls_sh_manages_acls(node: AuthorizedNode) -> None:
    node.set_acls()
    node.ensure_topic("tool-a")
    rule = ("--allow-principal", "User:alice", "--producer", "--topic", "tool-", "--resource-pattern-type", "prefixed")
    alice = node.connect("alice")
    node.tool("kafka-acls.sh", "--add", *rule)
    alice.succeed("Produce", 9, **requests.produce("tool-a"))
    listed = node.tool("kafka-acls.sh", "--list", "--topic", "tool-a", "--resource-pattern-type", "match")
    assert "principal=User:alice, host=*, operation=WRITE, permissionType=ALLOW" in listed
    node.tool("kafka-acls.sh", "--remove", "--force", *rule)
    assert errors(alice.call("Produce", 9, **requests.produce("tool-a"))) == TOPIC_DENIED


def test_acls_cannot_be_listed_without_an_authorizer(start_cluster: Callable[..., OttlaProcesses]) -> None:
    broker = start_cluster(brokers=1).nodes[1]
    response = Client(broker.address).call("DescribeAcls", 3, **requests.ALL_ACLS)
    assert errors(response) == {SECURITY_DISABLED}


@pytest.mark.long
@pytest.mark.alone
def test_ten_thousand_acls_add_less_than_three_percent_of_cpu_time(node: AuthorizedNode) -> None:
    """Compares the broker's CPU time for a user with that for a super user, who bypasses the ACLs."""
    topic = "tenant-5000-orders"
    node.ensure_topic(topic)
    node.set_acls(*(acl("alice", Op.WRITE, Kind.TOPIC, f"tenant-{n}-", prefixed=n % 2 == 0) for n in range(10_000)))
    request, seconds = requests.produce(topic, 1000), {"admin": 0.0, "alice": 0.0}
    for user in ["admin", "alice", "alice", "admin"] * 25:
        client, before = node.connect(user), node.cpu_seconds()
        for _ in range(2000):
            client.succeed("Produce", 9, **request)
        seconds[user] += node.cpu_seconds() - before
    print(f"broker CPU seconds for 100,000 Produce requests: {seconds}")
    assert seconds["alice"] < 1.03 * seconds["admin"]


@also_on_kafka
@pytest.mark.full
def test_the_health_check_fails_if_the_user_may_not_describe_the_whole_cluster(
    node: AuthorizedNode, binary: Path
) -> None:
    def health(*acls: Message) -> CommandResult:
        node.set_acls(*acls)
        guests = f"127.0.0.1:{node.address(1)[1] + 1}"
        return Cli(binary, guests).attempt("cluster health")

    node.ensure_topic("present")
    cluster = acl("ANONYMOUS", Op.DESCRIBE, Kind.CLUSTER, CLUSTER)
    all_topics = acl("ANONYMOUS", Op.DESCRIBE, Kind.TOPIC, "*")
    for granted, missing in (all_topics, "the cluster"), (cluster, "all topics"):
        done = health(granted)
        assert done.code == 1 and f"needs DESCRIBE on {missing}" in done.out, done
    until("a healthy cluster", 30, lambda: health(cluster, all_topics).code == 0)
