"""The compacted topic of a chaos run. Ottla's client writes keys and tombstones, and librdkafka reads them back."""

import time

from confluent_kafka import Consumer, KafkaError, Message, TopicPartition

from harness.history import History
from harness.recorded import FinalRead
from harness.topics import CLIENT
from harness.waiting import LimitExceeded

KEYED = "chaos-keyed"
#: Tombstones expire during longer faults, forcing offline replicas to refill, but outlast the final read (K-28).
CONFIG = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000", "delete.retention.ms": "3000"}
PARTITIONS = 3
_READ_LIMIT_S = 120


class _KeyedRead(FinalRead):
    def identify(self, message: Message) -> str | None:
        """A tombstone has no value, so every record carries its number in a header."""
        number = dict(message.headers() or ())["id"]
        assert isinstance(number, bytes) and message.value() in (number, None), (number, message.value())
        return number.decode()


def final_read(bootstrap: str, history: History) -> int:
    """Reads the whole topic into the history; returns how many records compaction has removed."""
    recorded = _KeyedRead(history, KEYED, int)
    consumer = Consumer({
        "bootstrap.servers": bootstrap, "group.id": f"final-{KEYED}", "enable.auto.commit": False, "log_level": 2,
        "auto.offset.reset": "error", "check.crcs": True, "enable.partition.eof": True, "fetch.wait.max.ms": 100,
        **CLIENT,
    })
    bounds: dict[int, tuple[int, int]] = {}
    count, deadline = 0, time.monotonic() + _READ_LIMIT_S
    try:
        consumer.assign([TopicPartition(KEYED, number, 0) for number in range(PARTITIONS)])
        recorded.assign(dict.fromkeys(range(PARTITIONS), 0))
        while len(bounds) < PARTITIONS:
            if time.monotonic() > deadline:
                raise LimitExceeded(f"reading {KEYED}: only {bounds} after {_READ_LIMIT_S} s")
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
