"""Tests leader hints in error responses (KIP-951) and topic ids, with hand-encoded requests in every version."""

import socket
import struct
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import pytest
from confluent_kafka import TopicCollection
from confluent_kafka.admin import AdminClient, NewTopic

from harness import topics
from harness.waiting import until
from protocol.compat.cases import World, equal, fresh

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

_PRODUCE, _FETCH, _LIST_OFFSETS, _METADATA = 0, 1, 2, 3
_FLEXIBLE = {_PRODUCE: 9, _FETCH: 12, _LIST_OFFSETS: 6, _METADATA: 9}
_NOT_LEADER, _INVALID_REQUEST, _UNKNOWN_TOPIC_ID = 6, 42, 100


@dataclass
class _Encoder:
    """Encodes a request field by field."""

    flexible: bool
    data: bytearray = field(default_factory=bytearray)

    def put(self, form: str, *values: int) -> "_Encoder":
        self.data += struct.pack(">" + form, *values)
        return self

    def length(self, count: int, form: str = "i") -> "_Encoder":
        if not self.flexible:
            return self.put(form, count)
        rest = count + 1
        while rest >= 0x80:
            self.data.append(rest & 0x7F | 0x80)
            rest >>= 7
        self.data.append(rest)
        return self

    def text(self, value: str | None) -> "_Encoder":
        self.length(-1 if value is None else len(value), "h")
        self.data += (value or "").encode()
        return self

    def raw(self, value: bytes) -> "_Encoder":
        self.data += value
        return self

    def tags(self) -> "_Encoder":
        return self.raw(b"\0") if self.flexible else self


@dataclass
class _Decoder:
    """Decodes a response field by field."""

    data: bytes
    flexible: bool
    at: int = 0

    def get(self, form: str) -> int:
        (value,) = struct.unpack_from(">" + form, self.data, self.at)
        self.at += struct.calcsize(">" + form)
        return int(value)

    def varint(self) -> int:
        value = shift = 0
        while True:
            byte = self.get("B")
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    def length(self, form: str = "i") -> int:
        return self.varint() - 1 if self.flexible else self.get(form)

    def text(self) -> str | None:
        length = self.length("h")
        return None if length < 0 else self.raw(length).decode()

    def raw(self, length: int) -> bytes:
        self.at += length
        return self.data[self.at - length : self.at]

    def items(self) -> Iterator[int]:
        return iter(range(max(0, self.length())))

    def tags(self) -> dict[int, "_Decoder"]:
        if not self.flexible:
            return {}
        return {self.varint(): _Decoder(self.raw(self.varint()), True) for _ in range(self.varint())}


@dataclass(frozen=True)
class _Response:
    """A partition's error code and leader hint (id, epoch), and the response's node endpoints."""

    error: int
    leader: tuple[int, int] | None
    endpoints: dict[int, tuple[str | None, int]]


def _call(world: World, node: int, api: int, version: int, body: Callable[[_Encoder], object]) -> _Decoder:
    """Sends a request to one node and returns the response body."""
    flexible = version >= _FLEXIBLE[api]
    out = _Encoder(False).put("hhi", api, version, 7).text("by-hand")
    out.flexible = flexible
    body(out.tags())
    host, port = world.bootstrap.split(",")[world.cluster.broker_ids.index(node)].rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=20) as connection:
        connection.sendall(struct.pack(">i", len(out.data)) + out.data)
        with connection.makefile("rb") as stream:
            (size,) = struct.unpack(">i", stream.read(4))
            response = _Decoder(stream.read(size), flexible)
    equal(response.get("i"), 7, "correlation id")
    response.tags()
    return response


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def _batch() -> bytes:
    """Encodes a batch with one record that has no key or headers."""
    record = b"\x0e\0\0\0\x01\x02v\0"
    rest = struct.pack(">hiqqqhii", 0, 0, 1_700_000_000_000, 1_700_000_000_000, -1, -1, -1, 1) + record
    return struct.pack(">qiibI", 0, len(rest) + 9, -1, 2, _crc32c(rest)) + rest


def _topic(out: _Encoder, by_id: bool, name: str, topic_id: uuid.UUID) -> None:
    if by_id:
        out.raw(topic_id.bytes)
    else:
        out.text(name)


def _skip_topic(response: _Decoder, by_id: bool) -> None:
    if by_id:
        response.raw(16)
    else:
        response.text()


def _leader(tag: _Decoder | None) -> tuple[int, int] | None:
    return None if tag is None else (tag.get("i"), tag.get("i"))


def _endpoints(tag: _Decoder | None) -> dict[int, tuple[str | None, int]]:
    found = {}
    for _ in tag.items() if tag is not None else ():
        node, host, port = tag.get("i"), tag.text(), tag.get("i")
        tag.text()
        tag.tags()
        found[node] = (host, port)
    return found


def _produce(world: World, node: int, version: int, name: str, topic_id: uuid.UUID) -> _Response:
    by_id, batch = version >= 13, _batch()

    def body(out: _Encoder) -> None:
        out.text(None).put("hi", -1, 5_000).length(1)
        _topic(out, by_id, name, topic_id)
        out.length(1).put("i", 0).length(len(batch)).raw(batch).tags().tags().tags()

    response = _call(world, node, _PRODUCE, version, body)
    equal(response.length(), 1, "topics")
    _skip_topic(response, by_id)
    equal((response.length(), response.get("i")), (1, 0), "partitions")
    error = response.get("h")
    response.raw(24 if version >= 5 else 16)
    if version >= 8:
        equal(list(response.items()), [], "record errors")
        response.text()
    leader = _leader(response.tags().get(0))
    response.tags()
    response.get("i")
    return _Response(error, leader, _endpoints(response.tags().get(0)))


def _fetch(world: World, node: int, version: int, name: str, topic_id: uuid.UUID) -> _Response:
    by_id = version >= 13

    def body(out: _Encoder) -> None:
        if version <= 14:
            out.put("i", -1)
        out.put("iiib", 0, 1, 1 << 20, 0)
        if version >= 7:
            out.put("ii", 0, -1)
        out.length(1)
        _topic(out, by_id, name, topic_id)
        out.length(1).put("i", 0)
        if version >= 9:
            out.put("i", -1)
        out.put("q", 0)
        if version >= 12:
            out.put("i", -1)
        if version >= 5:
            out.put("q", -1)
        out.put("i", 1 << 20).tags().tags()
        if version >= 7:
            out.length(0)
        if version >= 11:
            out.text("")
        out.tags()

    response = _call(world, node, _FETCH, version, body)
    response.get("i")
    if version >= 7:
        equal((response.get("h"), response.get("i")), (0, 0), "session")
    equal(response.length(), 1, "topics")
    _skip_topic(response, by_id)
    equal((response.length(), response.get("i")), (1, 0), "partitions")
    error = response.get("h")
    response.raw(24 if version >= 5 else 16)
    for _ in response.items():
        response.raw(16)
        response.tags()
    if version >= 11:
        response.get("i")
    response.raw(max(0, response.length()))
    leader = _leader(response.tags().get(1))
    response.tags()
    return _Response(error, leader, _endpoints(response.tags().get(0)))


def _list_offsets(
    world: World, node: int, version: int, name: str, timestamps: list[int]
) -> list[tuple[int, int, int]]:
    """Returns the error code, offset and leader epoch for each timestamp looked up in partition 0."""

    def body(out: _Encoder) -> None:
        out.put("i", -1)
        if version >= 2:
            out.put("b", 0)
        out.length(1).text(name).length(len(timestamps))
        for timestamp in timestamps:
            out.put("i", 0)
            if version >= 4:
                out.put("i", -1)
            out.put("q", timestamp).tags()
        out.tags()
        if version >= 10:
            out.put("i", 5_000)
        out.tags()

    response = _call(world, node, _LIST_OFFSETS, version, body)
    if version >= 2:
        response.get("i")
    equal(response.length(), 1, "topics")
    response.text()
    rows = []
    for _ in response.items():
        response.get("i")
        error, _timestamp, offset = response.get("h"), response.get("q"), response.get("q")
        epoch = response.get("i") if version >= 4 else -1
        response.tags()
        rows.append((error, offset, epoch))
    return rows


def _metadata_by_id(world: World, node: int, version: int, topic_id: uuid.UUID) -> tuple[int, str | None]:
    """Requests metadata by topic id, and returns the error code and topic name."""

    def body(out: _Encoder) -> None:
        out.length(1).raw(topic_id.bytes).text(None).tags().put("bb", 0, 0).tags()

    response = _call(world, node, _METADATA, version, body)
    response.get("i")
    for _ in response.items():
        response.get("i"), response.text(), response.get("i"), response.text(), response.tags()
    response.text()
    response.get("i")
    equal(response.length(), 1, "topics")
    return response.get("h"), response.text()


def _led_topic(world: World) -> tuple[str, uuid.UUID, int, int]:
    """Creates a topic and returns its name, id, leader and another broker.

    It has one replica, because a follower could serve fetches.
    """
    name = fresh("hint")
    admin = topics.admin(world.bootstrap)  # Must outlive its futures.
    admin.create_topics([NewTopic(name, 1, 1)])[name].result(20)
    until(f"a leader of {name}", 20, lambda: _is_led(admin, name))
    found = admin.describe_topics(TopicCollection([name]))[name].result(20)
    topic_id = uuid.UUID(int=found.topic_id.get_most_significant_bits() % 2**64 << 64
                         | found.topic_id.get_least_significant_bits() % 2**64)
    leader = found.partitions[0].leader.id
    return name, topic_id, leader, next(node for node in world.cluster.broker_ids if node != leader)


def _is_led(admin: AdminClient, name: str) -> bool:
    found = topics.describe(admin, name)
    return bool(found) and found[0].leader >= 0


@pytest.mark.quick
def test_not_leader_errors_include_the_current_leader(world: World) -> None:
    name, topic_id, leader, other = _led_topic(world)
    host, port = world.bootstrap.split(",")[world.cluster.broker_ids.index(leader)].rsplit(":", 1)
    for send, versions, first in ((_produce, range(3, 14), 10), (_fetch, range(4, 19), 16)):
        for version in versions:
            response = send(world, other, version, name, topic_id)
            label = f"{send.__name__} {version}"
            equal(response.error, _NOT_LEADER, f"{label}: error")
            if version < first:
                equal(response.endpoints, {}, f"{label}: endpoints in a version without them")
                continue
            equal(response.leader, (leader, 0), f"{label}: leader and epoch")
            equal(response.endpoints, {leader: (host, int(port))}, f"{label}: endpoints")
            equal(send(world, leader, version, name, topic_id), _Response(0, None, {}), f"{label}: at the leader")


def test_an_unknown_topic_id_is_reported(world: World) -> None:
    name, topic_id, leader, _ = _led_topic(world)
    nobody = uuid.uuid4()
    equal(_produce(world, leader, 13, name, nobody).error, _UNKNOWN_TOPIC_ID, "produce")
    for version in range(13, 19):
        equal(_fetch(world, leader, version, name, nobody).error, _UNKNOWN_TOPIC_ID, f"fetch {version}")
    for version in (12, 13):
        equal(_metadata_by_id(world, leader, version, nobody), (_UNKNOWN_TOPIC_ID, None), f"metadata {version}")
        equal(_metadata_by_id(world, leader, version, topic_id), (0, name), f"metadata {version} of a topic")


def test_offsets_are_listed_at_every_version(world: World) -> None:
    name, topic_id, leader, other = _led_topic(world)
    equal(_produce(world, leader, 13, name, topic_id).error, 0, "produce")
    for version in range(1, 11):
        epoch = 0 if version >= 4 else -1
        label = f"list offsets {version}"
        equal(_list_offsets(world, leader, version, name, [-1]), [(0, 1, epoch)], f"{label}: latest")
        equal(_list_offsets(world, leader, version, name, [-2])[0][:2], (0, 0), f"{label}: earliest")
        equal(_list_offsets(world, leader, version, name, [0]), [(0, 0, epoch)], f"{label}: by time")
        if version >= 7:
            equal(_list_offsets(world, leader, version, name, [-3])[0][:2], (0, 0), f"{label}: greatest timestamp")
        if version >= 8:
            equal(_list_offsets(world, leader, version, name, [-4])[0][:2], (0, 0), f"{label}: local log start")
        if version >= 9:
            equal(_list_offsets(world, leader, version, name, [-5])[0][:2], (0, -1), f"{label}: end of tiered data")
        equal(_list_offsets(world, other, version, name, [-1])[0][0], _NOT_LEADER, f"{label}: non-leader")
        twice = [row[0] for row in _list_offsets(world, leader, version, name, [-1, -2])]
        equal(set(twice), {_INVALID_REQUEST}, f"{label}: one partition twice")
