"""Share fetches, acknowledgements and offsets behave as on Apache Kafka. A use of `target` marks a difference."""

import time

import pytest
from confluent_kafka.admin import NewPartitions

from harness import requests
from harness.codec import errors
from harness.codes import Code
from harness.protocol import queues
from harness.protocol.brokers import LIMIT_S, Brokers
from harness.protocol.partition import COMPACT, Partition, batches
from harness.protocol.producer import Producer
from harness.protocol.queues import ACCEPT, GAP, REJECT, RELEASE, RENEW, Member, Queue
from harness.protocol.versions import V2

SETTINGS = queues.SETTINGS
pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]
_NO_FETCH = {"MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0}


@pytest.mark.quick
@pytest.mark.parametrize("version", [1, 2])
def test_only_released_records_are_delivered_again(partition: Partition, version: int) -> None:
    queue = Queue(partition, 4)
    first, second = Member(queue, version), Member(queue, version)
    assert first.take() == [(0, 3, 1)]
    assert second.poll() == []
    assert not first.acknowledge((0, 3, ACCEPT, RELEASE, REJECT, GAP))
    assert second.take() == [(1, 1, 2)]
    assert second.poll((1, 1, ACCEPT)) == []
    assert queue.progress()[1] == 0


@pytest.mark.parametrize(("records", "limit", "sizes"), [
    (10, 5, [10, 10, 10, 5, 1, 1, 1, 1, 1, 5, 1, 1, 1, 1, 1, 0]), (16, 10, [16] * 5 + [8, 4, 2, 1, 1]),
    (3, 3, [3, 3, 1, 1, 1, 0]), (3, 2, [3, 3, 0]),
])
def test_fewer_records_are_acquired_at_once_near_the_delivery_count_limit(
    partition: Partition, records: int, limit: int, sizes: list[int]
) -> None:
    member = Member(Queue(partition, records, configs={"share.delivery.count.limit": limit}))
    for size in sizes:
        spans = member.take() if size else member.poll()
        assert sum(last - first + 1 for first, last, _ in spans) == size, spans
        assert not member.acknowledge(*((first, last, RELEASE) for first, last, _ in spans))
    assert (member.queue.progress()[1] == 0) == (sizes[-1] == 0)


def test_share_auto_offset_reset_latest_starts_at_the_log_end_of_the_first_fetch(
    partition: Partition, target: str
) -> None:
    member = Member(queue := Queue(partition, configs={"share.auto.offset.reset": "latest"}))
    queue.append(3)
    assert member.poll(MaxWaitMs=500) == []
    queue.append(2)
    assert member.take() == [(3, 4, 1)]
    # Ottla stores the start offset before the first delivery, Kafka with the first acknowledgement.
    assert queue.progress() == ((-1, -1) if target == "kafka" else (3, 2))


def test_share_auto_offset_reset_by_duration_skips_older_records(partition: Partition) -> None:
    partition.append("old", timestamp=int(time.time() - 7200) * 1000)
    assert Member(Queue(partition, 2, configs={"share.auto.offset.reset": "by_duration:PT1H"})).take() == [(1, 2, 1)]


def test_a_share_member_can_acknowledge_only_records_that_it_has_acquired(partition: Partition) -> None:
    member, other = Member(queue := Queue(partition, 10)), Member(queue)
    assert (member.take(), other.poll()) == ([(0, 9, 1)], [])
    assert other.acknowledge((0, 0, ACCEPT)) == Code.INVALID_RECORD_STATE
    assert not member.acknowledge((2, 2, ACCEPT))
    assert member.acknowledge((1, 1, ACCEPT), (2, 2, ACCEPT)) == Code.INVALID_RECORD_STATE
    assert member.acknowledge((50, 50, ACCEPT)) == Code.INVALID_REQUEST
    assert not member.acknowledge((0, 1, ACCEPT)), "the failed request must not have accepted offset 1"
    assert not member.acknowledge((2, 2, ACCEPT)), "below the start offset"


def test_malformed_share_acknowledgements_are_rejected(partition: Partition) -> None:
    member = Member(Queue(partition, 10))
    member.take()
    for acks in (
        [(3, 2, ACCEPT)], [(0, 2)], [(0, 2, ACCEPT, ACCEPT)], [(0, 0, 5)], [(0, 0, -1)], [(0, 0, RENEW)],
        [(4, 5, ACCEPT), (0, 1, ACCEPT)], [(0, 5, ACCEPT), (3, 6, ACCEPT)],
    ):
        assert member.acknowledge(*acks) == Code.INVALID_REQUEST, acks
    assert not member.acknowledge((0, 9, ACCEPT))


def test_share_group_lag_excludes_acknowledged_and_archived_records(partition: Partition, target: str) -> None:
    member = Member(queue := Queue(partition, 10, 10, 10))
    assert member.take() == [(0, 29, 1)]
    assert not member.acknowledge((12, 14, ACCEPT), (15, 15, REJECT))
    assert queue.progress() == (0, 26)
    assert not member.acknowledge((0, 9, ACCEPT))
    # Kafka's start offset trails by one acknowledgement.
    assert queue.progress() == (0 if target == "kafka" else 10, 16)


@pytest.mark.parametrize(("mode", "last"), [(0, 9), (1, 2)])
def test_every_share_acquire_mode_returns_whole_batches(partition: Partition, mode: int, last: int) -> None:
    member = Member(Queue(partition, 10, 10))
    assert member.take(MaxRecords=3, ShareAcquireMode=mode) == [(0, last, 1)]
    assert [(found.base_offset, found.last_offset) for found in batches({"Records": member.records})] == [(0, 9)]


def test_a_share_fetch_with_zero_max_bytes_acquires_nothing(partition: Partition) -> None:
    member = Member(Queue(partition, 1, 1, 1))
    assert member.take(MaxBytes=1) == [(0, 0, 1)]
    assert member.poll((0, 0, ACCEPT), MaxBytes=0, MaxWaitMs=60_000) == []
    assert member.take() == [(1, 2, 1)]
    assert member.queue.progress()[1] == 2


def test_an_acquisition_lock_expires_unless_it_is_renewed(partition: Partition) -> None:
    member, other = Member(queue := Queue(partition, 2, configs={"share.record.lock.duration.ms": 2000})), Member(queue)
    began = time.monotonic()
    member.take()
    while not (expired := other.poll()):
        assert member.poll((1, 1, RENEW), IsRenewAck=True, **_NO_FETCH) == []
        assert time.monotonic() < began + 20
    assert expired == [(0, 0, 2)]
    assert time.monotonic() >= began + 1.99
    assert member.acknowledge((0, 0, ACCEPT)) == Code.INVALID_RECORD_STATE
    assert not member.acknowledge((1, 1, ACCEPT))
    assert member.send("ShareFetch", IsRenewAck=True)["ErrorCode"] == Code.INVALID_REQUEST


def test_the_renewal_of_acquisition_locks_can_be_disabled(partition: Partition) -> None:
    member = Member(Queue(partition, 1, configs={"share.renew.acknowledge.enable": "false"}))
    member.take()
    assert member.acknowledge((0, 0, RENEW), IsRenewAck=True) == Code.INVALID_RECORD_STATE


@pytest.mark.quick
def test_acquisition_locks_end_with_the_share_session_and_not_with_the_membership(partition: Partition) -> None:
    """Closing once released nothing (KAFKA-17396), and once did not count as a delivery (KAFKA-19972)."""
    queue = Queue(partition, 2)
    first, second, third = Member(queue), Member(queue), Member(queue)
    first.take()
    first.leave()
    assert second.poll() == []
    assert not first.acknowledge((0, 0, ACCEPT), ShareSessionEpoch=-1)
    assert second.take() == [(1, 1, 2)]
    second.client = queue.connect()
    assert third.take() == [(1, 1, 3)]
    assert second.acknowledge((1, 1, ACCEPT)) == Code.SHARE_SESSION_NOT_FOUND


def test_invalid_share_session_epochs_and_ids_get_kafkas_error_codes(partition: Partition) -> None:
    """Clients have sent acknowledgements with epoch 0 after a reconnect (KAFKA-19485, KAFKA-18164)."""
    member = Member(Queue(partition))
    assert member.acknowledge((0, 0, ACCEPT)) == Code.INVALID_SHARE_SESSION_EPOCH
    assert member.acknowledge(ShareSessionEpoch=-1) == Code.SHARE_SESSION_NOT_FOUND
    assert errors(member.send("ShareFetch", [(0, 0, ACCEPT)])) == {Code.INVALID_REQUEST}
    for ids in ({"MemberId": ""}, {"MemberId": "m" * 37}, {"GroupId": None}):
        assert errors(member.send("ShareFetch", **ids)) == {Code.INVALID_REQUEST}, ids
    member.poll()
    assert errors(member.send("ShareFetch", ShareSessionEpoch=2)) == {Code.INVALID_SHARE_SESSION_EPOCH}
    assert member.poll() == []


def test_a_share_session_lists_an_idle_partition_once_and_can_drop_it(partition: Partition) -> None:
    member = Member(queue := Queue(partition))
    (row,) = member.send("ShareFetch")["Responses"][0]["Partitions"]
    assert (row["AcquiredRecords"], row["CurrentLeader"]) == ([], {"LeaderId": 0, "LeaderEpoch": 0})
    assert member.send("ShareFetch")["Responses"] == []
    queue.append(1)
    assert member.poll(ForgottenTopicsData=[{"TopicId": queue.topic_id, "Partitions": [0]}]) == []


def test_a_share_fetch_from_a_follower_returns_the_current_leader(partition: Partition, target: str) -> None:
    member = Member(queue := Queue(partition, 1))
    member.client = queue.connect(2)
    response = member.send("ShareFetch")
    (row,) = response["Responses"][0]["Partitions"]
    assert (row["ErrorCode"], row["CurrentLeader"]["LeaderId"]) == (Code.NOT_LEADER_OR_FOLLOWER, 1)
    assert [node["NodeId"] for node in response["NodeEndpoints"]] == [1]
    unknown = [{"TopicId": b"u" * 16, "Partitions": [{}]}]
    expected = Code.UNKNOWN_SERVER_ERROR if target == "kafka" else Code.UNKNOWN_TOPIC_ID
    assert errors(member.send("ShareFetch", ShareSessionEpoch=0, Topics=unknown)) == {expected}


def test_max_record_locks_limits_the_offset_range_after_the_share_start_offset(partition: Partition) -> None:
    configs = {"share.partition.max.record.locks": 100}
    member = Member(Queue(partition, *[30] * 8, configs=configs))
    assert member.take() == [(0, 119, 1)]
    assert member.poll((1, 119, ACCEPT)) == []
    assert not member.acknowledge((0, 0, ACCEPT))
    assert member.take(ShareAcquireMode=1) == [(120, 219, 1)]


def test_a_share_group_skips_deleted_records(partition: Partition, target: str) -> None:
    """An acknowledgement below the new log start once moved the start offset back (KAFKA-19859)."""
    member = Member(Queue(partition, 10, 10, 10))
    assert member.take(MaxRecords=10) == [(0, 9, 1)]
    partition.delete_records(25)
    # While earlier records are locked, Kafka also delivers the deleted part of the batch.
    assert member.take() == [(20 if target == "kafka" else 25, 29, 1)]
    assert not member.acknowledge((0, 4, ACCEPT), (5, 9, RELEASE))
    assert member.poll((25, 29, ACCEPT)) == []


def test_read_committed_skips_aborted_and_open_transactions(partition: Partition, brokers: Brokers) -> None:
    producer = Producer(brokers, V2).start()
    for end in (producer.commit, producer.abort, producer.commit):
        producer.send(partition, "a", "b")
        end()
    producer.send(partition, "a", "b")
    committed = Queue(partition, configs={"share.isolation.level": "read_committed"})
    assert Member(committed).take() == [(0, 2, 1), (5, 8, 1)]
    assert Member(Queue(partition)).take() == [(0, 10, 1)]


def test_a_share_group_crosses_a_compaction_gap_larger_than_max_record_locks(brokers: Brokers) -> None:
    """Gaps within and between batches (KAFKA-16753)."""
    partition = Partition(brokers, COMPACT)
    for values in (["first", "x=0"], ["x=1"] * 300, ["x=2", "x=3"]):
        partition.append(*values)
    partition.compact_until("compaction", lambda: partition.read() == ["first", "x=3"])
    member, values = Member(Queue(partition, configs={"share.partition.max.record.locks": 100})), []
    while b"x=3" not in values:
        for first, last, _ in member.take():
            records = (record for found in batches({"Records": member.records}) for record in found)
            values += [record.value for record in records if first <= record.offset <= last]
            assert not member.acknowledge((first, last, ACCEPT))
    assert values[:2] == [b"first", b"x=3"]


@pytest.mark.quick
def test_share_group_offsets_can_be_changed_while_the_group_is_empty(partition: Partition) -> None:
    queue = Queue(partition, 10)
    assert queue.delete_offsets() == {Code.GROUP_ID_NOT_FOUND}
    for change, start in (
        (lambda: queue.reset(7), 7), (lambda: queue.reset(2), 2), (queue.delete_offsets, 0), (queue.delete, 0),
    ):
        assert not change()
        member = Member(queue)
        assert member.take() == [(start, 9, 1)]
        assert queue.reset(0) == queue.delete_offsets() == queue.delete() == {Code.NON_EMPTY_GROUP}
        assert not member.acknowledge((start, 9, ACCEPT), ShareSessionEpoch=-1)
        member.client = queue.connect()  # Kafka keeps its cached share partition until the connection closes.
        member.leave()
    assert not queue.delete_offsets()
    assert queue.delete_offsets() == {Code.UNKNOWN_TOPIC_OR_PARTITION}
    assert queue.progress() == (-1, -1)


def test_an_offset_reset_into_the_middle_of_a_batch_delivers_each_later_record_once(partition: Partition) -> None:
    """KAFKA-19954 acquired offsets below the start offset again, and in KAFKA-20034 a reset left no lag."""
    queue = Queue(partition, 20)
    assert not queue.reset(5)
    assert queue.progress() == (5, 15)
    member = Member(queue)
    for first in (5, 10, 15):
        assert member.take(MaxRecords=5, ShareAcquireMode=1) == [(first, first + 4, 1)]
        assert not member.acknowledge((first, first + 4, ACCEPT))
    assert member.poll() == []


def test_a_share_fetch_can_use_the_record_locks_that_its_own_acknowledgements_release(partition: Partition) -> None:
    """KAFKA-19227: the fetch waited until it timed out."""
    member = Member(Queue(partition, 100, 100, configs={"share.partition.max.record.locks": 100}))
    assert member.take(MaxRecords=100) == [(0, 99, 1)]
    began = time.monotonic()
    assert member.poll((0, 99, ACCEPT), MaxWaitMs=10_000) == [(100, 199, 1)]
    assert time.monotonic() - began < 9


def test_a_share_fetch_without_partitions_does_not_block_other_fetches(partition: Partition) -> None:
    """KAFKA-17210."""
    idle, member = Member(queue := Queue(partition, 1)), Member(queue)
    assert idle.poll(Topics=[]) == []
    assert member.take() == [(0, 0, 1)]


@pytest.mark.parametrize("is_added", [True, False], ids=["added", "original"])
def test_share_auto_offset_reset_latest_skips_nothing_in_an_added_partition(
    brokers: Brokers, partition: Partition, target: str, is_added: bool
) -> None:
    """KAFKA-20742, which Kafka 4.3 has. Partition 1 gets a record before the group first fetches it."""
    queue, topic = Queue(partition, configs={"share.auto.offset.reset": "latest"}), partition.topic

    def grow() -> None:
        brokers.admin.create_partitions([NewPartitions(topic, 2, [[1, 2, 3]])])[topic].result(LIMIT_S)

    if not is_added:
        grow()
    member = Member(queue)
    member.poll(MaxWaitMs=500)
    if is_added:
        grow()
    member.await_partition(1)
    member.client.succeed("Produce", 12, **requests.produce(topic, partition=1))
    spans = member.poll(MaxWaitMs=2_000, Topics=[{"TopicId": queue.topic_id, "Partitions": [{"PartitionIndex": 1}]}])
    assert spans == ([(0, 0, 1)] if is_added and target != "kafka" else [])
