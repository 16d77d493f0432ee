"""Sends any version of any client API, using the schemas in `crates/wire/schemas.in` and Kafka's field names.

Omitted request fields are zero or empty. `None` is null. The key "tags" holds raw tagged fields by number.
"""

import io
import re
import socket
import struct
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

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


@cache
def schemas() -> dict[str, Schema]:
    """Returns the schemas by API name."""
    text = (Path(__file__).parents[2] / "crates/wire/schemas.in").read_text()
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
    """Parses untagged fields into a dict. A type is a primitive's name, `[element]`, `(nullable struct,)` or a dict."""
    fields = {}
    for name, array, element, options in re.findall(r"(\w+) (\[])?(\w+)([^,]*)", text):
        kind, numbers = _parse(structs[element], structs) if element in structs else element, _numbers(options)
        if array:
            kind = [kind]
        elif element in structs and "nullable" in options:
            kind = (kind,)
        if "tag" not in numbers:
            fields[name] = (kind, range(numbers.get("since", 0), numbers.get("until", 99) + 1))
    return fields


def _varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + _varint(value >> 7)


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
            for name, (inner, versions) in kind.items() if version in versions
        ]
        tags = [_varint(tag) + _varint(len(data)) + data for tag, data in value.get("tags", {}).items()]
        return b"".join([*parts, _varint(len(tags)), *tags] if flexible else parts)
    if isinstance(kind, str) and kind in _FIXED:
        return struct.pack(_FIXED[kind], value if kind == "uuid" else value or 0)
    value = value.encode() if isinstance(value, str) else value
    length = -1 if value is None else len(value)
    head = _varint(length + 1) if flexible else struct.pack(">h" if kind == "string" else ">i", length)
    if isinstance(kind, list):
        return head + b"".join(_encode(kind[0], item, version, flexible) for item in value or ())
    return head + (value or b"")


def _decode(kind: Any, source: io.BytesIO, version: int, flexible: bool) -> Any:
    def read(inner: Any) -> Any:
        return _decode(inner, source, version, flexible)

    if isinstance(kind, tuple):
        return read(kind[0]) if read("int8") > 0 else None
    if isinstance(kind, dict):
        found = {name: read(inner) for name, (inner, versions) in kind.items() if version in versions}
        if flexible and (count := _read_varint(source)):
            found["tags"] = {_read_varint(source): source.read(_read_varint(source)) for _ in range(count)}
        return found
    if isinstance(kind, str) and kind in _FIXED:
        return struct.unpack(_FIXED[kind], source.read(struct.calcsize(_FIXED[kind])))[0]
    length = _read_varint(source) - 1 if flexible else read("int16" if kind == "string" else "int32")
    if length < 0:
        return None
    if isinstance(kind, list):
        return [read(kind[0]) for _ in range(length)]
    return source.read(length).decode() if kind == "string" else source.read(length)


def encode(api: str, version: int, fields: Message, client_id: str = "test") -> bytes:
    """Returns the frame of a request."""
    schema = schemas()[api]
    flexible = version >= schema.flexible
    frame = struct.pack(">hhi", schema.key, version, 0) + _encode("string", client_id, 0, False)
    frame += bytes(flexible) + _encode(schema.request, fields, version, flexible)
    return len(frame).to_bytes(4) + frame


def errors(message: Any) -> set[int]:
    """Returns the non-zero error codes at all levels of a response."""
    if isinstance(message, dict):
        own = {code for name, code in message.items() if str(name).endswith("ErrorCode") and code}
        return own | errors(list(message.values()))
    return set().union(*map(errors, message)) if isinstance(message, list) else set()


class Client:
    """One blocking connection, without retries or client-side throttling."""

    def __init__(self, address: tuple[str, int], client_id: str = "test", source: str = "127.0.0.1") -> None:
        self._client_id = client_id
        with socket.create_connection(address, 30, (source, 0)) as connection:
            self._stream = connection.makefile("rwb")

    def call(self, api: str, version: int, **fields: Any) -> Message:
        """Sends a request and returns its response."""
        schema = schemas()[api]
        flexible = version >= schema.flexible
        body = self.exchange(encode(api, version, fields, self._client_id)[4:])
        if not body:
            raise ConnectionError(f"the broker closed the connection after {api} v{version}")
        header_bytes = 4 + (flexible and api != "ApiVersions")
        return _decode(schema.response, io.BytesIO(body[header_bytes:]), version, flexible)

    def exchange(self, frame: bytes) -> bytes:
        """Sends a frame and returns the next one, both without their lengths. Empty if the connection closes."""
        self._stream.write(len(frame).to_bytes(4) + frame)
        self._stream.flush()
        return self._stream.read(int.from_bytes(self._stream.read(4)))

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
