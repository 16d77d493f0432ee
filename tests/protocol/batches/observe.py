"""Sends each case to a partition of its own and reads what was stored with each consumer library."""

import struct
from collections.abc import Sequence
from dataclasses import dataclass, field

import aiokafka.record.memory_records
import kafka.record
from confluent_kafka import Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import NewTopic

from harness import raw, requests, topics
from harness.waiting import until
from protocol.batches.cases import TOPICS, Case

DECODERS = {"kafka-python": kafka.record.MemoryRecords, "aiokafka": aiokafka.record.memory_records.MemoryRecords}


@dataclass
class Outcome:
    """The broker's produce response for one case, and the batch that it stored."""

    case: Case
    error: int
    #: The `batch_index` of each record error (KIP-467).
    indexes: list[int]
    log_append_time: int
    stored: bytes
    #: The libraries that do not return the offsets and values that were sent.
    unreadable: list[str] = field(default_factory=list)

    @property
    def expected(self) -> list[tuple[int, bytes]]:
        return [(offset, self.case.value) for offset in range(3)]

    def row(self) -> dict[str, str]:
        """Returns this outcome as a row of kafka.tsv."""
        attributes, max_timestamp = struct.unpack_from(">H12xq", self.stored, 21) if self.stored else ("-", "-")
        return {
            "case": self.case.name,
            "error": str(self.error),
            "record errors": ",".join(map(str, self.indexes)) or "-",
            "attributes": str(attributes),
            "max timestamp": "append time" if max_timestamp == self.log_append_time > 0 else str(max_timestamp),
            "unreadable by": ",".join(self.unreadable) or "-",
        }


def observe(bootstrap: str, topic: str, cases: Sequence[Case]) -> list[Outcome]:
    """Creates one of `TOPICS` on broker 1 and runs its cases."""
    admin, config = topics.admin(bootstrap), {"retention.ms": "-1", "min.insync.replicas": "1", **TOPICS[topic]}
    new = NewTopic(topic, len(cases), replica_assignment=[[1]] * len(cases), config=config)
    admin.create_topics([new])[topic].result(60)
    broker = admin.list_topics(timeout=30).brokers[1]
    outcomes = [send((broker.host, broker.port), partition, case) for partition, case in enumerate(cases)]
    accepted = {partition: outcome for partition, outcome in enumerate(outcomes) if outcome.error == 0}
    for partition, found in consume(bootstrap, topic, list(accepted)).items():
        outcome = accepted[partition]
        read = {"librdkafka": found} | {name: decode(decoder, outcome.stored) for name, decoder in DECODERS.items()}
        outcome.unreadable = [name for name, records in read.items() if records != outcome.expected]
    return outcomes


def send(address: tuple[str, int], partition: int, case: Case) -> Outcome:
    until("a leader", 60, lambda: raw.end_offset(address, case.topic, partition) == (0, 0))
    produce = requests.produce_batches(case.topic, {partition: case.batch.encode()}, TimeoutMs=30_000)
    row = requests.only_partition(raw.call(address, "Produce", 8, 30, **produce))
    fetch = requests.fetch(case.topic, partition=partition, max_bytes=1 << 24)
    stored = requests.only_partition(raw.call(address, "Fetch", 10, 30, **fetch))["Records"] or b""
    indexes = [error["BatchIndex"] for error in row["RecordErrors"]]
    return Outcome(case, row["ErrorCode"], indexes, row["LogAppendTimeMs"], stored)


def decode(decoder: type, stored: bytes) -> list[tuple[int, bytes]] | None:
    try:
        batch = decoder(stored).next_batch()
        return [(record.offset, record.value) for record in batch] if batch.validate_crc() else None
    except Exception:  # Each codec library raises its own exception type.
        return None


def consume(bootstrap: str, topic: str, partitions: list[int]) -> dict[int, list[tuple[int, bytes] | KafkaError]]:
    """Reads each partition with librdkafka, up to its end or the first error."""
    found, pending = {partition: [] for partition in partitions}, set(partitions)
    settings = {"group.id": "-", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True}
    with Consumer({"bootstrap.servers": bootstrap, "fetch.wait.max.ms": 10, "log_level": 0, **settings}) as consumer:
        consumer.assign([TopicPartition(topic, partition, 0) for partition in partitions])
        while pending:
            message = consumer.poll(30)
            assert message is not None, f"librdkafka does not reach the end of {topic} {pending}"
            partition, error = message.partition(), message.error()
            if partition in pending and (error is None or error.code() != KafkaError._PARTITION_EOF):
                found[partition].append(error or (message.offset(), message.value()))
            if error:
                pending.discard(partition)
                consumer.pause([TopicPartition(topic, partition)])
    return found
