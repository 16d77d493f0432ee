"""A schema-driven codec for all versions of the group API requests and responses."""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

Record = dict[str, Any]
_NUMBERS = {"bool": ">?", "i16": ">h", "i32": ">i", "i64": ">q"}


@dataclass(frozen=True)
class Field:
    """A message field, present in versions `since` to `until`.

    `kind` is a numeric type, `str` or `bytes`. For an array, it is a list of the element's fields or of its one
    primitive type.
    """

    name: str
    kind: "str | list[Field] | list[str]"
    since: int = 0
    until: int = 99


@dataclass(frozen=True)
class Api:
    """An API's key, first flexible version, and request and response schemas."""

    key: int
    flexible: int
    request: Sequence[Field]
    response: Sequence[Field]
    #: Whether a response may carry tagged fields, which the decoder skips.
    tagged: bool = False


def _f(name: str, kind: "str | list[Field] | list[str]", since: int = 0, until: int = 99) -> Field:
    return Field(name, kind, since, until)


_THROTTLE = _f("throttle", "i32", 1)

JOIN = Api(
    11, 6,
    [
        _f("group", "str"), _f("session_timeout", "i32"), _f("rebalance_timeout", "i32", 1), _f("member", "str"),
        _f("instance", "str", 5), _f("protocol_type", "str"),
        _f("protocols", [_f("name", "str"), _f("metadata", "bytes")]), _f("reason", "str", 8),
    ],
    [
        _f("throttle", "i32", 2), _f("error", "i16"), _f("generation", "i32"), _f("protocol_type", "str", 7),
        _f("protocol", "str"), _f("leader", "str"), _f("skip_assignment", "bool", 9), _f("member", "str"),
        _f("members", [_f("member", "str"), _f("instance", "str", 5), _f("metadata", "bytes")]),
    ],
)
SYNC = Api(
    14, 4,
    [
        _f("group", "str"), _f("generation", "i32"), _f("member", "str"), _f("instance", "str", 3),
        _f("protocol_type", "str", 5), _f("protocol", "str", 5),
        _f("assignments", [_f("member", "str"), _f("assignment", "bytes")]),
    ],
    [_THROTTLE, _f("error", "i16"), _f("protocol_type", "str", 5), _f("protocol", "str", 5), _f("assignment", "bytes")],
)
HEARTBEAT = Api(
    12, 4,
    [_f("group", "str"), _f("generation", "i32"), _f("member", "str"), _f("instance", "str", 3)],
    [_THROTTLE, _f("error", "i16")],
)
LEAVE = Api(
    13, 4,
    [
        _f("group", "str"), _f("member", "str", 0, 2),
        _f("members", [_f("member", "str"), _f("instance", "str"), _f("reason", "str", 5)], 3),
    ],
    [
        _THROTTLE, _f("error", "i16"),
        _f("members", [_f("member", "str"), _f("instance", "str"), _f("error", "i16")], 3),
    ],
)
COMMIT = Api(
    8, 8,
    [
        _f("group", "str"), _f("generation", "i32"), _f("member", "str"), _f("instance", "str", 7),
        _f("retention", "i64", 2, 4),
        _f("topics", [
            _f("name", "str"),
            _f("partitions", [_f("index", "i32"), _f("offset", "i64"), _f("epoch", "i32", 6), _f("metadata", "str")]),
        ]),
    ],
    [
        _f("throttle", "i32", 3),
        _f("topics", [_f("name", "str"), _f("partitions", [_f("index", "i32"), _f("error", "i16")])]),
    ],
)
_FETCHED = [
    _f("name", "str"),
    _f("partitions", [
        _f("index", "i32"), _f("offset", "i64"), _f("epoch", "i32", 5), _f("metadata", "str"), _f("error", "i16"),
    ]),
]
_WANTED = [_f("name", "str"), _f("partitions", ["i32"])]
FETCH = Api(
    9, 6,
    [
        _f("group", "str", 0, 7), _f("topics", _WANTED, 0, 7),
        _f("groups", [
            _f("group", "str"), _f("member", "str", 9), _f("member_epoch", "i32", 9), _f("topics", _WANTED),
        ], 8),
        _f("require_stable", "bool", 7),
    ],
    [
        _f("throttle", "i32", 3), _f("topics", _FETCHED, 0, 7), _f("error", "i16", 2, 7),
        _f("groups", [_f("group", "str"), _f("topics", _FETCHED), _f("error", "i16")], 8),
    ],
)
DESCRIBE = Api(
    15, 5,
    [_f("groups", ["str"]), _f("operations", "bool", 3)],
    [
        _THROTTLE,
        _f("groups", [
            _f("error", "i16"), _f("message", "str", 6), _f("group", "str"), _f("state", "str"),
            _f("protocol_type", "str"), _f("protocol", "str"),
            _f("members", [
                _f("member", "str"), _f("instance", "str", 4), _f("client_id", "str"), _f("client_host", "str"),
                _f("metadata", "bytes"), _f("assignment", "bytes"),
            ]),
            _f("operations", "i32", 3),
        ]),
    ],
)
LIST = Api(
    16, 3,
    [_f("states", ["str"], 4), _f("types", ["str"], 5)],
    [
        _THROTTLE, _f("error", "i16"),
        _f("groups", [_f("group", "str"), _f("protocol_type", "str"), _f("state", "str", 4), _f("type", "str", 5)]),
    ],
)
DELETE = Api(
    42, 2,
    [_f("groups", ["str"])],
    [_f("throttle", "i32"), _f("groups", [_f("group", "str"), _f("error", "i16")])],
)
DELETE_OFFSETS = Api(
    47, 99,
    [_f("group", "str"), _f("topics", [_f("name", "str"), _f("partitions", [_f("index", "i32")])])],
    [
        _f("error", "i16"), _f("throttle", "i32"),
        _f("topics", [_f("name", "str"), _f("partitions", [_f("index", "i32"), _f("error", "i16")])]),
    ],
)
FIND = Api(
    10, 3,
    [_f("key", "str"), _f("type", "i8", 1)],
    [
        _THROTTLE, _f("error", "i16"), _f("message", "str", 1), _f("node", "i32"), _f("host", "str"),
        _f("port", "i32"),
    ],
)


def encode(api: Api, version: int, correlation: int, values: Mapping[str, Any]) -> bytes:
    """Encodes a request frame, including the length prefix and header."""
    header = struct.pack(">hhi", api.key, version, correlation) + struct.pack(">h", 8) + b"contract"
    flexible = version >= api.flexible
    body = header + (b"\0" if flexible else b"") + _put(api.request, version, flexible, values)
    return struct.pack(">i", len(body)) + body


def decode(api: Api, version: int, frame: bytes) -> Record:
    """Decodes a response frame that starts at the correlation id."""
    flexible = version >= api.flexible
    reader = _Reader(frame, 5 if flexible else 4, flexible, api.tagged)
    found = reader.fields(api.response, version)
    if reader.at != len(frame):
        raise ValueError(f"{len(frame) - reader.at} trailing bytes in a response of API {api.key} version {version}")
    return found


def _put(fields: Sequence[Field], version: int, flexible: bool, values: Mapping[str, Any]) -> bytes:
    present = [field for field in fields if field.since <= version <= field.until]
    parts = [_put_one(field.kind, version, flexible, values.get(field.name)) for field in present]
    return b"".join(parts) + (b"\0" if flexible else b"")


def _put_one(kind: "str | list[Field] | list[str]", version: int, flexible: bool, value: Any) -> bytes:
    if kind == "i8":
        return struct.pack(">b", value or 0)
    if isinstance(kind, str) and kind in _NUMBERS:
        return struct.pack(_NUMBERS[kind], value or 0)
    if isinstance(kind, str):
        data = value.encode() if isinstance(value, str) else value
        return _put_length(data, flexible, ">h" if kind == "str" else ">i") + (data or b"")
    inner, length = kind[0], _put_length(value, flexible, ">i")
    if isinstance(inner, str):
        return length + b"".join(_put_one(inner, version, flexible, item) for item in value or ())
    return length + b"".join(_put(kind, version, flexible, item) for item in value or ())  # type: ignore[arg-type]


def _put_length(value: Any, flexible: bool, plain: str) -> bytes:
    if not flexible:
        return struct.pack(plain, -1 if value is None else len(value))
    rest, parts = 0 if value is None else len(value) + 1, bytearray()
    while rest > 127:
        parts.append(rest & 127 | 128)
        rest >>= 7
    return bytes([*parts, rest])


class _Reader:
    def __init__(self, data: bytes, at: int, flexible: bool, tagged: bool) -> None:
        self.at = at
        self._data, self._flexible, self._tagged = data, flexible, tagged

    def fields(self, fields: Sequence[Field], version: int) -> Record:
        present = [field for field in fields if field.since <= version <= field.until]
        found = {field.name: self._one(field.kind, version) for field in present}
        for _ in range(self._varint() if self._flexible else 0):
            tag, size = self._varint(), self._varint()
            if not self._tagged:
                raise ValueError(f"unexpected tagged field {tag}")
            self.at += size
        return found

    def _one(self, kind: "str | list[Field] | list[str]", version: int) -> Any:
        if isinstance(kind, str) and kind in _NUMBERS:
            return self._number(_NUMBERS[kind])
        if isinstance(kind, str):
            length = self._length(">h" if kind == "str" else ">i")
            if length < 0:
                return None
            data = self._data[self.at : self.at + length]
            self.at += length
            return data.decode() if kind == "str" else data
        count = self._length(">i")
        if count > 0 and isinstance(kind[0], str):
            return [self._one(kind[0], version) for _ in range(count)]
        return None if count < 0 else [self.fields(kind, version) for _ in range(count)]  # type: ignore[arg-type]

    def _length(self, plain: str) -> int:
        return self._varint() - 1 if self._flexible else int(self._number(plain))

    def _number(self, layout: str) -> Any:
        (found,) = struct.unpack_from(layout, self._data, self.at)
        self.at += struct.calcsize(layout)
        return found

    def _varint(self) -> int:
        found, shift = 0, 0
        while True:
            byte = self._data[self.at]
            self.at += 1
            found |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return found
