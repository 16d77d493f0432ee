"""Request bodies and wire codes shared by the authorization and quota tests."""

from enum import IntEnum

from kafka.record.default_records import DefaultRecordBatchBuilder

from harness.codec import Message

Kind = IntEnum("Kind", "TOPIC GROUP CLUSTER TRANSACTIONAL_ID", start=2)
Op = IntEnum(
    "Op", "ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE",
    start=2,
)
#: The authorization error code of each resource type.
DENIED = {Kind.TOPIC: 29, Kind.GROUP: 30, Kind.CLUSTER: 31, Kind.TRANSACTIONAL_ID: 53}
UNKNOWN_TOPIC, INVALID_REQUEST = 3, 42
CLUSTER = "kafka-cluster"
ALL_ACLS = dict(
    ResourceTypeFilter=1, ResourceNameFilter=None, PatternTypeFilter=1, PrincipalFilter=None, HostFilter=None,
    Operation=1, PermissionType=1,
)


def acl(user: str, op: Op, kind: Kind, name: str, prefixed: bool = False, deny: bool = False) -> Message:
    """Returns one creation of a CreateAcls request."""
    return dict(
        ResourceType=kind, ResourceName=name, ResourcePatternType=4 if prefixed else 3, Principal=f"User:{user}",
        Host="*", Operation=op, PermissionType=2 if deny else 3,
    )


def produce(
    topic: str, size: int = 1, topic_id: bytes = b"", transactional_id: str | None = None, partition: int = 0
) -> Message:
    """Returns a Produce request with one record of `size` bytes."""
    producer = (1 << 40, 0, 0) if transactional_id else (-1, -1, -1)
    batch = DefaultRecordBatchBuilder(2, 0, bool(transactional_id), *producer, 1 << 21)
    batch.append(0, None, None, bytes(size), [])
    data = dict(Name=topic, TopicId=topic_id, PartitionData=[dict(Index=partition, Records=bytes(batch.build()))])
    return dict(TransactionalId=transactional_id, Acks=-1, TimeoutMs=10_000, TopicData=[data])


def fetch(topic: str, topic_id: bytes = b"") -> Message:
    """Returns a sessionless Fetch request for the start of partition 0."""
    partition = dict(CurrentLeaderEpoch=-1, LastFetchedEpoch=-1, PartitionMaxBytes=1 << 20)
    topics = [dict(Topic=topic, TopicId=topic_id, Partitions=[partition])]
    return dict(ReplicaId=-1, MaxBytes=1 << 20, SessionEpoch=-1, Topics=topics)


def create_topic(name: str, partitions: int = 1) -> Message:
    """Returns a CreateTopics request for an unreplicated topic."""
    return dict(Topics=[dict(Name=name, NumPartitions=partitions, ReplicationFactor=1)], timeoutMs=10_000)


def commit(group: str, *topics: str, topic_id: bytes = b"") -> Message:
    """Returns an OffsetCommit request for offset 7 of each topic's partition 0."""
    rows = [dict(Name=name, TopicId=topic_id, Partitions=[dict(CommittedOffset=7)]) for name in topics]
    return dict(GroupId=group, GenerationIdOrMemberEpoch=-1, GroupInstanceId=None, RetentionTimeMs=-1, Topics=rows)


def init_producer(transactional_id: str | None) -> Message:
    """Returns an InitProducerId request."""
    return dict(TransactionalId=transactional_id, TransactionTimeoutMs=60_000, ProducerId=-1, ProducerEpoch=-1)


def set_config(resource_type: int, name: str, key: str, value: str | None) -> Message:
    """Returns an IncrementalAlterConfigs request that sets one key, or deletes it if `value` is None."""
    config = dict(Name=key, Value=value, ConfigOperation=int(value is None))
    return dict(Resources=[dict(ResourceType=resource_type, ResourceName=name, Configs=[config])])


def set_quota(entity: dict[str, str | None], key: str, value: float | None) -> Message:
    """Returns an AlterClientQuotas request that sets one quota, or removes it if `value` is None."""
    parts = [dict(EntityType=kind, EntityName=name) for kind, name in entity.items()]
    return dict(Entries=[dict(Entity=parts, Ops=[dict(Key=key, Value=value, Remove=value is None)])])
