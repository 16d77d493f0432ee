"""Sends abusive traffic to any port, once: `python -m harness.hostile.noise ATTACK HOST:PORT...`."""

import itertools
import random
import select
import socket
import struct
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack

from harness.codec import Address, encode, framed, header

#: The HTTP/2 connection preface, which routes the following bytes to the gRPC layer.
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_SETTINGS = b"\0\0\0\4\0\0\0\0\0"
_SEED = 20_240_607
#: Linux's TCP_REPAIR option. Closing a socket in repair mode sends neither FIN nor RST.
_TCP_REPAIR = 19


def main() -> None:
    attack = ATTACKS[sys.argv[1]]
    targets = [(host, int(port)) for host, _, port in (word.partition(":") for word in sys.argv[2:])]
    print(attack(targets))


def _random_bytes(targets: list[Address]) -> str:
    """Sends random bytes, alone and after valid HTTP/2, HTTP/1.1 and Kafka prefixes."""
    noise = random.Random(_SEED)
    sent = 0
    beginnings = (b"", _PREFACE, _PREFACE + _SETTINGS, b"GET /metrics HTTP/1.1\r\n", struct.pack(">i", 64))
    for target, start, _ in itertools.product(targets, beginnings, range(6)):
        sent += _send_and_close(target, start + noise.randbytes(noise.choice((1, 40, 400, 40_000))))
    return f"{sent} connections"


def _absurd_lengths(targets: list[Address]) -> str:
    """Sends frames and fields with huge, negative or zero lengths."""
    sent = 0
    sizes = (-1, -(2**31), 0, 1, 3, 2**31 - 1, 100 << 20, (100 << 20) + 1)
    frames = [struct.pack(">i", size) + b"\0\3\0\4\0\0\0\1\0\1x" for size in sizes]
    # Valid frames with invalid contents: an array of 2^31 - 1 elements, or a 32 KiB string in a 30-byte frame.
    for body in (
        struct.pack(">i", 2**31 - 1), struct.pack(">i", -2), struct.pack(">ih", 1, 32767), b"\xff" * 12, b"",
    ):
        frames.append(framed(header(3, 4) + body))
    for api, version in itertools.product((0, 1, 2, 18, 19, 36, 57, 1000, -1), (-1, 0, 3, 9, 12, 99)):
        frames.append(struct.pack(">ihhi", 40, api, version, 1) + b"\xff" * 32)
    # HTTP/2 frames of 16 MiB on a stream that is not open.
    frames += [_PREFACE + _SETTINGS + b"\xff\xff\xff" + bytes([kind]) + b"\0\0\0\0\1" for kind in range(10)]
    for target, frame in itertools.product(targets, frames):
        sent += _send_and_close(target, frame, wait_s=0.002)
    return f"{sent} frames"


def _half_frames(targets: list[Address]) -> str:
    """Sends only the start of 99 MiB frames. The broker must not allocate the declared size up front."""
    with ExitStack() as stack:
        open_connections = 0
        for target, _ in itertools.product(targets, range(10)):
            connection = stack.enter_context(socket.create_connection(target, timeout=5))
            connection.sendall(struct.pack(">i", 99 << 20) + b"\0\0\0\t\0\0\0\1\0\1x" + b"\0" * 1000)
            open_connections += 1
        time.sleep(1.5)
    return f"{open_connections} partial frames of 99 MiB, {open_connections * 99:,} MiB declared"


def _slowloris(targets: list[Address]) -> str:
    """Sends one byte every 100 ms on each connection."""
    text = struct.pack(">i", 1000) + b"GET / HTTP/1.1\r\nX: " * 40
    with ExitStack() as stack:
        connections = [
            stack.enter_context(socket.create_connection(target, timeout=5)) for target in targets for _ in range(8)
        ]
        for position in range(30):
            for connection in connections:
                _try_send(connection, text[position : position + 1])
            time.sleep(0.1)
    return f"{len(connections)} connections, 30 bytes each in 3 s"


def _many_connections(targets: list[Address]) -> str:
    """Holds 600 idle connections to each Kafka port and fewer to the other ports."""
    with ExitStack() as stack:
        connecting = []
        for number, target in enumerate(targets):
            # Targets repeat as Kafka, controller, HTTP. Connections beyond the small HTTP limit and backlog would block
            # for seconds.
            for _ in range((600, 100, 40)[number % 3]):
                connection = stack.enter_context(socket.socket())
                connection.setblocking(False)
                connection.connect_ex(target)
                connecting.append(connection)
        poller = select.poll()
        for connection in connecting:
            poller.register(connection, select.POLLOUT)
        end, opened = time.monotonic() + 10, 0
        while opened < len(connecting) and time.monotonic() < end:
            for number, _ in poller.poll(100):
                poller.unregister(number)
                opened += 1
        time.sleep(0.5)
    return f"{opened} of {len(connecting)} connections open concurrently"


def _vanish(targets: list[Address]) -> str:
    """Abandons connections without FIN or RST, as if the client machine had lost power."""
    connections = [socket.create_connection(target, timeout=5) for target in targets[::3] for _ in range(20)]
    for connection in connections:
        connection.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR, 1)
        connection.close()
    return f"{len(connections)} clients vanished"


def _never_reads(targets: list[Address]) -> str:
    """Pipelines many requests without ever reading the responses."""
    frame = encode("Metadata", 4, dict(Topics=None))
    asked = 0
    with ExitStack() as stack:
        connections = []
        for target, _ in itertools.product(targets[::3], range(20)):
            connection = socket.socket()
            stack.enter_context(connection)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            connection.connect(target)
            connection.setblocking(False)
            connections.append(connection)
        end = time.monotonic() + 2
        while time.monotonic() < end:
            writable = select.select([], connections, [], 0.1)[1]
            asked += sum(_try_send(connection, frame) for connection in writable)
    return f"{asked:,} requests on {len(connections)} connections"


def _send_and_close(target: Address, content: bytes, wait_s: float = 0.0) -> int:
    with socket.create_connection(target, timeout=5) as connection:
        _try_send(connection, content)
        if wait_s:
            select.select([connection], [], [], wait_s)
    return 1


def _try_send(connection: socket.socket, content: bytes) -> int:
    """Returns 1 if the send succeeded, or 0 if the connection is closed or its buffer is full."""
    try:
        connection.send(content)
    except OSError:
        return 0
    return 1


def _named() -> Iterator[tuple[str, Callable[[list[Address]], str]]]:
    for attack in (_vanish, _random_bytes, _absurd_lengths, _half_frames, _slowloris, _never_reads, _many_connections):
        yield attack.__name__[1:].replace("_", "-"), attack


ATTACKS = dict(_named())


if __name__ == "__main__":
    main()
