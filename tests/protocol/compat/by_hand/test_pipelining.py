"""Pipelined requests get their responses in order, and do not time out while queued after a slow request."""

import time

import pytest

from harness import raw, requests, topics
from harness.assertions import equal
from harness.codec import Client
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

#: The fetch's max wait, which exceeds the broker's internal timeout for an offset lookup.
_POLL_MS = 6_000


def test_list_offsets_succeeds_after_a_long_poll(world: World) -> None:
    topic = unique("behind")
    topics.create(world.bootstrap, topic, 1)
    host, port = world.bootstrap.split(",")[_leader(world, topic)].rsplit(":", 1)
    address = host, int(port)
    # Metadata may name a leader before that broker has applied the change.
    until("the leader is ready", 10, lambda: raw.end_offset(address, topic, 0) == (0, 0))
    with Client(address) as client:
        began = time.monotonic()
        client.send("Fetch", 4, **requests.fetch(topic, MaxWaitMs=_POLL_MS, MinBytes=1))
        client.send("ListOffsets", 2, **requests.list_offsets(topic))
        polled = client.receive(_POLL_MS / 1000 + 10)
        waited_ms = (time.monotonic() - began) * 1000
        assert waited_ms >= _POLL_MS * 0.9, f"the fetch returned after {waited_ms:.0f} ms: {polled!r}"
        equal(requests.listed_offset(client.receive(10)), (0, 0), "error code and end offset")


def _leader(world: World, topic: str) -> int:
    """Returns the index of the partition's leader in the bootstrap list."""
    found = topics.wait_in_sync(world.cluster, topic)
    return world.cluster.broker_ids.index(found[0].leader)
