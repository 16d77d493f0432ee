"""Checks that streams groups (KIP-1071) behave as in Apache Kafka. `node.is_kafka` marks deliberate differences."""

import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import requests
from harness.authorized import AuthorizedNode
from harness.codec import errors
from harness.plugins.failures import running
from harness.protocol.streams_group import Application, Member, tasks
from harness.requests import DENIED, INVALID_REQUEST, Kind, Op, acl
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")

ILLEGAL_GENERATION, UNKNOWN_MEMBER, NON_EMPTY, GROUP_NOT_FOUND, SUBSCRIBED = 22, 25, 68, 69, 86
UNKNOWN_TOPIC_ID, FENCED_EPOCH, STALE_EPOCH, INVALID_TOPOLOGY = 100, 110, 113, 130
MISSING_SOURCE, MISPARTITIONED, MISSING_INTERNAL, SHUTDOWN, DELAYED = range(1, 6)
ALL = {("0", partition) for partition in range(4)}


@pytest.fixture(scope="module")
def node(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[AuthorizedNode]:
    with running(AuthorizedNode(target, binary), request.session) as node:
        node.retry("FindCoordinator", 1, dict(Key="any"))
        node.retry("OffsetFetch", 7, dict(GroupId="any"))
        yield node


@pytest.fixture
def app(node: AuthorizedNode) -> Application:
    return Application(node.admin, f"app-{uuid.uuid4().hex[:8]}")


def stable(app: Application, *names: str) -> list[Member]:
    members = [app.join(name) for name in names]
    app.settle(*members)
    return members


def test_the_first_streams_assignment_waits_for_the_initial_rebalance_delay(app: Application) -> None:
    app.configure("initial.rebalance.delay.ms", 500)
    for name in ("first", "after-the-group-was-empty"):
        began, member = time.monotonic(), app.join(name)
        assert (DELAYED in member.statuses, member.last["ActiveTasks"]) == (True, [])
        app.settle(member)
        assert member.active == ALL and time.monotonic() - began > 0.49
        steady = member.beat()
        assert [steady[key] for key in ("Status", "ActiveTasks", "HeartbeatIntervalMs")] == [[], None, 5000]
        assert member.send(MemberEpoch=-1)["MemberEpoch"] == -1
        assert app.describe()["GroupState"] == "Empty"


def test_a_streams_task_moves_only_after_its_revocation(app: Application) -> None:
    (first,), second = stable(app, "a"), app.join("b")
    epoch = first.epoch
    for member in (first, second, first, second):
        member.send()
    assert (len(first.active), first.epoch, second.active) == (2, epoch, set())
    assert app.describe()["GroupState"] == "Reconciling"
    app.settle(first, second)
    assert second.active == ALL - first.active


def test_an_assignment_whose_response_was_lost_is_sent_again(node: AuthorizedNode, app: Application) -> None:
    (member,) = stable(app, "a")
    member.active = set()
    member.beat()
    assert member.active == (set() if node.is_kafka else ALL)


def test_invalid_joins_create_no_streams_group(app: Application) -> None:
    for fields in (
        dict(MemberId=""), dict(GroupId=""), dict(RackId=""), dict(Topology=None), dict(RebalanceTimeoutMs=-1),
        dict(ActiveTasks=None), dict(StandbyTasks=[dict(SubtopologyId="0", Partitions=[0])]),
    ):
        assert app.join("a", **fields).last["ErrorCode"] == INVALID_REQUEST, fields
    for fields, code in (
        (dict(SourceTopicRegex=["in.*"]), INVALID_REQUEST),
        (dict(SourceTopics=["__consumer_offsets"]), INVALID_TOPOLOGY),
        (dict(RepartitionSinkTopics=["no spaces"]), INVALID_TOPOLOGY),
        (dict(StateChangelogTopics=[app.internal("log", Partitions=4)]), INVALID_TOPOLOGY),
    ):
        app.topology = [dict(SourceTopics=[app.source]) | fields]
        assert app.join("a").last["ErrorCode"] == code, fields
    assert app.describe()["ErrorCode"] == GROUP_NOT_FOUND


def test_streams_topologies_are_validated_and_limited_in_size(node: AuthorizedNode, app: Application) -> None:
    if node.is_kafka:
        pytest.skip("these limits are Ottla's")
    (valid,) = app.topology
    for topology in (
        [valid, dict(valid, SubtopologyId="0")], [{}], [dict(valid, CopartitionGroups=[dict(SourceTopics=[1])])],
        [dict(RepartitionSourceTopics=[app.internal("unwritten")])], [dict(SourceTopics=["t"] * 10_001)],
    ):
        app.topology = topology
        assert app.join("a").last["ErrorCode"] == INVALID_TOPOLOGY
    app.topology = [dict(RepartitionSourceTopics=[app.internal("wide", Partitions=100_001)])]
    assert MISPARTITIONED in app.join("a").statuses


def test_invalid_streams_group_heartbeats_change_nothing(app: Application) -> None:
    (member,) = stable(app, "a")
    before, unknown = app.describe(), [dict(SubtopologyId="7", Partitions=[0])]
    for fields, code in (
        (dict(MemberId="b"), UNKNOWN_MEMBER), (dict(GroupId="none"), GROUP_NOT_FOUND),
        (dict(MemberEpoch=99), FENCED_EPOCH), (dict(MemberEpoch=-2), INVALID_REQUEST),
        (dict(Topology=dict(Epoch=0)), INVALID_REQUEST), (dict(ActiveTasks=[]), INVALID_REQUEST),
        (dict(ActiveTasks=unknown, StandbyTasks=[], WarmupTasks=[]), INVALID_REQUEST),
    ):
        assert member.send(**fields)["ErrorCode"] == code, fields
    assert app.describe() == before


def test_only_an_empty_streams_group_accepts_another_topology(node: AuthorizedNode, app: Application) -> None:
    (old,) = stable(app, "a")
    app.topology = [dict(SourceTopics=[app.create("other", 1)])]
    assert app.join("b").last["ErrorCode"] == INVALID_REQUEST
    old.send(MemberEpoch=-1)
    new = app.join("b")
    assert (new.last["ErrorCode"], new.active) == ((INVALID_REQUEST, set()) if node.is_kafka else (0, {("0", 0)}))


def test_a_static_member_keeps_its_tasks(node: AuthorizedNode, app: Application) -> None:
    """Kafka 4.3 rejects instance ids (thomhurst/Dekaf#2766)."""
    static = app.join("a", InstanceId="i")
    if node.is_kafka:
        assert static.last["ErrorCode"] == INVALID_REQUEST
        return
    other = app.join("b")
    app.settle(static, other)
    static.send(MemberEpoch=-2, InstanceId="i")
    assert other.beat()["ActiveTasks"] is None
    assert app.join("c", InstanceId="i").active == ALL - other.active


def test_streams_tasks_follow_the_partitions_of_the_source_topics(app: Application) -> None:
    late = f"{app.group}-late"
    app.topology = [dict(SourceTopics=[app.source, late], CopartitionGroups=[dict(SourceTopics=[0, 1])])]
    member = app.join("a")
    member.await_status(MISSING_SOURCE, late)
    group = app.describe()
    assert (group["GroupState"], len(group["Topology"]["Subtopologies"])) == ("NotReady", 1)
    app.create("late", 3)
    member.await_status(MISPARTITIONED, late)
    app.client.succeed("CreatePartitions", 3, Topics=[dict(Name=late, Count=4, Assignments=None)], TimeoutMs=10_000)
    app.settle(member)
    assert member.active == ALL
    app.client.succeed("DeleteTopics", 5, TopicNames=[late], TimeoutMs=10_000)
    member.await_status(MISSING_SOURCE)
    assert not member.active


def test_internal_topics_get_their_partition_counts_and_configs(app: Application) -> None:
    """The first two subtopologies form the cycle of a foreign-key join."""
    ask, answer, plain, fixed = *map(app.internal, ("ask", "answer", "plain")), app.internal("fixed", Partitions=3)
    log = app.internal("log", TopicConfigs=[dict(Key="cleanup.policy", Value="compact")])
    join = dict(CopartitionGroups=[dict(SourceTopics=[0], RepartitionSourceTopics=[0])])
    app.topology = [
        dict(join, SourceTopics=[app.source], RepartitionSourceTopics=[answer], RepartitionSinkTopics=[ask["Name"]]),
        dict(join, SourceTopics=[app.create("table", 2)], RepartitionSourceTopics=[ask], StateChangelogTopics=[log],
             RepartitionSinkTopics=[answer["Name"], fixed["Name"]]),
        dict(RepartitionSourceTopics=[plain]),
        dict(RepartitionSourceTopics=[fixed], RepartitionSinkTopics=[plain["Name"]]),
    ]
    (member,) = stable(app, "a")
    counts = dict(ask=2, answer=4, log=2, fixed=3, plain=3)
    assert {suffix: len(app.metadata(suffix)["Partitions"]) for suffix in counts} == counts
    assert len(member.active) == 4 + 2 + 3 + 3
    assert app.config(2, log["Name"], "cleanup.policy") == "compact"
    described = {row["SubtopologyId"]: row for row in app.describe()["Topology"]["Subtopologies"]}
    assert described["1"]["StateChangelogTopics"] == [dict(log, Partitions=2)]


def test_problems_with_internal_topics_are_returned_as_heartbeat_statuses(app: Application) -> None:
    app.topology[0]["StateChangelogTopics"] = [app.internal("log", ReplicationFactor=3)]
    member = app.join("a")
    member.await_status(MISSING_INTERNAL, "replication factor")
    member.await_status(MISPARTITIONED, app.create("log", 3))


def test_creating_streams_internal_topics_needs_the_permissions_of_the_member(
    node: AuthorizedNode, app: Application
) -> None:
    log = app.internal("log")
    app.topology[0]["StateChangelogTopics"], app.client = [log], node.connect("alice")
    granted = [acl("alice", Op.READ, Kind.GROUP, app.group), acl("alice", Op.READ, Kind.TOPIC, app.source)]
    describe, create = (acl("alice", op, Kind.TOPIC, log["Name"]) for op in (Op.DESCRIBE, Op.CREATE))
    node.set_acls(*granted)
    assert app.join("a").last["ErrorCode"] == DENIED[Kind.TOPIC]
    node.set_acls(*granted, describe)
    member = app.join("a")
    member.await_status(MISSING_INTERNAL, "uthoriz")
    assert not app.metadata("log")["Partitions"]
    node.set_acls(*granted, describe, create)
    app.settle(member)
    node.set_acls(*granted)
    assert (app.describe()["ErrorCode"], app.describe()["Topology"]) == (DENIED[Kind.TOPIC], None)


def test_each_stateful_task_gets_its_standby_tasks_in_other_processes(app: Application) -> None:
    """The source is its own changelog (apache/kafka#19438), and the config changes at run time (#20762)."""
    app.topology[0]["StateChangelogTopics"] = [app.internal("in")]
    app.topology.append(dict(SourceTopics=[app.create("stateless", 2)]))
    members = first, sibling, other = app.join("a"), app.join("a2", ProcessId="a"), app.join("b")
    app.settle(*members)
    assert [(len(member.active), member.standby) for member in members] == [(2, set())] * 3
    app.configure("num.standby.replicas", 2)
    until("standbys", 10, lambda: app.settle(*members) or other.standby)
    assert other.standby == ALL - other.active
    assert sorted([*first.standby, *sibling.standby]) == sorted(ALL & other.active)
    other.send(MemberEpoch=-1)
    app.settle(first, sibling)
    assert (len(first.active | sibling.active), first.standby, sibling.standby) == (6, set(), set())


def test_interactive_query_endpoints_are_sent_only_when_they_change(app: Application) -> None:
    """They are not repeated in every response (apache/kafka#19588)."""
    app.configure("initial.rebalance.delay.ms", 100)  # Kafka fails this join without a delay.
    members = first, second = [app.join(name, UserEndpoint=dict(Host=name, Port=65535)) for name in "ab"]
    app.settle(*members)
    rows = first.beat(EndpointInformationEpoch=-1)["PartitionsByUserEndpoint"]
    assert {row["UserEndpoint"]["Host"]: tasks(row["ActivePartitions"], "Topic") for row in rows} == {
        member.name: {(app.source, partition) for _, partition in member.active} for member in members
    }
    known = dict(EndpointInformationEpoch=first.last["EndpointInformationEpoch"])
    assert first.beat(**known)["PartitionsByUserEndpoint"] is None
    second.send(MemberEpoch=-1)
    app.settle(first)
    (row,) = first.beat(**known)["PartitionsByUserEndpoint"]
    assert len(tasks(row["ActivePartitions"], "Topic")) == 4


def test_a_streams_shutdown_request_lasts_until_the_group_is_empty(app: Application) -> None:
    first, second = stable(app, "a", "b")
    first.send(MemberEpoch=-1, ShutdownApplication=True)
    second.await_status(SHUTDOWN)
    second.send(MemberEpoch=-1)
    assert SHUTDOWN not in app.join("c").statuses


def test_a_commit_with_an_older_member_epoch_succeeds_only_for_tasks_held_since_then(
    node: AuthorizedNode, app: Application
) -> None:
    (first,), second = stable(app, "a"), app.join("b")
    old, call = first.epoch, app.client.call
    app.settle(first, second)
    node.retry("FindCoordinator", 1, dict(Key="txn", KeyType=1))
    node.retry("InitProducerId", 4, requests.init_producer("txn"))
    producer = call("InitProducerId", 4, **requests.init_producer("txn"))
    txn = dict(TransactionalId="txn", ProducerId=producer["ProducerId"], ProducerEpoch=producer["ProducerEpoch"])
    for epoch, owner, is_valid in ((first.epoch, first, True), (old, first, True), (old, second, False)):
        rows = [dict(Name=app.source, Partitions=[dict(PartitionIndex=min(owner.active)[1])])]
        commit = dict(GroupId=app.group, MemberId="a", GroupInstanceId=None, Topics=rows)
        plain = errors(call("OffsetCommit", 9, GenerationIdOrMemberEpoch=epoch, **commit))
        transactional = errors(call("TxnOffsetCommit", 5, GenerationIdOrMemberEpoch=epoch, **txn, **commit))
        assert [*plain, *transactional] == ([] if is_valid else [STALE_EPOCH, ILLEGAL_GENERATION])
    app.client.succeed("EndTxn", 5, Committed=True, **txn)
    assert errors(call("OffsetDelete", 0, GroupId=app.group, Topics=rows)) == {SUBSCRIBED}
    assert errors(call("DeleteGroups", 2, GroupsNames=[app.group])) == {NON_EMPTY}


def test_offsets_by_topic_id_survive_the_conversion_of_a_classic_group(app: Application) -> None:
    known, unknown, call = app.metadata("in")["TopicId"], uuid.uuid4().bytes, app.client.call
    for topic_id, codes in ((known, set()), (unknown, {UNKNOWN_TOPIC_ID})):
        (row,) = call("OffsetCommit", 10, **requests.commit(app.group, "", topic_id=topic_id))["Topics"]
        assert (row["TopicId"], errors(row)) == (topic_id, codes)
    (member,) = stable(app, "a")
    both = [dict(TopicId=topic_id, PartitionIndexes=[0]) for topic_id in (unknown, known)]
    for topics, failures in ((None, {}), (both, {unknown: (-1, {UNKNOWN_TOPIC_ID})})):
        group = dict(GroupId=app.group, MemberId="a", MemberEpoch=member.epoch, Topics=topics)
        rows = call("OffsetFetch", 10, Groups=[group])["Groups"][0]["Topics"]
        found = {row["TopicId"]: (row["Partitions"][0]["CommittedOffset"], errors(row)) for row in rows}
        assert found == {known: (7, set())} | failures
    listed = dict(GroupId=app.group, ProtocolType="streams", GroupState="Stable", GroupType="streams")
    assert listed in call("ListGroups", 5, TypesFilter=["streams"])["Groups"]


def test_the_cli_shows_which_streams_member_owns_each_input_partition(node: AuthorizedNode, app: Application) -> None:
    app.topology[0]["SourceTopics"].append(small := app.create("small", 1))
    stable(app, "a")
    (group,) = node.admin_cli().json("group describe", app.group)
    owned = [row["topic"] for row in group["partitions"] if row["member_id"] == "a"]
    assert (group["type"], owned) == ("streams", [app.source] * 4 + [small])


@pytest.mark.full
@pytest.mark.kafka_home
def test_kafkas_tool_describes_resets_and_deletes_a_group(node: AuthorizedNode, app: Application) -> None:
    def tool(*arguments: str) -> str:
        return node.tool("kafka-streams-groups.sh", "--group", app.group, *arguments)

    app.topology[0]["StateChangelogTopics"] = [app.internal("store-changelog")]
    app.client.succeed("OffsetCommit", 8, **requests.commit(app.group, app.source))
    (member,) = stable(app, "thread-1")
    assert "0:[0,1,2,3]" in tool("--describe", "--members")
    member.send(MemberEpoch=-1)
    assert app.source in tool("--reset-offsets", "--input-topic", f"{app.source}:0", "--to-earliest", "--execute")
    tool("--delete", "--delete-all-internal-topics")
    assert app.describe()["ErrorCode"] == GROUP_NOT_FOUND
    until("the deletion of the changelog", 10, lambda: not app.metadata("store-changelog")["Partitions"])


@pytest.mark.full
def test_a_restart_of_the_coordinator_moves_no_task(node: AuthorizedNode, app: Application) -> None:
    """See apache/kafka#20762."""
    app.configure("num.standby.replicas", 1)
    app.topology[0]["StateChangelogTopics"] = [app.internal("log")]
    members = stable(app, "a", "b", "c")
    before = [(member.epoch, member.active, member.standby) for member in members]
    node.kill(1)
    node.restart(1)
    node.retry("StreamsGroupDescribe", 0, dict(GroupIds=[app.group]))
    app.client = node.admin
    app.settle(*members)
    assert [(member.epoch, member.active, member.standby) for member in members] == before


def test_a_fenced_member_rejoins_with_epoch_0(app: Application) -> None:
    """apache/kafka#21312."""
    first, _ = stable(app, "a", "b")
    again = app.join("a")
    assert (again.last["ErrorCode"], again.epoch, again.active) == (0, first.epoch, first.active)


def test_every_task_gets_its_standbys_when_processes_differ_in_size(app: Application) -> None:
    """KAFKA-20899."""
    app.topology[0]["StateChangelogTopics"] = [app.internal("in")]
    app.configure("num.standby.replicas", 2)
    members = []
    for name in ("a1", "a2", "a3", "b1", "c1", "c2"):
        members.append(app.join(name, ProcessId=name[0]))
        app.settle(*members)
    for process in "abc":
        held = [task for member in members if member.name[0] == process for task in (*member.active, *member.standby)]
        assert sorted(held) == sorted(ALL)


def test_a_task_is_revoked_only_after_its_member_reported_owning_it(node: AuthorizedNode, app: Application) -> None:
    first = app.join("a")
    until("tasks", 10, lambda: first.send() and first.active == ALL)
    second = app.join("b")
    first.send(ActiveTasks=[], StandbyTasks=[], WarmupTasks=[])
    second.beat()
    assert (len(first.active), len(second.active)) == ((2, 2) if node.is_kafka else (4, 0))
    app.settle(first, second)


def test_a_replacement_static_member_gets_a_member_epoch_although_it_loses_tasks(
    node: AuthorizedNode, app: Application
) -> None:
    if node.is_kafka:
        pytest.skip("Kafka 4.3 rejects instance ids")
    app.settle(static := app.join("a", InstanceId="i"))
    static.send(MemberEpoch=-2, InstanceId="i")
    other, successor = app.join("b"), app.join("c", InstanceId="i", ProcessId="a")
    assert (successor.epoch, len(successor.active)) == (other.epoch, 2)
