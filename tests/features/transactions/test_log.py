"""Partition leaders check transactional writes and serve read_committed like Apache Kafka."""


import pytest

from harness.codec import Client
from harness.codes import Code
from harness.protocol.brokers import LIMIT_S, Brokers
from harness.protocol.partition import EARLIEST, Partition, batch, batches
from harness.protocol.producer import Producer
from harness.protocol.versions import V1, V2
from harness.requests import only_partition
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")


def test_a_transaction_spans_all_brokers(producer: Producer) -> None:
    partitions = [Partition(producer.brokers, replicas=replicas) for replicas in ((1, 2, 3), (2, 3, 1), (3, 1, 2))]
    for number in range(5):
        for partition in partitions:
            producer.send(partition, str(number))
        assert producer.end_txn(commit=number % 2 == 0) == Code.NONE
    producer.wait_for("CompleteCommit")
    assert [partition.read() for partition in partitions] == [["0", "2", "4"]] * 3


def test_the_oldest_open_transaction_bounds_read_committed(producer: Producer, partition: Partition) -> None:
    other = Producer(producer.brokers, producer.versions).start()
    partition.append("a")
    producer.send(partition, "b", "c")
    other.send(partition, "d")
    other.commit()
    for start in range(6):
        fetched = partition.fetch(start)
        assert (fetched["HighWatermark"], fetched["LastStableOffset"], fetched["AbortedTransactions"]) == (5, 1, [])
        assert len(batches(fetched)) == (1 if start == 0 else 0)
    assert (partition.offset(), partition.offset(committed=False)) == (1, 5)
    assert partition.fetch(committed=False)["LastStableOffset"] == 1
    other.send(partition, "open")
    producer.commit()
    assert (partition.offset(), partition.read()) == (5, ["a", "b", "c", "d"])


def test_aborted_records_are_hidden_from_every_start_offset(producer: Producer) -> None:
    partition = Partition(producer.brokers, {"segment.ms": "1"})
    other = Producer(producer.brokers, producer.versions).start()
    producer.send(partition, "aborted")
    other.send(partition, "aborted")
    other.abort()
    other.send(partition, "3")
    producer.send(partition, "aborted", "aborted")
    other.commit()
    partition.append("7")
    producer.abort()
    producer.send(partition, "9")
    producer.commit()
    for start in range(12):
        expected = [str(offset) for offset in (3, 7, 9) if offset >= start]
        assert partition.read(start) == partition.read(start, max_bytes=1) == expected


@pytest.mark.parametrize(("version", "error"), [(10, Code.INVALID_TXN_STATE), (11, Code.TRANSACTION_ABORTABLE)])
def test_transaction_version_1_verifies_that_a_written_partition_was_added(
    brokers: Brokers, partition: Partition, version: int, error: Code
) -> None:
    producer = Producer(brokers, V1._replace(produce=version)).start()
    assert producer.produce(partition, "not added") == error
    producer.send(partition, "a")
    producer.commit()
    assert producer.produce(partition, "not added again") == error
    assert partition.offset() == partition.offset(committed=False) == 2


def test_transaction_version_1_sequences_continue_across_transactions(brokers: Brokers, partition: Partition) -> None:
    producer = Producer(brokers, V1).start()
    producer.send(partition, "a", "b")
    producer.commit()
    producer.add_partitions(partition.topic)
    assert producer.produce(partition, "c", sequence=3) == Code.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert producer.produce(partition, "c", sequence=2) == Code.NONE


def test_transaction_version_2_sequences_start_at_zero(brokers: Brokers, partition: Partition) -> None:
    producer = Producer(brokers, V2).start()
    for _ in range(2):
        assert producer.produce(partition, "rejected", sequence=1) == Code.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert producer.describe()["Topics"] == [dict(Topic=partition.topic, Partitions=[0])]
        assert producer.produce(partition, "a", sequence=0) == Code.NONE
        producer.commit()
    assert partition.read() == ["a", "a"]


def test_a_repeated_batch_is_stored_once(producer: Producer, partition: Partition) -> None:
    for value, sequence in (("a", 0), ("a", 0), ("b", 1), ("a", 0)):
        producer.send(partition, value, sequence=sequence)
    producer.commit()
    assert partition.read() == ["a", "b"]


def test_pipelined_batches_keep_their_order_during_transaction_verification(
    producer: Producer, partition: Partition
) -> None:
    producer.add_partitions(partition.topic)
    assert partition.offset() == 0
    with Client(producer.brokers.addresses[partition.leader()]) as connection:
        for sequence in range(5):
            records = batch(["a"], producer.producer_id, producer.epoch, sequence, True)
            request = partition.produce_request(records, producer.transactional_id)
            connection.send("Produce", producer.versions.produce, **request)
        assert [only_partition(connection.receive())["BaseOffset"] for _ in range(5)] == list(range(5))


def test_produce_rejects_batches_with_a_wrong_transactional_flag_or_for_an_internal_topic(
    producer: Producer, partition: Partition
) -> None:
    producer.send(partition, "a")
    for transactional, error in ((True, Code.TRANSACTIONAL_ID_AUTHORIZATION_FAILED), (False, Code.INVALID_TXN_STATE)):
        records = batch(["rejected"], producer.producer_id, producer.epoch, 1, transactional)
        assert partition.produce(records, producer.versions.produce)["ErrorCode"] == error
    internal = Partition(producer.brokers, topic="__transaction_state")
    assert internal.produce(batch(["rejected"]))["ErrorCode"] == Code.INVALID_TOPIC_EXCEPTION
    producer.commit()
    assert partition.read() == ["a"]


def test_an_added_partition_without_records_gets_a_marker(brokers: Brokers, partition: Partition) -> None:
    producer = Producer(brokers, V1).start()
    producer.add_partitions(partition.topic)
    partition.append("a")
    assert partition.offset() == 1
    producer.abort()
    assert (partition.markers(), partition.fetch()["AbortedTransactions"]) == ([("abort", 0)], [])


def test_an_operators_abort_checks_the_producer_epoch_and_the_coordinator_epoch(
    producer: Producer, partition: Partition
) -> None:
    producer = producer.successor()
    producer.send(partition, "a")
    producer.commit()
    producer.send(partition, "aborted")
    (state,) = partition.producers()
    assert (state["ProducerId"], state["ProducerEpoch"]) == (producer.producer_id, producer.epoch)
    assert state["CurrentTxnStartOffset"] == 2

    def abort(**changes: int) -> int:
        marker = producer.marker(partition, CoordinatorEpoch=state["CoordinatorEpoch"]) | changes
        response = producer.brokers.call(partition.leader, "WriteTxnMarkers", 1, Markers=[marker])
        return only_partition(response["Markers"][0])["ErrorCode"]

    assert abort(ProducerEpoch=producer.epoch - 1) == Code.INVALID_PRODUCER_EPOCH
    assert abort(CoordinatorEpoch=state["CoordinatorEpoch"] - 1) == Code.TRANSACTION_COORDINATOR_FENCED
    assert (partition.offset(), abort()) == (2, Code.NONE)
    assert (partition.offset(), partition.read()) == (4, ["a"])
    assert partition.producers()[0]["CurrentTxnStartOffset"] == -1


@pytest.mark.parametrize(("outcome", "expected"), [("commit", ["b", "c"]), ("abort", ["c"])])
def test_a_transaction_stays_open_after_delete_records_removes_its_first_record(
    producer: Producer, partition: Partition, outcome: str, expected: list[str]
) -> None:
    producer.send(partition, "a")
    producer.send(partition, "b")
    partition.append("c")
    partition.delete_records(1)
    assert (partition.offset(), partition.read()) == (1, [])
    getattr(producer, outcome)()
    assert (partition.offset(), partition.read()) == (4, expected)


@pytest.mark.full
def test_a_transaction_stays_open_after_retention_removes_its_first_record(producer: Producer) -> None:
    partition = Partition(producer.brokers, {"retention.ms": "3600000"})
    producer.send(partition, "expired", timestamp=1000)
    until("retention", LIMIT_S, lambda: partition.offset(EARLIEST) == 1, poll_s=0.2)
    producer.send(partition, "aborted")
    partition.append("a")
    assert (partition.offset(), partition.read()) == (1, [])
    producer.abort()
    assert partition.read() == ["a"]
