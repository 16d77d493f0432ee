"""Checks that the group APIs return the same responses and error codes as Apache Kafka."""

import time

import pytest

from harness import topics
from harness.cluster import Cluster
from harness.codec import Message
from harness.protocol.classic_group import Group, subscription
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")

NONE, UNKNOWN_TOPIC, METADATA_TOO_LARGE = 0, 3, 12
ILLEGAL_GENERATION, INCONSISTENT, INVALID_GROUP, UNKNOWN_MEMBER = 22, 23, 24, 25
INVALID_SESSION, REBALANCING, NON_EMPTY, GROUP_NOT_FOUND = 26, 27, 68, 69
MEMBER_ID_REQUIRED, FENCED_INSTANCE, SUBSCRIBED = 79, 82, 86

#: Start rebalances without delay, and check for expired offsets every second.
SETTINGS = {"group.initial.rebalance.delay.ms": "0", "offsets.retention.check.interval.ms": "1000"}


@pytest.fixture(scope="module")
def topic(shared_cluster: Cluster) -> str:
    topics.create(shared_cluster.bootstrap, "contract", 2)
    return "contract"


@pytest.fixture
def group(request: pytest.FixtureRequest, shared_cluster: Cluster, topic: str) -> Group:
    """A group named after the test."""
    return Group(shared_cluster.bootstrap, request.node.originalname, topic)


def second_member(group: Group, first: str, generation: int) -> tuple[str, str, int]:
    """Joins a second member without syncing. Returns both member ids and the new generation."""
    member, other = group.new_member(), group.connect()
    group.join(member=member, connection=other)
    until("the rebalance starts", 10, lambda: group.heartbeat(first, generation) == REBALANCING)
    joined = group.join(member=first)
    assert (joined["ErrorCode"], other.receive()["ErrorCode"]) == (NONE, NONE)
    other.close()
    return first, member, joined["GenerationId"]


def test_a_first_join_gets_member_id_required_from_version_4(group: Group) -> None:
    for version in range(4, 10):
        response = group.join(version)
        assert (response["ErrorCode"], response["GenerationId"]) == (MEMBER_ID_REQUIRED, -1)
        assert response["MemberId"].startswith("contract-")
    response = group.join(9)
    assert (response["ProtocolType"], response["ProtocolName"], response["Leader"]) == (None, None, "")
    assert group.join(6)["ProtocolName"] == ""


def test_every_version_of_join_sync_heartbeat_and_leave_serves_a_member(group: Group) -> None:
    for version in range(10):
        joined = group.join(version) if version < 4 else group.admitted(version)
        assert (joined["ErrorCode"], joined["ProtocolName"]) == (NONE, "range")
        assert joined["Leader"] == joined["MemberId"]
        assert [row["Metadata"] for row in joined["Members"]] == [subscription(group.topic)]
        assert joined.get("ProtocolType", "consumer") == "consumer"
        member, generation = joined["MemberId"], joined["GenerationId"]
        synced = group.sync(member, generation, min(version, 5))
        assert (synced["ErrorCode"], synced["Assignment"]) == (NONE, b"a")
        assert group.heartbeat(member, generation, version=min(version, 4)) == NONE
        left = group.leave({"MemberId": member}, version=min(version, 5))
        assert left["ErrorCode"] == NONE
        assert [row["ErrorCode"] for row in left.get("Members", [{"ErrorCode": NONE}])] == [NONE]


def test_invalid_joins_are_rejected(group: Group) -> None:
    assert group.join(SessionTimeoutMs=5_999)["ErrorCode"] == INVALID_SESSION
    assert group.join(SessionTimeoutMs=1_800_001)["ErrorCode"] == INVALID_SESSION
    assert group.join(GroupId="")["ErrorCode"] == INVALID_GROUP
    assert group.join(member="stranger")["ErrorCode"] == UNKNOWN_MEMBER
    assert group.join(3, ProtocolType="")["ErrorCode"] == INCONSISTENT
    assert group.join(3, Protocols=[])["ErrorCode"] == INCONSISTENT
    group.stable()
    assert group.join(member="stranger")["ErrorCode"] == UNKNOWN_MEMBER
    assert group.join(ProtocolType="connect")["ErrorCode"] == INCONSISTENT
    assert group.join(Protocols=[{"Name": "other", "Metadata": b""}])["ErrorCode"] == INCONSISTENT


def test_a_rejoining_leader_triggers_a_rebalance_but_an_unchanged_follower_does_not(group: Group) -> None:
    first, generation = group.stable()
    assert group.join(member=first)["GenerationId"] == generation + 1
    generation += 1
    group.sync(first, generation)
    first, second, generation = second_member(group, first, generation)
    group.sync(first, generation, Assignments=[{"MemberId": second, "Assignment": b"b"}])
    assert group.sync(second, generation, Assignments=[])["Assignment"] == b"b"
    joined = group.join(member=second)
    assert (joined["ErrorCode"], joined["GenerationId"], joined["Leader"]) == (NONE, generation, first)
    assert joined["Members"] == []


def test_syncs_with_a_wrong_generation_member_or_protocol_are_rejected(group: Group) -> None:
    assert group.sync("stranger", 1)["ErrorCode"] == UNKNOWN_MEMBER
    assert group.sync("stranger", 1, ProtocolName=None, Assignments=[])["ErrorCode"] == INCONSISTENT
    member, generation = group.stable()
    assert group.sync("stranger", generation)["ErrorCode"] == UNKNOWN_MEMBER
    assert group.sync(member, generation + 1)["ErrorCode"] == ILLEGAL_GENERATION
    assert group.sync(member, generation, ProtocolName="other")["ErrorCode"] == INCONSISTENT
    assert group.sync(member, generation, ProtocolType="connect")["ErrorCode"] == INCONSISTENT
    assert group.sync(member, generation, ProtocolName=None)["ErrorCode"] == INCONSISTENT
    assert group.sync(member, generation, ProtocolType=None)["ErrorCode"] == INCONSISTENT
    again = group.sync(member, generation, Assignments=[])
    assert (again["ErrorCode"], again["Assignment"], again["ProtocolName"]) == (NONE, b"a", "range")


def test_heartbeat_errors_depend_on_the_group_state(group: Group) -> None:
    assert group.heartbeat("stranger", 1) == UNKNOWN_MEMBER
    first, generation = group.stable()
    assert group.heartbeat(first, generation) == NONE
    assert group.heartbeat(first, generation - 1) == ILLEGAL_GENERATION
    assert group.heartbeat("stranger", generation) == UNKNOWN_MEMBER
    first, second, generation = second_member(group, first, generation)
    assert group.heartbeat(first, generation) == NONE
    assert group.describe()["GroupState"] == "CompletingRebalance"
    assert group.commit(generation=generation, member=first) == REBALANCING


def test_leave_group_reports_errors_per_member(group: Group) -> None:
    assert group.leave({"MemberId": "x"})["Members"][0]["ErrorCode"] == UNKNOWN_MEMBER
    assert group.leave({"MemberId": "x"}, version=2)["ErrorCode"] == UNKNOWN_MEMBER
    member, _ = group.stable()
    left = group.leave({"MemberId": "x"}, {"MemberId": member}, {"MemberId": "", "GroupInstanceId": "nobody"})
    assert left["ErrorCode"] == NONE
    assert [row["ErrorCode"] for row in left["Members"]] == [UNKNOWN_MEMBER, NONE, UNKNOWN_MEMBER]
    assert group.describe()["Members"] == []
    assert group.join(member=member)["ErrorCode"] == UNKNOWN_MEMBER


def test_a_rejoining_static_member_fences_its_old_member_id(group: Group) -> None:
    joined = group.join(instance="one")
    assert (joined["ErrorCode"], joined["MemberId"].startswith("one-")) == (NONE, True)
    old, generation = joined["MemberId"], joined["GenerationId"]
    group.sync(old, generation, instance="one")
    again = group.join(instance="one")
    assert (again["ErrorCode"], again["GenerationId"], again["SkipAssignment"]) == (NONE, generation, True)
    new = again["MemberId"]
    assert (new != old, again["Leader"], len(again["Members"])) == (True, new, 1)
    assert group.heartbeat(old, generation, instance="one") == FENCED_INSTANCE
    assert group.sync(old, generation, instance="one")["ErrorCode"] == FENCED_INSTANCE
    assert group.commit(generation=generation, member=old, instance="one") == FENCED_INSTANCE
    assert group.join(member=old, instance="one")["ErrorCode"] == FENCED_INSTANCE
    assert group.leave({"MemberId": old, "GroupInstanceId": "one"})["Members"][0]["ErrorCode"] == FENCED_INSTANCE
    assert group.heartbeat(new, generation, instance="one") == NONE
    assert group.heartbeat(new, generation, instance="two") == UNKNOWN_MEMBER
    synced = group.sync(new, generation, instance="one", Assignments=[])
    assert (synced["ErrorCode"], synced["Assignment"]) == (NONE, b"a")


def test_before_join_group_v9_a_rejoining_static_leader_gets_its_old_member_id_as_leader(group: Group) -> None:
    joined = group.join(8, instance="one")
    group.sync(joined["MemberId"], joined["GenerationId"], instance="one")
    again = group.join(8, instance="one")
    assert (again["ErrorCode"], again["GenerationId"]) == (NONE, joined["GenerationId"])
    assert (again["Leader"], again["Members"]) == (joined["MemberId"], [])


def test_an_administrator_removes_a_static_member_by_its_group_instance_id(group: Group) -> None:
    joined = group.join(instance="one")
    group.sync(joined["MemberId"], joined["GenerationId"], instance="one")
    left = group.leave({"MemberId": "", "GroupInstanceId": "one"})["Members"][0]
    assert (left["ErrorCode"], left["GroupInstanceId"]) == (NONE, "one")
    assert group.describe()["Members"] == []


def test_a_simple_group_accepts_commits_without_a_member_id(group: Group) -> None:
    for version in range(2, 10):
        assert group.commit(version) == NONE
        assert group.fetch(min(version, 9))["CommittedOffset"] == 5
    found = group.describe()
    assert (found["ErrorCode"], found["GroupState"], found["ProtocolType"]) == (NONE, "Empty", "")
    assert group.listed() == {"GroupId": group.name, "ProtocolType": "", "GroupState": "Empty", "GroupType": "classic"}


def test_commits_from_unknown_members_and_old_generations_are_rejected(group: Group) -> None:
    assert group.commit(9, generation=1, member="x") == GROUP_NOT_FOUND
    assert group.commit(8, generation=1, member="x") == ILLEGAL_GENERATION
    member, generation = group.stable()
    assert group.commit() == UNKNOWN_MEMBER
    assert group.commit(member="x", generation=generation) == UNKNOWN_MEMBER
    assert group.commit(member=member, generation=generation - 1) == ILLEGAL_GENERATION
    assert group.commit(member=member, generation=generation, instance="x") == UNKNOWN_MEMBER
    assert group.commit(member=member, generation=generation) == NONE
    group.leave({"MemberId": member})
    assert group.commit() == NONE
    assert group.commit(member=member, generation=generation) == UNKNOWN_MEMBER


def test_commit_errors_are_reported_per_partition(group: Group) -> None:
    assert group.commit(metadata="m" * 4096) == NONE
    assert group.commit(metadata="m" * 4097) == METADATA_TOO_LARGE
    assert group.commit(topic="nowhere") == UNKNOWN_TOPIC
    assert group.commit(partition=99) == UNKNOWN_TOPIC
    rows = [dict(PartitionIndex=index, CommittedOffset=7, CommittedLeaderEpoch=-1) for index in (1, 99)]
    wanted = [dict(Name=group.topic, Partitions=rows)]
    response = group.call("OffsetCommit", 8, GenerationIdOrMemberEpoch=-1, GroupInstanceId=None, Topics=wanted)
    found = {row["PartitionIndex"]: row["ErrorCode"] for row in response["Topics"][0]["Partitions"]}
    assert found == {1: NONE, 99: UNKNOWN_TOPIC}
    assert group.fetch(partition=1)["CommittedOffset"] == 7


def test_a_member_can_commit_in_preparing_rebalance(group: Group) -> None:
    first, generation = group.stable()
    member, other = group.new_member(), group.connect()
    group.join(member=member, connection=other)
    until("the rebalance starts", 10, lambda: group.heartbeat(first, generation) == REBALANCING)
    assert group.describe()["GroupState"] == "PreparingRebalance"
    assert group.commit(member=first, generation=generation) == NONE
    assert group.sync(first, generation)["ErrorCode"] == REBALANCING
    other.close()


def test_an_unknown_group_has_no_offsets_and_is_dead(group: Group) -> None:
    for version in range(1, 10):
        row = group.fetch(version)
        assert (row["CommittedOffset"], row["Metadata"], row["ErrorCode"]) == (-1, "", NONE)
        assert row.get("CommittedLeaderEpoch", -1) == -1
    assert group.describe(5)["GroupState"] == "Dead"
    found = group.describe(6)
    assert (found["ErrorCode"], found["GroupState"]) == (GROUP_NOT_FOUND, "Dead")
    assert group.listed() is None


def test_offset_fetch_with_a_null_topic_list_returns_all_offsets(group: Group) -> None:
    group.commit()
    group.commit(partition=1)
    for version in range(2, 8):
        topics = group.call("OffsetFetch", version, Topics=None)["Topics"]
        found = [(t["Name"], sorted(p["PartitionIndex"] for p in t["Partitions"])) for t in topics]
        assert found == [(group.topic, [0, 1])]


def test_an_offset_with_its_own_retention_time_expires(group: Group) -> None:
    assert group.commit(4, retention=1_000) == NONE
    assert group.commit(4, partition=1) == NONE
    until("the offset expires", 30, lambda: group.fetch()["CommittedOffset"] == -1, poll_s=0.2)
    assert group.fetch(partition=1)["CommittedOffset"] == 5


def test_an_empty_group_is_deleted_when_its_last_offset_expires(group: Group) -> None:
    assert group.commit(4, retention=1_000) == NONE
    until("the group is gone", 30, lambda: group.describe()["ErrorCode"] == GROUP_NOT_FOUND, poll_s=0.2)
    assert group.listed() is None


def test_only_empty_groups_are_deleted(group: Group) -> None:
    assert group.delete() == GROUP_NOT_FOUND
    member, generation = group.stable()
    group.commit(member=member, generation=generation)
    assert group.delete() == NON_EMPTY
    group.leave({"MemberId": member})
    assert group.delete() == NONE
    assert (group.delete(), group.fetch()["CommittedOffset"]) == (GROUP_NOT_FOUND, -1)


def test_only_offsets_of_unsubscribed_topics_are_deleted(group: Group) -> None:
    assert group.delete_offset()["ErrorCode"] == GROUP_NOT_FOUND
    member, generation = group.stable()
    group.commit(member=member, generation=generation)

    def code(response: Message) -> tuple[int, int]:
        return response["ErrorCode"], response["Topics"][0]["Partitions"][0]["ErrorCode"]

    assert code(group.delete_offset()) == (NONE, SUBSCRIBED)
    assert code(group.delete_offset("nowhere")) == (NONE, UNKNOWN_TOPIC)
    group.leave({"MemberId": member})
    assert code(group.delete_offset()) == (NONE, NONE)
    assert group.fetch()["CommittedOffset"] == -1


def test_offsets_of_active_non_consumer_groups_are_not_deleted(group: Group) -> None:
    other = {"ProtocolType": "connect", "Protocols": [{"Name": "range", "Metadata": b"x"}]}
    joined = group.admitted(**other)
    group.sync(joined["MemberId"], joined["GenerationId"], ProtocolType="connect")
    assert group.delete_offset()["ErrorCode"] == NON_EMPTY


def test_groups_are_listed_by_state_and_type(group: Group) -> None:
    member, _ = group.stable()
    assert group.listed() == dict(GroupId=group.name, ProtocolType="consumer", GroupState="Stable", GroupType="classic")
    assert group.listed(states=["Stable", "Empty"]) is not None
    assert group.listed(states=["stable"]) is not None
    assert group.listed(states=["Empty"]) is None
    assert group.listed(types=["classic"]) is not None
    assert group.listed(types=["Classic"]) is not None
    assert group.listed(types=["consumer"]) is None
    assert group.listed(states=["Empty"], types=["classic"]) is None
    assert group.listed(3) == {"GroupId": group.name, "ProtocolType": "consumer"}
    group.leave({"MemberId": member})
    # Kafka responds to LeaveGroup before the change is committed, and lists only committed state.
    until("the group is listed as empty", 10, lambda: group.listed(states=["Empty"]))


def test_describe_groups_shows_members_and_assignments(group: Group) -> None:
    member, _ = group.stable()
    for version in range(7):
        found = group.describe(version)
        assert (found["GroupState"], found["ProtocolType"], found["ProtocolData"]) == ("Stable", "consumer", "range")
        row = found["Members"][0]
        assert (row["MemberId"], row["MemberAssignment"]) == (member, b"a")
        assert row["MemberMetadata"] == subscription(group.topic)
        assert (row["ClientId"], row["ClientHost"]) == ("contract", "/127.0.0.1")


@pytest.mark.full
def test_a_member_is_removed_when_its_session_expires(group: Group) -> None:
    member, generation = group.stable()
    began = time.monotonic()
    until("the session ends", 30, lambda: not group.describe()["Members"], poll_s=0.1)
    assert 5.5 < time.monotonic() - began < 12
    assert group.heartbeat(member, generation) == UNKNOWN_MEMBER
