"""Delays, reorders and duplicates Ethernet frames in user space, for kernels without netem.

`python -m harness.wire ONE OTHER DELAY_S JITTER_S DUPLICATE_FRACTION` forwards frames between two interfaces until
it is terminated. Each frame gets its own random delay, which reorders them.
"""

import contextlib
import ctypes
import fcntl
import heapq
import itertools
import random
import select
import socket
import struct
import sys
import time

_ALL_FRAMES = 0x0003
_OUTGOING = 4
_LARGEST = 65_535
_SIOCETHTOOL = 0x8946
#: The ethtool commands that set checksum, segmentation and receive offloads.
_OFFLOADS = (0x17, 0x1F, 0x24, 0x2C)


def disable_offloads(interface: str) -> None:
    """Disables offloads, so that the interface's frames have valid checksums and fit the MTU."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        for command in _OFFLOADS:
            value = (ctypes.c_uint32 * 2)(command, 0)
            request = struct.pack("16sP16x", interface.encode(), ctypes.addressof(value))
            fcntl.ioctl(any_socket, _SIOCETHTOOL, request)


def forward(one: str, other: str, delay_s: float, jitter_s: float, duplicate_share: float) -> None:
    """Forwards frames between two interfaces until the process is terminated."""
    sockets = [socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ALL_FRAMES)) for _ in range(2)]
    for end, name in zip(sockets, (one, other), strict=True):
        end.bind((name, _ALL_FRAMES))
        end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8 << 20)
    across = {sockets[0]: sockets[1], sockets[1]: sockets[0]}
    in_progress: list[tuple[float, int, socket.socket, bytes]] = []
    numbers = itertools.count()
    print("ready", flush=True)
    while True:
        wait = max(0.0, in_progress[0][0] - time.monotonic()) if in_progress else None
        for end in select.select(sockets, (), (), wait)[0]:
            frame, (_, _, kind, *_) = end.recvfrom(_LARGEST)
            if kind == _OUTGOING:
                continue
            for _ in range(2 if random.random() < duplicate_share else 1):
                due = time.monotonic() + max(0.0, random.gauss(delay_s, jitter_s / 2))
                heapq.heappush(in_progress, (due, next(numbers), across[end], frame))
        now = time.monotonic()
        while in_progress and in_progress[0][0] <= now:
            _, _, end, frame = heapq.heappop(in_progress)
            with contextlib.suppress(OSError):  # Drop the frame if it is too long or the interface is down.
                end.send(frame)


if __name__ == "__main__":
    forward(sys.argv[1], sys.argv[2], *(float(word) for word in sys.argv[3:6]))
