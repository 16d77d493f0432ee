"""Behavior of Apache Kafka that no specification promises, but on which Node's clients or Kafka UI rely."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from confluent_kafka import Producer
from kafka.record import MemoryRecords

from harness import requests, topics
from harness.codec import Client
from harness.metrics import lines, values
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = pytest.mark.full
SETTINGS = {"ottla.metrics.sample.interval.ms": "300", "transaction.state.log.num.partitions": "1"}


@pytest.fixture
def cluster(shared_cluster: OttlaProcesses) -> OttlaProcesses:
    return shared_cluster


def _leader_of(cluster: OttlaProcesses, topic: str, *replicas: int) -> Client:
    topics.assign(cluster.bootstrap, topic, [list(replicas)])
    client = Client(cluster.address(replicas[0]))
    until("the leader", 30, lambda: not requests.only_partition(_end(client, topic))["ErrorCode"])
    return client


def _end(client: Client, topic: str, **fields: int) -> dict:
    return client.call("ListOffsets", 7, **requests.list_offsets(topic) | fields)


def _partition(client: Client, topic: str) -> dict:
    return client.call("Metadata", 12, **requests.metadata(topic))["Topics"][0]["Partitions"][0]


def test_a_lone_replica_has_a_record_as_soon_as_acks_1_is_answered(cluster: OttlaProcesses) -> None:
    """Twelve tests of kafkajs 2.2.4 need this."""
    client = _leader_of(cluster, "lone", 1)
    for count in range(1, 200):
        client.succeed("Produce", 9, **requests.produce("lone") | {"Acks": 1})
        assert requests.only_partition(_end(client, "lone"))["Offset"] == count


def test_a_fetch_does_not_end_at_the_emptied_last_batch_of_a_compacted_segment(cluster: OttlaProcesses) -> None:
    """kafkajs advances only by records, so it would repeat such a fetch for ever: tulios/kafkajs#1072."""
    client = _leader_of(cluster, "sparse", 1)
    config = {"cleanup.policy": "compact", "segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0"}
    topics.configure(cluster.bootstrap, "sparse", config)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    # Each segment has a large record that stays, and ends with one that the next segment replaces.
    for index in range(4):
        for key, value in (str(index), bytes(700_000)), ("replaced", b""):
            producer.produce("sparse", value, key)
            assert producer.flush(30) == 0

    def first_offset_from(offset: int) -> int | None:
        fetched = client.succeed("Fetch", 12, **requests.fetch("sparse", offset=offset))
        batches = MemoryRecords(requests.only_partition(fetched)["Records"])
        return next((record.offset for batch in iter(batches.next_batch, None) for record in batch), None)

    until("compaction", 60, lambda: first_offset_from(1) != 1)
    assert first_offset_from(1) == 2


def test_aborted_transactions_are_sorted_by_their_first_offset(cluster: OttlaProcesses) -> None:
    """Otherwise kafkajs 2.2.4 delivers the early records of a transaction that encloses another."""
    client = _leader_of(cluster, "nested", 1, 2, 3)
    outer, inner = (Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": id}) for id in "ab")
    for producer in outer, inner:
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce("nested", b"aborted")
        producer.flush(30)
    for producer, end in (inner, 3), (outer, 4):
        producer.abort_transaction(30)
        until("the marker", 30, lambda end=end: requests.only_partition(_end(client, "nested"))["Offset"] == end)
    fetched = client.succeed("Fetch", 12, **requests.fetch("nested") | {"IsolationLevel": 1})
    assert [it["FirstOffset"] for it in requests.only_partition(fetched)["AbortedTransactions"]] == [0, 1]


def test_a_success_has_no_message(cluster: OttlaProcesses) -> None:
    client = Client(cluster.address(1))
    (created,) = client.succeed("CreateTopics", 7, **requests.create_topic("quiet"))["Topics"]
    change = requests.set_config(2, "quiet", "retention.ms", "1000000")
    (changed,) = client.succeed("IncrementalAlterConfigs", 1, **change)["Responses"]
    assert (created["ErrorMessage"], changed["ErrorMessage"]) == (None, None)


def test_kafka_ui_finds_the_throughput_and_only_numbers(cluster: OttlaProcesses) -> None:
    _leader_of(cluster, "busy", 1).succeed("Produce", 9, **requests.produce("busy"))
    metric = "kafka_server_brokertopicmetrics_fifteenminuterate"
    until("a rate", 30, lambda: any(values(cluster, metric, topic="busy")))
    page = [line for node in cluster.node_ids for line in lines(cluster, node)]
    assert any(line.startswith(metric + '{name="BytesInPerSec"} ') for line in page)
    assert not [line for line in page if line.endswith(" NaN")]


def test_a_stopping_node_names_its_successor_and_leaves_no_replica_in_sync(cluster: OttlaProcesses) -> None:
    """kafka-ts 1.5.0 asks the same broker for metadata 100 ms after an error. Kafka UI counts the replicas in sync."""
    _leader_of(cluster, "stays", 3)
    client = _leader_of(cluster, "moves", 3, 1)
    topics.wait_in_sync(cluster, "moves")
    answered = []
    with ThreadPoolExecutor() as pool, suppress(OSError, EOFError):
        pool.submit(cluster.stop, 3)
        while True:
            if _partition(client, "moves")["LeaderId"] == 1:
                answered.append(time.monotonic())
    assert answered[-1] - answered[0] > 0.5
    other = Client(cluster.address(1))
    until("an empty ISR", 30, lambda: _partition(other, "stays")["IsrNodes"] == [])
    cluster.restart(3)
