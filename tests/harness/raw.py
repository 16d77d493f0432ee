"""Hand-encoded Kafka requests, for tests that must bypass a client's routing and retries."""

import socket
import struct
from collections.abc import Iterable

from harness.topics import Partition

LIST_OFFSETS, METADATA, OFFSET_FETCH, FIND_COORDINATOR = 2, 3, 9, 10
API_VERSIONS, CREATE_TOPICS, DELETE_TOPICS = 18, 19, 20
UNKNOWN_TOPIC, TOPIC_ALREADY_EXISTS = 3, 36


class RawConnection:
    """A blocking Kafka connection. It uses the non-flexible request header, without tagged fields."""

    def __init__(self, address: tuple[str, int], limit_s: float = 5.0) -> None:
        self._socket = socket.create_connection(address, timeout=limit_s)
        self._correlation = 0

    def __enter__(self) -> "RawConnection":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connection."""
        self._socket.close()

    def send(self, api: int, version: int, body: bytes) -> None:
        """Sends a request without waiting for the response."""
        self._correlation += 1
        header = struct.pack(">hhi", api, version, self._correlation) + text("raw")
        self._socket.sendall(struct.pack(">i", len(header) + len(body)) + header + body)

    def receive(self, limit_s: float) -> bytes | None:
        """Returns the next response without its header, or None if the broker closed the connection."""
        self._socket.settimeout(limit_s)
        head = self._exactly(4)
        response = self._exactly(struct.unpack(">i", head)[0]) if head else None
        return response[4:] if response else None

    def _exactly(self, size: int) -> bytes | None:
        found = b""
        while len(found) < size:
            try:
                part = self._socket.recv(size - len(found))
            except ConnectionError:
                return None
            if not part:
                return None
            found += part
        return found


def text(value: str) -> bytes:
    """Encodes a string with an int16 length prefix."""
    return struct.pack(">h", len(value)) + value.encode()


def find_coordinator(group: str) -> bytes:
    """Encodes a FindCoordinator v1 request body."""
    return text(group) + struct.pack(">b", 0)


def parse_coordinator(response: bytes) -> tuple[int, int]:
    """Parses the error code and node id from a FindCoordinator v1 response."""
    code, length = struct.unpack_from(">hh", response, 4)
    (node,) = struct.unpack_from(">i", response, 8 + max(0, length))
    return code, node


def offset_fetch(group: str, topic: str, partition: int) -> bytes:
    """Encodes an OffsetFetch v5 request body."""
    return text(group) + struct.pack(">i", 1) + text(topic) + struct.pack(">ii", 1, partition)


def list_offsets(topic: str, partition: int) -> bytes:
    """Encodes a ListOffsets v2 request body for one partition's latest offset."""
    return struct.pack(">ibi", -1, 0, 1) + text(topic) + struct.pack(">iiq", 1, partition, -1)


def create_topics(topic: str, partitions: int, limit_ms: int) -> bytes:
    """Encodes a CreateTopics v4 request body for one topic with replication factor 3."""
    return struct.pack(">i", 1) + text(topic) + struct.pack(">ihiiib", partitions, 3, 0, 0, limit_ms, 0)


class _Cursor:
    """Reads the fields of a response in order."""

    def __init__(self, response: bytes) -> None:
        self._answer, self._at = response, 0

    def take(self, layout: str) -> tuple[int, ...]:
        found = struct.unpack_from(f">{layout}", self._answer, self._at)
        self._at += struct.calcsize(f">{layout}")
        return found

    def text(self) -> str:
        (length,) = self.take("h")
        start, self._at = self._at, self._at + max(0, length)
        return self._answer[start : self._at].decode()

    def integers(self) -> tuple[int, ...]:
        (count,) = self.take("i")
        return self.take(f"{count}i")


def parse_offset_fetch(response: bytes) -> tuple[int, int]:
    """Parses the error code and committed offset from an OffsetFetch v5 response with at most one partition."""
    cursor = _Cursor(response)
    _, topics = cursor.take("ii")
    code, offset = 0, -1
    for _ in range(topics):
        cursor.text(), cursor.take("ii")
        offset, _ = cursor.take("qi")
        cursor.text()
        (code,) = cursor.take("h")
    (whole,) = cursor.take("h")
    return whole or code, offset


def parse_list_offsets(response: bytes) -> tuple[int, int]:
    """Parses the error code and offset from a ListOffsets v2 response with one partition."""
    cursor = _Cursor(response)
    cursor.take("ii"), cursor.text(), cursor.take("i")
    _, code, _, offset = cursor.take("ihqq")
    return code, offset


def metadata(topic: str) -> bytes:
    """Encodes a Metadata v4 request body for one topic, with auto-creation disabled."""
    return struct.pack(">i", 1) + text(topic) + b"\0"


def brokers(response: bytes) -> dict[int, tuple[str | None, int]]:
    """Parses each broker's host and port from a Metadata v4 response."""
    return _brokers(_Cursor(response))


def _brokers(cursor: _Cursor) -> dict[int, tuple[str | None, int]]:
    _, count = cursor.take("ii")
    found = {}
    for _ in range(count):
        (number,), host, (port,), _ = cursor.take("i"), cursor.text(), cursor.take("i"), cursor.text()
        found[number] = host, port
    return found


def described(response: bytes) -> dict[int, Partition]:
    """Parses the partitions from a Metadata v4 response with one topic."""
    cursor = _Cursor(response)
    _brokers(cursor)
    cursor.text(), cursor.take("i")
    cursor.take("i"), cursor.take("h"), cursor.text(), cursor.take("b")
    (partitions,) = cursor.take("i")
    found = {}
    for _ in range(partitions):
        _, number, leader = cursor.take("hii")
        found[number] = Partition(leader, cursor.integers(), tuple(sorted(cursor.integers())))
    return found


def describe(addresses: Iterable[tuple[str, int]], topic: str) -> dict[int, Partition]:
    """Returns the topic's partitions from the first node that responds, or an empty dict if none does."""
    for address in addresses:
        try:
            with RawConnection(address, 1.0) as connection:
                connection.send(METADATA, 4, metadata(topic))
                response = connection.receive(2.0)
        except OSError:
            continue
        if response is not None:
            return described(response)
    return {}


def create(address: tuple[str, int], topic: str, partitions: int, limit_s: float) -> str | None:
    """Creates a topic through one node. Returns None if the topic now exists, otherwise the error message."""
    code, message = change_topic(address, topic, limit_s, create_partitions=partitions)
    return None if code in (0, TOPIC_ALREADY_EXISTS) else message


def change_topic(
    address: tuple[str, int], topic: str, limit_s: float, create_partitions: int | None = None
) -> tuple[int | None, str]:
    """Sends one CreateTopics request, or DeleteTopics if `create_partitions` is None.

    Returns the error code (None if there was no response) and a message.
    """
    limit_ms = int(limit_s * 1000)
    try:
        with RawConnection(address, 1.0) as connection:
            if create_partitions is None:
                connection.send(DELETE_TOPICS, 1, struct.pack(">i", 1) + text(topic) + struct.pack(">i", limit_ms))
            else:
                connection.send(CREATE_TOPICS, 4, create_topics(topic, create_partitions, limit_ms))
            response = connection.receive(limit_s + 1)
    except OSError as error:
        return None, str(error)
    if response is None:
        return None, "the connection was closed"
    cursor = _Cursor(response)
    cursor.take("ii"), cursor.text()
    (code,) = cursor.take("h")
    return code, f"error {code}: {cursor.text() if create_partitions is not None else ''}"
