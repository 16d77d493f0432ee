"""Tests transactions with kafka-python, which uses transaction protocol version 1."""

from typing import Any

import pytest
from kafka import TopicPartition
from kafka.errors import KafkaError
from kafka.structs import OffsetAndMetadata

from harness.assertions import equal
from protocol.compat.kafka_python.common import VERSION, assigned, consumer, fresh, new_topic, producer, read, send

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

_FENCED = "ProducerFenced|InvalidProducerEpoch"


def _begin(client: Any, topic: str, value: bytes, partitions: int = 1) -> None:
    client.begin_transaction()
    for future in [client.send(topic, value, partition=partition) for partition in range(partitions)]:
        future.get(30)


def _committed(servers: str, topic: str, count: int, partitions: int = 1) -> list[bytes]:
    with assigned(servers, topic, partitions, isolation_level="read_committed") as client:
        return sorted(record.value for record in read(client, count))


def test_only_committed_records_are_read(servers: str) -> None:
    topic = new_topic(servers, 3)
    with producer(servers, transactional_id=fresh()) as client:
        client.init_transactions()
        for value in (b"a", b"aborted", b"b"):
            _begin(client, topic, value, partitions=3)
            (client.abort_transaction if value == b"aborted" else client.commit_transaction)()
    equal(_committed(servers, topic, 6, partitions=3), [b"a"] * 3 + [b"b"] * 3, "values")


def test_offsets_commit_with_the_transaction(servers: str) -> None:
    topic, group = new_topic(servers, 1), fresh()
    send(servers, topic, [b"input"] * 2)
    partition = TopicPartition(topic, 0)
    with producer(servers, transactional_id=fresh()) as client, consumer(servers, topic, group_id=group) as member:
        client.init_transactions()
        read(member, 2)
        membership = member.group_metadata() if VERSION >= 3 else group
        for offset, end in ((1, client.commit_transaction), (2, client.abort_transaction)):
            _begin(client, topic, b"output")
            client.send_offsets_to_transaction({partition: OffsetAndMetadata(offset, "", -1)}, membership)
            end()
        _begin(client, topic, b"waits for the markers of the abort")
        equal(member.committed(partition), 1, "the committed offset")
        client.abort_transaction()


def test_a_new_instance_fences_the_old_one(servers: str) -> None:
    topic = new_topic(servers, 1)
    with producer(servers, transactional_id=topic) as old, producer(servers, transactional_id=topic) as successor:
        old.init_transactions()
        _begin(old, topic, b"aborted")
        successor.init_transactions()
        with pytest.raises(KafkaError, match=_FENCED):
            old.commit_transaction()
        _begin(successor, topic, b"a")
        successor.commit_transaction()
    equal(_committed(servers, topic, 1), [b"a"], "values")


def test_a_timeout_fails_the_commit(servers: str) -> None:
    topic = new_topic(servers, 1)
    with producer(servers, transactional_id=fresh(), transaction_timeout_ms=3000) as client:
        client.init_transactions()
        _begin(client, topic, b"aborted")
        send(servers, topic, [b"a"])
        equal(_committed(servers, topic, 1), [b"a"], "values")
        with pytest.raises(KafkaError, match=_FENCED):
            client.commit_transaction()
