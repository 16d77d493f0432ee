"""Finds the differences between two responses, and those that allowed.md allows."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from harness.codec import Message

PAGE = Path(__file__).with_name("allowed.md")
#: Each system chooses these ids itself, but must always use the same id for the same thing.
_IDS = {
    "TopicId": "topic", "MemberId": "member", "Leader": "member", "ProducerId": "producer", "ClusterId": "cluster",
    "ReplicaDirectoryId": "directory", "LogDir": "path",
}
#: Only the signs of these fields are compared: they are ports, times, sizes, or counts of internal steps.
_MEASURES = {
    "Port", "TransactionStartTimeMs", "TotalBytes", "UsableBytes", "FinalizedFeaturesEpoch", "LastTimestamp",
    "MemberEpoch", "GroupEpoch", "AssignmentEpoch", "LastFetchTimestamp", "LastCaughtUpTimestamp", "LogEndOffset",
}
#: Texts for people, and record batches, whose offsets are compared instead.
_IGNORED = ("ErrorMessage", "StatusDetail", "Documentation", ".Records")
#: The fields that identify an element of an array, whose order is then not compared.
_KEYS = (
    "Name",
    "TopicName",
    "Topic",
    "name",
    "TopicId",
    "GroupId",
    "MemberId",
    "TransactionalId",
    "Key",
    "User",
    "ApiKey",
    "ResourceType",
    "ResourceName",
    "PatternType",
    "Principal",
    "Host",
    "Operation",
    "PermissionType",
    "PartitionIndex",
    "Partition",
    "PartitionId",
    "Index",
    "ProducerId",
    "SubtopologyId",
    "Mechanism",
    "Entity",
    "EntityType",
    "StatusCode",
)
_UNSET = ("", None, -1, bytes(16))


class Pair(NamedTuple):
    """A value that differs between the systems. In a request, each gets its own."""

    ottla: Any
    kafka: Any

    def plus(self, amount: int) -> "Pair":
        return Pair(self.ottla + amount, self.kafka + amount)


@dataclass(frozen=True)
class Difference:
    api: str
    version: int
    #: The path of the field, such as `Topics.Configs[retention.ms].Value`.
    field: str
    ottla: Any
    kafka: Any
    request: str

    def __str__(self) -> str:
        return f"{self.api} v{self.version} {self.field}: Ottla {self.ottla!r:.300}, Kafka {self.kafka!r:.300}"

    def row(self) -> int | None:
        """Returns the position of the first row of allowed.md that allows this difference."""
        values = self.api, self.field, self.ottla, self.kafka
        for at, (*patterns, when) in enumerate(allowed()):
            matches = all(re.fullmatch(it, str(value), re.DOTALL) for it, value in zip(patterns, values, strict=True))
            if matches and re.search(when, f"v{self.version} {self.request}"):
                return at
        return None


@cache
def allowed() -> list[list[str]]:
    """Returns the page's patterns for the API, the field, both values and the request. An empty cell matches all."""
    lines = [line for line in PAGE.read_text().splitlines() if line.startswith("| ")][1:]
    rows = [re.split(r"(?<!\\)\|", line)[1:6] for line in lines]
    return [[cell.strip(" `").replace("\\|", "|") or ".*" for cell in row] for row in rows]


class Comparison:
    """Compares the responses of one sequence of requests, and learns which ids correspond."""

    def __init__(self) -> None:
        self._to_kafka: dict[tuple[str, Any], Any] = {}
        self._to_ottla: dict[tuple[str, Any], Any] = {}

    def merge(self, ottla: Message, kafka: Message) -> tuple[Message, list[tuple[str, Any, Any]]]:
        """Returns Ottla's response with a `Pair` for each id and measure, and the paths and values that differ."""
        found: list[tuple[str, Any, Any]] = []
        merged = self._merge("", ottla, kafka, found)
        # If the error codes differ, report only those: the other fields follow from the error code.
        return merged, [it for it in found if it[0].endswith("ErrorCode")] or found

    def _merge(self, path: str, ottla: Any, kafka: Any, found: list) -> Any:
        name = path.rpartition(".")[2]
        if isinstance(ottla, dict) and isinstance(kafka, dict):
            prefix = path and path + "."
            return {key: self._merge(prefix + key, ottla.get(key), kafka.get(key), found) for key in ottla | kafka}
        if isinstance(ottla, list) and isinstance(kafka, list):
            return list(self._merge_arrays(path, ottla, kafka, found))
        if path.endswith(_IGNORED):
            return ottla
        if name in _MEASURES and None not in (ottla, kafka) and (min(ottla, kafka) > 0 or ottla == kafka):
            return Pair(ottla, kafka)
        if (kind := _IDS.get(name)) and ottla not in _UNSET and kafka not in _UNSET:
            known = self._to_ottla.setdefault((kind, kafka), ottla), self._to_kafka.setdefault((kind, ottla), kafka)
            if known == (ottla, kafka):
                return Pair(ottla, kafka)
        if ottla != kafka:
            found.append((path, ottla, kafka))
        return ottla

    def _merge_arrays(self, path: str, ottla: list, kafka: list, found: list) -> Iterator[Any]:
        if path.endswith("AcquiredRecords"):
            ottla, kafka = map(_join_ranges, (ottla, kafka))
        if not all(isinstance(it, dict) for it in ottla + kafka):
            if sorted(ottla) != sorted(kafka):
                found.append((path, ottla, kafka))
            yield from ottla
            return
        theirs = [(self._key(row, self._to_ottla), row) for row in kafka]
        known = {key: key[1] for key in self._to_kafka}
        for row in ottla:
            key = self._key(row, known)
            match = next((it for it in theirs if it[0] == key), None)
            if match is None:
                found.append((_element(path, row), "present", "absent"))
            else:
                theirs.remove(match)
                yield self._merge(_element(path, row), row, match[1], found)
        found += [(_element(path, row), "absent", "present") for _, row in theirs]

    @staticmethod
    def _key(row: Message, ids: dict[tuple[str, Any], Any]) -> list:
        values = (ids.get((_IDS[key], row[key])) if key in _IDS else row[key] for key in _KEYS if key in row)
        return [sorted(map(str, value)) if isinstance(value, list) else value for value in values]


def _join_ranges(ranges: list[Message]) -> list[Message]:
    """Kafka also splits the acquired records where earlier deliveries ended."""
    joined: list[Message] = []
    for row in ranges:
        last = joined[-1] if joined else {"DeliveryCount": 0}
        if row["DeliveryCount"] == last["DeliveryCount"] and last["LastOffset"] + 1 == row["FirstOffset"]:
            last["LastOffset"] = row["LastOffset"]
        else:
            joined.append(dict(row))
    return joined


def _element(path: str, row: Message) -> str:
    is_named = path.endswith(("Configs", "Synonyms", "Features", "ApiKeys"))
    return f"{path}[{row.get('Name', row.get('ApiKey'))}]" if is_named and "[" not in path else path
