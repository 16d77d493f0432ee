"""Tracks each produced record: its send time, acknowledgement time, partition and offset."""

import math
import time
from array import array
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from confluent_kafka import KafkaError, Message

from harness.recorded import Sends

NEVER = math.inf

#: A record's position: (partition, offset).
Place = tuple[int, int]
#: Placeholder offset for a record whose delivery report had no offset.
UNKNOWN_OFFSET = -1


@dataclass(frozen=True)
class Ack:
    """An acknowledged record."""

    record: int
    partition: int
    offset: int
    sent_at: float
    acked_at: float


class AckLog:
    """A producer's delivery results, indexed by record number (send order). Times are monotonic seconds."""

    def __init__(self, sends: Sends | None = None) -> None:
        #: If set, every send is also written to the verifier history.
        self._sends = sends
        self.sent_at = array("d")
        self.acked_at = array("d")
        self.partition = array("i")
        self.offset = array("q")
        self.acked = 0
        #: Partition by record number, for records acknowledged without an offset.
        self.implied: dict[int, int] = {}
        self.errors: list[str] = []

    def __len__(self) -> int:
        return len(self.sent_at)

    def sent(self, now: float, partition: int | None = None) -> int:
        """Registers a send and returns the record number. `partition` is None if the client's partitioner chooses."""
        if self._sends:
            self._sends.begin(len(self.sent_at), partition)
        self.sent_at.append(now)
        self.acked_at.append(NEVER)
        self.partition.append(-1)
        self.offset.append(-1)
        return len(self.sent_at) - 1

    def withdraw(self) -> None:
        """Removes the last record, which the client rejected without sending it."""
        for column in (self.sent_at, self.acked_at, self.partition, self.offset):
            column.pop()

    def on_delivery(self, record: int, error: KafkaError | None, message: Message) -> None:
        """Records a delivery report with the current time."""
        partition, offset = message.partition(), message.offset()
        if error is not None or partition is None:
            self.failed(record, str(error))
        elif offset is None:
            # An idempotent producer that missed a batch's response infers its success from a later batch, so it has no
            # offset to report.
            self.implied[record] = partition
            self.acked += 1
            if self._sends:
                self._sends.acknowledged(record, partition, None)
        else:
            self.acknowledged(record, partition, offset, time.monotonic())

    def acknowledged(self, record: int, partition: int, offset: int, now: float) -> None:
        """Records that the broker acknowledged `record`."""
        self.acked_at[record] = now
        self.partition[record] = partition
        self.offset[record] = offset
        self.acked += 1
        if self._sends:
            self._sends.acknowledged(record, partition, offset)

    def failed(self, record: int, error: str) -> None:
        """Records a delivery failure. The record may or may not be in the log."""
        self.errors.append(f"record {record}: {error}")
        if self._sends:
            self._sends.unknown(record, error)

    def oldest_wait(self, now: float) -> float:
        """Returns the age in seconds of the oldest unacknowledged record, or 0 if there is none."""
        waiting = (
            sent for record, (sent, acked) in enumerate(zip(self.sent_at, self.acked_at, strict=False))
            if acked == NEVER and record not in self.implied
        )
        return max(0.0, now - next(waiting, now))

    def places(self) -> dict[int, Place]:
        """Returns the partition and offset of each acknowledged record, by record number."""
        implied = {record: (partition, UNKNOWN_OFFSET) for record, partition in self.implied.copy().items()}
        return implied | {ack.record: (ack.partition, ack.offset) for ack in self.acks()}

    def acks(self) -> Iterator[Ack]:
        """Yields the acknowledgements that have an offset, in send order."""
        for record in range(len(self.sent_at)):
            if self.offset[record] >= 0:
                yield Ack(
                    record, self.partition[record], self.offset[record], self.sent_at[record], self.acked_at[record]
                )


@dataclass(frozen=True, order=True)
class Stall:
    """An interval in which a partition had pending records but acknowledged none."""

    seconds: float
    partition: int
    began_at: float


def longest_stalls(log: AckLog, since: float = 0.0) -> dict[int, float]:
    """Returns the duration in seconds of each partition's longest produce stall."""
    return {stall.partition: stall.seconds for stall in stalls(log, since)}


def stalls(log: AckLog, since: float = 0.0, until: float = math.inf) -> list[Stall]:
    """Returns each partition's longest produce stall that ended between `since` and `until`.

    A partition acknowledges records in order, so a record's wait starts at the previous acknowledgement or at its
    own send time, whichever is later.
    """
    by_partition: dict[int, list[Ack]] = defaultdict(list)
    for ack in log.acks():
        if since <= ack.acked_at <= until:
            by_partition[ack.partition].append(ack)
    return [_longest(partition, acks) for partition, acks in sorted(by_partition.items())]


def _longest(partition: int, acks: list[Ack]) -> Stall:
    acks.sort(key=lambda ack: ack.offset)
    previous, longest = -math.inf, Stall(0.0, partition, 0.0)
    for ack in acks:
        began = max(previous, ack.sent_at)
        longest = max(longest, Stall(ack.acked_at - began, partition, began))
        previous = max(previous, ack.acked_at)
    return longest
