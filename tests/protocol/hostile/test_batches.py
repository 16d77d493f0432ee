"""Tests invalid record batches, decompression bombs and invalid producer sequences.

See the guarantees `malformed-input-rejected` and `bounded-resources`.
"""

import time
import zlib

import pytest
import zstandard

from harness import http, raw, requests, topics
from harness.batches import Batch, valid_batch
from harness.codec import Client, Message
from harness.codes import Code
from harness.waiting import until
from protocol.hostile.cases import World, expect

_MIB = 1 << 20
#: Allowed memory growth from decompression bombs: two batches at the decompression limit, plus buffer growth.
_BOMB_LIMIT_MIB = 700


def test_each_kind_of_invalid_batch_gets_its_error_code_and_appends_nothing(world: World) -> None:
    """Each kind of invalid batch gets its error code and appends nothing. A valid batch then succeeds."""
    leader = world.leader(0)
    good = valid_batch()
    cut = good.encode()[:-3]
    late = int(time.time() * 1000) + 10 * 3_600_000
    bad = {
        "bad crc": (valid_batch(crc=1).encode(), {Code.CORRUPT_MESSAGE}),
        "magic 1": (valid_batch(magic=1).encode(), {Code.INVALID_RECORD}),
        "magic 9": (valid_batch(magic=9).encode(), {Code.CORRUPT_MESSAGE}),
        "truncated": (cut, {Code.CORRUPT_MESSAGE, Code.INVALID_RECORD}),
        "length beyond": (valid_batch(length=1_000_000).encode(), {Code.CORRUPT_MESSAGE, Code.INVALID_RECORD}),
        "length negative": (valid_batch(length=-5).encode(), {Code.CORRUPT_MESSAGE, Code.INVALID_RECORD}),
        "base offset": (valid_batch(base_offset=7).encode(), {Code.INVALID_RECORD}),
        "last offset delta": (valid_batch(last_delta=9).encode(), {Code.INVALID_RECORD}),
        "count too large": (valid_batch(count=3, last_delta=2).encode(), {Code.INVALID_RECORD}),
        "count negative": (valid_batch(count=-1, last_delta=1).encode(), {Code.INVALID_RECORD}),
        "count zero": (Batch(b"", 0).encode(), {Code.INVALID_RECORD}),
        "control batch": (valid_batch(attributes=0x20).encode(), {Code.INVALID_RECORD}),
        "unknown codec": (valid_batch(attributes=7).encode(), {Code.CORRUPT_MESSAGE, Code.INVALID_RECORD}),
        "timestamps ahead": (valid_batch(first_timestamp=late, max_timestamp=late).encode(), {Code.INVALID_TIMESTAMP}),
        "two batches": (good.encode() * 2, {Code.INVALID_RECORD}),
        "empty": (b"", {Code.INVALID_RECORD, Code.CORRUPT_MESSAGE}),
        "null": (None, {Code.INVALID_RECORD, Code.CORRUPT_MESSAGE}),
        "negative producer epoch": (valid_batch(producer_id=5, producer_epoch=-1).encode(), {Code.INVALID_RECORD}),
    }
    for label, (batch, codes) in bad.items():
        before = world.end(0)
        found = raw.produce(leader, world.topic, {0: batch})
        code, offset = found[0]
        expect(code in codes, f"{label}: error {code} instead of {codes}")
        expect(offset == -1, f"{label}: a base offset of {offset}")
        expect(world.end(0) == before, f"{label}: something was appended")
        code, _ = raw.produce(leader, world.topic, {0: good.encode()})[0]
        expect(code == 0, f"a valid batch after {label}: error {code}")


@pytest.mark.full
def test_decompression_bombs_are_rejected_with_bounded_memory(world: World) -> None:
    """Batches that exceed the decompression limit are rejected with bounded memory use."""
    topic = "opened"
    world.create_topic(topic, 1)
    leader = world.leader(0, topic)
    node = next(n for n in world.cluster.broker_ids if world.cluster.address(n) == leader)
    zeros = bytes(64 * _MIB)
    pack = zlib.compressobj(6, zlib.DEFLATED, 31)
    gzip = b"".join(pack.compress(zeros) for _ in range(5)) + pack.flush()
    stream = zstandard.ZstdCompressor(level=3).compressobj()
    zstd = b"".join(stream.compress(zeros) for _ in range(16)) + stream.flush()
    lies = {
        "gzip": (gzip, 1), "zstd": (zstd, 4),
        "snappy lying": (b"\xff\xff\xff\xff\x0f\0", 2), "lz4 noise": (b"\x04\x22\x4d\x18" + b"\xff" * 64, 3),
    }
    before = world.end(0, topic)
    began, rss = time.monotonic(), world.peak_bytes(node)
    for label, (records, codec) in lies.items():
        batch = Batch(records, 1, attributes=codec).encode()
        expect(len(batch) < 1_048_588, f"{label}: the bomb itself is too large, {len(batch):,} bytes")
        code, _ = raw.produce(leader, topic, {0: batch})[0]
        expect(code in (Code.INVALID_RECORD, Code.CORRUPT_MESSAGE), f"{label}: error {code}")
    grown = (world.peak_bytes(node) - rss) / _MIB
    print(f"    4 bombs in {time.monotonic() - began:.1f} s, memory grew by {grown:.0f} MiB", flush=True)
    expect(grown < _BOMB_LIMIT_MIB, f"memory grew by {grown:.0f} MiB")
    expect(world.end(0, topic) == before, "a bomb was appended")


def test_invalid_sequences_and_epochs_are_rejected(world: World) -> None:
    """Sequence gaps and stale producer epochs get their error codes and append nothing."""
    leader = world.leader(1)

    def attempt(producer: int, epoch: int, sequence: int) -> int:
        batch = valid_batch(1, producer_id=producer, producer_epoch=epoch, base_sequence=sequence)
        return raw.produce(leader, world.topic, {1: batch.encode()})[1][0]

    def init() -> Message | None:
        response = raw.call(leader, "InitProducerId", 1, **requests.init_producer(None))
        return None if response["ErrorCode"] == Code.COORDINATOR_LOAD_IN_PROGRESS else response

    response = until("a producer id", 20, init)
    code, producer, epoch = response["ErrorCode"], response["ProducerId"], response["ProducerEpoch"]
    expect(code == 0, f"InitProducerId returned error {code}")
    expect(attempt(producer, epoch, 0) == 0, "the first batch was rejected")
    end = world.end(1)
    expect(attempt(producer, epoch, 0) == 0, "a retried batch was rejected")
    expect(world.end(1) == end, "a repeated batch was appended")
    for label, arguments, expected in (
        ("a sequence gap", (producer, epoch, 7), Code.OUT_OF_ORDER_SEQUENCE_NUMBER),
        ("the largest sequence", (producer, epoch, 2**31 - 1), Code.OUT_OF_ORDER_SEQUENCE_NUMBER),
        ("a new epoch with a non-zero sequence", (producer, epoch + 1, 5), Code.OUT_OF_ORDER_SEQUENCE_NUMBER),
    ):
        found = attempt(*arguments)
        expect(found == expected, f"{label}: error {found} instead of {expected}")
        expect(world.end(1) == end, f"{label}: something was appended")
    expect(attempt(producer, epoch + 1, 0) == 0, "a new epoch at sequence 0 was rejected")
    found = attempt(producer, epoch, 1)
    expect(found == Code.INVALID_PRODUCER_EPOCH, f"an old epoch: error {found}")


def test_later_batches_cannot_overtake_a_rejected_first_batch(world: World) -> None:
    """If a producer's first batch is too large, the next gets a retriable error until the first is resent.

    See the guarantee `idempotent-writes`.
    """
    topic = "small-batches"
    topics.create(world.cluster.bootstrap, topic, 1, {"max.message.bytes": "150"})
    leader = world.leader(0, topic)
    for first, count, expected in (
        (0, 10, Code.MESSAGE_TOO_LARGE), (10, 5, Code.NOT_ENOUGH_REPLICAS),
        (0, 5, Code.NONE), (5, 5, Code.NONE), (10, 5, Code.NONE),
    ):
        batch = valid_batch(count, producer_id=10**13, producer_epoch=0, base_sequence=first).encode()
        code, _ = raw.produce(leader, topic, {0: batch})[0]
        expect(code == expected, f"records {first} to {first + count - 1}: error {code} instead of {expected}")
    expect(world.end(0, topic) == 15, "records are missing or duplicated")


@pytest.mark.full
def test_the_state_of_thousands_of_producer_ids_uses_little_memory(world: World) -> None:
    """Thousands of producer ids are accepted, and their state uses little memory (guarantee `bounded-resources`)."""
    leader = world.leader(2)
    node = next(n for n in world.cluster.broker_ids if world.cluster.address(n) == leader)
    rss = world.cluster.rss_bytes(node)
    count, codes = 6_000, set()
    with Client(leader) as connection:
        for start in range(0, count, 100):
            for producer in range(start, start + 100):
                batch = valid_batch(1, producer_id=10**12 + producer, producer_epoch=0, base_sequence=0)
                connection.send("Produce", 7, **requests.produce_batches(world.topic, {2: batch.encode()}))
            for _ in range(100):
                codes.add(requests.produced(connection.receive())[2][0])
    grown = (world.cluster.rss_bytes(node) - rss) / _MIB
    print(f"    {count:,} producer ids, memory grew by {grown:.0f} MiB", flush=True)
    expect(codes == {0}, f"error codes {codes}")
    expect(grown < 100, f"memory grew by {grown:.0f} MiB")
    expect(http.is_ready(world.cluster.nodes[node].http), "the node is not ready")
