"""A topic with one partition, whose records fill segments and move to the bucket."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Self

from harness import requests, topics
from harness.bucket.rig import Site, until
from harness.codec import Message
from harness.codes import Code
from harness.protocol.partition import EARLIEST, LATEST, Partition
from harness.protocol.producer import Producer
from harness.stores import Store

#: Special timestamps of ListOffsets.
MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING = -3, -4, -5, -6
#: A segment holds 1,000 records of `fill`.
PLAIN = {"segment.bytes": str(1 << 20)}
#: Only the active segment stays on the brokers.
TIERED = PLAIN | {"remote.storage.enable": "true", "local.retention.bytes": "1"}
TOPIC_RESOURCE = 2
_BATCH_RECORDS, _RECORD_BYTES, _SEGMENT_RECORDS_MAX = 100, 1020, 1100


class Topic(Partition):
    """A `Partition` whose reads wait for the bucket."""

    brokers: Site

    def at(self, site: Site, name: str = "") -> Self:
        """Returns this topic, or the one called `name`, in another cluster."""
        return type(self)(site, topic=name or self.topic)

    def fill(self, count: int, tag: str = "k", producer: Producer | None = None, time: int | None = None) -> list[str]:
        """Writes `count` records of about 1 KiB, in the transaction of `producer` if given, and returns their keys."""
        first = self.offset(committed=False)
        keys = [f"{tag}{offset}" for offset in range(first, first + count)]
        write: Callable[..., None] = partial(producer.send, self) if producer else self.append
        for start in range(0, count, _BATCH_RECORDS):
            write(*map(_value, keys[start : start + _BATCH_RECORDS]), timestamp=time)
        return keys

    def keys(self, start: int | None = None, committed: bool = True, max_bytes: int = 1 << 20) -> list[str]:
        """Reads records that `fill` wrote, checks their values, and returns their keys."""
        values = self.read(start, committed, max_bytes)
        keys = [value.partition("=")[0] for value in values]
        assert [key for key, value in zip(keys, values, strict=True) if value != _value(key)] == []
        return keys

    def settle(self) -> int:
        """Waits until the leader has deleted its closed segments, and returns its first local offset."""
        least = max(1, self.offset(committed=False) - _SEGMENT_RECORDS_MAX)
        return until(f"the upload of {self.topic}", lambda: (at := self.offset(EARLIEST_LOCAL)) >= least and at)

    def objects(self, store: Store, suffix: str = "") -> list[str]:
        """Returns the names of the topic's objects, oldest first."""
        response = self.brokers.call(self.leader, "Metadata", 12, **requests.metadata(self.topic))
        folder = f"logs/{response['Topics'][0]['TopicId'].hex()}/"
        return [name for name in store.names(folder) if name.endswith(suffix)]

    def configure(self, changes: Mapping[str, str]) -> None:
        """Sets configs, and waits until the leader has them."""
        topics.configure(self.brokers.bootstrap, self.topic, changes)
        until("the new configs", lambda: changes.items() <= self.configs().items())

    def configs(self) -> dict[str, str]:
        """Returns the configs that the leader has."""
        resource = dict(ResourceType=TOPIC_RESOURCE, ResourceName=self.topic, ConfigurationKeys=None)
        (result,) = self.brokers.call(self.leader, "DescribeConfigs", 4, Resources=[resource])["Results"]
        return {entry["Name"]: entry["Value"] for entry in result["Configs"]}

    def try_fetch(self, offset: int, committed: bool = True, max_bytes: int = 1 << 20, wait_ms: int = 50) -> Message:
        """Sends Fetch, in a version that has KAFKA_STORAGE_ERROR."""
        fields = dict(MaxWaitMs=wait_ms, MinBytes=1, IsolationLevel=committed)
        return self._call("Fetch", 11, **requests.fetch(self.topic, b"", self.index, offset, max_bytes, **fields))

    def fetch(self, offset: int = 0, committed: bool = True, max_bytes: int = 1 << 20, wait_ms: int = 50) -> Message:
        """Like a consumer, repeats a fetch that is empty before the end of the log, or that the store failed."""

        def attempt() -> Message | None:
            found = self.try_fetch(offset, committed, max_bytes, wait_ms)
            assert found["ErrorCode"] in (Code.NONE, Code.KAFKA_STORAGE_ERROR), found
            end = found["LastStableOffset" if committed else "HighWatermark"]
            return found if not found["ErrorCode"] and (found["Records"] or offset >= end) else None

        return until(f"offset {offset} of {self.topic}", attempt)

    def offset(self, timestamp: int = LATEST, committed: bool = True) -> int:
        """Sends ListOffsets, in a version that has all special timestamps."""
        wanted = requests.list_offsets(self.topic, self.index, timestamp, IsolationLevel=committed, TimeoutMs=20_000)
        found = self._call("ListOffsets", 11, **wanted)
        assert found["ErrorCode"] == Code.NONE, found
        return found["Offset"]

    def wait_stable(self) -> None:
        """Waits until no transaction is open."""
        until("the end of all transactions", lambda: self.offset() == self.offset(committed=False))


def await_retention(site: Site) -> None:
    """Returns when retention has run on all brokers since the call, which shows in a topic that is not tiered."""
    for node in site.cluster.broker_ids:
        witness = Topic(site, PLAIN | {"retention.bytes": "1"}, replicas=[node])
        witness.fill(1500)
        until(f"retention on broker {node}", lambda: witness.offset(EARLIEST) > 0)


def _value(key: str) -> str:
    return f"{key}=".ljust(_RECORD_BYTES, key[-1])
