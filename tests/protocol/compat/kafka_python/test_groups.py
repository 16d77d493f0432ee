"""Tests kafka-python consumer groups."""

import threading
from collections.abc import Callable
from typing import Any

import pytest
from kafka import ConsumerRebalanceListener, TopicPartition
from kafka.coordinator.assignors.range import RangePartitionAssignor
from kafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from kafka.coordinator.assignors.sticky.sticky_assignor import StickyPartitionAssignor
from kafka.structs import OffsetAndMetadata

from harness.assertions import equal
from harness.waiting import until
from protocol.compat.kafka_python.common import POLL_MS, consumer, fresh, new_topic, producer, read, send

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


def _offset(offset: int, metadata: str = "") -> OffsetAndMetadata:
    return OffsetAndMetadata(offset, metadata, -1)


@pytest.mark.quick
def test_produces_and_consumes_in_a_group(servers: str) -> None:
    topic, group = new_topic(servers, 3), fresh("g")
    with producer(servers, linger_ms=5) as client:
        sent = [client.send(topic, b"%d" % n, key=b"%d" % (n % 7), headers=[("a", b"b")]) for n in range(100)]
        for future in sent:
            future.get(30)
    with consumer(servers, topic, group_id=group) as client:
        got = [int(r.value) for r in read(client, 100)]
        equal(sorted(got), list(range(100)), "values")
        client.commit()
        committed = sum(client.committed(TopicPartition(topic, n)) or 0 for n in range(3))
        equal(committed, 100, "sum of committed offsets")
    with consumer(servers, topic, group_id=group) as client:
        send(servers, topic, [b"new"])
        equal([r.value for r in read(client, 1)], [b"new"], "records read by the next member")


def test_commits_sync_async_and_with_metadata(servers: str) -> None:
    topic, group = new_topic(servers, 1), fresh("g")
    partition, events = TopicPartition(topic, 0), []
    send(servers, topic, [b"x"] * 10)
    with consumer(servers, topic, group_id=group) as client:
        read(client, 10)
        client.commit({partition: _offset(4, "where I was")})
        found = client.committed(partition, metadata=True)
        equal((found.offset, found.metadata), (4, "where I was"), "after a commit with metadata")
        client.commit_async({partition: _offset(7)}, callback=lambda *response: events.append(response))
        until("the commit's callback", 10, lambda: client.poll(timeout_ms=50) or events)
        equal(client.committed(partition), 7, "after an asynchronous commit")


def test_automatic_commits_on_close(servers: str) -> None:
    topic, group = new_topic(servers, 1), fresh("g")
    send(servers, topic, [b"x"] * 10)
    with consumer(servers, topic, group_id=group, enable_auto_commit=True) as client:
        read(client, 10)
    with consumer(servers, group_id=group) as client:
        equal(client.committed(TopicPartition(topic, 0)), 10, "committed on close")


class _Member(threading.Thread):
    """A group member with its own polling thread, because kafka-python rebalances only inside `poll`."""

    def __init__(self, servers: str, topic: str, **config: Any) -> None:
        super().__init__(daemon=True)
        self._servers, self._topic, self._config = servers, topic, config
        self._leaves = threading.Event()
        self._client: Any = None
        self.events: list[str] = []
        self.error: Exception | None = None
        self.start()

    def run(self) -> None:
        member = self

        class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
            def on_partitions_revoked(self, revoked: Any) -> None:
                member.events.append(f"revoked {len(revoked)}")

            def on_partitions_assigned(self, assigned: Any) -> None:
                member.events.append(f"assigned {len(assigned)}")

        try:
            with consumer(self._servers, **self._config) as client:
                client.subscribe([self._topic], listener=Listener())
                self._client = client
                while not self._leaves.is_set():
                    client.poll(timeout_ms=POLL_MS)
        except Exception as error:  # Re-raised in the test thread by `raise_error`.
            self.error = error

    @property
    def partitions(self) -> set[int]:
        return {p.partition for p in self._client.assignment()} if self._client is not None else set()

    def leave(self) -> None:
        self._leaves.set()
        with producer(self._servers) as client:  # Produce a record so that the pending poll returns.
            for partition in self.partitions:
                client.send(self._topic, b"x", partition=partition)
        self.join(20)
        if self.is_alive():
            raise AssertionError("the member did not close")
        self.raise_error()

    def raise_error(self) -> None:
        if self.error is not None:
            raise self.error


def _settled(members: list[_Member], sizes: list[int]) -> None:
    def settled() -> bool:
        for member in members:
            member.raise_error()
        partitions = [n for member in members for n in member.partitions]
        found = sorted(len(member.partitions) for member in members)
        return found == sizes and len(set(partitions)) == len(partitions)

    until(f"{sizes} partitions for the members", 40, settled)


def _check_rebalance(
    servers: str, assignors: list[Any], check_events: Callable[[list[str]], None] | None = None
) -> None:
    topic, group = new_topic(servers, 4), fresh("g")
    config = {"group_id": group, "partition_assignment_strategy": assignors}
    stays = _Member(servers, topic, **config)
    _settled([stays], [4])
    leaves = _Member(servers, topic, **config)
    _settled([stays, leaves], [2, 2])
    leaves.leave()
    _settled([stays], [4])
    stays.leave()
    if check_events:
        check_events(stays.events)


def test_the_range_assignor_rebalances_and_calls_the_listener(servers: str) -> None:
    def in_order(events: list[str]) -> None:
        wanted = iter(events)
        expected = ("assigned 4", "revoked 4", "assigned 2", "revoked 2", "assigned 4")
        equal(all(line in wanted for line in expected), True, f"{expected} in {events}")

    _check_rebalance(servers, [RangePartitionAssignor], in_order)


def test_the_roundrobin_assignor_shares_the_partitions(servers: str) -> None:
    _check_rebalance(servers, [RoundRobinPartitionAssignor])


def test_the_sticky_assignor_shares_the_partitions(servers: str) -> None:
    _check_rebalance(servers, [StickyPartitionAssignor])


@pytest.mark.versions(3)
def test_the_cooperative_sticky_assignor_shares_the_partitions(servers: str) -> None:
    from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor

    _check_rebalance(servers, [CooperativeStickyAssignor])


def test_a_static_member_rejoins_without_a_rebalance(servers: str) -> None:
    topic, group = new_topic(servers, 4), fresh("g")
    config = {"group_id": group, "session_timeout_ms": 20_000}
    stays = _Member(servers, topic, group_instance_id="one", **config)
    leaves = _Member(servers, topic, group_instance_id="two", **config)
    _settled([stays, leaves], [2, 2])
    before, events = leaves.partitions, len(stays.events)
    leaves.leave()
    back = _Member(servers, topic, group_instance_id="two", **config)
    _settled([stays, back], [2, 2])
    equal(back.partitions, before, "partitions of the restarted member")
    equal(stays.events[events:], [], "callbacks of the remaining member")
    for member in (stays, back):
        member.leave()
