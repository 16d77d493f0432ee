"""The transaction coordinator's responses, states and epochs equal Apache Kafka's."""

import time
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from harness.codec import Message
from harness.codes import Code
from harness.local import LocalCluster
from harness.names import unique
from harness.protocol.brokers import LIMIT_S, SETTINGS, Brokers
from harness.protocol.partition import GroupOffset, Partition
from harness.protocol.producer import Producer
from harness.protocol.versions import V1, V2, Versions
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")

_COORDINATOR_REQUESTS = {
    "InitProducerId": dict(TransactionTimeoutMs=1000), "AddOffsetsToTxn": dict(GroupId="g"), "EndTxn": {},
}


@pytest.mark.parametrize("versions", [*(Versions(n, min(n, 3), n, 7 + n, n, n) for n in range(5)), V2])
def test_transactions_commit_and_old_producers_are_fenced_in_every_api_version(
    producer: Producer, offset: GroupOffset
) -> None:
    partition, versions = offset.partition, producer.versions
    producer.send(partition, "committed")
    producer.send_offset(offset, 1)
    producer.commit()
    producer.send(partition, "aborted")
    producer.send_offset(offset, 2)
    assert producer.successor().epoch == producer.epoch + 2
    assert partition.markers()[1:] == [("abort", producer.epoch + 1)]

    before = producer.describe()
    fenced = Code.PRODUCER_FENCED if versions.end >= 2 else Code.INVALID_PRODUCER_EPOCH
    assert producer.add_partitions(partition.topic) == [fenced]
    assert producer.add_offsets(offset) == fenced
    assert producer.produce(partition, "fenced") == Code.INVALID_PRODUCER_EPOCH
    assert producer.txn_offset_commit(offset, 3) == Code.INVALID_PRODUCER_EPOCH
    assert producer.end_txn(commit=True) == producer.end_txn(commit=False) == fenced
    if versions.init >= 3:
        assert producer.init_producer_id() == (fenced if versions.init >= 4 else Code.INVALID_PRODUCER_EPOCH)
    assert (producer.describe(), partition.read(), offset.stable()) == (before, ["committed"], 1)


def test_init_producer_id_bumps_the_epoch_once_per_request(brokers: Brokers) -> None:
    first = Producer(brokers, V2).start()
    second = first.successor()
    assert (first.epoch, second.epoch, second.producer_id) == (0, 1, first.producer_id)
    assert first.init_producer_id() == Code.PRODUCER_FENCED
    assert second.copy().start().epoch == second.copy().start().epoch == 2
    assert second.copy(epoch=7).init_producer_id() == Code.PRODUCER_FENCED
    assert second.copy(producer_id=first.producer_id + 1, epoch=2).init_producer_id() == Code.PRODUCER_FENCED


def test_a_producer_bumps_its_own_epoch_during_a_transaction(producer: Producer, partition: Partition) -> None:
    producer.send(partition, "aborted")
    assert producer.start().epoch == 1
    producer.send(partition, "committed")
    producer.commit()
    assert partition.read() == ["committed"]


@pytest.mark.parametrize(("fields", "error"), [
    ({"timeout_ms": 900_001}, Code.INVALID_TRANSACTION_TIMEOUT), ({"timeout_ms": 0}, Code.INVALID_TRANSACTION_TIMEOUT),
    ({"timeout_ms": -1}, Code.INVALID_TRANSACTION_TIMEOUT), (dict(producer_id=5), Code.INVALID_REQUEST),
    (dict(epoch=5), Code.INVALID_REQUEST),
])
def test_an_invalid_init_producer_id_request_creates_no_state(brokers: Brokers, fields: Message, error: Code) -> None:
    producer = Producer(brokers, V2, **fields)
    assert producer.init_producer_id() == error
    assert producer.describe()["ErrorCode"] == Code.TRANSACTIONAL_ID_NOT_FOUND


def test_an_empty_transactional_id_is_invalid(brokers: Brokers) -> None:
    for api, fields in _COORDINATOR_REQUESTS.items():
        assert brokers.send(1, api, 1, TransactionalId="", **fields)["ErrorCode"] == Code.INVALID_REQUEST


def test_a_broker_that_does_not_coordinate_the_transaction_returns_not_coordinator(producer: Producer) -> None:
    other = producer.coordinator() % 3 + 1
    for api, fields in _COORDINATOR_REQUESTS.items():
        assert producer.brokers.send(other, api, 4, **producer.identity, **fields)["ErrorCode"] == Code.NOT_COORDINATOR


def test_a_request_with_a_wrong_producer_id_or_epoch_changes_nothing(
    producer: Producer, partition: Partition, offset: GroupOffset
) -> None:
    before, unmapped = producer.describe(), Code.INVALID_PRODUCER_ID_MAPPING
    for wrong, from_coordinator, from_leader in (
        (producer.copy(transactional_id=unique("unknown")), unmapped, unmapped),
        (producer.copy(producer_id=producer.producer_id + 1), unmapped, unmapped),
        (producer.copy(epoch=9), Code.PRODUCER_FENCED, Code.INVALID_PRODUCER_EPOCH),
    ):
        assert wrong.add_partitions(partition.topic) == [from_coordinator]
        assert wrong.add_offsets(offset) == wrong.end_txn(commit=False) == from_coordinator
        assert wrong.produce(partition, "rejected") == wrong.txn_offset_commit(offset, 1) == from_leader
    assert (producer.describe(), partition.offset(committed=False), offset.fetch()) == (before, 0, -1)


def test_one_unknown_partition_fails_the_whole_add_partitions_to_txn_request(
    brokers: Brokers, partition: Partition
) -> None:
    producer = Producer(brokers, V1).start()
    errors = producer.add_partitions(partition.topic, unique("absent"))
    assert errors == [Code.OPERATION_NOT_ATTEMPTED, Code.UNKNOWN_TOPIC_OR_PARTITION]
    assert producer.describe()["TransactionState"] == "Empty"


@pytest.mark.parametrize("outcome", ["commit", "abort"])
def test_end_txn_can_be_repeated_but_not_reversed(producer: Producer, partition: Partition, outcome: str) -> None:
    producer.send(partition, "a")
    retry, commit = producer.copy(), outcome == "commit"
    getattr(producer, outcome)()
    assert retry.end_txn(not commit) == Code.INVALID_TXN_STATE
    assert retry.end_txn(commit) == Code.NONE
    assert retry.epoch == producer.epoch == (1 if producer.versions == V2 else 0)
    assert partition.markers() == [(outcome, producer.epoch)]


def test_transaction_version_1_cannot_end_an_empty_transaction(brokers: Brokers) -> None:
    producer = Producer(brokers, V1).start()
    assert producer.end_txn(commit=True) == producer.end_txn(commit=False) == Code.INVALID_TXN_STATE


def test_transaction_version_2_can_abort_but_not_commit_an_empty_transaction(
    brokers: Brokers, partition: Partition
) -> None:
    producer = Producer(brokers, V2).start().successor()
    assert producer.copy(epoch=0).end_txn(commit=False) == Code.PRODUCER_FENCED
    for state in ("Empty", "CompleteAbort", "CompleteCommit"):
        if state == "CompleteCommit":
            producer.send(partition, "a")
            producer.commit()
        epoch = producer.epoch
        assert producer.end_txn(commit=True) == Code.INVALID_TXN_STATE
        assert producer.describe()["TransactionState"] == state
        producer.abort()
        assert producer.epoch == epoch + 1
    assert partition.markers() == [("commit", 4)]


@pytest.mark.full
def test_a_transaction_timeout_aborts_the_transaction_and_fences_the_producer(
    brokers: Brokers, versions: Versions, offset: GroupOffset
) -> None:
    partition, producer = offset.partition, Producer(brokers, versions, timeout_ms=3000).start()
    offset.commit(1)
    began = time.monotonic()
    producer.send(partition, "aborted")
    producer.send_offset(offset, 2)
    producer.wait_for("CompleteAbort")
    assert 2.9 < time.monotonic() - began < 3 + 15, "transactions-time-out"
    assert (partition.markers(), offset.stable()) == ([("abort", 1)], 1)
    assert producer.produce(partition, "late") == Code.INVALID_PRODUCER_EPOCH
    errors = [producer.copy().end_txn(commit) for commit in (True, False)]
    assert errors == ([Code.INVALID_TXN_STATE, Code.NONE] if versions == V2 else [Code.PRODUCER_FENCED] * 2)
    assert producer.start().epoch == 1
    producer.send(partition, "committed")
    producer.commit()
    assert partition.read() == ["committed"]


@pytest.mark.full
def test_an_idle_transactional_id_expires_unless_its_transaction_is_open(
    start_cluster: Callable[..., LocalCluster]
) -> None:
    brokers = Brokers(start_cluster(SETTINGS | {
        "transactional.id.expiration.ms": "4000", "transaction.remove.expired.transaction.cleanup.interval.ms": "200",
    }))
    partition, active = Partition(brokers), Producer(brokers, V2).start()
    active.send(partition, "a")
    idle = Producer(brokers, V2).start()
    until("expiry", LIMIT_S, lambda: idle.describe()["ErrorCode"] == Code.TRANSACTIONAL_ID_NOT_FOUND, poll_s=0.2)
    errors = {*idle.add_partitions(partition.topic), idle.produce(partition, "b"), idle.end_txn(commit=False)}
    assert errors == {Code.INVALID_PRODUCER_ID_MAPPING}
    renewed = idle.copy().start()
    assert renewed.epoch == 0 and renewed.producer_id != idle.producer_id
    active.commit()
    assert partition.read() == ["a"]


def test_a_transaction_commits_although_one_of_its_topics_was_deleted(producer: Producer, partition: Partition) -> None:
    deleted = Partition(producer.brokers)
    producer.send(deleted, "a")
    producer.send(partition, "b")
    producer.brokers.admin.delete_topics([deleted.topic])[deleted.topic].result(LIMIT_S)
    producer.commit()
    assert partition.read() == ["b"]


def test_a_transaction_is_described(producer: Producer, partition: Partition) -> None:
    empty = producer.identity | dict(
        ErrorCode=0, TransactionState="Empty", TransactionTimeoutMs=120_000, TransactionStartTimeMs=-1, Topics=[]
    )
    assert producer.describe() == empty
    producer.send(partition, "a")
    started = empty | {"TransactionStartTimeMs": pytest.approx(time.time() * 1000, abs=20_000)}
    topics = [dict(Topic=partition.topic, Partitions=[0])]
    assert producer.describe() == started | {"TransactionState": "Ongoing", "Topics": topics}
    producer.commit()
    assert producer.describe() == started | {"TransactionState": "CompleteCommit", "ProducerEpoch": producer.epoch}


def test_transactions_are_listed_by_filter(brokers: Brokers, partition: Partition) -> None:
    producer = Producer(brokers, V2).start()
    producer.send(partition, "a")
    name = producer.transactional_id

    def request(
        version: int = 2, node: Callable[[], int] = producer.coordinator, states: Sequence[str] = (),
        producer_ids: Sequence[int] = (), duration: int = -1, pattern: str | None = None,
    ) -> Message:
        filters = dict(StateFilters=states, ProducerIdFilters=producer_ids, DurationFilter=duration)
        return brokers.call(node, "ListTransactions", version, TransactionalIdPattern=pattern, **filters)

    def is_listed(**arguments: Any) -> bool:
        row = {"TransactionalId": name, "ProducerId": producer.producer_id, "TransactionState": "Ongoing"}
        return row in request(**arguments)["TransactionStates"]

    assert all(is_listed(version=version) for version in range(3))
    assert not is_listed(node=lambda: producer.coordinator() % 3 + 1)
    assert is_listed(states=["Ongoing", "Empty"]) and not is_listed(states=["Empty"])
    assert request(states=["Open"])["UnknownStateFilters"] == ["Open"] and not is_listed(states=["Open"])
    assert is_listed(producer_ids=[producer.producer_id]) and not is_listed(producer_ids=[producer.producer_id + 1])
    assert is_listed(duration=0) and not is_listed(duration=600_000)
    assert is_listed(pattern=f"{name[:-1]}.") and is_listed(pattern="") and not is_listed(pattern=name[:-1])
    assert request(pattern="(")["ErrorCode"] == Code.INVALID_REGULAR_EXPRESSION
