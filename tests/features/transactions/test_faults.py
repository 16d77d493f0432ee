"""Ottla's transactions across broker failures, restarts and compaction.

See the guarantees `atomic-transactions`, `transactions-time-out`, `transaction-fencing` and `read-committed-isolation`.
"""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import topics
from harness.clients.moves import Moves
from harness.codec import Client
from harness.codes import Code
from harness.local import LocalCluster
from harness.protocol.brokers import GROUP, LIMIT_S, SETTINGS, TRANSACTION, Brokers
from harness.protocol.partition import COMPACT, EARLIEST, GroupOffset, Partition
from harness.protocol.producer import Producer
from harness.protocol.versions import V1, V2, Versions
from harness.waiting import until

pytestmark = pytest.mark.full


@pytest.fixture
def brokers(start_cluster: Callable[..., LocalCluster]) -> Brokers:
    """A cluster for one test."""
    return Brokers(start_cluster(SETTINGS))


def restart_all(cluster: LocalCluster, how: str = "kill") -> None:
    """Restarts all nodes after a "stop", a "kill", or a kill and the loss of all derived files ("rebuild")."""
    if how == "stop":
        with ThreadPoolExecutor() as pool:
            list(pool.map(cluster.stop, cluster.node_ids))
    else:
        cluster.kill(*filter(cluster.is_running, cluster.node_ids))
    if how == "rebuild":
        for path in [path for node in cluster.node_ids for path in cluster.data_dir(node).glob("*-[0-9]/*")]:
            if path.suffix in (".txnindex", ".snapshot", ".checkpoint") and "metadata" not in path.parent.name:
                path.unlink()
    cluster.start()


def write_history(producer: Producer, offset: GroupOffset) -> None:
    """Commits one transaction, aborts one and leaves one open."""
    for number, end in enumerate((producer.commit, producer.abort, lambda: None)):
        producer.send(offset.partition, ("committed", "aborted", "open")[number])
        producer.send_offset(offset, number)
        end()


def assert_history(producer: Producer, offset: GroupOffset) -> None:
    """Checks the state that `write_history` leaves."""
    assert (producer.describe()["TransactionState"], offset.partition.read()) == ("Ongoing", ["committed"])
    assert (offset.fetch(), offset.fetch(require_stable=False)) == ("UNSTABLE_OFFSET_COMMIT", 0)


def test_an_open_transaction_survives_the_loss_of_its_coordinator_or_a_partition_leader(
    producer: Producer, offset: GroupOffset
) -> None:
    cluster, partition = producer.brokers.cluster, offset.partition
    write_history(producer, offset)
    for role in (producer.coordinator, partition.leader, offset.coordinator):
        cluster.kill(victim := role())
        assert_history(producer, offset)
        producer.send(partition, "more")
        cluster.restart(victim)
        for topic in (partition.topic, "__transaction_state", "__consumer_offsets"):
            topics.wait_in_sync(cluster, topic)
    producer.commit()
    assert (partition.read(), offset.stable()) == (["committed", "open", "more", "more", "more"], 2)


@pytest.mark.parametrize("how", ["stop", "kill", "rebuild"])
def test_transactions_survive_a_restart_of_all_nodes(brokers: Brokers, how: str) -> None:
    producers = [Producer(brokers, versions).start() for versions in (V1, V2)]
    offsets = [GroupOffset(Partition(brokers, config)) for config in ({"segment.ms": "1"}, {})]
    for producer, offset in zip(producers, offsets, strict=True):
        write_history(producer, offset)
    superseded = GroupOffset(offsets[1].partition)
    producers[1].send_offset(superseded, 8)
    superseded.commit(7)
    restart_all(brokers.cluster, how)
    for producer, offset in zip(producers, offsets, strict=True):
        assert_history(producer, offset)
    producers[0].successor()
    retry = producers[1].copy()
    producers[1].commit()
    restart_all(brokers.cluster, how)
    assert (producers[0].end_txn(commit=True), retry.end_txn(commit=True)) == (Code.PRODUCER_FENCED, Code.NONE)
    assert [offset.partition.read() for offset in offsets] == [["committed"], ["committed", "open"]]
    assert [offset.stable() for offset in (*offsets, superseded)] == [0, 2, 7]


@pytest.mark.parametrize("commit", [True, False])
def test_a_new_coordinator_completes_a_decided_transaction(brokers: Brokers, versions: Versions, commit: bool) -> None:
    cluster, producer = brokers.cluster, Producer(brokers, versions, brokers.key_on(1, TRANSACTION)).start()
    # Creates the offsets topic. Until the coordinator knows it, AddOffsetsToTxn gets COORDINATOR_LOAD_IN_PROGRESS.
    brokers.coordinator("g", GROUP)
    online, offline = Partition(brokers), Partition(brokers, {"min.insync.replicas": "1"}, [3])
    producer.send(online, "a")
    producer.send(offline, "a")
    cluster.stop(3)
    outcome, retry = "Commit" if commit else "Abort", producer.copy()
    assert producer.end_txn(commit) == Code.NONE
    assert producer.describe()["TransactionState"] == f"Prepare{outcome}"
    # The coordinator holds the next request only for a bounded time.
    held = brokers.send(1, "AddOffsetsToTxn", 4, **producer.identity, GroupId="g")
    assert held["ErrorCode"] == Code.CONCURRENT_TRANSACTIONS
    cluster.kill(1)
    cluster.restart(3)
    producer.wait_for(f"Complete{outcome}")
    assert (retry.end_txn(not commit), retry.end_txn(commit)) == (Code.INVALID_TXN_STATE, Code.NONE)
    for partition in (online, offline):
        assert partition.read() == (["a"] if commit else [])
        assert partition.offset() == partition.offset(committed=False)


def test_a_new_coordinator_enforces_the_transaction_timeout(brokers: Brokers, offset: GroupOffset) -> None:
    offset.commit(1)
    producer, began = Producer(brokers, V2, timeout_ms=3000).start(), time.monotonic()
    producer.send(offset.partition, "aborted")
    producer.send_offset(offset, 2)
    offset.partition.append("a")
    brokers.cluster.kill(producer.coordinator())
    until("the abort marker", LIMIT_S, lambda: offset.partition.offset() > 0)
    assert time.monotonic() - began < 3 + 15, "transactions-time-out"
    assert (offset.partition.read(), offset.stable()) == (["a"], 1)


def test_a_truncated_abort_marker_has_no_effect(brokers: Brokers) -> None:
    cluster, producer, partition = brokers.cluster, Producer(brokers, V1).start(), Partition(brokers)
    producer.send(partition, "a")
    (segment,) = (cluster.data_dir(1) / f"{partition.topic}-0").glob("*.log")
    before, marker = segment.read_bytes(), producer.marker(partition)
    cluster.kill(2, 3)
    with Client(brokers.addresses[1]) as connection:
        connection.send("WriteTxnMarkers", 1, Markers=[marker])
        until("an unreplicated marker", LIMIT_S, lambda: segment.read_bytes() != before)
        cluster.kill(1)
    cluster.start_node(2)
    cluster.restart(3)
    producer.commit()
    cluster.restart(1)
    topics.wait_in_sync(cluster, partition.topic)
    cluster.stop(partition.leader())
    until("broker 1 leads", LIMIT_S, lambda: partition.leader() == 1)
    assert (partition.markers(), partition.read()) == ([("commit", 0)], ["a"])
    assert partition.fetch()["AbortedTransactions"] == []


@pytest.mark.parametrize("removal", ["retention", "DeleteRecords"])
def test_a_new_replica_learns_of_a_transaction_whose_start_was_deleted(brokers: Brokers, removal: str) -> None:
    retention = {"retention.ms": "3600000" if removal == "retention" else "-1"}
    producer, partition = Producer(brokers, V1).start(), Partition(brokers, retention, [1, 2])
    producer.send(partition, "deleted", timestamp=1000)
    if removal == "DeleteRecords":
        partition.delete_records(1)
    until("the deletion", LIMIT_S, lambda: partition.offset(EARLIEST) == 1)
    producer.send(partition, "aborted")
    partition.append("a")
    Moves(brokers.cluster.bootstrap, partition.topic).start({0: (3, 2)})
    until("the new leader", LIMIT_S, lambda: partition.leader() == 3)
    assert (partition.offset(), partition.read()) == (1, [])
    producer.abort()
    assert partition.read() == ["a"]
    restart_all(brokers.cluster)
    assert partition.read() == ["a"]


@pytest.mark.parametrize("missed", ["abort", "commit"])
def test_a_replica_that_missed_a_compacted_transaction_marker_keeps_the_right_outcome(
    producer: Producer, missed: str
) -> None:
    cluster, partition = producer.brokers.cluster, Partition(producer.brokers, COMPACT)
    producer.send(partition, "first=1")
    cluster.kill(2)
    getattr(producer, missed)()
    # The returning replica must not apply the next marker, which has the opposite outcome, to the first record.
    producer.send(partition, "second=1")
    (producer.commit if missed == "abort" else producer.abort)()
    if missed == "commit":
        partition.append("first=2")
    expected = ["second=1" if missed == "abort" else "first=2"]
    partition.compact_until("the removal of the marker", lambda: missed not in dict(partition.markers()))
    cluster.restart(2)
    topics.wait_in_sync(cluster, partition.topic)
    cluster.stop(1)
    until("broker 2 leads", LIMIT_S, lambda: partition.leader() == 2)
    assert partition.read() == expected
    assert partition.offset() == partition.offset(committed=False)


def test_compaction_leaves_no_empty_control_batch(producer: Producer) -> None:
    """kafka-python and aiokafka raise an error on an empty control batch under read_committed."""
    partition = Partition(producer.brokers, COMPACT)
    producer.send(partition, "aborted")
    producer.successor()
    # A later marker is removed, which proves that the cleaner has finished with the first one.
    later = Producer(producer.brokers, V1).start()
    for end in (later.abort, later.commit):
        later.send(partition, "a")
        end()
    partition.compact_until("the removal of a later marker", lambda: ("abort", 0) not in partition.markers())
    assert partition.markers()[0] == ("abort", 1)
    assert all(found.records_count == 1 for found in partition.stored_batches() if found.is_control_batch)
    assert partition.read() == ["a"]


def test_a_transaction_can_begin_right_after_a_commit_without_a_retry(producer: Producer, offset: GroupOffset) -> None:
    offset.commit(0)
    producer.brokers.retried.clear()
    for number in range(30):
        steps = [lambda: producer.send(offset.partition, "a"), lambda: producer.send_offset(offset, number)]
        for step in reversed(steps) if number % 2 else steps:
            step()
        assert producer.end_txn(commit=True) == Code.NONE
    assert not producer.brokers.retried & {Code.CONCURRENT_TRANSACTIONS, Code.NOT_ENOUGH_REPLICAS}


def test_a_commit_at_the_maximum_producer_epoch_returns_a_new_producer_id(
    start_cluster: Callable[..., LocalCluster]
) -> None:
    brokers = Brokers(start_cluster(SETTINGS | {"log.flush.interval.messages": "1000000"}, brokers=1))
    partition, producer = Partition(brokers), Producer(brokers, V2).start()
    with Client(brokers.addresses[1]) as connection:
        for _ in range(32_766):
            response = connection.call("InitProducerId", 0, **producer.identity, TransactionTimeoutMs=60_000)
    producer.epoch = response["ProducerEpoch"]
    producer.send(partition, "a")
    old = producer.copy()
    producer.commit()
    assert (old.epoch, producer.epoch, partition.markers()) == (32_766, 0, [("commit", 32_767)])
    assert producer.producer_id != old.producer_id
    brokers.cluster.roll(1)
    assert old.produce(partition, "late") in (Code.INVALID_PRODUCER_EPOCH, Code.INVALID_PRODUCER_ID_MAPPING)
    assert (old.end_txn(commit=True), old.identity) == (Code.NONE, producer.identity)
    producer.send(partition, "b")
    producer.commit()
    assert partition.read() == ["a", "b"]
