"""Group offsets in transactions behave as on Apache Kafka (guarantee `atomic-transactions`)."""

import pytest

from harness.codes import Code
from harness.names import unique
from harness.protocol.brokers import Brokers
from harness.protocol.classic_group import Group
from harness.protocol.partition import GroupOffset, Partition
from harness.protocol.producer import Producer
from harness.protocol.versions import V1

pytestmark = pytest.mark.targets("kafka")


def test_an_offset_is_pending_until_its_transaction_ends(producer: Producer, offset: GroupOffset) -> None:
    for end, pending, before, after in (
        (producer.abort, 1, -1, -1), (producer.commit, 2, -1, 2), (producer.abort, 3, 2, 2), (producer.commit, 0, 2, 0),
    ):
        producer.send_offset(offset, pending)
        assert (offset.fetch(), offset.fetch(require_stable=False)) == ("UNSTABLE_OFFSET_COMMIT", before)
        end()
        assert offset.stable() == after


def test_only_a_partition_with_a_pending_offset_gets_unstable_offset_commit(
    producer: Producer, offset: GroupOffset
) -> None:
    other = GroupOffset(Partition(producer.brokers), offset.group)
    offset.commit(1)
    other.commit(2)
    producer.send_offset(offset, 3)
    everything = offset.call("OffsetFetch", 7, Topics=None, RequireStable=True)["Topics"]
    rows = {topic["Name"]: row for topic in everything for row in topic["Partitions"]}
    found = {name: (row["ErrorCode"], row["CommittedOffset"]) for name, row in rows.items()}
    assert found == {offset.partition.topic: (Code.UNSTABLE_OFFSET_COMMIT, -1), other.partition.topic: (Code.NONE, 2)}


def test_one_transaction_commits_offsets_of_several_groups(producer: Producer, partition: Partition) -> None:
    offsets = [GroupOffset(partition) for _ in range(5)]
    for number, offset in enumerate(offsets):
        producer.send_offset(offset, number)
    producer.commit()
    assert [offset.stable() for offset in offsets] == list(range(5))


def test_the_later_offset_commit_wins_between_two_transactions(producer: Producer, offset: GroupOffset) -> None:
    other = Producer(producer.brokers, producer.versions).start()
    producer.send_offset(offset, 1)
    other.send_offset(offset, 2)
    other.commit()
    producer.commit()
    assert offset.stable() == 2


def test_txn_offset_commit_fences_a_stale_group_member(producer: Producer, offset: GroupOffset) -> None:
    producer.add_offsets(offset)
    assert producer.txn_offset_commit(offset, 1, MemberId="m", GenerationIdOrMemberEpoch=1) == Code.ILLEGAL_GENERATION
    offset.commit(0)
    group = Group(producer.brokers.cluster.bootstrap, offset.group, offset.partition.topic)
    joined = group.join(instance="static", SessionTimeoutMs=60_000)
    current = dict(
        MemberId=joined["MemberId"], GenerationIdOrMemberEpoch=joined["GenerationId"], GroupInstanceId="static"
    )
    assert group.sync(joined["MemberId"], joined["GenerationId"], instance="static")["ErrorCode"] == Code.NONE
    for change, error in (
        ({"GenerationIdOrMemberEpoch": joined["GenerationId"] - 1}, Code.ILLEGAL_GENERATION),
        ({"MemberId": "other", "GroupInstanceId": None}, Code.UNKNOWN_MEMBER_ID),
        ({"MemberId": "other"}, Code.FENCED_INSTANCE_ID),
    ):
        assert producer.txn_offset_commit(offset, 1, **current | change) == error
    assert offset.fetch() == 0
    producer.send_offset(offset, 2)  # Clients from before KIP-447 send no membership.
    producer.send_offset(offset, 3, **current)
    producer.commit()
    assert offset.stable() == 3


@pytest.mark.parametrize(("version", "error"), [(3, Code.INVALID_TXN_STATE), (4, Code.TRANSACTION_ABORTABLE)])
def test_transaction_version_1_rejects_txn_offset_commit_without_add_offsets_to_txn(
    brokers: Brokers, offset: GroupOffset, version: int, error: Code
) -> None:
    producer = Producer(brokers, V1._replace(offset_commit=version)).start()
    assert (producer.txn_offset_commit(offset, 1), offset.fetch()) == (error, -1)


def test_a_rejected_transactional_offset_does_not_become_pending(producer: Producer, offset: GroupOffset) -> None:
    absent = GroupOffset(Partition(producer.brokers, topic=unique("absent")), offset.group)
    producer.add_offsets(offset)
    assert producer.txn_offset_commit(absent, 1) == Code.UNKNOWN_TOPIC_OR_PARTITION
    assert producer.txn_offset_commit(offset, 1, metadata="x" * 4097) == Code.OFFSET_METADATA_TOO_LARGE
    assert offset.fetch() == absent.fetch() == -1


@pytest.mark.parametrize("api", ["DeleteGroups", "OffsetDelete"], ids=["group", "offset"])
def test_deleting_a_group_or_its_offsets_also_deletes_pending_transactional_offsets(
    producer: Producer, offset: GroupOffset, api: str
) -> None:
    producer.send_offset(offset, 1)
    if api == "DeleteGroups":
        (response,) = producer.brokers.call(offset.coordinator, api, 0, GroupsNames=[offset.group])["Results"]
    else:
        response = offset.call(api, 0, Topics=offset.partition.entry(PartitionIndex=0))
    assert response["ErrorCode"] == Code.NONE
    producer.commit()
    assert offset.stable() == -1
