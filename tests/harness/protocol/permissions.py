"""A request for every API, with the permissions that it needs."""

from collections.abc import Callable
from dataclasses import dataclass

from harness import requests
from harness.codec import Message
from harness.requests import CLUSTER, Kind, Op, acl

TOPIC, GROUP, TXN = "matrix-topic", "matrix-group", "matrix-txn"
NAMES = {Kind.TOPIC: TOPIC, Kind.GROUP: GROUP, Kind.TRANSACTIONAL_ID: TXN, Kind.CLUSTER: CLUSTER}
T, G, X, C = NAMES
#: Requests that need no permission.
OPEN = {
    "ApiVersions": {}, "SaslHandshake": {"Mechanism": "PLAIN"}, "SaslAuthenticate": {}, "DescribeCluster": {},
    "GetTelemetrySubscriptions": {}, "PushTelemetry": {},
}


@dataclass(frozen=True)
class Row:
    """A request, or a function of the topic id that returns one, and the permissions that it needs."""

    api: str
    needs: dict[Kind, Op]
    request: Message | Callable[[bytes], Message]
    since: int = 0
    #: Whether a denied resource is omitted from the response instead of causing an error.
    listing: bool = False


def _configs(resource_type: int, name: str, **fields: object) -> Message:
    return dict(Resources=[dict(ResourceType=resource_type, ResourceName=name)], **fields)


_NAMED = [dict(Name=TOPIC)]
_PARTITIONS = [dict(Name=TOPIC, Partitions=[{}])]
_INDEXES = [dict(Name=TOPIC, PartitionIndexes=[0])]
_MEMBER = dict(GroupId=GROUP, MemberId="unknown", GroupInstanceId=None)
_PRODUCER = dict(TransactionalId=TXN, ProducerId=1 << 40)
_TIMEOUT = dict(TimeoutMs=10_000)

ROWS = [
    Row("Produce", {T: Op.WRITE}, lambda topic_id: requests.produce(TOPIC, 1, topic_id), since=3),
    Row("Produce", {X: Op.WRITE, T: Op.WRITE}, lambda topic_id: requests.produce(TOPIC, 1, topic_id, TXN), since=3),
    Row("Fetch", {T: Op.READ}, lambda topic_id: requests.fetch(TOPIC, topic_id)),
    Row("Fetch", {T: Op.READ}, lambda topic_id: requests.fetch(TOPIC, topic_id) | dict(ReplicaId=-2)),
    Row("ListOffsets", {T: Op.DESCRIBE}, dict(ReplicaId=-1, Topics=_PARTITIONS)),
    Row("Metadata", {T: Op.DESCRIBE}, dict(Topics=_NAMED)),
    Row("Metadata", {T: Op.DESCRIBE}, lambda topic_id: dict(Topics=[dict(TopicId=topic_id, Name=None)]), since=12),
    Row("Metadata", {T: Op.DESCRIBE}, dict(Topics=None), since=1, listing=True),
    Row("OffsetCommit", {G: Op.READ, T: Op.READ}, lambda id: requests.commit(GROUP, TOPIC, topic_id=id)),
    Row("OffsetFetch", {G: Op.DESCRIBE, T: Op.DESCRIBE}, lambda id: dict(GroupId=GROUP, Topics=_INDEXES, Groups=[
        dict(GroupId=GROUP, MemberId=None, MemberEpoch=-1, Topics=[dict(_INDEXES[0], TopicId=id)]),
    ])),
    Row("FindCoordinator", {G: Op.DESCRIBE}, dict(Key=GROUP, CoordinatorKeys=[GROUP])),
    Row("FindCoordinator", {X: Op.DESCRIBE}, dict(KeyType=1, Key=TXN, CoordinatorKeys=[TXN]), since=1),
    Row("JoinGroup", {G: Op.READ}, _MEMBER),
    Row("Heartbeat", {G: Op.READ}, _MEMBER),
    Row("LeaveGroup", {G: Op.READ}, dict(GroupId=GROUP, MemberId="unknown", Members=[dict(MemberId="unknown")])),
    Row("SyncGroup", {G: Op.READ}, _MEMBER),
    Row("DescribeGroups", {G: Op.DESCRIBE}, dict(Groups=[GROUP])),
    Row("ListGroups", {G: Op.DESCRIBE}, {}, listing=True),
    Row("CreateTopics", {T: Op.CREATE}, requests.create_topic(TOPIC)),
    Row("DeleteTopics", {T: Op.DELETE}, dict(TopicNames=[TOPIC], Topics=_NAMED, **_TIMEOUT)),
    Row("DeleteTopics", {T: Op.DELETE}, lambda id: dict(Topics=[dict(TopicId=id, Name=None)], **_TIMEOUT), since=6),
    Row("DeleteRecords", {T: Op.DELETE}, dict(Topics=_PARTITIONS, **_TIMEOUT)),
    Row("InitProducerId", {C: Op.IDEMPOTENT_WRITE}, requests.init_producer(None)),
    Row("InitProducerId", {X: Op.WRITE}, requests.init_producer(TXN)),
    Row("OffsetForLeaderEpoch", {T: Op.DESCRIBE}, dict(ReplicaId=-1, Topics=[dict(Topic=TOPIC, Partitions=[{}])])),
    Row("AddPartitionsToTxn", {X: Op.WRITE, T: Op.WRITE}, dict(
        V3AndBelowTransactionalId=TXN, V3AndBelowProducerId=1 << 40,
        V3AndBelowTopics=[dict(Name=TOPIC, Partitions=[0])],
    )),
    Row("AddOffsetsToTxn", {X: Op.WRITE, G: Op.READ}, dict(GroupId=GROUP, **_PRODUCER)),
    Row("EndTxn", {X: Op.WRITE}, _PRODUCER),
    Row("WriteTxnMarkers", {C: Op.CLUSTER_ACTION}, dict(Markers=[dict(ProducerId=1 << 41, Topics=_INDEXES)])),
    Row("TxnOffsetCommit", {X: Op.WRITE, G: Op.READ, T: Op.READ}, lambda topic_id: dict(
        Topics=[dict(_PARTITIONS[0], TopicId=topic_id)], **_PRODUCER, **_MEMBER,
    )),
    Row("DescribeAcls", {C: Op.DESCRIBE}, requests.ALL_ACLS),
    Row("CreateAcls", {C: Op.ALTER}, dict(Creations=[acl("bob", Op.READ, T, "other")])),
    Row("DeleteAcls", {C: Op.ALTER}, dict(Filters=[requests.ALL_ACLS | dict(PrincipalFilter="User:bob")])),
    Row("DescribeConfigs", {T: Op.DESCRIBE_CONFIGS}, _configs(2, TOPIC)),
    Row("DescribeConfigs", {C: Op.DESCRIBE_CONFIGS}, _configs(4, "")),
    Row("DescribeConfigs", {C: Op.DESCRIBE_CONFIGS}, _configs(8, "1")),
    Row("DescribeConfigs", {G: Op.DESCRIBE_CONFIGS}, _configs(32, GROUP)),
    Row("DescribeConfigs", {C: Op.DESCRIBE_CONFIGS}, _configs(16, "metrics")),
    Row("AlterConfigs", {T: Op.ALTER_CONFIGS}, _configs(2, TOPIC)),
    Row("AlterConfigs", {C: Op.ALTER_CONFIGS}, _configs(4, "1", ValidateOnly=True)),
    Row(
        "AlterReplicaLogDirs", {C: Op.ALTER}, dict(Dirs=[dict(Path="/none", Topics=[dict(Name=TOPIC, Partitions=[0])])])
    ),
    Row("DescribeLogDirs", {C: Op.DESCRIBE}, dict(Topics=None), since=3),
    Row("CreatePartitions", {T: Op.ALTER}, dict(Topics=[dict(Name=TOPIC, Count=1, Assignments=None)], **_TIMEOUT)),
    Row("DeleteGroups", {G: Op.DELETE}, dict(GroupsNames=[GROUP])),
    Row("ElectLeaders", {C: Op.ALTER}, dict(TopicPartitions=[dict(Topic=TOPIC, Partitions=[0])], **_TIMEOUT)),
    Row("IncrementalAlterConfigs", {T: Op.ALTER_CONFIGS}, _configs(2, TOPIC)),
    Row("IncrementalAlterConfigs", {C: Op.ALTER_CONFIGS}, _configs(4, "")),
    Row("IncrementalAlterConfigs", {C: Op.ALTER_CONFIGS}, _configs(8, "1")),
    Row("IncrementalAlterConfigs", {G: Op.ALTER_CONFIGS}, _configs(32, GROUP)),
    Row("IncrementalAlterConfigs", {C: Op.ALTER_CONFIGS}, _configs(16, "metrics")),
    Row("AlterPartitionReassignments", {C: Op.ALTER}, dict(Topics=_PARTITIONS, **_TIMEOUT)),
    Row("ListPartitionReassignments", {C: Op.DESCRIBE}, dict(Topics=None, **_TIMEOUT)),
    Row("OffsetDelete", {G: Op.DELETE, T: Op.READ}, dict(GroupId=GROUP, Topics=_PARTITIONS)),
    Row("DescribeClientQuotas", {C: Op.DESCRIBE_CONFIGS}, {}),
    Row("AlterClientQuotas", {C: Op.ALTER_CONFIGS}, requests.set_quota({"user": "bob"}, "producer_byte_rate", None)),
    Row("DescribeUserScramCredentials", {C: Op.DESCRIBE}, dict(Users=[dict(Name="bob")])),
    Row("AlterUserScramCredentials", {C: Op.ALTER}, dict(Deletions=[dict(Name="bob", Mechanism=1)])),
    Row("DescribeQuorum", {C: Op.DESCRIBE}, dict(Topics=[dict(TopicName="__cluster_metadata", Partitions=[{}])])),
    Row("UpdateFeatures", {C: Op.ALTER}, dict(timeoutMs=10_000, FeatureUpdates=[dict(Feature="none", UpgradeType=1)])),
    Row("DescribeProducers", {T: Op.READ}, dict(Topics=_INDEXES)),
    Row("UnregisterBroker", {C: Op.ALTER}, dict(BrokerId=99)),
    Row("UnregisterController", {C: Op.ALTER}, dict(ControllerId=99)),
    Row("AddRaftVoter", {C: Op.ALTER}, dict(VoterId=99)),
    Row("RemoveRaftVoter", {C: Op.ALTER}, dict(VoterId=99)),
    Row("DescribeTransactions", {X: Op.DESCRIBE}, dict(TransactionalIds=[TXN])),
    Row("ListTransactions", {X: Op.DESCRIBE}, dict(DurationFilter=-1, TransactionalIdPattern=None), listing=True),
    *(
        Row(api, {G: Op.READ, T: Op.DESCRIBE}, dict(GroupId=GROUP, MemberId="m", SubscribedTopicNames=[TOPIC]))
        for api in ("ConsumerGroupHeartbeat", "ShareGroupHeartbeat")
    ),
    Row("ConsumerGroupDescribe", {G: Op.DESCRIBE}, dict(GroupIds=[GROUP])),
    Row("ShareGroupDescribe", {G: Op.DESCRIBE}, dict(GroupIds=[GROUP])),
    Row("ShareFetch", {G: Op.READ, T: Op.READ}, lambda topic_id: dict(
        GroupId=GROUP, MemberId="m", Topics=[dict(TopicId=topic_id, Partitions=[{}])],
    )),
    # test_share.py covers the topic permissions that need a share session or a share group.
    Row("ShareAcknowledge", {G: Op.READ}, dict(GroupId=GROUP, MemberId="m", ShareSessionEpoch=1)),
    Row("DescribeShareGroupOffsets", {G: Op.DESCRIBE, T: Op.DESCRIBE}, dict(
        Groups=[dict(GroupId=GROUP, Topics=[dict(TopicName=TOPIC, Partitions=[0])])],
    )),
    Row("AlterShareGroupOffsets", {G: Op.READ}, dict(GroupId=GROUP)),
    Row("DeleteShareGroupOffsets", {G: Op.DELETE}, dict(GroupId=GROUP)),
    Row("StreamsGroupHeartbeat", {G: Op.READ, T: Op.DESCRIBE}, dict(
        GroupId=GROUP, Topology=dict(Subtopologies=[dict(SourceTopics=[TOPIC])]),
    )),
    Row("StreamsGroupDescribe", {G: Op.DESCRIBE}, dict(GroupIds=[GROUP])),
    Row("StreamsGroupTopologyDescriptionUpdate", {G: Op.READ}, dict(GroupId=GROUP, TopologyDescription={})),
    Row("ListConfigResources", {C: Op.DESCRIBE_CONFIGS}, {}),
    Row("DescribeTopicPartitions", {T: Op.DESCRIBE}, dict(Topics=_NAMED, ResponsePartitionLimit=100)),
    Row("DescribeTopicPartitions", {T: Op.DESCRIBE}, dict(ResponsePartitionLimit=100), listing=True),
]
