"""Hand-encoded config requests in their latest versions, which can also carry input that tools would reject."""

import socket
import struct
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TypeVar

_T = TypeVar("_T")

TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32
SET, DELETE, APPEND, SUBTRACT = 0, 1, 2, 3
DYNAMIC_TOPIC, DYNAMIC_BROKER, DYNAMIC_DEFAULT, STATIC, DEFAULT, DYNAMIC_LOGGER = 1, 2, 3, 4, 5, 6

#: Resource type and name.
Resource = tuple[int, str]


@dataclass(frozen=True)
class Entry:
    """One config entry of a DescribeConfigs response."""

    name: str
    value: str | None
    read_only: bool
    source: int
    sensitive: bool
    #: The (name, value, source) of each config synonym.
    synonyms: tuple[tuple[str, str | None, int], ...]
    type: int
    documentation: str | None


class ConfigRequests:
    """Sends config requests over one connection to one broker."""

    def __init__(self, address: tuple[str, int], limit_s: float = 20.0) -> None:
        self._socket = socket.create_connection(address, timeout=limit_s)
        self._correlation = 0

    def __enter__(self) -> "ConfigRequests":
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def alter(
        self, changes: Sequence[tuple[Resource, Sequence[tuple[str, str | None]]]], validate_only: bool = False
    ) -> list[int]:
        """Sends AlterConfigs and returns the error code of each resource."""
        rows = [
            struct.pack(">b", kind) + _text(name)
            + _array(_text(key) + _text(value) + b"\0" for key, value in configs) + b"\0"
            for (kind, name), configs in changes
        ]
        return self._altered(self._call(33, 2, _array(rows) + bytes([validate_only]) + b"\0"))

    def alter_incrementally(
        self, changes: Sequence[tuple[Resource, Sequence[tuple[str, int, str | None]]]], validate_only: bool = False
    ) -> list[int]:
        """Sends IncrementalAlterConfigs and returns the error code of each resource."""
        rows = [
            struct.pack(">b", kind) + _text(name)
            + _array(_text(key) + struct.pack(">b", op) + _text(value) + b"\0" for key, op, value in configs) + b"\0"
            for (kind, name), configs in changes
        ]
        return self._altered(self._call(44, 1, _array(rows) + bytes([validate_only]) + b"\0"))

    def list_resources(self, version: int, kinds: Sequence[int] = ()) -> tuple[int, list[Resource]]:
        """Sends ListConfigResources and returns the error code and resources. In v0, each resource type is -1."""
        body = _array(struct.pack(">b", kind) for kind in kinds) if version else b""
        response = self._call(74, version, body + b"\0")
        response.number("i")
        code = response.number("h")

        def row(response: "_Response") -> Resource:
            name = response.text() or ""
            kind = response.number("b") if version else -1
            response.tags()
            return kind, name

        return code, response.array(row)

    def describe(self, resource: Resource, keys: Sequence[str] | None = None) -> tuple[int, dict[str, Entry]]:
        """Sends DescribeConfigs with synonyms and documentation. Returns the error code and the entries by name."""
        kind, name = resource
        wanted = b"\0" if keys is None else _array(_text(key) for key in keys)
        row = struct.pack(">b", kind) + _text(name) + wanted + b"\0"
        response = self._call(32, 4, _array([row]) + b"\1\1\0")
        response.number("i")

        def result(response: "_Response") -> tuple[int, list[Entry]]:
            code = response.number("h")
            response.text(), response.number("b"), response.text()
            entries = response.array(_entry)
            response.tags()
            return code, entries

        ((code, entries),) = response.array(result)
        return code, {entry.name: entry for entry in entries}

    def value(self, resource: Resource, key: str) -> tuple[str | None, int]:
        """Returns the value and source of one config."""
        _, entries = self.describe(resource, [key])
        return entries[key].value, entries[key].source

    def _altered(self, response: "_Response") -> list[int]:
        response.number("i")

        def row(response: "_Response") -> int:
            code = response.number("h")
            response.text(), response.number("b"), response.text()
            response.tags()
            return code

        return response.array(row)

    def _call(self, api: int, version: int, body: bytes) -> "_Response":
        self._correlation += 1
        head = struct.pack(">hhih", api, version, self._correlation, -1) + b"\0"
        self._socket.sendall(struct.pack(">i", len(head) + len(body)) + head + body)
        (size,) = struct.unpack(">i", self._exactly(4))
        return _Response(self._exactly(size)[5:])

    def _exactly(self, size: int) -> bytes:
        found = b""
        while len(found) < size:
            part = self._socket.recv(size - len(found))
            if not part:
                raise ConnectionError("the connection closed in the middle of a response")
            found += part
        return found


def _entry(response: "_Response") -> Entry:
    name, value = response.text() or "", response.text()
    read_only, source, sensitive = response.number("?"), response.number("b"), response.number("?")

    def synonym(response: "_Response") -> tuple[str, str | None, int]:
        found = response.text() or "", response.text(), response.number("b")
        response.tags()
        return found

    synonyms = response.array(synonym)
    kind, documentation = response.number("b"), response.text()
    response.tags()
    return Entry(name, value, bool(read_only), source, bool(sensitive), tuple(synonyms), kind, documentation)


class _Response:
    """Reads the fields of a flexible-version response in order."""

    def __init__(self, body: bytes) -> None:
        self._body, self._at = body, 0

    def number(self, form: str) -> int:
        (value,) = struct.unpack_from(">" + form, self._body, self._at)
        self._at += struct.calcsize(">" + form)
        return int(value)

    def text(self) -> str | None:
        length = self._varint() - 1
        if length < 0:
            return None
        self._at += length
        return self._body[self._at - length : self._at].decode()

    def array(self, element: Callable[["_Response"], _T]) -> list[_T]:
        return [element(self) for _ in range(self._varint() - 1)]

    def tags(self) -> None:
        if self._varint():
            raise ValueError("unexpected tagged field")

    def _varint(self) -> int:
        value = shift = 0
        while True:
            byte = self._body[self._at]
            self._at += 1
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return value


def _varint(value: int) -> bytes:
    found = b""
    while value > 127:
        found, value = found + bytes([value & 127 | 128]), value >> 7
    return found + bytes([value])


def _text(value: str | None) -> bytes:
    return b"\0" if value is None else _varint(len(value.encode()) + 1) + value.encode()


def _array(elements: Iterable[bytes]) -> bytes:
    rows = list(elements)
    return _varint(len(rows) + 1) + b"".join(rows)
