"""Tests every command of kafka-transactions, and the other tools that handle transactions."""

from contextlib import closing

import pytest
from confluent_kafka import Producer

from harness import topics
from harness.assertions import contains
from harness.names import unique
from protocol.compat.cases import World
from protocol.compat.librdkafka import (
    assigned_consumer,
    begin,
    consume,
    failure,
    produce,
    transactional_producer,
    values,
)
from protocol.compat.tools import rejected, tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.fixture
def name(world: World) -> str:
    """The name of a new topic, also used as transactional id."""
    topics.create(world.bootstrap, topic := unique("txn"), 1, {"segment.ms": "1"})
    return topic


@pytest.fixture
def producer(world: World, name: str) -> Producer:
    """A producer with an open transaction at offset 0. A plain record follows it."""
    client = transactional_producer(world, name, **{"transaction.timeout.ms": 300_000})
    begin(client, name, b"open")
    produce(world, name, [b"plain"])
    return client


def _rows(world: World, *arguments: str) -> list[dict[str, str]]:
    header, *rows = (line.split() for line in tool(world, "transactions", *arguments).splitlines())
    return [dict(zip(header, row, strict=False)) for row in rows]


def _committed(world: World, topic: str, count: int = 1) -> list[bytes | None]:
    with closing(assigned_consumer(world, topic)) as consumer:
        return values(consume(consumer, count))


def test_kafka_transactions_lists_transactions_by_filter(world: World, name: str, producer: Producer) -> None:
    (row,) = _rows(world, "list", "--transactional-id-pattern", name)
    assert (row["TransactionalId"], row["TransactionState"]) == (name, "Ongoing")
    assert row in _rows(world, "list")
    assert row not in _rows(world, "list", "--duration-filter", "600000")


def test_kafka_transactions_describes_a_transaction(world: World, name: str, producer: Producer) -> None:
    (row,) = _rows(world, "describe", "--transactional-id", name)
    assert (row["TransactionState"], row["TransactionTimeoutMs"]) == ("Ongoing", "300000")
    assert row["TopicPartitions"] == f"{name}-0"
    assert "could not be found" in rejected(world, "transactions", "describe", "--transactional-id", unique("absent"))


def test_find_hanging_ignores_a_live_transaction(world: World, name: str, producer: Producer) -> None:
    assert _rows(world, "find-hanging", "--topic", name, "--max-transaction-timeout", "0") == []
    assert _rows(world, "find-hanging", "--broker-id", "1") == []


def test_kafka_transactions_aborts_a_transaction_by_its_start_offset(
    world: World, name: str, producer: Producer
) -> None:
    tool(world, "transactions", "abort", "--topic", name, "--partition", "0", "--start-offset", "0")
    assert _committed(world, name) == [b"plain"]


def test_describe_producers_and_abort_by_producer_id(world: World, name: str, producer: Producer) -> None:
    (row,) = _rows(world, "describe-producers", "--topic", name, "--partition", "0")
    assert row["CurrentTransactionStartOffset"] == "0"
    identity = ("--producer-id", row["ProducerId"], "--producer-epoch", row["ProducerEpoch"])
    tool(world, "transactions", "abort", "--topic", name, "--partition", "0", *identity, "--coordinator-epoch", "0")
    assert _committed(world, name) == [b"plain"]


def test_kafka_transactions_force_terminates_a_transaction(world: World, name: str, producer: Producer) -> None:
    tool(world, "transactions", "forceTerminateTransaction", "--transactionalId", name)
    assert _committed(world, name) == [b"plain"]
    assert failure(lambda: producer.commit_transaction(30)) == "_FENCED"


def test_producer_perf_test_with_a_transactional_id(world: World, name: str) -> None:
    tool(
        world, "producer-perf-test", "--topic", name, "--num-records", "20", "--record-size", "10",
        "--throughput", "-1", "--transactional-id", name, "--transaction-duration-ms", "10",
    )
    assert len(_committed(world, name, 20)) == 20


def test_dump_log_reads_markers_and_the_transaction_index(world: World, name: str, producer: Producer) -> None:
    producer.abort_transaction(30)
    begin(producer, name, b"closes the segment")
    producer.commit_transaction(30)
    _committed(world, name, 2)
    directory = world.cluster.data_dir(1) / f"{name}-0"
    files = ",".join(str(path) for path in directory.iterdir() if path.suffix in (".log", ".txnindex"))
    dump = world.jvm.tool("kafka-dump-log", "--deep-iteration", "--files", files)
    contains(dump.out, ("endTxnMarker: ABORT", "firstOffset: 0 lastOffset: 2 lastStableOffset: 3"), "the dump")


def test_dump_log_decodes_the_transaction_state(world: World, name: str, producer: Producer) -> None:
    files = ",".join(map(str, world.cluster.data_dir(1).glob("__transaction_state-*/*.log")))
    dump = world.jvm.tool("kafka-dump-log", "--transaction-log-decoder", "--files", files)
    contains(dump.out, (f'"transactionalId":"{name}"', f'"topic":"{name}"'), "the dump")
