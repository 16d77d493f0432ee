"""A partition as clients see it: its batches, markers, last stable offset and committed records."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from kafka.record import MemoryRecords
from kafka.record.default_records import DefaultRecord, DefaultRecordBatch

from harness import raw, requests
from harness.batches import TRANSACTIONAL, batch_of
from harness.codec import Message
from harness.codes import Code
from harness.names import unique
from harness.protocol.brokers import GROUP, LIMIT_S, Brokers
from harness.requests import only_partition
from harness.waiting import until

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
    keys = [value.partition("=")[0].encode() for value in values]
    producer = dict(producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence)
    attributes = TRANSACTIONAL if transactional else 0
    return batch_of([value.encode() for value in values], keys, timestamp, attributes=attributes, **producer).encode()


def batches(fetched: Message) -> list[DefaultRecordBatch]:
    """Decodes the complete batches of a fetched partition."""
    return list(iter(MemoryRecords(fetched["Records"] or b"").next_batch, None))


class Partition:
    """The only partition of a new topic, or one of the existing `topic`. The first replica is the preferred leader."""

    def __init__(
        self, brokers: Brokers, config: Mapping[str, str] | None = None, replicas: Sequence[int] = (), topic: str = "",
        index: int = 0,
    ) -> None:
        self.brokers, self.index = brokers, index
        self.topic = topic or brokers.create_topic(replicas or brokers.cluster.broker_ids, config or {})

    def leader(self) -> int:
        """Waits until the partition has a leader, and returns it."""

        def find() -> int | None:
            found = raw.describe(self.brokers.addresses.values(), self.topic)
            return found[self.index].leader if self.index in found and found[self.index].leader >= 0 else None

        return until(f"a leader of {self.topic}", LIMIT_S, find)

    def entry(self, **fields: Any) -> list[Message]:
        """Returns the `Topics` field of a request for this partition: a struct with `fields`, or only its index."""
        if fields:
            return [dict(Name=self.topic, Partitions=[dict(PartitionIndex=self.index) | fields])]
        return [dict(Name=self.topic, PartitionIndexes=[self.index])]

    def produce_request(self, records: bytes, transactional_id: str | None = None) -> Message:
        """Returns a Produce request with acks=all."""
        fields = dict(TransactionalId=transactional_id, TimeoutMs=20_000)
        return requests.produce_batches(self.topic, {self.index: records}, **fields)

    def produce(self, records: bytes, version: int = 11, transactional_id: str | None = None) -> Message:
        """Sends Produce with acks=all."""
        return self._call("Produce", version, **self.produce_request(records, transactional_id))

    def append(self, *values: str, timestamp: int | None = None) -> None:
        """Writes records outside any transaction."""
        assert self.produce(batch(values, timestamp=timestamp))["ErrorCode"] == Code.NONE

    def fetch(self, offset: int = 0, committed: bool = True, max_bytes: int = 1 << 20, wait_ms: int = 0) -> Message:
        """Sends Fetch, which must succeed."""
        fields = dict(MaxWaitMs=wait_ms, MinBytes=1, IsolationLevel=committed)
        fetched = self._call("Fetch", 4, **requests.fetch(self.topic, b"", self.index, offset, max_bytes, **fields))
        assert fetched["ErrorCode"] == Code.NONE, fetched
        return fetched

    def offset(self, timestamp: int = LATEST, committed: bool = True) -> int:
        """Sends ListOffsets. By default the result is the last stable offset."""
        wanted = requests.list_offsets(self.topic, self.index, timestamp, IsolationLevel=committed)
        found = self._call("ListOffsets", 7, **wanted)
        assert found["ErrorCode"] == Code.NONE, found
        return found["Offset"]

    def read(self, start: int | None = None, committed: bool = True, max_bytes: int = 1 << 20) -> list[str]:
        """Returns the values that a consumer delivers."""
        values = (record.value.decode() for record in self.records(start, committed, max_bytes))
        return [value for value in values if value != _FILLER]

    def records(
        self, start: int | None = None, committed: bool = True, max_bytes: int = 1 << 20
    ) -> Iterator[DefaultRecord]:
        """Yields the records that a consumer delivers. Like a consumer, it keeps no abort state between fetches."""
        for offset, fetched in self._scan(start, committed, max_bytes):
            pending = sorted((row["FirstOffset"], row["ProducerId"]) for row in fetched["AbortedTransactions"] or ())
            aborted = set()
            for found in batches(fetched):
                while pending and pending[0][0] <= found.last_offset:
                    aborted.add(pending.pop(0)[1])
                if found.is_control_batch:
                    if any(record.abort for record in found):
                        aborted.discard(found.producer_id)
                elif not (found.is_transactional and found.producer_id in aborted):
                    yield from (record for record in found if record.offset >= offset)

    def stored_batches(self) -> list[DefaultRecordBatch]:
        """Returns all batches below the high watermark."""
        return [found for _, fetched in self._scan(None, False, 1 << 20) for found in batches(fetched)]

    def markers(self) -> list[tuple[str, int]]:
        """Returns the type and producer epoch of each transaction marker."""
        control = (found for found in self.stored_batches() if found.is_control_batch)
        return [("abort" if record.abort else "commit", found.producer_epoch) for found in control for record in found]

    def producers(self) -> list[Message]:
        """Sends DescribeProducers."""
        return self._call("DescribeProducers", 0, Topics=self.entry())["ActiveProducers"]

    def delete_records(self, offset: int) -> None:
        """Moves the log start offset."""
        deleted = self._call("DeleteRecords", 1, Topics=self.entry(Offset=offset), TimeoutMs=20_000)
        assert (deleted["ErrorCode"], deleted["LowWatermark"]) == (Code.NONE, offset), deleted

    def compact_until(self, label: str, condition: Callable[[], object]) -> None:
        """Waits for `condition` while writing records that `read` omits. Kafka does not clean an idle partition."""
        until(label, LIMIT_S, lambda: condition() or self.append(_FILLER), poll_s=0.25)

    def _scan(self, start: int | None, committed: bool, max_bytes: int) -> Iterator[tuple[int, Message]]:
        offset, end = self.offset(EARLIEST) if start is None else start, self.offset(committed=committed)
        while found := batches(fetched := self.fetch(offset, committed, max_bytes)):
            yield offset, fetched
            offset = found[-1].next_offset
        assert offset >= end, f"an empty fetch at {offset}, before the end offset {end}"

    def _call(self, api: str, version: int, **values: Any) -> Message:
        return only_partition(self.brokers.call(self.leader, api, version, **values))


class GroupOffset:
    """A group's committed offset for one partition."""

    def __init__(self, partition: Partition, group: str = "") -> None:
        self.partition, self.group = partition, group or unique("group")

    def coordinator(self) -> int:
        """Returns the group's coordinator."""
        return self.partition.brokers.coordinator(self.group, GROUP)

    def call(self, api: str, version: int, **values: Any) -> Message:
        """Sends a request with the group's id to its coordinator."""
        return self.partition.brokers.call(self.coordinator, api, version, GroupId=self.group, **values)

    def commit(self, offset: int) -> None:
        """Commits an offset outside any transaction."""
        entry = self.partition.entry(CommittedOffset=offset, CommittedLeaderEpoch=-1)
        response = self.call("OffsetCommit", 8, GenerationIdOrMemberEpoch=-1, GroupInstanceId=None, Topics=entry)
        assert only_partition(response)["ErrorCode"] == Code.NONE, response

    def fetch(self, require_stable: bool = True) -> int | str:
        """Returns the committed offset, -1 if there is none, or the name of the error."""
        found = only_partition(self.call("OffsetFetch", 7, Topics=self.partition.entry(), RequireStable=require_stable))
        return Code(found["ErrorCode"]).name if found["ErrorCode"] else found["CommittedOffset"]

    def stable(self) -> int | str:
        """Retries `fetch` while an offset is pending, as a consumer does."""
        until("a stable offset", LIMIT_S, lambda: self.fetch() != "UNSTABLE_OFFSET_COMMIT")
        return self.fetch()
