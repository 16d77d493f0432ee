"""Reads a whole topic with a new consumer, for the checks at the end of a test."""

import time
from collections.abc import Iterator
from dataclasses import dataclass

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from harness.recorded import FinalRead
from harness.topics import CLIENT
from harness.waiting import LimitExceeded

#: Connection errors from which librdkafka recovers by itself.
_TRANSIENT_ERRORS = (KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN, KafkaError._TIMED_OUT)


@dataclass(frozen=True, slots=True)
class Record:
    """One record of the log."""

    partition: int
    offset: int
    key: bytes | None
    value: bytes


class LogReader:
    """Iterates over all partitions, from the log start to the end offsets at the time of construction."""

    def __init__(self, bootstrap: str, topic: str, limit_s: float = 120, recorded: FinalRead | None = None) -> None:
        self._limit_s, self._recorded = limit_s, recorded
        self._consumer = Consumer({
            "bootstrap.servers": bootstrap, "group.id": f"reader-{time.time_ns()}", "enable.auto.commit": False,
            "auto.offset.reset": "error", "check.crcs": True, "log_level": 2, "isolation.level": "read_committed",
            "fetch.wait.max.ms": 100, **CLIENT,
        })
        self._topic = topic
        found = self._consumer.list_topics(topic, timeout=30).topics[topic]
        #: (log start offset, end offset) by partition.
        self.bounds: dict[int, tuple[int, int]] = {
            number: self._watermarks(TopicPartition(topic, number)) for number in sorted(found.partitions)
        }

    @property
    def total(self) -> int:
        """The number of records to read, assuming that there are no offset gaps."""
        return sum(end - start for start, end in self.bounds.values())

    def __iter__(self) -> Iterator[Record]:
        open_partitions = {number: end for number, (start, end) in self.bounds.items() if start < end}
        self._consumer.assign([
            TopicPartition(self._topic, number, self.bounds[number][0]) for number in open_partitions
        ])
        if self._recorded:
            self._recorded.assign({number: start for number, (start, _) in self.bounds.items()})
        deadline = time.monotonic() + self._limit_s
        try:
            while open_partitions:
                if self._recorded:
                    self._recorded.begin_poll()
                messages = self._consumer.consume(2000, timeout=1.0)
                if self._recorded:
                    self._recorded.end_poll(messages)
                for message in messages:
                    error = message.error()
                    if error is not None:
                        if error.code() in _TRANSIENT_ERRORS or error.retriable():
                            continue
                        raise KafkaException(error)
                    partition, offset, value = message.partition(), message.offset(), message.value()
                    if partition is None or offset is None or value is None:
                        raise ValueError(f"a message in {self._topic} has no partition, offset or value")
                    end = self.bounds[partition][1]
                    if offset < end:
                        yield Record(partition, offset, message.key(), value)
                    if offset >= end - 1:
                        open_partitions.pop(partition, None)
                if time.monotonic() > deadline:
                    raise LimitExceeded(f"{self._topic}: {open_partitions} unread after {self._limit_s} s")
            if self._recorded:
                self._recorded.reached(self.bounds)
        finally:
            self._consumer.close()

    def _watermarks(self, partition: TopicPartition) -> tuple[int, int]:
        deadline = time.monotonic() + 30
        while True:
            try:
                return self._consumer.get_watermark_offsets(partition, timeout=5)
            except KafkaException:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)


def read_to_eof(bootstrap: str, topic: str, partitions: int, recorded: FinalRead, limit_s: float = 120) -> int:
    """Records a read of a compacted or transactional topic, and returns how many offsets had no visible record."""
    consumer = Consumer({
        "bootstrap.servers": bootstrap, "group.id": f"final-{topic}", "enable.auto.commit": False, "log_level": 2,
        "auto.offset.reset": "error", "check.crcs": True, "enable.partition.eof": True, "fetch.wait.max.ms": 100,
        "isolation.level": "read_committed", **CLIENT,
    })
    bounds: dict[int, tuple[int, int]] = {}
    count, deadline = 0, time.monotonic() + limit_s
    try:
        consumer.assign([TopicPartition(topic, number, 0) for number in range(partitions)])
        recorded.assign(dict.fromkeys(range(partitions), 0))
        while len(bounds) < partitions:
            if time.monotonic() > deadline:
                raise LimitExceeded(f"reading {topic}: only {bounds} after {limit_s} s")
            recorded.begin_poll()
            messages = consumer.consume(2000, timeout=0.2)
            recorded.end_poll(messages)
            for message in messages:
                error = message.error()
                if error is None:
                    count += 1
                elif error.code() == KafkaError._PARTITION_EOF:
                    bounds[message.partition() or 0] = (0, message.offset() or 0)
    finally:
        consumer.close()
    recorded.reached(bounds)
    return sum(end for _, end in bounds.values()) - count
