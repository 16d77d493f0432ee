"""Pipelined requests get their responses in order, and do not time out while queued after a slow request."""

import struct
import time

import pytest

from harness import raw, topics
from harness.waiting import until
from protocol.compat.cases import World, equal, fresh

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

_FETCH = 1
#: The fetch's max wait, which exceeds the broker's internal timeout for an offset lookup.
_POLL_MS = 6_000


def test_list_offsets_succeeds_after_a_long_poll(world: World) -> None:
    topic = fresh("behind")
    topics.create(world.bootstrap, topic, 1)
    host, port = world.bootstrap.split(",")[_leader(world, topic)].rsplit(":", 1)
    with raw.RawConnection((host, int(port)), _POLL_MS / 1000 + 10) as connection:
        # Metadata may name a leader before that broker has applied the change.
        until("the leader is ready", 10, lambda: _end(connection, topic) == (0, 0))
        began = time.monotonic()
        connection.send(_FETCH, 4, _long_poll(topic))
        connection.send(raw.LIST_OFFSETS, 2, raw.list_offsets(topic, 0))
        polled = connection.receive(_POLL_MS / 1000 + 10)
        waited_ms = (time.monotonic() - began) * 1000
        if polled is None or waited_ms < _POLL_MS * 0.9:
            raise AssertionError(f"the fetch returned after {waited_ms:.0f} ms: {polled!r}")
        result = connection.receive(10)
    equal(raw.parse_list_offsets(result or b""), (0, 0), "error code and end offset")


def _end(connection: raw.RawConnection, topic: str) -> tuple[int, int]:
    """Returns the ListOffsets error code and the end offset."""
    connection.send(raw.LIST_OFFSETS, 2, raw.list_offsets(topic, 0))
    return raw.parse_list_offsets(connection.receive(10) or b"")


def _leader(world: World, topic: str) -> int:
    """Returns the index of the partition's leader in the bootstrap list."""
    found = topics.wait_in_sync(world.cluster, topic)
    return world.cluster.broker_ids.index(found[0].leader)


def _long_poll(topic: str) -> bytes:
    """Encodes a Fetch v4 request body that waits at the end of an empty partition."""
    head = struct.pack(">iiiib", -1, _POLL_MS, 1, 1 << 20, 0)
    return head + struct.pack(">i", 1) + raw.text(topic) + struct.pack(">iiqi", 1, 0, 0, 1 << 20)
