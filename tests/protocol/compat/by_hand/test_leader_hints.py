"""Tests leader hints in error responses (KIP-951) and topic ids, in every version."""

import uuid
from dataclasses import dataclass
from typing import Any

import pytest
from confluent_kafka import TopicCollection
from confluent_kafka.admin import AdminClient, NewTopic

from harness import raw, requests, topics
from harness.assertions import equal
from harness.batches import valid_batch
from harness.codec import Message
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

_NOT_LEADER, _INVALID_REQUEST, _UNKNOWN_TOPIC_ID = 6, 42, 100


@dataclass(frozen=True)
class _Response:
    """A partition's error code and leader hint (id, epoch), and the response's node endpoints."""

    error: int
    leader: tuple[int, int] | None
    endpoints: dict[int, tuple[str | None, int]]


def _call(world: World, node: int, api: str, version: int, **fields: Any) -> Message:
    return raw.call(world.cluster.address(node), api, version, 20, **fields)


def _hints(response: Message) -> _Response:
    row = requests.only_partition(response)
    leader = row.get("CurrentLeader")
    endpoints = {node["NodeId"]: (node["Host"], node["Port"]) for node in response.get("NodeEndpoints", [])}
    return _Response(row["ErrorCode"], leader and (leader["LeaderId"], leader["LeaderEpoch"]), endpoints)


def _produce(world: World, node: int, version: int, name: str, topic_id: uuid.UUID) -> _Response:
    fields = requests.produce_batches(name, {0: valid_batch(1).encode()}, topic_id.bytes)
    response = _call(world, node, "Produce", version, **fields)
    row = requests.only_partition(response)
    equal((row["Index"], row.get("RecordErrors", [])), (0, []), "partition and record errors")
    return _hints(response)


def _fetch(world: World, node: int, version: int, name: str, topic_id: uuid.UUID) -> _Response:
    response = _call(world, node, "Fetch", version, **requests.fetch(name, topic_id.bytes, MinBytes=1))
    equal((response.get("ErrorCode", 0), response.get("SessionId", 0)), (0, 0), "session")
    equal(requests.only_partition(response)["PartitionIndex"], 0, "partition")
    return _hints(response)


def _list_offsets(
    world: World, node: int, version: int, name: str, timestamps: list[int]
) -> list[tuple[int, int, int]]:
    """Returns the error code, offset and leader epoch for each timestamp looked up in partition 0."""
    wanted = [dict(Name=name, Partitions=[dict(CurrentLeaderEpoch=-1, Timestamp=time) for time in timestamps])]
    response = _call(world, node, "ListOffsets", version, ReplicaId=-1, Topics=wanted, TimeoutMs=5000)
    return [(row["ErrorCode"], row["Offset"], row.get("LeaderEpoch", -1)) for row in requests.partition_rows(response)]


def _metadata_by_id(world: World, node: int, version: int, topic_id: uuid.UUID) -> tuple[int, str | None]:
    """Requests metadata by topic id, and returns the error code and topic name."""
    (topic,) = _call(world, node, "Metadata", version, Topics=[dict(TopicId=topic_id.bytes, Name=None)])["Topics"]
    return topic["ErrorCode"], topic["Name"]


def _led_topic(world: World) -> tuple[str, uuid.UUID, int, int]:
    """Creates a topic and returns its name, id, leader and another broker.

    It has one replica, because a follower could serve fetches.
    """
    name = unique("hint")
    admin = topics.admin(world.bootstrap)  # Must outlive its futures.
    admin.create_topics([NewTopic(name, 1, 1)])[name].result(20)
    until(f"a leader of {name}", 20, lambda: _is_led(admin, name))
    found = admin.describe_topics(TopicCollection([name]))[name].result(20)
    topic_id = uuid.UUID(int=found.topic_id.get_most_significant_bits() % 2**64 << 64
                         | found.topic_id.get_least_significant_bits() % 2**64)
    leader = found.partitions[0].leader.id
    return name, topic_id, leader, next(node for node in world.cluster.broker_ids if node != leader)


def _is_led(admin: AdminClient, name: str) -> bool:
    found = topics.describe(admin, name)
    return bool(found) and found[0].leader >= 0


@pytest.mark.quick
def test_not_leader_errors_include_the_current_leader(world: World) -> None:
    name, topic_id, leader, other = _led_topic(world)
    for send, versions, first in ((_produce, range(3, 14), 10), (_fetch, range(4, 19), 16)):
        for version in versions:
            response = send(world, other, version, name, topic_id)
            label = f"{send.__name__} {version}"
            equal(response.error, _NOT_LEADER, f"{label}: error")
            if version < first:
                equal(response.endpoints, {}, f"{label}: endpoints in a version without them")
                continue
            equal(response.leader, (leader, 0), f"{label}: leader and epoch")
            equal(response.endpoints, {leader: world.cluster.address(leader)}, f"{label}: endpoints")
            equal(send(world, leader, version, name, topic_id), _Response(0, None, {}), f"{label}: at the leader")


def test_an_unknown_topic_id_is_reported(world: World) -> None:
    name, topic_id, leader, _ = _led_topic(world)
    nobody = uuid.uuid4()
    equal(_produce(world, leader, 13, name, nobody).error, _UNKNOWN_TOPIC_ID, "produce")
    for version in range(13, 19):
        equal(_fetch(world, leader, version, name, nobody).error, _UNKNOWN_TOPIC_ID, f"fetch {version}")
    for version in (12, 13):
        equal(_metadata_by_id(world, leader, version, nobody), (_UNKNOWN_TOPIC_ID, None), f"metadata {version}")
        equal(_metadata_by_id(world, leader, version, topic_id), (0, name), f"metadata {version} of a topic")


def test_offsets_are_listed_at_every_version(world: World) -> None:
    name, topic_id, leader, other = _led_topic(world)
    equal(_produce(world, leader, 13, name, topic_id).error, 0, "produce")
    for version in range(1, 11):
        epoch = 0 if version >= 4 else -1
        label = f"list offsets {version}"
        equal(_list_offsets(world, leader, version, name, [-1]), [(0, 1, epoch)], f"{label}: latest")
        equal(_list_offsets(world, leader, version, name, [-2])[0][:2], (0, 0), f"{label}: earliest")
        equal(_list_offsets(world, leader, version, name, [0]), [(0, 0, epoch)], f"{label}: by time")
        if version >= 7:
            equal(_list_offsets(world, leader, version, name, [-3])[0][:2], (0, 0), f"{label}: greatest timestamp")
        if version >= 8:
            equal(_list_offsets(world, leader, version, name, [-4])[0][:2], (0, 0), f"{label}: local log start")
        if version >= 9:
            equal(_list_offsets(world, leader, version, name, [-5])[0][:2], (0, -1), f"{label}: end of tiered data")
        equal(_list_offsets(world, other, version, name, [-1])[0][0], _NOT_LEADER, f"{label}: non-leader")
        twice = [row[0] for row in _list_offsets(world, leader, version, name, [-1, -2])]
        equal(set(twice), {_INVALID_REQUEST}, f"{label}: one partition twice")
