"""Hand-encoded requests and record batches, in which a test can make any single field invalid."""

import struct
from dataclasses import dataclass, replace

from kafka.record.util import calc_crc32c

from harness.raw import RawConnection, text

PRODUCE, FETCH, LIST_OFFSETS, METADATA, OFFSET_COMMIT, CREATE_TOPICS, INIT_PRODUCER_ID = 0, 1, 2, 3, 8, 19, 22
#: The Kafka error codes that the tests expect.
NONE, CORRUPT_MESSAGE, UNKNOWN_TOPIC, MESSAGE_TOO_LARGE, INVALID_TOPIC, NOT_ENOUGH_REPLICAS = 0, 2, 3, 10, 17, 19
OUT_OF_ORDER_SEQUENCE, INVALID_PRODUCER_EPOCH, UNSUPPORTED_COMPRESSION, INVALID_RECORD = 45, 47, 76, 87


def varint(value: int) -> bytes:
    """Encodes a zigzag varint."""
    value = (value << 1) ^ (value >> 63)
    out = bytearray()
    while value >= 0x80:
        out.append((value & 0x7F) | 0x80)
        value >>= 7
    return bytes([*out, value])


def record(delta: int, value: bytes) -> bytes:
    """Encodes a record without key or headers."""
    body = b"\0" + varint(0) + varint(delta) + varint(-1) + varint(len(value)) + value + varint(0)
    return varint(len(body)) + body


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


def valid_batch(values: int = 2, **changes: object) -> Batch:
    """Returns a valid batch of `values` records, with the fields in `changes` overridden."""
    records = b"".join(record(number, b"value") for number in range(values))
    return replace(Batch(records, values), **changes)


def produce(topic: str, entries: dict[int, bytes | None], acks: int = -1, timeout_ms: int = 5000) -> bytes:
    """Encodes a Produce request body for versions 3 to 8."""
    body = struct.pack(">hhii", -1, acks, timeout_ms, 1) + text(topic) + struct.pack(">i", len(entries))
    for partition, batch in entries.items():
        size = -1 if batch is None else len(batch)
        body += struct.pack(">ii", partition, size) + (batch or b"")
    return body


def produced(response: bytes) -> dict[int, tuple[int, int]]:
    """Parses (error code, base offset) by partition from a Produce v7 response with one topic."""
    at = 4
    (length,) = struct.unpack_from(">h", response, at)
    at += 2 + length
    (count,) = struct.unpack_from(">i", response, at)
    at += 4
    found = {}
    for _ in range(count):
        partition, code, offset = struct.unpack_from(">ihq", response, at)
        found[partition] = code, offset
        at += 30
    return found


def call(address: tuple[str, int], api: int, version: int, body: bytes, limit_s: float = 10) -> bytes | None:
    """Sends one request on a new connection. Returns the response, or None if the broker closed the connection."""
    with RawConnection(address, limit_s) as connection:
        connection.send(api, version, body)
        return connection.receive(limit_s)


def try_produce(address: tuple[str, int], topic: str, entries: dict[int, bytes | None]) -> dict[int, tuple[int, int]]:
    """Produces with acks=all and returns (error code, base offset) by partition."""
    response = call(address, PRODUCE, 7, produce(topic, entries))
    if response is None:
        raise ConnectionError("the connection was closed without a response")
    return produced(response)


def init_producer_id(address: tuple[str, int]) -> tuple[int, int, int]:
    """Sends InitProducerId and returns the error code, producer id and epoch."""
    response = call(address, INIT_PRODUCER_ID, 1, struct.pack(">hi", -1, 60_000))
    if response is None:
        raise ConnectionError("the connection was closed without a response")
    _, code, producer, epoch = struct.unpack_from(">ihqh", response)
    return code, producer, epoch


def create_topic(address: tuple[str, int], name: bytes, partitions: int, replication: int) -> int | None:
    """Sends CreateTopics v4 with a raw name. Returns the error code, or None if the connection was closed."""
    body = struct.pack(">ih", 1, len(name)) + name + struct.pack(">ihiiib", partitions, replication, 0, 0, 5000, 0)
    response = call(address, CREATE_TOPICS, 4, body)
    if response is None:
        return None
    (length,) = struct.unpack_from(">h", response, 8)
    return struct.unpack_from(">h", response, 10 + length)[0]
