"""Generates record batches: each codec with every variation of header, records and compression framing."""

import gzip
import struct
import zlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

import lz4.block
import lz4.frame
import snappy
import zstandard

from harness.batches import Batch, sized, varint

#: Timestamps of the three records. The greatest is not the last.
TIMES = (1_700_000_000_000, 1_700_000_000_020, 1_700_000_000_010)
FUTURE = 4_000_000_000_000
VALUE = b"a value that compresses well, " * 4
TOPICS = {
    "plain": {},
    "compacted": {"cleanup.policy": "compact", "min.compaction.lag.ms": str(FUTURE)},
    "append-time": {"message.timestamp.type": "LogAppendTime"},
    "recent-only": {"message.timestamp.before.max.ms": "3600000"},
    "recompressed": {"compression.type": "zstd"},
}


@dataclass(frozen=True)
class Case:
    """A batch of three records, its topic, and what consumers must read if it is accepted."""

    name: str
    batch: Batch
    topic: str = "plain"
    times: Sequence[int] = TIMES
    value: bytes = VALUE


def records(
    times: Sequence[int] = TIMES, deltas: Sequence[int] = (0, 1, 2), keys: Sequence[bytes | None] = (b"k",) * 3,
    value: bytes = VALUE, header: bytes | None = b"h", attributes: int = 0, number: Callable[[int], bytes] = varint,
) -> list[bytes]:
    """Encodes the records of a batch. `number` is the varint encoder for the value length."""
    tail = number(len(value)) + value + varint(1) + sized(header) + sized(b"x")
    return [
        sized(bytes([attributes]) + varint(time - times[0]) + varint(delta) + sized(key) + tail)
        for time, delta, key in zip(times, deltas, keys, strict=True)
    ]


def padded(value: int) -> bytes:
    """A varint that is one byte longer than it has to be."""
    *first, last = varint(value)
    return bytes([*first, last | 0x80, 0])


def xerial(*parts: bytes, versions: tuple[int, int] = (1, 1)) -> bytes:
    """Compresses `parts` in the snappy-java (xerial) framing."""
    blocks = (struct.pack(">i", len(block)) + block for block in map(snappy.compress, parts))
    return b"\x82SNAPPY\0" + struct.pack(">ii", *versions) + b"".join(blocks)


def lz4_frame(data: bytes, **options: object) -> bytes:
    return lz4.frame.compress(data, **{"block_linked": False, "store_size": False, **options})


def zstd_stream(data: bytes, **options: object) -> bytes:
    """Compresses into a zstd frame without a content size, as the Java producer does."""
    parameters = zstandard.ZstdCompressionParameters.from_level(3, **options)
    stream = zstandard.ZstdCompressor(compression_params=parameters).compressobj()
    return stream.compress(data) + stream.flush()


CODECS = {"none": bytes, "gzip": gzip.compress, "snappy": xerial, "lz4": lz4_frame, "zstd": zstandard.compress}


def batch(codec: str, body: bytes, times: Sequence[int] = TIMES) -> Batch:
    return Batch(body, 3, list(CODECS).index(codec), first_timestamp=times[0], max_timestamp=max(times))


def variations(codec: str) -> Iterator[Case]:
    """Yields cases that vary header fields, attribute bits and records, in the codec's standard framing."""

    def case(name: str, topic: str = "plain", bits: int = 0, head: dict | None = None, **fields: object) -> Case:
        times = fields.get("times", TIMES)
        made = batch(codec, CODECS[codec](b"".join(records(**fields))), times)
        made = replace(made, attributes=made.attributes | bits, **head or {})
        return Case(f"{codec}: {name}", made, topic, times, fields.get("value", VALUE))

    for topic in TOPICS:
        yield case(f"ordinary, {topic} topic", topic)
    ahead, unset = (TIMES[0], FUTURE, TIMES[2]), {"max_timestamp": -1}
    for name, time in {"unset": -1, "too low": TIMES[0], "too high": TIMES[1] + 5, "in the future": FUTURE}.items():
        yield case(f"max timestamp {name}", head={"max_timestamp": time})
    yield case("large, max timestamp unset", head=unset, value=VALUE * 1500)
    yield case("a record in the future", head=unset, times=ahead)
    yield case("a record in the future, append-time topic", "append-time", times=ahead)
    yield case("no timestamps", times=(-1, -1, -1))
    yield case("negative timestamps", times=(-30, -10, -20))
    for name, bit in {"LogAppendTime": 3, "control": 5, "delete horizon": 6, "7": 7, "14": 14}.items():
        yield case(f"bit {name}", bits=1 << bit)
    yield case("bit LogAppendTime, append-time topic", "append-time", bits=8)
    yield case("bit LogAppendTime, max timestamp too low", bits=8, head={"max_timestamp": 5})
    yield case("bit delete horizon, compacted topic", "compacted", bits=64)
    yield case("base offset 7", head={"base_offset": 7})
    yield case("wrong CRC", head={"crc": 1})
    yield case("last offset delta too high", head={"last_delta": 5})
    for count in 0, 2, 4:
        yield case(f"count {count}", head={"count": count})
    yield case("producer id without sequence", head={"producer_id": 5, "producer_epoch": 0})
    yield case("sparse offset deltas", deltas=(0, 2, 4))
    yield case("equal offset deltas", deltas=(0, 0, 0))
    yield case("record attributes 1", attributes=1)
    yield case("padded varint", number=padded)
    yield case("padded varint, recompressed topic", "recompressed", number=padded)
    yield case("header key beyond ASCII", header="größe".encode())
    yield case("header key in Latin-1", header="größe".encode("latin-1"))
    yield case("null header key", header=None)
    yield case("null keys", keys=(None, b"", None))
    yield case("null keys, compacted topic", "compacted", keys=(None, b"", None))
    yield case("large, null key, compacted topic", "compacted", keys=(b"k", b"k", None), value=VALUE * 1500)
    yield case("null key and a record in the future", "compacted", keys=(None, b"k", b"k"), times=ahead)
    yield case("null key in a record in the future", "compacted", keys=(b"k", None, b"k"), times=ahead)


def framings(value: bytes) -> Iterator[tuple[str, str, bytes]]:
    """Yields (codec, case name, compressed records) for each variation of the compression framing."""
    first, *others = records(value=value)
    rest = b"".join(others)
    data = first + rest
    for codec, compress in list(CODECS.items())[1:]:
        yield codec, "two streams", compress(first) + compress(rest)
        yield codec, "an empty stream after the data", compress(data) + compress(b"")
        yield codec, "two trailing bytes", compress(data) + b"\r\n"
        yield codec, "not compressed", data

    member = gzip.compress(data)
    yield "gzip", "stored blocks", gzip.compress(data, 0)
    yield "gzip", "file name", member[:3] + b"\x08" + member[4:10] + b"name\0" + member[10:]
    yield "gzip", "wrong checksum", member[:-8] + bytes(4) + member[-4:]
    yield "gzip", "zlib wrapper", zlib.compress(data)

    yield "snappy", "raw block", snappy.compress(data)
    yield "snappy", "blocks that split a record", xerial(data[:3], data[3:50], data[50:])
    yield "snappy", "little-endian versions", xerial(data, versions=(1 << 24, 1 << 24))
    yield "snappy", "version 2", xerial(data, versions=(2, 1))
    yield "snappy", "version 0", xerial(data, versions=(0, 0))

    for option in "store_size", "content_checksum", "block_checksum":
        yield "lz4", option.replace("_", " "), lz4_frame(data, **{option: True})
    for name, options in {"linked blocks": {}, "4 MiB blocks": {"block_linked": False, "block_size": 7}}.items():
        stream = lz4.frame.LZ4FrameCompressor(**options)
        yield "lz4", name, stream.begin() + stream.compress(data) + stream.flush()
    frame = lz4_frame(data, content_checksum=True)
    yield "lz4", "wrong header checksum", frame[:6] + bytes([frame[6] ^ 1]) + frame[7:]
    yield "lz4", "wrong content checksum", frame[:-4] + bytes(4)
    block = lz4.block.compress(data, store_size=False)
    yield "lz4", "legacy frame", struct.pack("<II", 0x184C2102, len(block)) + block

    yield "zstd", "no content size", zstd_stream(data)
    yield "zstd", "checksum", zstd_stream(data, write_checksum=1)
    yield "zstd", "wrong checksum", zstd_stream(data, write_checksum=1)[:-4] + bytes(4)
    for window_log in 27, 28:
        yield "zstd", f"window of 2^{window_log}", zstd_stream(data, window_log=window_log)

    skippable = struct.pack("<II", 0x184D2A50, 4) + b"note"
    for codec in "lz4", "zstd":
        yield codec, "skippable frame first", skippable + CODECS[codec](data)
        yield codec, "skippable frame last", CODECS[codec](data) + skippable


def generate() -> list[Case]:
    """Returns all cases. Framings come in two sizes, because small and large batches are decompressed differently."""
    cases = [case for codec in CODECS for case in variations(codec)]
    for size, value in ("small", VALUE), ("large", VALUE * 1000):
        for codec, name, body in framings(value):
            cases.append(Case(f"{codec}: {name}, {size}", batch(codec, body), value=value))
    return cases
