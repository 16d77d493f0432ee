"""Segments and partitions are not limited by the limit on open files (guarantee `bounded-resources`)."""

import os
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import NewTopic, OffsetSpec

from harness import http, raw, requests, topics
from harness.batches import batch_of
from harness.codec import Client
from harness.ottla import Launch, OttlaProcesses
from harness.waiting import until

TOPIC, FIRST_MS = "many", 1_700_000_000_000
#: Segments that the broker rolls itself. Each takes several fsyncs, so the test writes the others.
ROLLED = 260


@contextmanager
def broker(binary: Path, limit: int, partitions: int, config: dict[str, str]) -> Iterator[OttlaProcesses]:
    """Starts one node with a topic and `limit` file descriptors. On exit, checks that it still accepts clients."""
    cluster = OttlaProcesses(binary, brokers=1)
    cluster.launch[1] = Launch(prefix=("prlimit", f"--nofile={limit}:{limit}"))
    with cluster, ExitStack() as clients:
        admin = topics.admin(cluster.bootstrap)
        admin.create_topics([NewTopic(TOPIC, partitions, 1, config={"retention.ms": "-1", **config})])[TOPIC].result(60)
        for partition in range(partitions):
            until("a leader", 60, lambda: end_offset(cluster, partition) == 0)
        yield cluster
        assert len(os.listdir(f"/proc/{cluster.process(1).pid}/fd")) < limit * 3 // 4
        for _ in range(limit // 5):
            assert clients.enter_context(Client(cluster.address(1))).served()
        assert "Too many open files" not in cluster.log(1)


def end_offset(cluster: OttlaProcesses, partition: int) -> int:
    return raw.end_offset(cluster.address(1), TOPIC, partition)[1]


def batch(number: int) -> bytes:
    """Encodes a one-record batch whose timestamp grows by 10 ms with each `number`."""
    return batch_of([b"%08d" % number], timestamp=FIRST_MS + 10 * number).encode()


def produce(cluster: OttlaProcesses, partitions: int, records: int) -> None:
    with Client(cluster.address(1), limit_s=60) as client:
        # One request at a time: batches that are appended together would share a segment.
        for number in range(records):
            entries = dict.fromkeys(range(partitions), batch(number))
            response = client.call("Produce", 7, **requests.produce_batches(TOPIC, entries, TimeoutMs=60_000))
            assert set(requests.produced(response).values()) == {(0, number)}


def write_segment(directory: Path, offset: int) -> None:
    """Writes a segment with one batch in leader epoch 0, and its indexes."""
    path, data = directory / f"{offset:020}.log", batch(offset)
    path.write_bytes(struct.pack(">qii", offset, len(data) - 12, 0) + data[16:])
    path.with_suffix(".index").touch()
    path.with_suffix(".timeindex").write_bytes(struct.pack(">qi", FIRST_MS + 10 * offset, 0))


def consume(cluster: OttlaProcesses, partitions: int, records: int) -> None:
    found: list[list[int]] = [[] for _ in range(partitions)]
    with Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "-", "enable.auto.commit": False}) as consumer:
        consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(partitions)])
        for _ in range(partitions * records):
            message = consumer.poll(30)
            assert message is not None and message.error() is None
            found[message.partition()].append(int(message.value()))
    assert found == [list(range(records))] * partitions


@pytest.mark.parametrize(
    ("segments", "limit"),
    [(500, 256), pytest.param(20_000, 1024, marks=[pytest.mark.full, pytest.mark.timeout(900)])],
)
def test_a_broker_serves_more_segments_than_it_may_have_open_files(binary: Path, segments: int, limit: int) -> None:
    with broker(binary, limit, 1, {"segment.ms": "1"}) as cluster:
        produce(cluster, 1, ROLLED)
        cluster.stop(1)
        directory = cluster.data_dir(1) / f"{TOPIC}-0"
        for offset in range(ROLLED, segments):
            write_segment(directory, offset)
        assert len(list(directory.glob("*.log"))) == segments
        for end in cluster.stop, cluster.kill:
            cluster.restart(1)
            end(1)
        cluster.restart(1)
        consume(cluster, 1, segments)

        admin, partition = topics.admin(cluster.bootstrap), TopicPartition(TOPIC, 0)
        by_time = OffsetSpec.for_timestamp(FIRST_MS + 10 * (segments - 2))
        for spec, offset in (by_time, segments - 2), (OffsetSpec.max_timestamp(), segments - 1):
            assert admin.list_offsets({partition: spec})[partition].result(60).offset == offset

        listener = cluster.nodes[1].http
        cluster.cli.with_limit(300).run("scrub")
        assert http.metric(listener, "ottla_broker_scrubbed_bytes_total") >= segments * len(batch(0))
        assert http.metric(listener, "process_max_fds") == limit

        for deleted in admin.delete_records([TopicPartition(TOPIC, 0, segments // 2)]).values():
            deleted.result(60)
        until("the removal of the files", 60, lambda: len(list(directory.glob("*.log"))) == segments // 2, poll_s=0.5)


@pytest.mark.parametrize("flush_messages", ["1", pytest.param("1000000", marks=pytest.mark.full)])
def test_a_broker_serves_more_partitions_than_it_may_have_open_files(binary: Path, flush_messages: str) -> None:
    with broker(binary, 256, 300, {"flush.messages": flush_messages}) as cluster:
        produce(cluster, 300, 3)
        cluster.kill(1)
        cluster.restart(1)
        consume(cluster, 300, 3)


@pytest.mark.full
def test_a_connection_flood_leaves_enough_file_descriptors_for_the_logs(binary: Path) -> None:
    with broker(binary, 256, 1, {"segment.ms": "1"}) as cluster, ExitStack() as flood:
        for _ in range(300):
            flood.enter_context(socket.create_connection(cluster.address(1), 5, ("127.0.0.66", 0)))
        produce(cluster, 1, 3)
        flood.close()
        until("the connections are closed", 10, lambda: len(os.listdir(f"/proc/{cluster.process(1).pid}/fd")) < 100)
