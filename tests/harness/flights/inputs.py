"""Flights and planes as records with their original timestamps."""

import json
from datetime import datetime

from harness.clients.librdkafka import Record
from harness.flights import data

#: The records have timestamps from 2013, so the default retention would delete them immediately.
KEEP = {"retention.ms": "-1"}


def flights(count: int) -> list[Record]:
    """Returns the first `count` flights, keyed by tail number, with the scheduled hour as timestamp."""
    return [Record(f.key, f.value, _millis(json.loads(f.value)["time_hour"])) for f in data.load(count)]


def planes() -> list[Record]:
    """Manufacturers by tail number. They are older than every flight, so a join reads them first."""
    timestamp = _millis("2012-12-31T00:00:00Z")
    return [Record(tail.encode(), name.encode(), timestamp) for tail, name in data.manufacturers().items()]


def _millis(time: str) -> int:
    return int(datetime.fromisoformat(time).timestamp()) * 1000
