"""Checks that consumer groups (KIP-848), share group members and group configs behave as on Apache Kafka.

Deliberate differences test `is_kafka`; docs/guide/groups.md explains them.
"""

import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from harness import requests
from harness.authorized import AuthorizedNode
from harness.codec import Message, errors
from harness.plugins.failures import running
from harness.protocol.classic_group import subscription
from harness.protocol.consumer_group import JOIN, Member, indexes
from harness.requests import Kind, Op, acl
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")

ILLEGAL_GENERATION, INCONSISTENT, UNKNOWN_MEMBER, REBALANCING, TOPIC_DENIED = 22, 23, 25, 27, 29
UNSUPPORTED_VERSION, INVALID_CONFIG, INVALID_REQUEST, NON_EMPTY, NOT_FOUND = 35, 40, 42, 68, 69
FENCED_INSTANCE, SUBSCRIBED, UNSTABLE, FENCED, UNRELEASED, NO_ASSIGNOR, STALE = 82, 86, 88, 110, 111, 112, 113
INVALID_REGEX = 128
GROUP_RESOURCE = 32
TOPIC, ALL = "ten", list(range(10))


class Group:
    """A group whose assignments are computed without delay."""

    def __init__(self, node: AuthorizedNode, name: str) -> None:
        self.node, self.name, self.call = node, name, node.admin.call
        self.configure("consumer.assignment.interval.ms", "0")

    def configs(self) -> dict[str, tuple[str, int]]:
        resource = dict(ResourceType=GROUP_RESOURCE, ResourceName=self.name, ConfigurationKeys=None)
        (result,) = self.call("DescribeConfigs", 4, Resources=[resource])["Results"]
        return {row["Name"]: (row["Value"], row["ConfigSource"]) for row in result["Configs"]}

    def configure(self, key: str, value: str) -> set[int]:
        request = requests.set_config(GROUP_RESOURCE, self.name, key, value)
        failed = errors(self.call("IncrementalAlterConfigs", 1, **request))
        until(key, 10, lambda: failed or self.configs()[key] == (value, 8))
        return failed

    def member(self, topics: tuple[str, ...] = (TOPIC,), **join: Any) -> Member:
        return Member(self.node.admin, self.name, list(topics), **join)

    def stable(self, count: int, **join: Any) -> list[Member]:
        members: list[Member] = []
        for _ in range(count):
            members.append(self.member(**join))
            # One round each to join, to learn of revocations, to report them and to get the freed partitions.
            for member in members * 4:
                member.acknowledge()
        return members

    def describe(self, api: str = "ConsumerGroupDescribe") -> Message:
        return self.call(api, 1, GroupIds=[self.name])["Groups"][0]

    def listed(self, **filters: Any) -> list[tuple[str, str, str]]:
        rows = self.call("ListGroups", 5, **filters)["Groups"]
        return [(r["GroupType"], r["ProtocolType"], r["GroupState"]) for r in rows if r["GroupId"] == self.name]

    def fetch(self, member: str | None = None, epoch: int = -1) -> Message:
        topics = [dict(Name=TOPIC, PartitionIndexes=ALL)]
        group = dict(GroupId=self.name, MemberId=member, MemberEpoch=epoch, Topics=topics)
        return self.call("OffsetFetch", 9, Groups=[group], RequireStable=True)["Groups"][0]

    def classic_join(self, member: str = "", instance: str | None = None, metadata: bytes = b"") -> Message:
        return self.call(
            "JoinGroup", 5 if instance else 3, GroupId=self.name, MemberId=member, GroupInstanceId=instance,
            SessionTimeoutMs=30_000, RebalanceTimeoutMs=1_000, ProtocolType="consumer",
            Protocols=[dict(Name="range", Metadata=metadata or subscription(TOPIC))],
        )

    def classic(self, api: str, joined: Message, **fields: Any) -> Message:
        identity = {key: joined[key] for key in ("MemberId", "GenerationId")}
        return self.call(api, 2, GroupId=self.name, **identity, **fields)

    def classic_stable(self, user_data: bytes = b"", instance: str | None = None) -> Message:
        joined = self.classic_join(instance=instance)
        assignment = struct.pack(">hih3si10ii", 0, 1, 3, TOPIC.encode(), 10, *ALL, len(user_data)) + user_data
        self.classic("SyncGroup", joined, Assignments=[dict(MemberId=joined["MemberId"], Assignment=assignment)])
        return joined

    def share(self, member: str, epoch: int = 0, topic: str = TOPIC) -> Message:
        fields = dict(MemberId=member, MemberEpoch=epoch, RackId=None, SubscribedTopicNames=[topic])
        return self.call("ShareGroupHeartbeat", 1, GroupId=self.name, **fields)


@pytest.fixture(scope="module")
def node(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[AuthorizedNode]:
    with running(AuthorizedNode(target, binary), request.session) as node:
        node.retry("CreateTopics", 7, requests.create_topic(TOPIC, 10))
        for key_type in (0, 1):
            node.retry("FindCoordinator", 1, dict(Key="any", KeyType=key_type))
        node.retry("OffsetCommit", 8, requests.commit("any", TOPIC))
        yield node


@pytest.fixture
def group(request: pytest.FixtureRequest, node: AuthorizedNode) -> Group:
    return Group(node, request.node.name)


def test_the_first_member_of_a_consumer_group_gets_all_partitions_when_it_joins(group: Group) -> None:
    member = group.member()
    assert (member.join()["HeartbeatIntervalMs"], member.epoch, member.partitions) == (5_000, 2, ALL)
    assert (member.beat()["Assignment"] is None) == group.node.is_kafka
    member.acknowledge()
    assert member.beat()["Assignment"] is None
    assert group.listed(TypesFilter=["Consumer"]) == [("consumer", "consumer", "Stable")]
    assert not group.listed(TypesFilter=["classic"])
    left = member.beat(MemberEpoch=-1)
    assert (left["MemberEpoch"], left["HeartbeatIntervalMs"], group.describe()["GroupState"]) == (-1, 0, "Empty")


def test_consumer_group_heartbeat_v0_gets_a_member_id_from_the_broker(group: Group) -> None:
    request = JOIN | dict(GroupId=group.name, SubscribedTopicNames=[TOPIC])
    assert group.call("ConsumerGroupHeartbeat", 0, **request)["MemberId"]


def test_a_new_target_assignment_waits_for_the_assignment_interval(group: Group) -> None:
    group.configure("consumer.assignment.interval.ms", "15000")
    _, second = group.stable(2)
    found = group.describe()
    assert (second.epoch, second.partitions) == (2, [])
    assert (found["GroupState"], found["GroupEpoch"], found["AssignmentEpoch"]) == ("Assigning", 3, 2)


def test_a_partition_moves_to_its_new_owner_only_after_its_revocation(group: Group) -> None:
    (first,), second = group.stable(1), group.member()
    assert (second.acknowledge(), len(first.acknowledge()), first.epoch, second.acknowledge()) == ([], 5, 2, [])
    found = {m["MemberId"]: indexes(m["Assignment"]["TopicPartitions"]) for m in group.describe()["Members"]}
    assert (found, group.describe()["GroupState"]) == ({first.id: ALL, second.id: []}, "Reconciling")
    assert (first.beat(TopicPartitions=first.assignment)["Assignment"], first.epoch) == (None, 3)
    assert sorted(second.acknowledge() + first.partitions) == ALL
    assert not errors(first.beat(MemberEpoch=2, TopicPartitions=first.assignment))
    for epoch, owned in ((2, None), (2, second.assignment), (1, []), (4, [])):
        assert errors(first.beat(MemberEpoch=epoch, TopicPartitions=owned)) == {FENCED}


def test_a_fenced_member_rejoins_with_epoch_0(group: Group) -> None:
    """KAFKA-19233."""
    first, _ = group.stable(2)
    before = (first.epoch, first.partitions)
    assert first.join()["Assignment"] is not None
    assert (first.epoch, first.partitions) == before


@pytest.mark.parametrize("assignor", [None, "range"])
def test_the_uniform_and_range_assignors_spread_partitions_evenly(group: Group, assignor: str | None) -> None:
    shares = sorted(member.partitions for member in group.stable(3, ServerAssignor=assignor))
    assert (sorted(map(len, shares)), group.describe()["AssignorName"]) == ([3, 3, 4], assignor or "uniform")
    assert assignor is None or shares == [ALL[:4], ALL[4:7], ALL[7:]]


def test_a_commit_with_an_older_member_epoch_succeeds_only_for_partitions_held_since_then(group: Group) -> None:
    first, second = group.stable(2)
    kept, lost = first.partitions, second.partitions
    assert not first.commit(TOPIC, kept, 2) | first.commit(TOPIC, lost, 3)
    for partitions, epoch in ((ALL, 2), (kept, 1), (kept, 4)):
        assert first.commit(TOPIC, partitions, epoch) == {STALE}
    assert first.commit(TOPIC, kept, version=8) == {UNSUPPORTED_VERSION}
    assert errors(group.call("OffsetCommit", 9, **requests.commit(group.name, TOPIC))) == {UNKNOWN_MEMBER}
    fetched = [group.fetch(), group.fetch(first.id, 3), group.fetch(first.id, 2), group.fetch("stranger", 3)]
    assert [response["ErrorCode"] for response in fetched] == [0, 0, STALE, UNKNOWN_MEMBER]


def test_txn_offset_commit_with_an_older_member_epoch_succeeds_only_for_owned_partitions(group: Group) -> None:
    first, second = group.stable(2)
    group.node.retry("InitProducerId", 4, requests.init_producer("txn"))
    found = group.call("InitProducerId", 4, **requests.init_producer("txn"))
    producer = dict(TransactionalId="txn", ProducerId=found["ProducerId"], ProducerEpoch=found["ProducerEpoch"])
    for owner, expected in ((second, {ILLEGAL_GENERATION}), (first, set())):
        topics = [dict(Name=TOPIC, Partitions=[dict(PartitionIndex=owner.partitions[0], CommittedOffset=9)])]
        member = dict(GroupId=group.name, MemberId=first.id, GenerationIdOrMemberEpoch=2, GroupInstanceId=None)
        assert errors(group.call("TxnOffsetCommit", 5, Topics=topics, **member, **producer)) == expected
    assert errors(group.fetch()) == {UNSTABLE}
    group.node.retry("EndTxn", 5, producer | dict(Committed=True))
    until("the offset", 10, lambda: 9 in [row["CommittedOffset"] for row in group.fetch()["Topics"][0]["Partitions"]])


def test_the_assignment_follows_the_creation_growth_and_deletion_of_a_topic(group: Group) -> None:
    (member,) = group.stable(1, topics=("later",))
    assert (member.epoch, member.partitions) == (2, [])
    group.node.ensure_topic("later")
    until("the new topic", 10, lambda: member.acknowledge() == [0])
    assert member.epoch == 3
    group.call("CreatePartitions", 3, Topics=[dict(Name="later", Count=2, Assignments=None)], TimeoutMs=10_000)
    until("the new partition", 10, lambda: member.acknowledge() == [0, 1])
    group.call("DeleteTopics", 5, TopicNames=["later"], TimeoutMs=10_000)
    until("the revocation", 10, lambda: member.acknowledge() == [])


def test_a_regex_subscription_matches_whole_names_and_new_topics(group: Group) -> None:
    member = group.member((), SubscribedTopicRegex=r"te|__consumer_off.*|\Qnew.\E\d")
    assert (member.acknowledge(), member.epoch) == (([], 1) if group.node.is_kafka else ([0], 2))
    until("the internal topic", 10, lambda: member.acknowledge() == [0])
    group.node.ensure_topic("new.1")
    until("the new topic", 30, lambda: member.acknowledge() == [0, 0], poll_s=0.2)
    member.beat(SubscribedTopicRegex="")
    assert member.acknowledge() == []


def test_members_see_only_topics_that_they_may_describe(group: Group) -> None:
    reader = acl("*", Op.READ, Kind.GROUP, group.name)
    group.node.set_acls(reader, acl("alice", Op.DESCRIBE, Kind.TOPIC, TOPIC))
    member = Member(group.node.connect("alice"), group.name, [], SubscribedTopicRegex=".*")
    assert until("the permitted topic", 10, member.acknowledge) == ALL
    assert errors(member.beat(SubscribedTopicNames=[TOPIC, "secret"])) == {TOPIC_DENIED}
    described = group.node.connect("bob").call("ConsumerGroupDescribe", 1, GroupIds=[group.name])
    assert (errors(described), described["Groups"][0]["Members"]) == ({TOPIC_DENIED}, [])
    group.node.set_acls(reader)
    until("the revocation", 10, lambda: member.acknowledge() == (ALL if group.node.is_kafka else []))


def test_a_static_member_can_be_replaced_only_after_it_left(group: Group) -> None:
    (old,), new = group.stable(1, InstanceId="one"), group.member(InstanceId="one")
    assert errors(new.join()) == {UNRELEASED}
    old.beat(MemberEpoch=-2, InstanceId="one")
    found = group.describe()
    assert (found["GroupState"], found["Members"][0]["MemberEpoch"]) == ("Reconciling", -2)
    assert (new.acknowledge(), new.epoch) == (ALL, 2)
    assert errors(old.beat(MemberEpoch=2, InstanceId="one")) == {FENCED_INSTANCE}
    assert not errors(group.call("LeaveGroup", 4, GroupId=group.name, Members=[dict(GroupInstanceId="one")]))
    assert errors(new.beat()) == {UNKNOWN_MEMBER}


@pytest.mark.parametrize(("field", "value", "code"), [
    ("ServerAssignor", "sticky", NO_ASSIGNOR), ("SubscribedTopicRegex", "(?=t).*", INVALID_REGEX),
    ("MemberEpoch", 1, NOT_FOUND), ("MemberEpoch", -1, NOT_FOUND), ("MemberEpoch", -2, INVALID_REQUEST),
    ("MemberEpoch", -3, INVALID_REQUEST), ("RebalanceTimeoutMs", -1, INVALID_REQUEST),
    *((field, None, INVALID_REQUEST) for field in ("TopicPartitions", "SubscribedTopicNames")),
    *((field, "", INVALID_REQUEST) for field in ("GroupId", "MemberId", "InstanceId", "RackId")),
])
def test_an_invalid_consumer_group_heartbeat_is_rejected_and_creates_no_group(
    group: Group, field: str, value: object, code: int
) -> None:
    response = group.member().join(**{field: value})
    fields = ("ErrorCode", "MemberId", "MemberEpoch", "HeartbeatIntervalMs")
    assert ([response[name] for name in fields], group.listed()) == ([code, None, 0, 0], [])


def test_a_live_classic_group_converts_to_the_consumer_protocol_and_back(group: Group) -> None:
    joined, member = group.classic_stable(), group.member()
    assert errors(group.describe()) == {NOT_FOUND}
    assert (member.acknowledge(), member.epoch) == ([], 2)
    assert errors(group.classic("Heartbeat", joined)) == {REBALANCING}
    joined = group.classic_join(joined["MemberId"])
    assert (joined["GenerationId"], joined["Leader"], joined["Members"]) == (2, "", [])
    kept = struct.unpack_from(">5i", group.classic("SyncGroup", joined)["Assignment"], 15)
    assert sorted([*kept, *member.acknowledge()]) == ALL
    assert not errors(group.classic("Heartbeat", joined))
    assert {row["MemberType"] for row in group.describe()["Members"]} == {0, 1}
    member.beat(MemberEpoch=-1)
    assert group.listed() == [("classic", "consumer", "PreparingRebalance")]
    assert group.classic_join(joined["MemberId"])["Leader"] == joined["MemberId"]


def test_a_classic_group_with_custom_assignor_data_does_not_convert_to_the_consumer_protocol(group: Group) -> None:
    joined = group.classic_stable(b"state")
    assert errors(group.member().join()) == {NOT_FOUND}
    assert not errors(group.classic("Heartbeat", joined))


def test_a_classic_member_that_replaces_a_static_member_does_not_inherit_its_regex(group: Group) -> None:
    """KAFKA-19720."""
    group.stable(1)
    group.stable(1, InstanceId="one", SubscribedTopicRegex="none")
    assert not errors(group.classic_join(instance="one"))
    assert [row["SubscribedTopicRegex"] for row in group.describe()["Members"]] == ["", ""]


def test_a_downgrade_to_the_classic_protocol_rebalances_if_the_target_assignment_is_outdated(group: Group) -> None:
    """KAFKA-20273."""
    group.configure("consumer.assignment.interval.ms", "15000")
    group.stable(1, InstanceId="one")
    group.classic_join()
    group.classic_join(instance="one")
    assert group.listed() == [("classic", "consumer", "PreparingRebalance")]


def test_only_an_empty_consumer_group_can_be_deleted_or_change_its_type(group: Group) -> None:
    (member,) = group.stable(1)
    member.commit(TOPIC, ALL)
    offsets = dict(GroupId=group.name, Topics=[dict(Name=TOPIC, Partitions=[{}])])
    assert errors(group.call("OffsetDelete", 0, **offsets)) == {SUBSCRIBED}
    assert errors(group.call("DeleteGroups", 2, GroupsNames=[group.name])) == {NON_EMPTY}
    assert [errors(group.call("DescribeGroups", v, Groups=[group.name])) for v in (5, 6)] == [set(), {NOT_FOUND}]
    member.beat(MemberEpoch=-1)
    assert errors(group.share("a")) == {NOT_FOUND}
    group.call("LeaveGroup", 2, GroupId=group.name, MemberId=group.classic_stable()["MemberId"])
    assert group.listed() == [("classic", "consumer", "Empty")]
    group.stable(1)[0].beat(MemberEpoch=-1)
    assert group.fetch()["Topics"][0]["Partitions"][0]["CommittedOffset"] == 7
    assert not errors(group.call("DeleteGroups", 2, GroupsNames=[group.name]))
    assert (group.listed(), group.configs()["consumer.assignment.interval.ms"]) == ([], ("0", 8))


def test_several_share_group_members_are_assigned_the_same_partition(group: Group) -> None:
    group.configure("share.assignment.interval.ms", "0")
    group.node.ensure_topic("one")
    epochs = dict.fromkeys("abc", 0)

    def partitions(member: str) -> list[int]:
        response = group.share(member, epochs[member], "one")
        epochs[member] = response["MemberEpoch"]
        return indexes(response["Assignment"]["TopicPartitions"])

    assert (partitions("a"), epochs["a"]) == ([] if group.node.is_kafka else [0], 2)
    until("a partition for all", 30, lambda: all(partitions(member) == [0] for member in epochs), poll_s=0.2)
    found = group.describe("ShareGroupDescribe")
    assert (found["AssignorName"], len(found["Members"])) == ("simple", 3)
    assert group.listed() == [("share", "share", "Stable")]
    assert (errors(group.share("a", 99)), errors(group.share("d", 1))) == ({FENCED}, {UNKNOWN_MEMBER})
    assert (errors(group.member().join()), errors(group.classic_join())) == ({NOT_FOUND}, {INCONSISTENT})
    assert errors(group.call("OffsetCommit", 9, **requests.commit(group.name, TOPIC))) == {NOT_FOUND}


def test_group_configs_are_described_validated_and_applied(node: AuthorizedNode, group: Group) -> None:
    configs = {name: found for name, found in group.configs().items() if not name.startswith("ottla.")}
    assert (len(configs), configs["share.auto.offset.reset"]) == (17 if node.is_kafka else 21, ("latest", 5))
    for invalid in (
        "unknown=1", "share.delivery.count.limit=11", "share.partition.max.record.locks=4001",
        "share.record.lock.duration.ms=14999", "consumer.session.timeout.ms=10000", "streams.num.standby.replicas=3",
        "consumer.assignment.interval.ms=15001", "consumer.assignment.interval.ms=-1", "share.auto.offset.reset=none",
    ):
        assert group.configure(*invalid.split("=")) == {INVALID_CONFIG}, invalid
    assert not group.configure("share.auto.offset.reset", "by_duration:P1DT0.5S")
    group.configure("consumer.heartbeat.interval.ms", "7000")
    until("the new interval", 10, lambda: group.member().join()["HeartbeatIntervalMs"] == 7_000)
    assert group.name in str(group.call("ListConfigResources", 1, ResourceTypes=[GROUP_RESOURCE]))


def test_a_partition_reassigned_to_its_owner_during_its_revocation_has_one_owner(group: Group) -> None:
    """KAFKA-16147 lost track of its owner, and in KAFKA-19449 the member waited for itself."""
    (first,), second, third = group.stable(1), group.member(), group.member()
    second.join()
    assert len(first.acknowledge()) == 5
    second.beat(MemberEpoch=-1)
    assert first.acknowledge() == ALL
    first.acknowledge()
    assert [third.acknowledge(), third.acknowledge()] == [[], []]
    assert len(first.acknowledge()) == 5
    assert third.acknowledge() == []


def test_a_repeated_heartbeat_gets_the_same_response(group: Group) -> None:
    """apache/kafka#21319, in each state of a handover."""
    (first,), second = group.stable(1), group.member()
    second.join()
    for member in (first, second, first, second):
        request = dict(MemberEpoch=member.epoch, TopicPartitions=member.assignment)
        response = member.join(**request)
        assert (response["ErrorCode"], member.join(**request)) == (0, response)
    assert sorted(first.partitions + second.partitions) == ALL


def test_a_partition_is_revoked_only_after_its_member_reported_owning_it(group: Group) -> None:
    """A consumer that is still starting on its partitions repeats its old report, as after a timeout."""
    first, second = group.member(), group.member()
    assert first.acknowledge() == ALL
    second.join()
    first.beat(TopicPartitions=[])
    assert (len(first.partitions), len(second.acknowledge())) == ((5, 5) if group.node.is_kafka else (10, 0))
    for member in (first, first, second):
        member.acknowledge()
    assert (len(first.partitions), sorted(first.partitions + second.partitions)) == (5, ALL)


def test_a_partition_of_a_deleted_topic_is_revoked_although_its_member_never_reported_it(group: Group) -> None:
    """A client cannot report a partition whose topic id it cannot resolve."""
    group.node.ensure_topic("brief")
    member = group.member(("brief",))
    until("the topic", 10, lambda: member.join() and member.partitions)
    group.call("DeleteTopics", 5, TopicNames=["brief"], TimeoutMs=10_000)
    until("the revocation", 10, lambda: member.beat() and not member.partitions)


@pytest.mark.parametrize("state", ["before the next target", "during a revocation"])
def test_an_unsubscribed_topic_is_revoked_at_once(group: Group, state: str) -> None:
    """KAFKA-19431."""
    (member,) = group.stable(1)
    if state == "during a revocation":
        group.member().join()
        assert len(member.acknowledge()) == 5
    else:
        group.configure("consumer.assignment.interval.ms", "15000")
    member.beat(SubscribedTopicNames=["other"])
    assert member.partitions == []


def test_static_members_that_return_with_another_assignor_are_reassigned(group: Group) -> None:
    """KAFKA-20434, which Kafka 4.3 has."""
    members: list[Member] = []
    for assignor in ("uniform", "range"):
        for instance, member in zip("abc", members, strict=False):
            member.beat(MemberEpoch=-2, InstanceId=instance)
        members = [group.member(InstanceId=instance, ServerAssignor=assignor) for instance in "abc"]
        for member in members * 6:
            member.acknowledge()
    assert ([member.partitions for member in members] == [ALL[:4], ALL[4:7], ALL[7:]]) != group.node.is_kafka


def test_an_empty_group_has_no_outdated_target_assignment(group: Group) -> None:
    """KAFKA-20442, which Kafka 4.3 has."""
    group.stable(1)[0].beat(MemberEpoch=-1)
    found = group.describe()
    assert (found["GroupEpoch"], found["AssignmentEpoch"]) == (3, 2 if group.node.is_kafka else 3)


def test_a_classic_member_with_an_empty_assignment_converts_to_the_consumer_protocol(group: Group) -> None:
    """KAFKA-17733."""
    group.classic("SyncGroup", group.classic_join(), Assignments=[])
    assert len(group.stable(1)[0].partitions) == 5


def test_a_static_classic_member_is_replaced_without_a_rebalance(group: Group) -> None:
    """A classic static member never leaves (KAFKA-17228), and its replacement changes no subscription (KAFKA-18687)."""
    joined, member = group.classic_stable(instance="one"), group.member(InstanceId="one")
    assert (member.acknowledge(), member.epoch) == (ALL, joined["GenerationId"])
    assert [row["MemberId"] for row in group.describe()["Members"]] == [member.id]


def test_sync_group_in_a_consumer_group_uses_the_classic_members_own_assignor_and_version(group: Group) -> None:
    group.member().join()
    version_1 = b"\0\1" + subscription(TOPIC)[2:] + bytes(4)
    joined = group.classic_join(metadata=version_1)
    identity = dict(GroupId=group.name, GroupInstanceId=None, ProtocolType="consumer")
    identity |= {key: joined[key] for key in ("MemberId", "GenerationId")}
    assert errors(group.call("SyncGroup", 5, **identity, ProtocolName="roundrobin")) == {INCONSISTENT}
    assert group.call("SyncGroup", 5, **identity, ProtocolName="range")["Assignment"][:2] == version_1[:2]
