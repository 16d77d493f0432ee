"""Episodes of classic, consumer and streams groups, and of their offsets."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from harness import requests
from harness.codec import Message, errors
from protocol.differential.compare import Pair
from protocol.differential.episode import Episode

#: No member times out during an episode.
_TIMEOUT_MS = 60_000


@dataclass
class Member:
    id: Any = ""
    instance: str | None = None
    #: The generation, or the member epoch.
    epoch: Any = -1
    owned: list[Message] = field(default_factory=list)
    is_joining: bool = False
    is_syncing: bool = False

    def any_epoch(self, e: Episode) -> Any:
        """Returns the member's epoch, or sometimes one that the group has not reached."""
        return e.one(self.epoch, self.epoch, self.epoch.plus(50) if isinstance(self.epoch, Pair) else self.epoch + 50)


def _keep(e: Episode, group: str) -> None:
    """Commits an offset, because only Kafka keeps a group that has had neither a member nor an offset."""
    for side in (0, 1):
        e.ask(side, "OffsetCommit", 8, **requests.commit(group, *e.names("a")))


def common_steps(e: Episode, members: list[Member]) -> list[Callable[[], object]]:
    """Returns the requests that apply to the episode's group `g` of any type, which reads topic `a`."""
    group, other, topic, missing = e.names("g", "h", "a", "missing")

    def groups() -> list[str]:
        return e.one([group], [group, other], [other], [""])

    def commit() -> None:
        member, name = e.one(e.choice(members), Member(), Member("stranger", None, 1)), e.one(topic, missing)
        row = dict(
            PartitionIndex=e.one(0, 1, 7), CommittedOffset=e.choice([0, 5, -1]), CommittedLeaderEpoch=e.one(-1, 0),
            CommittedMetadata=e.one("metadata", "", None, "x" * 5000),
        )
        response = e.call(
            "OffsetCommit", GroupId=(target := e.one(group, other)), GenerationIdOrMemberEpoch=member.any_epoch(e),
            MemberId=member.id, GroupInstanceId=member.instance, RetentionTimeMs=-1,
            Topics=[dict(Name=name, TopicId=e.topic_id(name), Partitions=[row])],
        )
        if errors(response) == {12}:
            _keep(e, target)

    def fetch() -> None:
        version, member, name = e.version("OffsetFetch"), e.choice(members), e.one(topic, missing)
        rows = [dict(Name=name, PartitionIndexes=e.some([0, 1, 7]))]
        rows = e.one(rows, None, []) if version >= 2 else rows
        identity = e.one(dict(MemberId=None, MemberEpoch=-1), dict(MemberId=member.id, MemberEpoch=member.any_epoch(e)))
        topics = rows and [rows[0] | {"TopicId": e.topic_id(name)}]
        e.call(
            "OffsetFetch", version, GroupId=group, Topics=rows, RequireStable=e.flip(),
            Groups=[dict(GroupId=it, Topics=topics, **identity) for it in e.one([group], [group, other])],
        )

    def delete_offsets() -> None:
        rows = [dict(Name=e.one(topic, missing), Partitions=[dict(PartitionIndex=e.one(0, 7))])]
        e.call("OffsetDelete", GroupId=groups()[0], Topics=rows)

    def describe() -> None:
        api = e.choice(["ConsumerGroupDescribe", "ShareGroupDescribe", "StreamsGroupDescribe", "DescribeGroups"])
        e.call(
            api, **{"Groups" if api == "DescribeGroups" else "GroupIds": groups()}, IncludeAuthorizedOperations=e.flip()
        )

    def list_groups() -> None:
        states = e.one([], ["Stable"], ["empty", "Reconciling"], ["none"])
        e.call("ListGroups", StatesFilter=states, TypesFilter=e.one([], ["classic"], ["Consumer", "share"], ["none"]))

    return [
        commit, commit, fetch, delete_offsets, describe, describe, list_groups,
        lambda: e.call("DeleteGroups", GroupsNames=groups()),
    ]


def classic(e: Episode) -> None:
    group, topic = e.names("g", "a")
    members = [Member(instance=e.one(None, name)) for name in ("i", "j")]
    subscription = b"\0\0\0\0\0\1" + len(topic).to_bytes(2) + topic.encode() + b"\xff" * 4

    def joined(member: Member, response: Message) -> None:
        member.is_joining = False
        if response["ErrorCode"] in (0, 79):
            member.id, member.epoch = response["MemberId"], response["GenerationId"]
        elif response["ErrorCode"] == 25:
            member.id = ""
        if response["ErrorCode"] in (23, 79):
            _keep(e, group)

    def join() -> None:
        member = e.choice(members)
        if member.is_joining or member.is_syncing:
            return
        member.is_joining = True
        protocols = [dict(Name=it, Metadata=subscription) for it in e.one(["range"], ["range", "other"], ["other"], [])]
        e.start(
            "JoinGroup", partial(joined, member), e.version("JoinGroup", 5 if member.instance else 0),
            GroupId=e.one(group, group, ""), SessionTimeoutMs=e.one(_TIMEOUT_MS, _TIMEOUT_MS, 1), MemberId=member.id,
            RebalanceTimeoutMs=_TIMEOUT_MS, GroupInstanceId=member.instance, Protocols=protocols,
            ProtocolType=e.one("consumer", "consumer", "consumer", ""), Reason=None,
        )

    def identity(member: Member) -> Message:
        return dict(
            GroupId=e.one(group, group, group + "x"), MemberId=e.one(member.id, member.id, "stranger"),
            GenerationId=member.any_epoch(e), GroupInstanceId=e.one(member.instance, member.instance, "i"),
        )

    def sync() -> None:
        member = e.choice(members)
        if member.is_joining or member.is_syncing:
            return
        member.is_syncing = True
        e.start(
            "SyncGroup", lambda _: setattr(member, "is_syncing", False), e.version("SyncGroup"), **identity(member),
            ProtocolType=e.one("consumer", None, "x"), ProtocolName=e.one("range", None, "x"),
            Assignments=[dict(MemberId=it.id, Assignment=bytes(10)) for it in e.some(members)],
        )

    def leave() -> None:
        if any(it.is_syncing or (it.id and it.epoch == -1) for it in members):
            return
        rows = [dict(MemberId=e.one(it.id, ""), GroupInstanceId=it.instance, Reason=None) for it in e.some(members)]
        e.call("LeaveGroup", GroupId=e.one(group, group + "x"), MemberId=rows[0]["MemberId"], Members=e.one(rows, []))

    e.create_topic(topic)
    e.repeat([
        *[join] * 5, *[sync] * 3, *[lambda: e.call("Heartbeat", **identity(e.choice(members)))] * 2, leave,
        *common_steps(e, members),
    ], 80)


def consumer(e: Episode) -> None:
    """Which member gets which partition is the assignor's choice, so each member has a topic of its own."""
    group, *topics = e.names("g", "a", "b")
    members = [Member(name, e.one(None, "instance-" + name), 0) for name in ("m", "n")]
    chosen = dict(RackId=e.one(None, "rack"), ServerAssignor=e.one(None, "range", "uniform"))

    def heartbeat() -> None:
        at = e.randrange(2)
        member = members[at]
        full = dict(RebalanceTimeoutMs=_TIMEOUT_MS, SubscribedTopicNames=[topics[at]], TopicPartitions=[])
        full |= chosen
        brief = dict(RebalanceTimeoutMs=-1, SubscribedTopicNames=None, TopicPartitions=e.one(member.owned, None))
        epoch = e.one(member.any_epoch(e), member.epoch, 0, -1, -2, -3)
        fields = dict(
            GroupId=group, MemberId=member.id, MemberEpoch=epoch, InstanceId=member.instance, RackId=None,
            SubscribedTopicRegex=None, ServerAssignor=None,
        ) | (full if epoch == 0 else brief)
        fields |= e.one(
            {}, {"GroupId": ""}, {"RackId": ""}, {"InstanceId": ""}, {"ServerAssignor": "none"},
            {"SubscribedTopicNames": e.names("missing")}, {"SubscribedTopicNames": [topics[at]]},
            {"SubscribedTopicRegex": "("}, {"RebalanceTimeoutMs": -1}, {"TopicPartitions": None},
        )
        response = e.call("ConsumerGroupHeartbeat", **fields)
        _advance(member, response)
        if assignment := response.get("Assignment"):
            # An assignment that only Ottla repeats has only Ottla's topic ids.
            pairs = {pair.ottla: pair for pair in e.topic_ids.values()}
            rows = assignment["TopicPartitions"]
            member.owned = [row | {"TopicId": pairs.get(row["TopicId"], row["TopicId"])} for row in rows]

    for topic in topics:
        e.create_topic(topic)
    e.repeat([*[heartbeat] * 8, *common_steps(e, members)], 80)


def _advance(member: Member, response: Message) -> None:
    if not errors(response):
        member.epoch = response["MemberEpoch"] if response["MemberEpoch"].ottla > 0 else 0
    elif errors(response) & {25, 110}:
        member.epoch = 0


def streams(e: Episode) -> None:
    group, topic, missing = e.names("g", "a", "missing")
    member, source = Member("m", None, 0), e.one(topic, missing)

    def topology() -> Message:
        changelog = dict(Name=e.prefix + "changelog", Partitions=e.one(0, 0, 2))
        stores = e.one([], [changelog]) if source == missing else []
        return dict(
            Epoch=0, Subtopologies=[dict(SubtopologyId="0", SourceTopics=[source], StateChangelogTopics=stores)]
        )

    def heartbeat() -> None:
        epoch = e.one(member.any_epoch(e), member.epoch, 0, -1, -2, -3)
        unset = "InstanceId RackId Topology ActiveTasks StandbyTasks WarmupTasks ProcessId UserEndpoint ClientTags"
        fields = dict.fromkeys([*unset.split(), "TaskOffsets", "TaskEndOffsets"])
        fields |= dict(GroupId=group, MemberId=member.id, MemberEpoch=epoch, RebalanceTimeoutMs=-1)
        if epoch == 0:
            fields |= dict(RebalanceTimeoutMs=_TIMEOUT_MS, Topology=topology(), ProcessId="process", RackId="rack")
        if epoch == 0 or e.flip():
            fields |= dict(ActiveTasks=[] if epoch == 0 else member.owned, StandbyTasks=[], WarmupTasks=[])
        # Kafka shuts an application down even for a member that it refuses.
        shutdown = {"ShutdownApplication": 0 not in (epoch, member.epoch)}
        fields |= e.one(
            {}, {"GroupId": ""}, {"MemberId": ""}, {"RackId": ""}, {"StandbyTasks": None}, {"Topology": None},
            {"Topology": topology()}, shutdown, {"TaskOffsets": []},
        )
        response = e.call("StreamsGroupHeartbeat", **fields)
        _advance(member, response)
        if response.get("ActiveTasks") is not None:
            member.owned = response["ActiveTasks"]

    def update_description() -> None:
        node = dict(Name="source", NodeType=e.one(1, 2, 9), SourceTopics=[source], SinkTopic=None)
        e.call(
            "StreamsGroupTopologyDescriptionUpdate", GroupId=e.one(group, group + "x", ""), TopologyEpoch=e.one(0, 1),
            MemberId=e.one(member.id, "stranger", ""),
            TopologyDescription=dict(Subtopologies=[dict(SubtopologyId="0", Nodes=[node])]),
        )

    e.create_topic(topic)
    e.repeat([
        *[heartbeat] * 6, update_description, *common_steps(e, [member]),
        lambda: e.call("StreamsGroupDescribe", GroupIds=[group], IncludeTopologyDescription=e.flip()),
    ])


def share_members(e: Episode) -> None:
    group, topic, missing = e.names("g", "a", "missing")
    member = Member("m", None, 0)

    def heartbeat() -> None:
        epoch = e.one(member.any_epoch(e), member.epoch, 0, -1, -2)
        fields = dict(GroupId=group, MemberId=member.id, MemberEpoch=epoch, RackId="rack")
        fields["SubscribedTopicNames"] = [missing] if epoch == 0 else None
        fields |= e.one(
            {}, {"GroupId": ""}, {"MemberId": ""}, {"RackId": ""}, {"SubscribedTopicNames": []},
            {"SubscribedTopicNames": None},
        )
        _advance(member, e.call("ShareGroupHeartbeat", **fields))

    def describe_offsets() -> None:
        rows = [dict(TopicName=e.one(topic, missing), Partitions=e.some([0, 1]))]
        e.call(
            "DescribeShareGroupOffsets", Groups=[dict(GroupId=e.one(group, group + "x"), Topics=e.one(rows, None, []))]
        )

    def alter_offsets() -> None:
        rows = [dict(PartitionIndex=it, StartOffset=e.choice([0, 2, 99])) for it in e.some([0, 1]) + e.one([], [7])]
        e.call(
            "AlterShareGroupOffsets",
            GroupId=e.one(group, ""),
            Topics=[dict(TopicName=e.one(topic, missing), Partitions=rows)],
        )

    def delete_offsets() -> None:
        rows = [dict(TopicName=it) for it in e.one([topic], [topic, missing], [])]
        e.call("DeleteShareGroupOffsets", GroupId=e.one(group, group + "x", ""), Topics=rows)

    e.create_topic(topic)
    e.produce(topic, 0, 3)
    e.call("IncrementalAlterConfigs", **requests.set_config(32, group, "share.auto.offset.reset", "earliest"))
    e.repeat([*[heartbeat] * 3, *[describe_offsets, alter_offsets] * 2, delete_offsets, *common_steps(e, [member])])
