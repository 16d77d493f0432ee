"""Lists the controller quorum's voters with a hand-encoded DescribeQuorum request."""

import base64
import struct
import uuid
from pathlib import Path

from harness.raw import RawConnection

_DESCRIBE_QUORUM, _VERSION = 55, 2
_TOPIC = b"__cluster_metadata"
_NO_TAGS = b"\0"


def voters(address: tuple[str, int]) -> dict[int, uuid.UUID]:
    """Returns the directory id of each voter as reported by the node at `address`, or an empty dict on an error."""
    # The compact encoding stores length + 1 as a varint, which is one byte for these small values.
    topic = bytes([len(_TOPIC) + 1]) + _TOPIC + b"\2" + struct.pack(">i", 0) + _NO_TAGS + _NO_TAGS
    try:
        with RawConnection(address, 1.0) as connection:
            connection.send(_DESCRIBE_QUORUM, _VERSION, _NO_TAGS + b"\2" + topic + _NO_TAGS)
            response = connection.receive(5)
    except OSError:
        return {}
    return _voters(response) if response else {}


def directory_id(data: Path) -> uuid.UUID:
    """Reads `directory.id` from a directory's meta.properties."""
    for line in (data / "meta.properties").read_text().splitlines():
        name, _, value = line.partition("=")
        if name == "directory.id":
            return uuid.UUID(bytes=base64.urlsafe_b64decode(value + "=="))
    raise ValueError(f"no directory.id in {data}")


def _voters(response: bytes) -> dict[int, uuid.UUID]:
    cursor = 1  # Skip the response header's tagged fields.
    (code,) = struct.unpack_from(">h", response, cursor)
    cursor = _skip_text(response, cursor + 2)
    if code != 0:
        return {}
    cursor = _skip_text(response, cursor + 1) + 1  # Skip the topic count, topic name and partition count.
    (code,) = struct.unpack_from(">4xh", response, cursor)
    cursor = _skip_text(response, cursor + 6) + 16  # Also skip the leader id, leader epoch and high watermark.
    found = {}
    for _ in range(response[cursor] - 1 if code == 0 else 0):
        node, directory = struct.unpack_from(">i16s", response, cursor + 1)
        found[node] = uuid.UUID(bytes=directory)
        cursor += 4 + 16 + 3 * 8 + 1
    return found


def _skip_text(response: bytes, cursor: int) -> int:
    return cursor + max(1, response[cursor])
