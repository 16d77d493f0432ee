"""A request that is delayed on an abandoned connection has no effect.

Guarantees `transaction-fencing` and `committed-offsets-survive`. A connection that is opened early and sends late is
what a broker sees of such a request.
"""

from typing import Any

import pytest

from harness.codec import Client, Message, errors
from harness.codes import Code
from harness.protocol.brokers import Brokers
from harness.protocol.classic_group import Group
from harness.protocol.partition import GroupOffset, Partition, batch
from harness.protocol.producer import Producer
from harness.protocol.versions import V1


@pytest.fixture
def producer(brokers: Brokers) -> Producer:
    return Producer(brokers, V1).start()


def _connect(brokers: Brokers, node: int, source: str = "") -> Client:
    client = Client(brokers.addresses[node], source=source)
    client.succeed("ApiVersions", 0)
    return client


def _is_served(client: Client, api: str, version: int, **fields: Any) -> bool:
    with client:
        try:
            client.call(api, version, **fields)
        except ConnectionError:
            return False
        return True


def _commit(offset: GroupOffset, value: int, **fields: Any) -> Message:
    entry = offset.partition.entry(CommittedOffset=value, CommittedLeaderEpoch=-1)
    return dict(GroupId=offset.group, GenerationIdOrMemberEpoch=-1, GroupInstanceId=None, Topics=entry) | fields


def _member(offset: GroupOffset) -> Message:
    group = Group(offset.partition.brokers.cluster.bootstrap, offset.group, offset.partition.topic)
    member, generation = group.stable(SessionTimeoutMs=60_000)
    return dict(MemberId=member, GenerationIdOrMemberEpoch=generation)


def test_a_delayed_end_txn_does_not_commit_half_of_the_next_transaction(
    producer: Producer, partition: Partition
) -> None:
    abandoned = _connect(producer.brokers, producer.coordinator())
    producer.send(partition, "first")
    producer.commit()
    producer.send(partition, "debit")
    is_served = _is_served(abandoned, "EndTxn", V1.end, Committed=True, **producer.identity)
    assert (producer.describe()["TransactionState"], is_served) == ("Ongoing", False)
    producer.abort()
    assert partition.read() == ["first"]


def test_a_delayed_produce_does_not_join_the_next_transaction(producer: Producer, partition: Partition) -> None:
    abandoned = _connect(producer.brokers, partition.leader())
    assert producer.add_partitions(partition.topic) == [Code.NONE]
    producer.abort()
    producer.send(partition, "next")
    records = batch(["aborted"], producer.producer_id, producer.epoch, 1, True)
    request = partition.produce_request(records, producer.transactional_id)
    is_served = _is_served(abandoned, "Produce", V1.produce, **request)
    producer.commit()
    assert (partition.read(), is_served) == (["next"], False)


def test_a_delayed_txn_offset_commit_does_not_join_the_next_transaction(
    producer: Producer, offset: GroupOffset
) -> None:
    abandoned = _connect(producer.brokers, offset.coordinator())
    producer.send_offset(offset, 9)
    producer.abort()
    producer.send_offset(offset, 2)
    is_served = _is_served(abandoned, "TxnOffsetCommit", V1.offset_commit, **_commit(offset, 9, **producer.identity))
    producer.commit()
    assert (offset.stable(), is_served) == (2, False)


def test_a_delayed_add_offsets_opens_no_transaction(producer: Producer, offset: GroupOffset) -> None:
    abandoned = _connect(producer.brokers, producer.coordinator())
    producer.send_offset(offset, 1)
    producer.commit()
    is_served = _is_served(abandoned, "AddOffsetsToTxn", V1.add_offsets, GroupId=offset.group, **producer.identity)
    assert (producer.describe()["TransactionState"], is_served) == ("CompleteCommit", False)


def test_a_members_delayed_commits_do_not_move_the_offset_back(brokers: Brokers, offset: GroupOffset) -> None:
    member, abandoned = _member(offset), _connect(brokers, offset.coordinator())
    with _connect(brokers, offset.coordinator()) as newer:
        newer.succeed("OffsetCommit", 8, **_commit(offset, 7, **member))
    abandoned.send("OffsetCommit", 8, **_commit(offset, 3, **member))
    is_served = _is_served(abandoned, "OffsetCommit", 8, **_commit(offset, 4, **member))
    assert (offset.fetch(), is_served) == (7, False)
    # A client that did still use the connection retries on a new one.
    with _connect(brokers, offset.coordinator()) as retry:
        retry.succeed("OffsetCommit", 8, **_commit(offset, 4, **member))
    assert offset.fetch() == 4


def test_neither_another_tenant_nor_a_commit_without_a_member_closes_a_connection(
    brokers: Brokers, partition: Partition
) -> None:
    joined, standalone = GroupOffset(partition), GroupOffset(partition)
    for offset, member, source in ((joined, _member(joined), "127.0.0.2"), (standalone, {}, "")):
        node = offset.coordinator()
        offset.fetch()
        with _connect(brokers, node) as older, _connect(brokers, node, source) as newer:
            for value, client in enumerate((older, newer, older)):
                assert not errors(client.call("OffsetCommit", 8, **_commit(offset, value, **member)))
        assert offset.fetch() == 2
