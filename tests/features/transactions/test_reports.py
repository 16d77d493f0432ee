"""Scenarios derived from public reports of wrong results in Kafka-compatible systems. Each test cites its source."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.clients.moves import Moves
from harness.codes import Code
from harness.protocol.brokers import LIMIT_S, Brokers
from harness.protocol.partition import COMPACT, GroupOffset, Partition
from harness.protocol.producer import Producer
from harness.protocol.versions import V1, V2
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.quick
@pytest.mark.parametrize("commit", [True, False])
def test_transaction_version_2_rejects_delayed_requests(brokers: Brokers, offset: GroupOffset, commit: bool) -> None:
    """https://jepsen.io/analyses/bufstream-0.1.0 (KAFKA-17754): a delayed EndTxn ended the next transaction.

    See the guarantee `transaction-fencing`.
    """
    partition, producer = offset.partition, Producer(brokers, V2).start()
    producer.send(partition, "first")
    delayed = producer.copy()
    assert producer.end_txn(commit) == Code.NONE
    producer.send(partition, "second")
    assert delayed.end_txn(commit) == Code.PRODUCER_FENCED
    assert delayed.produce(partition, "late") == delayed.txn_offset_commit(offset, 1) == Code.INVALID_PRODUCER_EPOCH
    (producer.abort if commit else producer.commit)()
    assert (partition.read(), offset.fetch()) == (["first" if commit else "second"], -1)


def test_transaction_version_1_cannot_recognize_a_delayed_end_txn(brokers: Brokers, partition: Partition) -> None:
    """This is the limit of transaction protocol version 1 that docs/guide/transactions.md describes."""
    producer = Producer(brokers, V1).start()
    producer.send(partition, "first")
    delayed = producer.copy()
    producer.commit()
    producer.send(partition, "second")
    delayed.commit()
    assert producer.end_txn(commit=False) == Code.INVALID_TXN_STATE
    assert partition.read() == ["first", "second"]


def test_the_record_at_the_last_stable_offset_is_hidden(producer: Producer, partition: Partition) -> None:
    """https://github.com/redpanda-data/redpanda/pull/3036: the read limit was one offset too high."""
    for start in (0, 2):
        producer.send(partition, "aborted")
        assert not partition.fetch(start, max_bytes=1)["Records"]
        assert partition.read() == []
        producer.abort()


def test_read_uncommitted_delivers_aborted_records(producer: Producer, partition: Partition) -> None:
    """https://github.com/redpanda-data/redpanda/issues/6630: clients applied an aborted list they had not requested."""
    producer.send(partition, "aborted")
    producer.abort()
    assert partition.fetch(committed=False)["AbortedTransactions"] is None
    assert partition.read(committed=False) == ["aborted"]


def test_a_timestamp_lookup_respects_the_isolation_level(producer: Producer, partition: Partition, target: str) -> None:
    """https://github.com/redpanda-data/redpanda/pull/3161: the result could be inside an open transaction."""
    now, max_timestamp = int(time.time() * 1000), -3
    partition.append("a", timestamp=now - 1)
    producer.send(partition, "b", timestamp=now)
    assert (partition.offset(now), partition.offset(now, committed=False)) == (-1, 1)
    assert partition.offset(max_timestamp, committed=False) == 1
    # Kafka finds the hidden record and returns no offset. Ottla searches only the visible records.
    assert partition.offset(max_timestamp) == (-1 if target == "kafka" else 0)
    producer.commit()
    assert partition.offset(now) == 1


def test_a_transaction_uses_exactly_one_extra_offset_for_its_marker(producer: Producer, partition: Partition) -> None:
    """https://github.com/redpanda-data/redpanda/issues/13364: offsets after an abort differed from Kafka's."""
    producer.send(partition, "a", "b", "c")
    producer.abort()
    assert [found.base_offset for found in partition.stored_batches()] == [0, 3]
    assert partition.offset() == 4


def test_a_long_poll_fetch_returns_the_list_of_aborted_transactions(producer: Producer, partition: Partition) -> None:
    """https://github.com/streamnative/kop/issues/1283: a tailing consumer saw records that were aborted later."""
    with ThreadPoolExecutor() as pool:
        for start in (0, 2, 4):
            waiting = pool.submit(partition.fetch, start, wait_ms=25_000)
            producer.send(partition, "aborted")
            with pytest.raises(TimeoutError):
                waiting.result(0.1)
            producer.abort()
            aborted = waiting.result(10)["AbortedTransactions"]
            assert aborted == [{"ProducerId": producer.producer_id, "FirstOffset": start}]


def test_offset_fetch_with_require_stable_never_returns_an_outdated_offset(
    producer: Producer, offset: GroupOffset
) -> None:
    """https://github.com/redpanda-data/redpanda/issues/9571: a consumer resumed from the offset before a commit."""
    for number in range(20):
        producer.send_offset(offset, number)
        assert producer.end_txn(commit=True) == Code.NONE
        assert offset.fetch() in (number, "UNSTABLE_OFFSET_COMMIT")


def test_a_transaction_marker_does_not_apply_to_the_offsets_of_the_next_transaction(
    producer: Producer, offset: GroupOffset
) -> None:
    """https://github.com/apache/kafka/pull/18168 (KAFKA-17507): the next transaction overtook a marker's effect."""
    for number in range(20):
        producer.send_offset(offset, number)
        assert producer.end_txn(commit=True) == Code.NONE
        producer.send_offset(offset, 1000)
        assert (offset.fetch(), offset.fetch(require_stable=False)) == ("UNSTABLE_OFFSET_COMMIT", number)
        assert producer.end_txn(commit=False) == Code.NONE


def test_a_non_transactional_offset_commit_supersedes_a_pending_offset(producer: Producer, offset: GroupOffset) -> None:
    """https://github.com/redpanda-data/redpanda/pull/31483: memory and log ordered the two commits differently."""
    producer.send_offset(offset, 2)
    offset.commit(1)
    producer.commit()
    assert offset.stable() == 1


def test_a_group_with_only_pending_offsets_does_not_expire(producer: Producer, offset: GroupOffset) -> None:
    """https://github.com/apache/kafka/pull/19496 (KAFKA-19163): the periodic cleanup deleted such a group."""
    producer.send_offset(offset, 1)
    time.sleep(2.5)  # Two cleanup intervals. A cleanup that deletes nothing cannot be observed.
    producer.commit()
    assert offset.stable() == 1


def test_a_producer_can_continue_after_all_its_records_are_deleted(producer: Producer, partition: Partition) -> None:
    """https://github.com/apache/kafka/pull/5448 (KAFKA-7190): purging a topic caused UNKNOWN_PRODUCER_ID."""
    producer.send(partition, "a")
    producer.commit()
    partition.delete_records(2)
    assert [state["ProducerId"] for state in partition.producers()] == [producer.producer_id]
    producer.send(partition, "b")
    producer.commit()
    assert partition.read() == ["b"]


def test_compaction_does_not_replace_a_committed_record_with_an_aborted_one(producer: Producer) -> None:
    """https://github.com/redpanda-data/redpanda/issues/4827: compaction kept the last record, even if aborted."""
    partition = Partition(producer.brokers, COMPACT)
    producer.send(partition, "key=old", "key=committed")
    producer.commit()
    partition.compact_until("a new segment", lambda: partition.offset() > 4)
    producer.send(partition, "key=aborted")
    partition.compact_until("a pass during the transaction", lambda: partition.read() == ["key=committed"])
    producer.abort()
    partition.compact_until("a pass after the abort", lambda: partition.read(committed=False) == ["key=committed"])
    assert partition.read() == ["key=committed"]


def test_a_replica_built_from_a_compacted_log_hides_aborted_records(producer: Producer) -> None:
    """https://github.com/redpanda-data/redpanda/pull/16295: a marker was compacted away before its records."""
    partition = Partition(producer.brokers, COMPACT | {"segment.ms": "1", "min.insync.replicas": "1"}, [1])
    for value, end in (("a", producer.abort), ("b", producer.commit), ("c", producer.abort), ("d", producer.commit)):
        producer.send(partition, value)
        end()

    def is_clean() -> bool:
        assert partition.read() == ["b", "d"]
        return partition.read(committed=False) == ["b", "d"]

    partition.compact_until("the removal of aborted records", is_clean)
    moves = Moves(producer.brokers.cluster.bootstrap, partition.topic)
    moves.start({0: (2,)})
    until("the new leader", LIMIT_S, lambda: partition.leader() == 2)
    assert is_clean()


def test_a_new_process_can_commit_a_transaction_with_a_stored_producer_id_and_epoch(
    brokers: Brokers, offset: GroupOffset
) -> None:
    """After a restart, Flink's sink commits the transactions of its checkpoint like this, in the older protocol."""
    partition, producer = offset.partition, Producer(brokers, V2).start()
    producer.send(partition, "checkpointed")
    assert producer.copy(versions=V1).end_txn(True) == Code.NONE
    producer.wait_for("CompleteCommit")
    assert producer.copy(versions=V1).end_txn(True) == Code.NONE, "a second restore from the same checkpoint"
    committed, expired = Producer(brokers, V2).start(), Producer(brokers, V2, timeout_ms=1000).start()
    committed.send(partition, "committed")
    restored = committed.copy(versions=V1)
    committed.commit()
    expired.send(partition, "lost")
    expired.wait_for("CompleteAbort")
    # Flink cannot tell these two apart.
    assert [restored.end_txn(True), expired.copy(versions=V1).end_txn(True)] == [Code.PRODUCER_FENCED] * 2
    until("the committed records", LIMIT_S, lambda: partition.read() == ["checkpointed", "committed"])
