"""Checks a topic's log against the producer's acknowledgements.

The guarantees are defined in docs/reference/guarantees.md. Every acknowledged record is at its acknowledged offset
(guarantee `acked-records-survive`). Records appear once and in send order (guarantee `idempotent-writes`). There are no
offset gaps and no records that were never sent (guarantee `ordered-reads`).
"""

from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from harness import load
from harness.acks import UNKNOWN_OFFSET, Place
from harness.logread import LogReader, Record


@dataclass
class Audit:
    """The result of checking a log against the producer's acknowledgements."""

    violations: list[str] = field(default_factory=list)
    #: The (partition, offset) of each record in the log, by record number.
    places: dict[int, Place] = field(default_factory=dict)
    counts: dict[int, int] = field(default_factory=lambda: defaultdict(int))


def audit(
    reader: LogReader, promised: Mapping[int, Place], sent: Callable[[], int], number_of: Callable[[Record], int],
    gave_up: bool = False,
) -> Audit:
    """Reads the log once and reports lost, duplicated, reordered and phantom records.

    - `promised`: the position of each acknowledged record. Call `AckLog.places` before creating `reader`, because
      later records may lie beyond the reader's end offsets.
    - `sent`: returns the number of records sent so far.
    - `number_of`: extracts the producer's record number.
    - `gave_up`: allows duplicates. After a delivery failure, librdkafka resends in-flight batches in a new producer
      epoch, and idempotence (guarantee `idempotent-writes`) only holds within one epoch.
    """
    result = Audit()
    next_offset = {partition: start for partition, (start, _) in reader.bounds.items()}
    latest: dict[int, int] = {}
    duplicates: dict[int, set[Place]] = defaultdict(set)
    for record in reader:
        number, place = number_of(record), (record.partition, record.offset)
        if record.offset != next_offset[record.partition]:
            result.violations.append(f"gap: {place} follows offset {next_offset[record.partition] - 1}")
        next_offset[record.partition] = record.offset + 1
        if not 0 <= number < sent():
            result.violations.append(f"phantom: record {number} at {place} was never sent")
            continue
        if number in result.places and gave_up:
            duplicates[number].add(place)
        elif number in result.places:
            result.violations.append(f"duplicate: record {number} at {result.places[number]} and {place}")
        elif number < latest.get(record.partition, -1):
            result.violations.append(f"order: record {number} at {place} after record {latest[record.partition]}")
        latest[record.partition] = max(number, latest.get(record.partition, -1))
        result.places.setdefault(number, place)
        result.counts[record.partition] += 1
    for number, place in promised.items():
        actual = result.places.get(number)
        if actual is None:
            result.violations.append(f"LOST: record {number}, acknowledged at {place}, is not in the log")
        elif place not in (actual, (actual[0], UNKNOWN_OFFSET)) and place not in duplicates[number]:
            result.violations.append(f"moved: record {number}, acknowledged at {place}, is at {actual}")
    return result


def audit_load(bootstrap: str, steady: load.SteadyLoad, gave_up: bool = False) -> Audit:
    """Audits the topic of a load, which may still be running."""
    promised = steady.acks.places()
    return audit(LogReader(bootstrap, steady.topic), promised, lambda: len(steady.acks), load.number_of, gave_up)
