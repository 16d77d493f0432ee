"""Tests invalid frames and versions, floods, slow clients and boundary values.

See the guarantees `malformed-input-rejected` and `bounded-resources`.
"""

import socket
import struct
import time
from collections import Counter
from contextlib import ExitStack
from typing import Any

import pytest

from harness import http, raw, requests
from harness.batches import valid_batch
from harness.codec import Client, Message, schemas
from harness.codes import Code
from protocol.hostile.cases import ExpectationFailed, World, expect

_LARGEST = 2**63 - 1


def closes(address: tuple[str, int], sent: bytes, limit_s: float = 3.0) -> bool:
    """Returns whether the broker closes the connection without a response after receiving `sent`."""
    with socket.create_connection(address, timeout=limit_s) as connection:
        connection.sendall(sent)
        try:
            return connection.recv(1) == b""
        except ConnectionError:
            return True
        except TimeoutError:
            return False


def test_an_invalid_frame_length_closes_the_connection(world: World) -> None:
    """A frame length that is negative, too large or shorter than a header closes the connection."""
    for length in (-1, -(2**31), (100 << 20) + 1, 2**31 - 1):
        expect(closes(world.cluster.address(1), struct.pack(">i", length)), f"a length of {length} does not close")
    for length in (0, 1, 7):
        frame = struct.pack(">i", length) + b"\0" * length
        expect(closes(world.cluster.address(1), frame), f"a frame of {length} bytes does not close")


def test_an_unsupported_api_or_version_closes_the_connection(world: World) -> None:
    """An unsupported API or version closes the connection, except that ApiVersions responds in v0."""
    for api, version in ((1000, 0), (-1, 0), (4, 0), (3, 99), (3, -1), (0, 2)):
        expect(not raw.exchange(world.cluster.address(1), api, version, b""), f"API {api} v{version} got a response")
    response = raw.exchange(world.cluster.address(1), 18, 99, b"\0\2x\2x\0")
    expect(int.from_bytes(response[:2]) == Code.UNSUPPORTED_VERSION, f"ApiVersions v99: {response!r}")


def test_extreme_field_values_get_a_response_with_an_error_code(world: World) -> None:
    """Extreme offsets, timeouts, partition indexes and counts get a response with a suitable error code."""
    leader, edges, batch = world.leader(0), (-(2**63), -1, _LARGEST - 1, _LARGEST), valid_batch().encode()
    for offset in edges:
        response = raw.call(leader, "Fetch", 4, **requests.fetch(world.topic, offset=offset, MinBytes=1))
        code = requests.only_partition(response)["ErrorCode"]
        expect(code == Code.OFFSET_OUT_OF_RANGE, f"a fetch at {offset}: error {code}")
    for timestamp in (*edges, -2, -3, -100):
        raw.call(leader, "ListOffsets", 2, **requests.list_offsets(world.topic, timestamp=timestamp))
    for partition in (-1, -(2**31), 2**31 - 1):
        code, _ = raw.produce(leader, world.topic, {partition: batch})[partition]
        expect(code == Code.UNKNOWN_TOPIC_OR_PARTITION, f"produce to partition {partition}: error {code}")
    for timeout in (-1, 0, -(2**31), 2**31 - 1):
        code, _ = raw.produce(leader, world.topic, {0: batch}, TimeoutMs=timeout)[0]
        expect(code in (Code.NONE, Code.REQUEST_TIMED_OUT), f"produce with a timeout of {timeout}: error {code}")
    for acks in (2, -2, 32767, -32768):
        code, _ = raw.produce(leader, world.topic, {0: batch}, Acks=acks)[0]
        expect(code == Code.INVALID_REQUIRED_ACKS, f"acks={acks}: error {code}")
    for partitions, replication in ((-5, 1), (0, 1), (2**31 - 1, 3), (100_000, 3), (1, 0), (1, 99), (1, -7)):
        code = _create(world, b"edges", partitions, replication)
        expect(code not in (0, None), f"{partitions} partitions with {replication} replicas: {code}")


def _create(world: World, name: bytes, partitions: int = 1, replication: int = 1) -> int | None:
    """Returns the error code of CreateTopics, or None if the connection was closed."""
    response = _call(world, "CreateTopics", 4, **requests.create_topic(name, partitions, replication))
    return response and response["Topics"][0]["ErrorCode"]


def _call(world: World, api: str, version: int, **fields: Any) -> Message | None:
    """Returns the response of node 1, or None if it closes the connection."""
    try:
        return raw.call(world.cluster.address(1), api, version, 15, **fields)
    except ConnectionError:
        return None


def test_a_request_for_100000_unknown_partitions_gets_an_error_for_each(world: World) -> None:
    """A request for 100,000 unknown partitions gets a response with an error for each."""
    indexes = range(1000, 101_000)
    wanted = [dict(Name=world.topic, Partitions=[dict(PartitionIndex=index, Timestamp=-1) for index in indexes])]
    produce = requests.produce_batches(world.topic, dict.fromkeys(indexes))
    for api, version, fields in (("ListOffsets", 2, dict(ReplicaId=-1, Topics=wanted)), ("Produce", 7, produce)):
        rows = requests.partition_rows(raw.call(world.leader(0), api, version, 30, **fields))
        codes = Counter(row["ErrorCode"] for row in rows)
        expect(codes == {Code.UNKNOWN_TOPIC_OR_PARTITION: len(indexes)}, f"{api}: {codes}")


@pytest.mark.full
@pytest.mark.alone
def test_slow_senders_do_not_block_other_requests(world: World) -> None:
    """Unfinished 99 MiB frames on many connections do not block other clients' requests."""
    with ExitStack() as stack:
        address = world.leader(0)
        for _ in range(12):
            slow = stack.enter_context(socket.create_connection(address, timeout=5))
            slow.sendall(struct.pack(">i", 99 << 20) + b"\0\0\0\7\0\0\0\1\0\1x")
            slow.setblocking(False)
            began = time.monotonic()
            sent = 0
            while sent < 40 << 20 and time.monotonic() - began < 1.0:
                try:
                    sent += slow.send(b"\0" * (1 << 20))
                except BlockingIOError:
                    time.sleep(0.01)
        began = time.monotonic()
        for _ in range(20):
            code, _ = raw.produce(address, world.topic, {0: valid_batch().encode()})[0]
            expect(code == 0, f"a small produce beside slow frames: error {code}")
        took = time.monotonic() - began
        print(f"    20 produces beside 12 slow frames: {took:.2f} s", flush=True)
        expect(took < 5, f"20 small requests took {took:.1f} s beside slow frames")


@pytest.mark.full
@pytest.mark.alone
def test_a_connection_flood_does_not_affect_existing_connections(world: World) -> None:
    """Excess connections are closed or delayed, while existing connections and /healthz keep working."""
    node = world.cluster.nodes[1]
    with ExitStack() as stack, Client(world.leader(0), limit_s=5) as good:
        flood = []
        for number in range(600):
            connection = stack.enter_context(socket.socket())
            connection.bind(("127.0.0.9", 0))
            connection.setblocking(False)
            connection.connect_ex(world.cluster.address(1))
            flood.append(connection)
            if number % 20 == 19:
                # Pace the connections. If the accept queue overflows, the kernel retries them only seconds later.
                time.sleep(0.06)
        for _ in range(200):
            silent = stack.enter_context(socket.socket())
            silent.setblocking(False)
            silent.connect_ex(node.http)
        slowest = 0.0
        for _ in range(20):
            began = time.monotonic()
            good.succeed("Produce", 7, **requests.produce(world.topic))
            slowest = max(slowest, time.monotonic() - began)
        began = time.monotonic()
        answered = http.get(node.http, "/healthz", 3.0)
        expect(answered is not None and answered[0] == 200, "/healthz failed during the flood")
        print(
            f"    slowest produce in the flood {slowest * 1000:.0f} ms, "
            f"/healthz {1000 * (time.monotonic() - began):.0f} ms",
            flush=True,
        )
        closed = 0
        deadline = time.monotonic() + 10
        while closed < 100 and time.monotonic() < deadline:
            closed = sum(_is_closed(connection) for connection in flood)
            time.sleep(0.2)
        expect(closed >= 100, f"{closed} of 600 connections from one address were closed; 256 are allowed")
    refused = http.metric(node.http, "ottla_gateway_connections_refused_total")
    print(f"    closed: {closed} of 600; counted as refused: {refused}", flush=True)


def _is_closed(connection: socket.socket) -> bool:
    try:
        return connection.recv(1) == b""
    except BlockingIOError:
        return False
    except OSError:
        return True


def test_invalid_topic_names_create_no_files(world: World) -> None:
    """CreateTopics, Metadata and Produce reject invalid topic names without creating files."""
    names = [
        b"../evil", b"..", b".", b"a/b", b"/etc/evil", b"a\0b", b"a\nb", b"evil\\b", b"", b"e" * 250,
        "topic-\u00e9".encode(), b"\xff\xfe", b"a b", b"\x1b[31mred",
    ]
    before = _files(world)
    for name in names:
        code = _create(world, name)
        expect(code in (Code.INVALID_TOPIC_EXCEPTION, None), f"CreateTopics of {name!r}: {code}")
        if code is None:
            expect(name == b"\xff\xfe", f"CreateTopics of {name!r} closes the connection")
        _call(world, "Metadata", 4, Topics=[dict(Name=name)], AllowAutoTopicCreation=True)
        _call(world, "Produce", 7, **requests.produce_batches(name, {0: valid_batch().encode()}, TimeoutMs=1000))
    made = {path for path in _files(world) - before if "evil" in path or "red" in path or "a b" in path}
    expect(not made, f"files were created: {made}")
    if "\x1b" in world.cluster.logs():
        raise ExpectationFailed("a client-supplied escape sequence was logged")


def _files(world: World) -> set[str]:
    return {str(path) for path in world.cluster.directory.rglob("*")}


def test_client_supplied_names_cannot_inject_lines_into_the_log(world: World) -> None:
    """Client-supplied names cannot inject lines or escape sequences into the log, or flood it."""
    marker = "INJECTED"
    evil = f"x\n2026-01-01T00:00:00Z ERROR {marker}\r\x1b[31m\0" + "y" * 20_000
    with Client(world.cluster.address(1), evil) as client:
        client.call("Metadata", 4, Topics=None)
    for api, version in (("CreateTopics", 4), ("FindCoordinator", 1), ("OffsetFetch", 5)):
        # The name starts a body whose other bytes are zero, which makes some of these requests invalid.
        body = len(evil).to_bytes(2) + evil.encode() + bytes(40)
        raw.exchange(world.cluster.address(1), schemas()[api].key, version, body)
    join = dict(SessionTimeoutMs=10_000, RebalanceTimeoutMs=10_000, ProtocolType="consumer")
    _call(world, "JoinGroup", 4, GroupId=evil, Protocols=[dict(Name="range")], **join)
    _call(world, "ApiVersions", 3, ClientSoftwareName=evil, ClientSoftwareVersion=evil)
    for line in world.cluster.logs().splitlines():
        expect(not line.startswith("2026-01-01T00:00:00Z"), "the client injected a log line")
        expect("\x1b[31m" not in line and "\0" not in line, "a client-supplied control character was logged")
        expect(len(line) < 8_000, f"a line of the log has {len(line)} characters")
