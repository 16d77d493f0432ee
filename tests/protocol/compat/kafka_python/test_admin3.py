"""Tests the admin calls added in kafka-python 3."""

from collections.abc import Callable
from typing import Any

import pytest
from kafka import TopicPartition
from kafka.errors import CoordinatorLoadInProgressError, CoordinatorNotAvailableError
from kafka.structs import OffsetAndMetadata

from harness.assertions import equal
from harness.waiting import until
from protocol.compat.kafka_python.common import admin_client, consumer, fresh, new_topic, read, send

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.versions(3)
@pytest.mark.quick
def test_topics_are_described_by_id_and_by_partition(servers: str) -> None:
    import uuid

    topic = new_topic(servers, 3)
    with admin_client(servers) as admin:
        (by_name,) = admin.describe_topics([topic])
        (by_id,) = admin.describe_topics([uuid.UUID(str(by_name["topic_id"]))])
        equal((by_id["name"], len(by_id["partitions"])), (topic, 3), "the topic by its id")
        first = admin.describe_topic_partitions([topic], response_partition_limit=2)
        equal(len(first["topics"][0]["partitions"]), 2, "partitions of the first page")
        rest = admin.describe_topic_partitions([topic], cursor=first["next_cursor"])
        equal((len(rest["topics"][0]["partitions"]), rest["next_cursor"]), (1, None), "the second page")


@pytest.mark.versions(3)
def test_configs_are_altered_incrementally(servers: str) -> None:
    from kafka.admin import AlterConfigOp, ConfigResource, ConfigResourceType

    topic = new_topic(servers, 1, {"retention.ms": "86400123"})
    changes = {"max.message.bytes": "2000000", "retention.ms": (AlterConfigOp.DELETE, None)}
    with admin_client(servers) as admin:
        admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic, configs=changes)], incremental=True)
        resource = ConfigResource(ConfigResourceType.TOPIC, topic)
        until("the new value", 10, lambda: "2000000" in str(admin.describe_configs([resource])))
        equal("86400123" in str(admin.describe_configs([resource])), False, "the deleted key is kept")


@pytest.mark.versions(3)
@pytest.mark.needs("ListConfigResources")
def test_config_resources_are_listed(servers: str) -> None:
    topic = new_topic(servers, 1)
    with admin_client(servers) as admin:
        equal(topic in str(admin.list_config_resources(["TOPIC"])), True, "the topic is listed")


@pytest.mark.versions(3)
def test_offsets_are_listed_for_every_offset_spec(servers: str) -> None:
    from kafka import OffsetSpec

    topic = new_topic(servers, 1)
    send(servers, topic, [b"x"] * 5)
    partition = TopicPartition(topic, 0)
    with admin_client(servers) as admin:
        def at(spec: Any) -> int:
            return int(admin.list_partition_offsets({partition: spec})[partition].offset)

        equal((at(OffsetSpec.EARLIEST), at(OffsetSpec.LATEST)), (0, 5), "earliest and latest")
        equal(at(1), 0, "at a time long ago")
        equal(0 <= at(OffsetSpec.MAX_TIMESTAMP) < 5, True, "the newest timestamp")
        equal(at(OffsetSpec.EARLIEST_LOCAL), 0, "the earliest local offset")


@pytest.mark.versions(3)
def test_group_offsets_are_altered_reset_and_deleted(servers: str) -> None:
    from kafka import OffsetSpec

    topic, group = new_topic(servers, 2), fresh("g")
    send(servers, topic, [b"x"] * 5)
    first, second = (TopicPartition(topic, n) for n in range(2))
    with admin_client(servers) as admin:
        def committed() -> dict[Any, int]:
            return {p: o.offset for p, o in admin.list_group_offsets({group: None})[group].items() if o.offset >= 0}

        wanted = {p: OffsetAndMetadata(3, "", -1) for p in (first, second)}

        def altered() -> bool:  # The coordinator may not know the new topic yet.
            return {error.__name__ for error in admin.alter_group_offsets(group, wanted).values()} == {"NoError"}

        until("the offsets", 10, lambda: _once_loaded(altered))
        equal(committed(), {first: 3, second: 3}, "as altered")
        admin.reset_group_offsets(group, {first: OffsetSpec.LATEST, second: OffsetSpec.EARLIEST})
        equal(committed(), {first: 5, second: 0}, "as reset")
        admin.delete_group_offsets(group, [second])
        equal(committed(), {first: 5}, "after one was deleted")


@pytest.mark.versions(3)
@pytest.mark.usefixtures("loaded_coordinators")
def test_members_are_removed_and_groups_filtered(servers: str) -> None:
    from kafka.admin import MemberToRemove

    topic, group = new_topic(servers, 1), fresh("g")
    send(servers, topic, [b"x"])
    with admin_client(servers) as admin:
        with consumer(servers, topic, group_id=group, group_instance_id="one") as client:
            read(client, 1)
            equal(group in str(admin.list_groups(states_filter=["Stable"])), True, "in state Stable")
            equal(group in str(admin.list_groups(types_filter=["classic"])), True, "of type classic")
            equal(group in str(admin.list_groups(states_filter=["Empty"])), False, "in state Empty")
        (error,) = admin.remove_group_members(group, [MemberToRemove(group_instance_id="one")]).values()
        equal(error.__name__, "NoError", "removing a static member")


@pytest.mark.versions(3)
def test_log_dirs_quorum_features_and_api_versions_are_described(servers: str) -> None:
    topic = new_topic(servers, 1)
    send(servers, topic, [b"x" * 1000])
    with admin_client(servers) as admin:
        dirs = admin.describe_log_dirs({topic: [0]})
        equal(str(dirs).count(topic), 3, "log dirs with a replica")
        quorum = str(admin.describe_metadata_quorum())
        equal("__cluster_metadata" in quorum, True, f"the quorum: {quorum}")
        features = admin.describe_features()
        equal("finalized" in features["metadata.version"], True, f"features: {features}")
        try:
            equal(bool(admin.api_versions()), True, "API versions")
        except ValueError as error:  # Version 3.0.12 does not know the APIs of Kafka 4.4.
            equal(str(error), "93 is not a valid ApiKey", "API versions")


@pytest.mark.versions(3)
@pytest.mark.needs("DescribeProducers")
def test_producers_are_described(servers: str) -> None:
    topic = new_topic(servers, 1)
    send(servers, topic, [b"x"] * 5, enable_idempotence=True)
    partition = TopicPartition(topic, 0)
    with admin_client(servers) as admin:
        state = admin.describe_producers([partition])[partition]
        equal("last_sequence=4" in str(state), True, f"the producer: {state}")


@pytest.mark.versions(3)
@pytest.mark.needs("AlterPartitionReassignments")
def test_partitions_are_reassigned(servers: str) -> None:
    topic = new_topic(servers, 1)
    partition = TopicPartition(topic, 0)
    with admin_client(servers) as admin:
        admin.alter_partition_reassignments({partition: [2, 1]})

        def moved() -> bool:
            (found,) = admin.describe_topic_partitions([topic])["topics"]
            return list(found["partitions"][0]["replica_nodes"]) == [2, 1]

        until("the new replicas", 20, moved)
        equal(admin.list_partition_reassignments({topic: [0]}), {}, "ongoing reassignments")


def _once_loaded(call: Callable[[], object]) -> object:
    """Returns None while a new cluster creates or loads its offsets topic. The admin client does not retry that."""
    try:
        return call()
    except (CoordinatorLoadInProgressError, CoordinatorNotAvailableError):
        return None
