"""Repeats one attack and prints a summary: `python -m harness.hostile.attacker ATTACK SECONDS HOST:PORT...`.

Attacks use a separate loopback source address, so that per-IP limits do not affect the well-behaved client.
"""

import os
import random
import select
import socket
import struct
import sys
import time
import zlib
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cache

from harness import raw, requests
from harness.batches import Batch, valid_batch
from harness.codec import Address, encode
from harness.hostile import noise

_ADDRESS = "127.0.0.66"
TOPIC = "victim"


def main() -> None:
    name, seconds = sys.argv[1], float(sys.argv[2])
    targets = [(host, int(port)) for host, _, port in (word.partition(":") for word in sys.argv[3:])]
    os.nice(10)
    _come_from(_ADDRESS)
    end = time.monotonic() + seconds
    counts: dict[str, int] = {}
    while time.monotonic() < end:
        try:
            done = {**CONTROLS, **ATTACKS}[name](targets, end)
        except OSError:
            done = 0
            time.sleep(0.05)  # Expected: the connection was closed or refused, or local ports ran out.
        counts["rounds"] = counts.get("rounds", 0) + 1
        counts["done"] = counts.get("done", 0) + done
    print(f"{counts.get('done', 0):,} in {counts.get('rounds', 0):,} rounds")


def _come_from(address: str) -> None:
    connect = socket.create_connection

    def bound(target: Address, timeout: float | None = None, **_: object) -> socket.socket:
        return connect(target, timeout=timeout, source_address=(address, 0))

    socket.create_connection = bound  # type: ignore[assignment]


def _frames(targets: list[Address], _: float) -> int:
    """Sends random bytes and invalid lengths (guarantee `malformed-input-rejected`)."""
    for attack in ("random-bytes", "absurd-lengths"):
        noise.ATTACKS[attack](targets)
    return 1


def _unknown(targets: list[Address], _: float) -> int:
    """Sends requests with unsupported API keys and versions (guarantee `malformed-input-rejected`)."""
    numbers = random.Random(1)
    for target in targets:
        for _ in range(50):
            with suppress(OSError):
                key, version = numbers.randrange(-5, 2000), numbers.randrange(-5, 100)
                raw.exchange(target, key, version, numbers.randbytes(60), 0.5)
    return 50 * len(targets)


def _batches(targets: list[Address], _: float) -> int:
    """Sends invalid record batches (guarantee `malformed-input-rejected`)."""
    bad = [
        valid_batch(crc=1), valid_batch(magic=1), valid_batch(base_offset=7),
        valid_batch(last_delta=9), valid_batch(length=-5), valid_batch(attributes=0x20),
        valid_batch(attributes=7),
    ]
    for target in targets:
        for batch in bad:
            raw.try_call(target, "Produce", 7, **requests.produce_batches(TOPIC, {0: batch.encode()}))
    return len(bad) * len(targets)


def _bombs(targets: list[Address], _: float) -> int:
    """Sends compressed batches that expand to 100 MiB (guarantee `bounded-resources`)."""
    batch = _bomb()
    for target in targets:
        with suppress(OSError):
            raw.produce(target, f"{TOPIC}-opened", {0: batch})
    time.sleep(0.5)
    return len(targets)


@cache
def _bomb() -> bytes:
    pack = zlib.compressobj(1, zlib.DEFLATED, 31)
    zeros = bytes(1 << 20)
    records = b"".join(pack.compress(zeros) for _ in range(100)) + pack.flush()
    return Batch(records, 1, attributes=1).encode()


def _slow(targets: list[Address], end: float) -> int:
    """Sends large frames very slowly (guarantee `bounded-resources`)."""
    with ExitStack() as stack:
        trickling = []
        for target in targets:
            for _ in range(8):
                connection = stack.enter_context(socket.create_connection(target, timeout=2))
                connection.sendall(struct.pack(">i", 99 << 20) + b"\0\0\0\7\0\0\0\1\0\1x")
                connection.setblocking(False)
                trickling.append(connection)
        until = min(end, time.monotonic() + 20)
        sent = 0
        while time.monotonic() < until:
            for connection in trickling:
                with suppress(OSError):
                    sent += connection.send(b"\0" * 65536)
            select.select([], [], [], 0.1)
    return sent


def _unread(targets: list[Address], _: float) -> int:
    """Sends requests without reading the responses (guarantee `bounded-resources`)."""
    with ExitStack() as stack:
        frame = encode("Metadata", 4, dict(Topics=None))
        connections = []
        for target in targets:
            for _ in range(20):
                connection = stack.enter_context(socket.create_connection(target, timeout=2))
                connection.setblocking(False)
                connections.append(connection)
        asked, until = 0, time.monotonic() + 5
        while time.monotonic() < until:
            for connection in connections:
                with suppress(OSError):
                    asked += connection.send(frame) // len(frame)
            time.sleep(0.05)
    return asked


def _flood(targets: list[Address], _: float) -> int:
    """Opens connections in rapid bursts (guarantee `bounded-resources`)."""
    with ExitStack() as stack:
        for _ in range(100):
            for target in targets:
                connection = stack.enter_context(socket.socket())
                connection.bind((_ADDRESS, 0))
                connection.setblocking(False)
                connection.connect_ex(target)
        time.sleep(0.5)
    return 100 * len(targets)


def _busy(_: list[Address], end: float) -> int:
    """Baseline: only uses a CPU core, as any attacker on the same machine would."""
    while time.monotonic() < end:
        pass
    return 0


def _unserved(targets: list[Address], end: float) -> int:
    """Baseline: floods dummy listeners instead of the brokers, to measure the kernel's share of the cost."""
    with ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=200)) for _ in targets]
        return _flood([server.getsockname() for server in servers], end)


ATTACKS: dict[str, Callable[[list[Address], float], int]] = {
    "frames": _frames, "unknown": _unknown, "batches": _batches, "bombs": _bombs, "slow": _slow, "unread": _unread,
    "flood": _flood,
}
#: Baseline loads that do not contact the cluster, for comparison with the attacks.
CONTROLS: dict[str, Callable[[list[Address], float], int]] = {"busy": _busy, "unserved": _unserved}
#: Attacks that also target the controller and HTTP ports.
EVERY_PORT = ("frames", "flood", "unserved")


if __name__ == "__main__":
    main()
