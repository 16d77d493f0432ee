"""Reads the version ranges that a broker advertises."""

from dataclasses import dataclass

from harness import raw
from harness.codec import schemas

KEYS = {name: schema.key for name, schema in schemas().items()}
NAMES = {key: name for name, key in KEYS.items()}


@dataclass(frozen=True)
class Range:
    """An inclusive range of versions of one API."""

    low: int
    high: int

    def __str__(self) -> str:
        return str(self.low) if self.low == self.high else f"{self.low}-{self.high}"


def fetch(address: str) -> dict[int, Range]:
    """Returns the version ranges that the broker at `host:port` advertises, by API key."""
    host, _, port = address.rpartition(":")
    response = raw.call((host, int(port)), "ApiVersions", 0)
    assert not response["ErrorCode"], response
    return {row["ApiKey"]: Range(row["MinVersion"], row["MaxVersion"]) for row in response["ApiKeys"]}
