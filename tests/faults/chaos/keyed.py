"""The compacted topic of a chaos run. Ottla's client writes keys and tombstones, and librdkafka reads them back."""

from confluent_kafka import Message

from harness.history import History
from harness.logread import read_to_eof
from harness.recorded import FinalRead

KEYED = "chaos-keyed"
#: Tombstones expire during longer faults, forcing offline replicas to refill, but outlast the final read (K-28).
CONFIG = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000", "delete.retention.ms": "3000"}
PARTITIONS = 3


class _KeyedRead(FinalRead):
    def identify(self, message: Message) -> str | None:
        """A tombstone has no value, so every record carries its number in a header."""
        number = dict(message.headers() or ())["id"]
        assert isinstance(number, bytes) and message.value() in (number, None), (number, message.value())
        return number.decode()


def final_read(bootstrap: str, history: History) -> int:
    """Reads the whole topic into the history; returns how many records compaction has removed."""
    return read_to_eof(bootstrap, KEYED, PARTITIONS, _KeyedRead(history, KEYED, int))
