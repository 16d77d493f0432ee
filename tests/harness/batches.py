"""Builds record batches, in which a test can make any single field invalid."""

import struct
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from kafka.record.util import calc_crc32c

from harness.codec import unsigned_varint

#: A bit of a batch's attributes.
TRANSACTIONAL = 0x10


def varint(value: int) -> bytes:
    """Encodes a zigzag varint."""
    return unsigned_varint((value << 1) ^ (value >> 63))


def sized(field: bytes | None) -> bytes:
    """Prefixes a record or one of its fields with its length."""
    return varint(-1) if field is None else varint(len(field)) + field


def record(delta: int, value: bytes | None, key: bytes | None = None) -> bytes:
    """Encodes a record without headers."""
    return sized(b"\0" + varint(0) + varint(delta) + sized(key) + sized(value) + varint(0))


@dataclass(frozen=True)
class Batch:
    """The fields of a v2 record batch. Fields left as None are computed correctly."""

    records: bytes
    count: int
    attributes: int = 0
    base_offset: int = 0
    magic: int = 2
    last_delta: int | None = None
    length: int | None = None
    crc: int | None = None
    first_timestamp: int = 1_760_000_000_000
    max_timestamp: int = 1_760_000_000_000
    producer_id: int = -1
    producer_epoch: int = -1
    base_sequence: int = -1

    def encode(self) -> bytes:
        """Serializes the batch."""
        last = self.count - 1 if self.last_delta is None else self.last_delta
        covered = struct.pack(
            ">hiqqqhii", self.attributes, last, self.first_timestamp, self.max_timestamp, self.producer_id,
            self.producer_epoch, self.base_sequence, self.count,
        ) + self.records
        crc = calc_crc32c(covered) if self.crc is None else self.crc
        length = len(covered) + 9 if self.length is None else self.length
        return struct.pack(">qiibI", self.base_offset, length, -1, self.magic, crc) + covered


def batch_of(
    values: Sequence[bytes], keys: Sequence[bytes] = (), timestamp: int | None = None, **changes: object
) -> Batch:
    """Returns a valid batch, by default with the current time, and with the fields in `changes` overridden."""
    at = int(time.time() * 1000) if timestamp is None else timestamp
    records = b"".join(record(delta, value, keys[delta] if keys else None) for delta, value in enumerate(values))
    return replace(Batch(records, len(values), first_timestamp=at, max_timestamp=at), **changes)


def valid_batch(values: int = 2, **changes: object) -> Batch:
    """Returns a valid batch of `values` small records, with the fields in `changes` overridden."""
    return batch_of([b"value"] * values, **changes)
