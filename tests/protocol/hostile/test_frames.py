"""Tests invalid frames and versions, floods, slow clients and boundary values (X-1, X-3, X-6, X-7, X-16)."""

import socket
import struct
import time
from contextlib import ExitStack

import pytest

from harness import http, raw
from harness.raw import RawConnection, text
from protocol.hostile import wire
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


def test_frame_lengths(world: World) -> None:
    """A frame length that is negative, too large or shorter than a header closes the connection (X-1)."""
    for length in (-1, -(2**31), (100 << 20) + 1, 2**31 - 1):
        expect(closes(world.address(1), struct.pack(">i", length)), f"a length of {length} does not close")
    for length in (0, 1, 7):
        frame = struct.pack(">i", length) + b"\0" * length
        expect(closes(world.address(1), frame), f"a frame of {length} bytes does not close")


def test_unknown_apis(world: World) -> None:
    """An unsupported API or version closes the connection, except that ApiVersions responds in v0 (X-3)."""
    for api, version in ((1000, 0), (-1, 0), (4, 0), (3, 99), (3, -1), (0, 2)):
        expect(wire.call(world.address(1), api, version, b"") is None, f"API {api} v{version} got a response")
    response = wire.call(world.address(1), 18, 99, b"\0\2x\2x\0")
    expect(response is not None and struct.unpack_from(">h", response)[0] == 35, "ApiVersions v99: expected 35")


def test_boundary_values(world: World) -> None:
    """Extreme offsets, timeouts, partition indexes and counts get a response with a suitable error code (X-16)."""
    leader, edges = world.leader(0), (-(2**63), -1, _LARGEST - 1, _LARGEST)
    for offset in edges:
        body = struct.pack(">iiiibi", -1, 0, 1, 1 << 20, 0, 1) + text(world.topic)
        body += struct.pack(">iiqi", 1, 0, offset, 1 << 20)
        response = wire.call(leader, wire.FETCH, 4, body)
        expect(response is not None, f"a fetch at {offset} closes the connection")
        at = 4 + 4 + 2 + len(world.topic) + 4
        _, code = struct.unpack_from(">ih", response or b"", at)
        expect(code == 1, f"a fetch at {offset}: error {code}, not OFFSET_OUT_OF_RANGE")
    for timestamp in (*edges, -2, -3, -100):
        body = struct.pack(">ibi", -1, 0, 1) + text(world.topic) + struct.pack(">iiq", 1, 0, timestamp)
        expect(wire.call(leader, raw.LIST_OFFSETS, 2, body) is not None, f"ListOffsets at {timestamp} closes")
    for partition in (-1, -(2**31), 2**31 - 1):
        code, _ = wire.try_produce(leader, world.topic, {partition: wire.valid_batch().encode()})[partition]
        expect(code == wire.UNKNOWN_TOPIC, f"produce to partition {partition}: error {code}")
    for timeout in (-1, 0, -(2**31), 2**31 - 1):
        response = wire.call(
            leader, wire.PRODUCE, 7, wire.produce(world.topic, {0: wire.valid_batch().encode()}, -1, timeout)
        )
        expect(response is not None, f"produce with a timeout of {timeout} closes")
        code = wire.produced(response or b"")[0][0]
        expect(code in (0, 7), f"produce with a timeout of {timeout}: error {code}")
    for acks in (2, -2, 32767, -32768):
        response = wire.call(leader, wire.PRODUCE, 7, wire.produce(world.topic, {0: wire.valid_batch().encode()}, acks))
        expect(
            response is not None and wire.produced(response)[0][0] == 21, f"acks={acks} is not INVALID_REQUIRED_ACKS"
        )
    for partitions, replication in ((-5, 1), (0, 1), (2**31 - 1, 3), (100_000, 3), (1, 0), (1, 99), (1, -7)):
        code = wire.create_topic(world.address(1), b"edges", partitions, replication)
        expect(code not in (0, None), f"{partitions} partitions with {replication} replicas: {code}")


def test_a_hundred_thousand_partitions(world: World) -> None:
    """A request for 100,000 unknown partitions gets a response with an error for each (X-16)."""
    count = 100_000
    body = struct.pack(">ibi", -1, 0, 1) + text(world.topic) + struct.pack(">i", count)
    body += b"".join(struct.pack(">iq", number, -1) for number in range(1000, 1000 + count))
    response = wire.call(world.leader(0), raw.LIST_OFFSETS, 2, body, 30)
    expect(response is not None and len(response) > count * 20, "no full ListOffsets response")
    entries = {number: None for number in range(1000, 1000 + count)}
    response = wire.call(world.leader(0), wire.PRODUCE, 7, wire.produce(world.topic, entries), 30)
    expect(response is not None, "no response to a Produce with 100,000 partitions")
    codes = {code for code, _ in wire.produced(response or b"").values()}
    expect(codes == {wire.UNKNOWN_TOPIC}, f"Produce to 100 000 partitions: {codes}")


@pytest.mark.full
@pytest.mark.alone
def test_slow_senders_do_not_block_other_requests(world: World) -> None:
    """Unfinished 99 MiB frames on many connections do not block other clients' requests (X-6)."""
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
            code, _ = wire.try_produce(address, world.topic, {0: wire.valid_batch().encode()})[0]
            expect(code == 0, f"a small produce beside slow frames: error {code}")
        took = time.monotonic() - began
        print(f"    20 produces beside 12 slow frames: {took:.2f} s", flush=True)
        expect(took < 5, f"20 small requests took {took:.1f} s beside slow frames")


@pytest.mark.full
@pytest.mark.alone
def test_connection_flood(world: World) -> None:
    """Excess connections are closed or delayed, while existing connections and /healthz keep working (X-7)."""
    node = world.cluster.nodes[1]
    with ExitStack() as stack, RawConnection(world.leader(0)) as good:
        flood = []
        for number in range(600):
            connection = stack.enter_context(socket.socket())
            connection.bind(("127.0.0.9", 0))
            connection.setblocking(False)
            connection.connect_ex(world.address(1))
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
            good.send(wire.PRODUCE, 7, wire.produce(world.topic, {0: wire.valid_batch().encode()}))
            response = good.receive(5)
            expect(response is not None and wire.produced(response)[0][0] == 0, "an open connection is not served")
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
    """CreateTopics, Metadata and Produce reject invalid topic names without creating files (X-14)."""
    names = [
        b"../evil", b"..", b".", b"a/b", b"/etc/evil", b"a\0b", b"a\nb", b"evil\\b", b"", b"e" * 250,
        "topic-\u00e9".encode(), b"\xff\xfe", b"a b", b"\x1b[31mred",
    ]
    before = _files(world)
    for name in names:
        code = wire.create_topic(world.address(1), name, 1, 1)
        expect(code in (wire.INVALID_TOPIC, None), f"CreateTopics of {name!r}: {code}")
        if code is None:
            expect(name == b"\xff\xfe", f"CreateTopics of {name!r} closes the connection")
        body = struct.pack(">ih", 1, len(name)) + name + b"\1"  # Metadata v4 with auto-creation enabled.
        wire.call(world.address(1), raw.METADATA, 4, body)
        body = struct.pack(">hhiih", -1, -1, 1000, 1, len(name)) + name
        batch = wire.valid_batch().encode()
        wire.call(world.address(1), wire.PRODUCE, 7, body + struct.pack(">iii", 1, 0, len(batch)) + batch)
    made = {path for path in _files(world) - before if "evil" in path or "red" in path or "a b" in path}
    expect(not made, f"files were created: {made}")
    if "\x1b" in world.log():
        raise ExpectationFailed("a client-supplied escape sequence was logged")


def _files(world: World) -> set[str]:
    return {str(path) for path in world.cluster.directory.rglob("*")}


def test_log_injection(world: World) -> None:
    """Client-supplied names cannot inject lines or escape sequences into the log, or flood it (X-11)."""
    marker = "INJECTED"
    evil = f"x\n2026-01-01T00:00:00Z ERROR {marker}\r\x1b[31m\0" + "y" * 20_000
    name = evil.encode()
    header = struct.pack(">hhih", 3, 4, 1, len(name)) + name
    with socket.create_connection(world.address(1), timeout=5) as connection:
        frame = header + struct.pack(">ib", -1, 0)
        connection.sendall(struct.pack(">i", len(frame)) + frame)
        expect(len(connection.recv(4)) == 4, "a long client id is not served")
    for api, version in ((wire.CREATE_TOPICS, 4), (raw.FIND_COORDINATOR, 1), (raw.OFFSET_FETCH, 5)):
        body = struct.pack(">h", len(name)) + name + b"\0" * 40
        wire.call(world.address(1), api, version, body)
    # JoinGroup v4 body: group id, timeouts, member id, protocol type and one protocol.
    body = struct.pack(">h", len(name)) + name + struct.pack(">ii", 10_000, 10_000) + text("") + text("consumer")
    wire.call(world.address(1), 11, 4, body + struct.pack(">i", 1) + text("range") + struct.pack(">i", 0), 15)
    # ApiVersions v3 carries the client software name and version.
    software = (
        bytes([0x80 | (len(name) + 1) & 0x7F, 0x80 | ((len(name) + 1) >> 7) & 0x7F, (len(name) + 1) >> 14]) + name
    )
    wire.call(world.address(1), 18, 3, b"\0" + software + software + b"\0")
    for line in world.log().splitlines():
        expect(not line.startswith("2026-01-01T00:00:00Z"), "the client injected a log line")
        expect("\x1b[31m" not in line and "\0" not in line, "a client-supplied control character was logged")
        expect(len(line) < 8_000, f"a line of the log has {len(line)} characters")
