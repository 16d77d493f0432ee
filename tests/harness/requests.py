"""The fields of common requests, for `Client.call`, and readers of their responses."""

from collections.abc import Mapping
from enum import IntEnum
from typing import Any

from harness.batches import TRANSACTIONAL, batch_of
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
    producer = dict(attributes=TRANSACTIONAL, producer_id=1 << 40, producer_epoch=0, base_sequence=0)
    batch = batch_of([bytes(size)], **(producer if transactional_id else {})).encode()
    return produce_batches(topic, {partition: batch}, topic_id, TransactionalId=transactional_id, TimeoutMs=10_000)


def produce_batches(topic: str, batches: Mapping[int, bytes | None], topic_id: bytes = b"", **fields: Any) -> Message:
    """Returns a Produce request with the encoded batch of each partition, by default with acks=all."""
    rows = [dict(Index=index, Records=batch) for index, batch in batches.items()]
    data = [dict(Name=topic, TopicId=topic_id, PartitionData=rows)]
    return dict(TransactionalId=None, Acks=-1, TimeoutMs=5000, TopicData=data) | fields


def fetch(
    topic: str, topic_id: bytes = b"", partition: int = 0, offset: int = 0, max_bytes: int = 1 << 20, **fields: Any
) -> Message:
    """Returns a sessionless Fetch request for one partition."""
    row = dict(
        Partition=partition, CurrentLeaderEpoch=-1, FetchOffset=offset, LastFetchedEpoch=-1, LogStartOffset=-1,
        PartitionMaxBytes=max_bytes,
    )
    topics = [dict(Topic=topic, TopicId=topic_id, Partitions=[row])]
    return dict(ReplicaId=-1, MaxBytes=max_bytes, SessionEpoch=-1, Topics=topics) | fields


def list_offsets(topic: str, partition: int = 0, timestamp: int = -1, **fields: Any) -> Message:
    """Returns a ListOffsets request for one partition, by default for its latest offset."""
    row = dict(PartitionIndex=partition, CurrentLeaderEpoch=-1, Timestamp=timestamp)
    return dict(ReplicaId=-1, Topics=[dict(Name=topic, Partitions=[row])]) | fields


def metadata(topic: str) -> Message:
    """Returns a Metadata request that does not create its topic."""
    return dict(Topics=[dict(Name=topic)])


def create_topic(name: str | bytes, partitions: int = 1, replicas: int = 1) -> Message:
    """Returns a CreateTopics request, by default for an unreplicated topic."""
    return dict(Topics=[dict(Name=name, NumPartitions=partitions, ReplicationFactor=replicas)], timeoutMs=10_000)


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


def partition_rows(response: Message) -> list[Message]:
    """Returns the partitions of a response that covers one topic."""
    (topic,) = response["Topics" if "Topics" in response else "Responses"]
    return topic["Partitions" if "Partitions" in topic else "PartitionResponses"]


def only_partition(response: Message) -> Message:
    """Returns the entry of a response that covers one partition."""
    (row,) = partition_rows(response)
    return row


def produced(response: Message) -> dict[int, tuple[int, int]]:
    """Returns the error code and base offset by partition of a Produce response."""
    return {row["Index"]: (row["ErrorCode"], row["BaseOffset"]) for row in partition_rows(response)}


def listed_offset(response: Message) -> tuple[int, int]:
    """Returns the error code and offset of a ListOffsets response."""
    row = only_partition(response)
    return row["ErrorCode"], row["Offset"]
