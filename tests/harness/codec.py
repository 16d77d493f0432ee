"""The tests' Kafka codec: any version of any client API, from `crates/common/wire/*.in`, with Kafka's field names.

Omitted request fields are zero or empty, and `None` is null. A string field also takes bytes, which need not be UTF-8.
The key "tags" holds raw tagged fields by number: all of a request, and those of a response that the schema lacks.
"""

import io
import re
import socket
import struct
from collections import deque
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple, Self

Address = tuple[str, int]
Message = dict[str, Any]
_FIXED = {
    "bool": ">?", "int8": ">b", "int16": ">h", "uint16": ">H", "int32": ">i", "int64": ">q", "float64": ">d",
    "uuid": "16s",
}


@dataclass(frozen=True)
class Schema:
    """An API's key, first flexible version and message types."""

    key: int
    flexible: int
    request: Any
    response: Any


class _Field(NamedTuple):
    kind: Any
    versions: range
    tag: int | None


@cache
def schemas() -> dict[str, Schema]:
    """Returns the schemas by API name."""
    wire = Path(__file__).parents[2] / "crates/common/wire"
    text = re.sub("//.*", "", (wire / "schemas.in").read_text() + (wire / "admin.in").read_text())
    messages = {}
    for name, options, body in re.findall(r"(?ms)^message (\w+)(.*?):(.*?)(?=^message|\Z)", text):
        structs = dict(re.findall(r"struct (\w+):([^;]*)", body))
        messages[name] = _numbers(options), _parse(body.partition(";")[0], structs)
    return {
        api: Schema(options["key"], options["flexible"], fields, messages[api + "Response"][1])
        for name, (options, fields) in messages.items() if (api := name.removesuffix("Request")) != name
    }


def _numbers(options: str) -> dict[str, int]:
    return {key: int(value) for key, value in re.findall(r"(\w+)=(\d+)", options)}


def _parse(text: str, structs: dict[str, str]) -> Any:
    """Parses fields into a dict. A type is a primitive's name, `[element]`, `(nullable struct,)` or a dict."""
    fields = {}
    for name, array, element, options in re.findall(r"(\w+) (\[])?(\w+)([^,]*)", text):
        kind, numbers = _parse(structs[element], structs) if element in structs else element, _numbers(options)
        if array:
            kind = [kind]
        elif element in structs and "nullable" in options:
            kind = (kind,)
        fields[name] = _Field(kind, range(numbers.get("since", 0), numbers.get("until", 99) + 1), numbers.get("tag"))
    return fields


def unsigned_varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + unsigned_varint(value >> 7)


def _read_varint(source: io.BytesIO) -> int:
    (byte,) = source.read(1)
    return byte if byte < 128 else byte & 127 | _read_varint(source) << 7


def _encode(kind: Any, value: Any, version: int, flexible: bool) -> bytes:
    if isinstance(kind, tuple):
        return b"\x01" + _encode(kind[0], value, version, flexible) if value else b"\xff"
    if isinstance(kind, dict):
        assert value.keys() <= {*kind, "tags"}, f"unknown fields: {value.keys() - kind.keys()}"
        parts = [
            _encode(inner, value.get(name, b""), version, flexible)
            for name, (inner, versions, tag) in kind.items() if version in versions and tag is None
        ]
        tags = [unsigned_varint(tag) + unsigned_varint(len(data)) + data for tag, data in value.get("tags", {}).items()]
        return b"".join([*parts, unsigned_varint(len(tags)), *tags] if flexible else parts)
    if isinstance(kind, str) and kind in _FIXED:
        return struct.pack(_FIXED[kind], value if kind == "uuid" else value or 0)
    value = value.encode() if isinstance(value, str) else value
    length = -1 if value is None else len(value)
    head = unsigned_varint(length + 1) if flexible else struct.pack(">h" if kind == "string" else ">i", length)
    if isinstance(kind, list):
        return head + b"".join(_encode(kind[0], item, version, flexible) for item in value or ())
    return head + (value or b"")


def _decode(kind: Any, source: io.BytesIO, version: int, flexible: bool, has_tags: bool) -> Any:
    """Decodes one value. Unknown tags are accepted only if the request had tags too."""

    def read(inner: Any) -> Any:
        return _decode(inner, source, version, flexible, has_tags)

    if isinstance(kind, tuple):
        return read(kind[0]) if read("int8") > 0 else None
    if isinstance(kind, dict):
        fields = {name: field for name, field in kind.items() if version in field.versions}
        found = {name: read(field.kind) for name, field in fields.items() if field.tag is None}
        for _ in range(_read_varint(source) if flexible else 0):
            tag, data = _read_varint(source), source.read(_read_varint(source))
            if name := next((name for name, field in fields.items() if field.tag == tag), None):
                found[name] = _decode(fields[name].kind, io.BytesIO(data), version, flexible, has_tags)
            else:
                assert has_tags, f"unexpected tagged field {tag}"
                found.setdefault("tags", {})[tag] = data
        return found
    if isinstance(kind, str) and kind in _FIXED:
        return struct.unpack(_FIXED[kind], source.read(struct.calcsize(_FIXED[kind])))[0]
    length = _read_varint(source) - 1 if flexible else read("int16" if kind == "string" else "int32")
    if length < 0:
        return None
    if isinstance(kind, list):
        return [read(kind[0]) for _ in range(length)]
    data = source.read(length)
    assert len(data) == length, "the response ends inside a field"
    return data.decode() if kind == "string" else data


def framed(data: bytes) -> bytes:
    """Prefixes data with its length, as an int32."""
    return len(data).to_bytes(4) + data


def header(key: int, version: int, client_id: str = "test", correlation_id: int = 0) -> bytes:
    """Returns a request header without tagged fields. Tests of invalid requests append their own body."""
    return struct.pack(">hhi", key, version, correlation_id) + _encode("string", client_id, 0, False)


def encode(api: str, version: int, fields: Message, client_id: str = "test", correlation_id: int = 0) -> bytes:
    """Returns the frame of a request."""
    schema = schemas()[api]
    flexible = version >= schema.flexible
    body = _encode(schema.request, fields, version, flexible)
    return framed(header(schema.key, version, client_id, correlation_id) + bytes(flexible) + body)


def errors(message: Any) -> set[int]:
    """Returns the non-zero error codes at all levels of a response."""
    if isinstance(message, dict):
        # TopicConfigErrorCode only says why the response of a created topic lacks its configs.
        names = (name for name in message if str(name).endswith("ErrorCode") and name != "TopicConfigErrorCode")
        return {message[name] for name in names if message[name]} | errors(list(message.values()))
    return set().union(*map(errors, message)) if isinstance(message, list) else set()


class Client:
    """One blocking connection, without retries or client-side throttling. Requests may be pipelined."""

    def __init__(self, address: Address, client_id: str = "test", source: str = "", limit_s: float = 30) -> None:
        self.socket = socket.create_connection(address, limit_s, source_address=(source, 0) if source else None)
        self._client_id, self._limit_s, self._sent = client_id, limit_s, 0
        self._pending: deque[tuple[int, str, int, bool]] = deque()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.socket.close()

    def call(self, api: str, version: int, **fields: Any) -> Message:
        """Sends a request and returns its response."""
        self.send(api, version, **fields)
        return self.receive()

    def send(self, api: str, version: int, **fields: Any) -> None:
        """Sends a request without waiting for its response."""
        self._sent += 1
        self.socket.sendall(encode(api, version, fields, self._client_id, self._sent))
        self._pending.append((self._sent, api, version, "tags" in fields))

    def receive(self, limit_s: float | None = None) -> Message:
        """Returns the response to the oldest pending request. Raises ConnectionError if the connection closes."""
        source = io.BytesIO(frame := self.receive_frame(limit_s))
        correlation_id, api, version, has_tags = self._pending.popleft()
        if not frame:
            raise ConnectionError(f"the broker closed the connection after {api} v{version}")
        schema = schemas()[api]
        flexible = version >= schema.flexible
        assert int.from_bytes(source.read(4)) == correlation_id, f"{api} v{version}: wrong correlation id"
        source.read(flexible and api != "ApiVersions")
        response = _decode(schema.response, source, version, flexible, has_tags)
        assert not source.read(), f"{api} v{version}: trailing bytes"
        return response

    def exchange(self, frame: bytes) -> bytes:
        """Sends a frame and returns the next one, both without their lengths. Empty if the connection closes."""
        self.socket.sendall(framed(frame))
        return self.receive_frame()

    def receive_frame(self, limit_s: float | None = None) -> bytes:
        """Returns the next frame without its length. Empty if the connection closes."""
        self.socket.settimeout(limit_s or self._limit_s)
        try:
            return self._exactly(int.from_bytes(self._exactly(4)))
        except ConnectionError:
            return b""

    def _exactly(self, size: int) -> bytes:
        found = bytearray()
        while len(found) < size:
            if not (part := self.socket.recv(min(size - len(found), 1 << 20))):
                raise ConnectionError
            found += part
        return bytes(found)

    def succeed(self, api: str, version: int, **fields: Any) -> Message:
        """Sends a request whose response must have no error."""
        response = self.call(api, version, **fields)
        assert not errors(response), f"{api}: {response}"
        return response

    def served(self) -> dict[str, range]:
        """Returns the advertised versions by API name."""
        names = {schema.key: name for name, schema in schemas().items()}
        return {
            names.get(row["ApiKey"], str(row["ApiKey"])): range(row["MinVersion"], row["MaxVersion"] + 1)
            for row in self.succeed("ApiVersions", 0)["ApiKeys"]
        }
