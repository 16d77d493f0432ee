"""Checks that the group APIs return the same responses and error codes as Apache Kafka."""

import time

import pytest

from harness import topics
from harness.cluster import Cluster
from harness.waiting import until
from protocol.contract import codec
from protocol.contract.client import Group, subscription
from protocol.contract.codec import Record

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


def assert_equal(found: object, wanted: object) -> None:
    """Asserts equality, showing both values on failure."""
    if found != wanted:
        raise AssertionError(f"{found!r}, expected {wanted!r}")


def second_member(group: Group, first: str, generation: int) -> tuple[str, str, int]:
    """Joins a second member without syncing. Returns both member ids and the new generation."""
    member, other = group.new_member(), group.connect()
    group.join(member=member, connection=other)
    until("the rebalance starts", 10, lambda: group.heartbeat(first, generation) == REBALANCING)
    joined = group.join(member=first)
    assert_equal((joined["error"], other.receive()["error"]), (NONE, NONE))
    other.close()
    return first, member, joined["generation"]


def test_a_first_join_gets_member_id_required_from_version_4(group: Group) -> None:
    for version in range(4, 10):
        response = group.join(version)
        assert_equal((response["error"], response["generation"]), (MEMBER_ID_REQUIRED, -1))
        assert_equal(response["member"].startswith("contract-"), True)
    response = group.join(9)
    assert_equal((response["protocol_type"], response["protocol"], response["leader"]), (None, None, ""))
    assert_equal(group.join(6)["protocol"], "")


def test_every_version_of_join_sync_heartbeat_and_leave_serves_a_member(group: Group) -> None:
    for version in range(10):
        joined = group.join(version) if version < 4 else group.admitted(version)
        assert_equal((joined["error"], joined["protocol"]), (NONE, "range"))
        assert_equal(joined["leader"], joined["member"])
        assert_equal([row["metadata"] for row in joined["members"]], [subscription(group.topic)])
        assert_equal(joined.get("protocol_type", "consumer"), "consumer")
        member, generation = joined["member"], joined["generation"]
        synced = group.sync(member, generation, min(version, 5))
        assert_equal((synced["error"], synced["assignment"]), (NONE, b"a"))
        beat = group.call(codec.HEARTBEAT, min(version, 4), member=member, generation=generation)
        assert_equal(beat["error"], NONE)
        left = group.call(codec.LEAVE, min(version, 5), member=member, members=[{"member": member}])
        assert_equal(left["error"], NONE)
        assert_equal([row["error"] for row in left.get("members", [{"error": NONE}])], [NONE])


def test_invalid_joins_are_rejected(group: Group) -> None:
    assert_equal(group.join(session_timeout=5_999)["error"], INVALID_SESSION)
    assert_equal(group.join(session_timeout=1_800_001)["error"], INVALID_SESSION)
    assert_equal(group.join(group="")["error"], INVALID_GROUP)
    assert_equal(group.join(member="stranger")["error"], UNKNOWN_MEMBER)
    assert_equal(group.join(3, protocol_type="")["error"], INCONSISTENT)
    assert_equal(group.join(3, protocols=[])["error"], INCONSISTENT)
    group.stable()
    assert_equal(group.join(member="stranger")["error"], UNKNOWN_MEMBER)
    assert_equal(group.join(protocol_type="connect")["error"], INCONSISTENT)
    assert_equal(group.join(protocols=[{"name": "other", "metadata": b""}])["error"], INCONSISTENT)


def test_a_rejoining_leader_triggers_a_rebalance_but_an_unchanged_follower_does_not(group: Group) -> None:
    first, generation = group.stable()
    assert_equal(group.join(member=first)["generation"], generation + 1)
    generation += 1
    group.sync(first, generation)
    first, second, generation = second_member(group, first, generation)
    group.sync(first, generation, assignments=[{"member": second, "assignment": b"b"}])
    assert_equal(group.sync(second, generation, assignments=[])["assignment"], b"b")
    joined = group.join(member=second)
    assert_equal((joined["error"], joined["generation"], joined["leader"]), (NONE, generation, first))
    assert_equal(joined["members"], [])


def test_syncs_with_a_wrong_generation_member_or_protocol_are_rejected(group: Group) -> None:
    assert_equal(group.sync("stranger", 1)["error"], UNKNOWN_MEMBER)
    assert_equal(group.sync("stranger", 1, protocol=None, assignments=[])["error"], INCONSISTENT)
    member, generation = group.stable()
    assert_equal(group.sync("stranger", generation)["error"], UNKNOWN_MEMBER)
    assert_equal(group.sync(member, generation + 1)["error"], ILLEGAL_GENERATION)
    assert_equal(group.sync(member, generation, protocol="other")["error"], INCONSISTENT)
    assert_equal(group.sync(member, generation, protocol_type="connect")["error"], INCONSISTENT)
    assert_equal(group.sync(member, generation, protocol=None)["error"], INCONSISTENT)
    assert_equal(group.sync(member, generation, protocol_type=None)["error"], INCONSISTENT)
    again = group.sync(member, generation, assignments=[])
    assert_equal((again["error"], again["assignment"], again["protocol"]), (NONE, b"a", "range"))


def test_heartbeat_errors_depend_on_the_group_state(group: Group) -> None:
    assert_equal(group.heartbeat("stranger", 1), UNKNOWN_MEMBER)
    first, generation = group.stable()
    assert_equal(group.heartbeat(first, generation), NONE)
    assert_equal(group.heartbeat(first, generation - 1), ILLEGAL_GENERATION)
    assert_equal(group.heartbeat("stranger", generation), UNKNOWN_MEMBER)
    first, second, generation = second_member(group, first, generation)
    assert_equal(group.heartbeat(first, generation), NONE)  # Heartbeats succeed in CompletingRebalance.
    assert_equal(group.describe()["state"], "CompletingRebalance")
    assert_equal(group.commit(generation=generation, member=first), REBALANCING)


def test_leave_group_reports_errors_per_member(group: Group) -> None:
    assert_equal(group.leave({"member": "x"})["members"][0]["error"], UNKNOWN_MEMBER)
    assert_equal(group.call(codec.LEAVE, 2, member="x")["error"], UNKNOWN_MEMBER)
    member, _ = group.stable()
    left = group.leave({"member": "x"}, {"member": member}, {"member": "", "instance": "nobody"})
    assert_equal(left["error"], NONE)
    assert_equal([row["error"] for row in left["members"]], [UNKNOWN_MEMBER, NONE, UNKNOWN_MEMBER])
    assert_equal(group.describe()["members"], [])
    assert_equal(group.join(member=member)["error"], UNKNOWN_MEMBER)


def test_a_rejoining_static_member_fences_its_old_member_id(group: Group) -> None:
    joined = group.join(instance="one")
    assert_equal((joined["error"], joined["member"].startswith("one-")), (NONE, True))
    old, generation = joined["member"], joined["generation"]
    group.sync(old, generation, instance="one")
    again = group.join(instance="one")
    assert_equal((again["error"], again["generation"], again["skip_assignment"]), (NONE, generation, True))
    new = again["member"]
    assert_equal((new != old, again["leader"], len(again["members"])), (True, new, 1))
    assert_equal(group.heartbeat(old, generation, instance="one"), FENCED_INSTANCE)
    assert_equal(group.sync(old, generation, instance="one")["error"], FENCED_INSTANCE)
    assert_equal(group.commit(generation=generation, member=old, instance="one"), FENCED_INSTANCE)
    assert_equal(group.join(member=old, instance="one")["error"], FENCED_INSTANCE)
    assert_equal(group.leave({"member": old, "instance": "one"})["members"][0]["error"], FENCED_INSTANCE)
    assert_equal(group.heartbeat(new, generation, instance="one"), NONE)
    assert_equal(group.heartbeat(new, generation, instance="two"), UNKNOWN_MEMBER)
    synced = group.sync(new, generation, instance="one", assignments=[])
    assert_equal((synced["error"], synced["assignment"]), (NONE, b"a"))


def test_before_version_9_a_rejoining_static_leader_gets_its_old_id_as_leader(group: Group) -> None:
    joined = group.join(8, instance="one")
    group.sync(joined["member"], joined["generation"], instance="one")
    again = group.join(8, instance="one")
    assert_equal((again["error"], again["generation"]), (NONE, joined["generation"]))
    assert_equal((again["leader"], again["members"]), (joined["member"], []))


def test_an_administrator_removes_a_static_member_by_its_instance(group: Group) -> None:
    joined = group.join(instance="one")
    group.sync(joined["member"], joined["generation"], instance="one")
    left = group.leave({"member": "", "instance": "one"})["members"][0]
    assert_equal((left["error"], left["instance"]), (NONE, "one"))
    assert_equal(group.describe()["members"], [])


def test_a_simple_group_accepts_commits_without_a_member_id(group: Group) -> None:
    for version in range(2, 10):
        assert_equal(group.commit(version), NONE)
        assert_equal(group.fetch(min(version, 9))["offset"], 5)
    found = group.describe()
    assert_equal((found["error"], found["state"], found["protocol_type"]), (NONE, "Empty", ""))
    assert_equal(group.listed(), {"group": group.name, "protocol_type": "", "state": "Empty", "type": "classic"})


def test_commits_from_unknown_members_and_old_generations_are_rejected(group: Group) -> None:
    assert_equal(group.commit(9, generation=1, member="x"), GROUP_NOT_FOUND)
    assert_equal(group.commit(8, generation=1, member="x"), ILLEGAL_GENERATION)
    member, generation = group.stable()
    assert_equal(group.commit(), UNKNOWN_MEMBER)
    assert_equal(group.commit(member="x", generation=generation), UNKNOWN_MEMBER)
    assert_equal(group.commit(member=member, generation=generation - 1), ILLEGAL_GENERATION)
    assert_equal(group.commit(member=member, generation=generation, instance="x"), UNKNOWN_MEMBER)
    assert_equal(group.commit(member=member, generation=generation), NONE)
    group.leave({"member": member})
    assert_equal(group.commit(), NONE)
    assert_equal(group.commit(member=member, generation=generation), UNKNOWN_MEMBER)


def test_commit_errors_are_reported_per_partition(group: Group) -> None:
    assert_equal(group.commit(metadata="m" * 4096), NONE)
    assert_equal(group.commit(metadata="m" * 4097), METADATA_TOO_LARGE)
    assert_equal(group.commit(topic="nowhere"), UNKNOWN_TOPIC)
    assert_equal(group.commit(partition=99), UNKNOWN_TOPIC)
    rows = [{"index": 1, "offset": 7, "epoch": -1, "metadata": ""}, {"index": 99, "offset": 7, "metadata": ""}]
    response = group.call(codec.COMMIT, 8, generation=-1, member="", topics=[{"name": group.topic, "partitions": rows}])
    found = {row["index"]: row["error"] for row in response["topics"][0]["partitions"]}
    assert_equal(found, {1: NONE, 99: UNKNOWN_TOPIC})
    assert_equal(group.fetch(partition=1)["offset"], 7)


def test_a_member_can_commit_in_preparing_rebalance(group: Group) -> None:
    first, generation = group.stable()
    member, other = group.new_member(), group.connect()
    group.join(member=member, connection=other)
    until("the rebalance starts", 10, lambda: group.heartbeat(first, generation) == REBALANCING)
    assert_equal(group.describe()["state"], "PreparingRebalance")
    assert_equal(group.commit(member=first, generation=generation), NONE)
    assert_equal(group.sync(first, generation)["error"], REBALANCING)
    other.close()


def test_an_unknown_group_has_no_offsets_and_is_dead(group: Group) -> None:
    for version in range(1, 10):
        row = group.fetch(version)
        assert_equal((row["offset"], row["metadata"], row["error"], row.get("epoch", -1)), (-1, "", NONE, -1))
    assert_equal(group.describe(5)["state"], "Dead")
    found = group.describe(6)
    assert_equal((found["error"], found["state"]), (GROUP_NOT_FOUND, "Dead"))
    assert_equal(group.listed(), None)


def test_a_null_topic_list_fetches_all_offsets(group: Group) -> None:
    group.commit()
    group.commit(partition=1)
    for version in range(2, 8):
        topics = group.call(codec.FETCH, version, topics=None)["topics"]
        assert_equal(
            [(t["name"], sorted(p["index"] for p in t["partitions"])) for t in topics], [(group.topic, [0, 1])]
        )


def test_an_offset_with_its_own_retention_time_expires(group: Group) -> None:
    assert_equal(group.commit(4, retention=1_000), NONE)
    assert_equal(group.commit(4, partition=1), NONE)
    until("the offset expires", 30, lambda: group.fetch()["offset"] == -1, poll_s=0.2)
    assert_equal(group.fetch(partition=1)["offset"], 5)


def test_an_empty_group_is_deleted_when_its_last_offset_expires(group: Group) -> None:
    assert_equal(group.commit(4, retention=1_000), NONE)
    until("the group is gone", 30, lambda: group.describe()["error"] == GROUP_NOT_FOUND, poll_s=0.2)
    assert_equal(group.listed(), None)


def test_only_empty_groups_are_deleted(group: Group) -> None:
    assert_equal(group.delete(), GROUP_NOT_FOUND)
    member, generation = group.stable()
    group.commit(member=member, generation=generation)
    assert_equal(group.delete(), NON_EMPTY)
    group.leave({"member": member})
    assert_equal(group.delete(), NONE)
    assert_equal((group.delete(), group.fetch()["offset"]), (GROUP_NOT_FOUND, -1))


def test_only_offsets_of_unsubscribed_topics_are_deleted(group: Group) -> None:
    assert_equal(group.delete_offset()["error"], GROUP_NOT_FOUND)
    member, generation = group.stable()
    group.commit(member=member, generation=generation)

    def code(response: Record) -> tuple[int, int]:
        return response["error"], response["topics"][0]["partitions"][0]["error"]

    assert_equal(code(group.delete_offset()), (NONE, SUBSCRIBED))
    assert_equal(code(group.delete_offset("nowhere")), (NONE, UNKNOWN_TOPIC))
    group.leave({"member": member})
    assert_equal(code(group.delete_offset()), (NONE, NONE))
    assert_equal(group.fetch()["offset"], -1)


def test_offsets_of_active_non_consumer_groups_are_not_deleted(group: Group) -> None:
    other = {"protocol_type": "connect", "protocols": [{"name": "range", "metadata": b"x"}]}
    joined = group.admitted(**other)
    group.sync(joined["member"], joined["generation"], protocol_type="connect")
    assert_equal(group.delete_offset()["error"], NON_EMPTY)


def test_groups_are_listed_by_state_and_type(group: Group) -> None:
    member, _ = group.stable()
    assert_equal(
        group.listed(), {"group": group.name, "protocol_type": "consumer", "state": "Stable", "type": "classic"}
    )
    assert_equal(group.listed(states=["Stable", "Empty"]) is None, False)
    assert_equal(group.listed(states=["stable"]) is None, False)
    assert_equal(group.listed(states=["Empty"]), None)
    assert_equal(group.listed(types=["classic"]) is None, False)
    assert_equal(group.listed(types=["Classic"]) is None, False)
    assert_equal(group.listed(types=["consumer"]), None)
    assert_equal(group.listed(states=["Empty"], types=["classic"]), None)
    assert_equal(group.listed(3), {"group": group.name, "protocol_type": "consumer"})
    group.leave({"member": member})
    # Kafka responds to LeaveGroup before the change is committed, and lists only committed state.
    until("the group is listed as empty", 10, lambda: group.listed(states=["Empty"]))


def test_describe_groups_shows_members_and_assignments(group: Group) -> None:
    member, _ = group.stable()
    for version in range(7):
        found = group.describe(version)
        assert_equal((found["state"], found["protocol_type"], found["protocol"]), ("Stable", "consumer", "range"))
        row = found["members"][0]
        assert_equal((row["member"], row["metadata"], row["assignment"]), (member, subscription(group.topic), b"a"))
        assert_equal((row["client_id"], row["client_host"]), ("contract", "/127.0.0.1"))


@pytest.mark.full
def test_a_member_is_removed_when_its_session_expires(group: Group) -> None:
    member, generation = group.stable()
    began = time.monotonic()
    until("the session ends", 30, lambda: not group.describe()["members"], poll_s=0.1)
    assert_equal(5.5 < time.monotonic() - began < 12, True)
    assert_equal(group.heartbeat(member, generation), UNKNOWN_MEMBER)
