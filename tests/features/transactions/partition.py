"""A partition as clients see it: its batches, markers, last stable offset and committed records."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from kafka.record import MemoryRecords
from kafka.record.default_records import DefaultRecordBatch, DefaultRecordBatchBuilder

from features.transactions import protocol
from features.transactions.brokers import GROUP, LIMIT_S, Brokers, only_partition, unique
from features.transactions.protocol import Code
from harness import raw
from harness.waiting import until
from protocol.contract import codec
from protocol.contract.codec import Api, Record

#: Special timestamps of ListOffsets.
LATEST, EARLIEST = -1, -2
#: Topic configs for prompt compaction.
COMPACT = {"cleanup.policy": "compact", "max.compaction.lag.ms": "200", "delete.retention.ms": "200"}
_FILLER = "filler"


def batch(
    values: Sequence[str], producer_id: int = -1, epoch: int = -1, sequence: int = -1, transactional: bool = False,
    timestamp: int | None = None,
) -> bytes:
    """Encodes a record batch. The key of each record is its value up to the first "="."""
    builder = DefaultRecordBatchBuilder(2, 0, transactional, producer_id, epoch, sequence, 1 << 20)
    for delta, value in enumerate(values):
        builder.append(delta, timestamp, value.partition("=")[0].encode(), value.encode(), [])
    return bytes(builder.build())


def batches(fetched: Record) -> list[DefaultRecordBatch]:
    """Decodes the complete batches of a fetched partition."""
    return list(iter(MemoryRecords(fetched["records"] or b"").next_batch, None))


class Partition:
    """The only partition of a new topic, or of the existing `topic`. The first replica is the preferred leader."""

    def __init__(
        self, brokers: Brokers, config: Mapping[str, str] | None = None, replicas: Sequence[int] = (), topic: str = ""
    ) -> None:
        self.brokers = brokers
        self.topic = topic or brokers.create_topic(replicas or brokers.cluster.broker_ids, config or {})

    def leader(self) -> int:
        """Waits until the partition has a leader, and returns it."""

        def find() -> int | None:
            found = raw.describe(self.brokers.addresses.values(), self.topic)
            return found[0].leader if found and found[0].leader >= 0 else None

        return until(f"a leader of {self.topic}", LIMIT_S, find)

    def entry(self, **fields: Any) -> list[Record]:
        """Returns the `topics` field of a request for this partition: a struct with `fields`, or only its index."""
        return [{"name": self.topic, "partitions": [{"index": 0, **fields} if fields else 0]}]

    def produce(self, records: bytes, version: int = 11, transactional_id: str | None = None) -> Record:
        """Sends Produce with acks=all."""
        values = {"transactional_id": transactional_id, "acks": -1, "timeout": 20_000}
        return self._call(protocol.PRODUCE, version, topics=self.entry(records=records), **values)

    def append(self, *values: str, timestamp: int | None = None) -> None:
        """Writes records outside any transaction."""
        assert self.produce(batch(values, timestamp=timestamp))["error"] == Code.NONE

    def fetch(self, offset: int = 0, committed: bool = True, max_bytes: int = 1 << 20, wait_ms: int = 0) -> Record:
        """Sends Fetch, which must succeed."""
        fetched = self._call(
            protocol.FETCH, 4, replica=-1, wait_ms=wait_ms, min_bytes=1, max_bytes=max_bytes, committed=committed,
            topics=self.entry(offset=offset, max_bytes=max_bytes),
        )
        assert fetched["error"] == Code.NONE, fetched
        return fetched

    def offset(self, timestamp: int = LATEST, committed: bool = True) -> int:
        """Sends ListOffsets. By default the result is the last stable offset."""
        wanted = self.entry(epoch=-1, timestamp=timestamp)
        found = self._call(protocol.LIST_OFFSETS, 7, replica=-1, committed=committed, topics=wanted)
        assert found["error"] == Code.NONE, found
        return found["offset"]

    def read(self, start: int | None = None, committed: bool = True, max_bytes: int = 1 << 20) -> list[str]:
        """Returns the values that a consumer delivers. Like a consumer, it keeps no abort state between fetches."""
        values = []
        for offset, fetched in self._scan(start, committed, max_bytes):
            pending, aborted = sorted((a["first_offset"], a["producer_id"]) for a in fetched["aborted"] or ()), set()
            for found in batches(fetched):
                while pending and pending[0][0] <= found.last_offset:
                    aborted.add(pending.pop(0)[1])
                if found.is_control_batch:
                    if any(record.abort for record in found):
                        aborted.discard(found.producer_id)
                elif not (found.is_transactional and found.producer_id in aborted):
                    values += [record.value.decode() for record in found if record.offset >= offset]
        return [value for value in values if value != _FILLER]

    def stored_batches(self) -> list[DefaultRecordBatch]:
        """Returns all batches below the high watermark."""
        return [found for _, fetched in self._scan(None, False, 1 << 20) for found in batches(fetched)]

    def markers(self) -> list[tuple[str, int]]:
        """Returns the type and producer epoch of each transaction marker."""
        control = (found for found in self.stored_batches() if found.is_control_batch)
        return [("abort" if record.abort else "commit", found.producer_epoch) for found in control for record in found]

    def producers(self) -> list[Record]:
        """Sends DescribeProducers."""
        return self._call(protocol.DESCRIBE_PRODUCERS, 0, topics=self.entry())["producers"]

    def delete_records(self, offset: int) -> None:
        """Moves the log start offset."""
        deleted = self._call(protocol.DELETE_RECORDS, 1, topics=self.entry(offset=offset), timeout=20_000)
        assert (deleted["error"], deleted["log_start"]) == (Code.NONE, offset), deleted

    def compact_until(self, label: str, condition: Callable[[], object]) -> None:
        """Waits for `condition` while writing records that `read` omits. Kafka does not clean an idle partition."""
        until(label, LIMIT_S, lambda: condition() or self.append(_FILLER), poll_s=0.25)

    def _scan(self, start: int | None, committed: bool, max_bytes: int) -> Iterator[tuple[int, Record]]:
        offset, end = self.offset(EARLIEST) if start is None else start, self.offset(committed=committed)
        while found := batches(fetched := self.fetch(offset, committed, max_bytes)):
            yield offset, fetched
            offset = found[-1].next_offset
        assert offset >= end, f"an empty fetch at {offset}, before the end offset {end}"

    def _call(self, api: Api, version: int, **values: Any) -> Record:
        return only_partition(self.brokers.call(self.leader, api, version, **values))


class GroupOffset:
    """A group's committed offset for one partition."""

    def __init__(self, partition: Partition, group: str = "") -> None:
        self.partition, self.group = partition, group or unique("group")

    def coordinator(self) -> int:
        """Returns the group's coordinator."""
        return self.partition.brokers.coordinator(self.group, GROUP)

    def call(self, api: Api, version: int, **values: Any) -> Record:
        """Sends a request with the group's id to its coordinator."""
        return self.partition.brokers.call(self.coordinator, api, version, group=self.group, **values)

    def commit(self, offset: int) -> None:
        """Commits an offset outside any transaction."""
        entry = self.partition.entry(offset=offset, epoch=-1, metadata="")
        response = self.call(codec.COMMIT, 8, generation=-1, member="", topics=entry)
        assert only_partition(response)["error"] == Code.NONE, response

    def fetch(self, require_stable: bool = True) -> int | str:
        """Returns the committed offset, -1 if there is none, or the name of the error."""
        found = only_partition(self.call(codec.FETCH, 7, topics=self.partition.entry(), require_stable=require_stable))
        return Code(found["error"]).name if found["error"] else found["offset"]

    def stable(self) -> int | str:
        """Retries `fetch` while an offset is pending, as a consumer does."""
        until("a stable offset", LIMIT_S, lambda: self.fetch() != "UNSTABLE_OFFSET_COMMIT")
        return self.fetch()
