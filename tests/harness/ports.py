"""Port numbers on loopback that no concurrent test process uses.

A process reserves port N by locking byte N of a shared file, and the kernel releases the lock when the process exits.
So the ports of a stopped node stay reserved, and a client left over from one test cannot reach another test's cluster.
"""

import fcntl
import functools
import itertools
import os
import random
import socket
import threading

from harness.local import cache_directory

#: This range is below the kernel's ephemeral ports and avoids the ports that the compose file publishes.
_FIRST, _END = 20_000, 28_000
_cursor = itertools.count(random.SystemRandom().randrange(_END - _FIRST))
_cursor_lock = threading.Lock()


def free_block(count: int) -> int:
    """Reserves `count` consecutive unused ports until this process exits, and returns the first."""
    with _cursor_lock:
        for _ in range(_FIRST, _END, count):
            ports = [_FIRST + next(_cursor) % (_END - _FIRST) for _ in range(count)]
            if ports[0] <= ports[-1] and _reserve(ports[0], count) and all(map(_is_free, ports)):
                return ports[0]
    raise RuntimeError(f"no {count} free ports in a row between {_FIRST} and {_END}")


@functools.cache
def _lock_file() -> int:
    return os.open(cache_directory() / "ports.lock", os.O_RDWR | os.O_CREAT, 0o644)


def _reserve(first: int, count: int) -> bool:
    file = _lock_file()
    try:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, count, first)
    except (BlockingIOError, PermissionError):
        return False
    return True


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
