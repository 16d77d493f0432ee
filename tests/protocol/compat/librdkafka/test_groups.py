"""Tests librdkafka consumer groups."""

from typing import Any

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

from harness import topics
from harness.assertions import equal
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World
from protocol.compat.librdkafka import consume, failure, group_consumer, produce, values

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.quick
def test_a_group_resumes_where_it_committed(world: World) -> None:
    topic, group = unique("resume"), unique("g")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [str(n).encode() for n in range(20)])
    first = group_consumer(world, group)
    first.subscribe([topic])
    equal(values(consume(first, 12)), [str(n).encode() for n in range(12)], "first consumer")
    first.commit(offsets=[TopicPartition(topic, 0, 12)], asynchronous=False)
    first.close()
    second = group_consumer(world, group)
    second.subscribe([topic])
    equal(values(consume(second, 8)), [str(n).encode() for n in range(12, 20)], "second consumer")
    equal(second.committed([TopicPartition(topic, 0)], timeout=10)[0].offset, 12, "committed")
    second.close()


@pytest.mark.usefixtures("loaded_coordinators")
def test_two_members_share_the_partitions(world: World) -> None:
    topic, group = unique("share"), unique("g")
    topics.create(world.bootstrap, topic, 4)
    members = [group_consumer(world, group, **{"session.timeout.ms": 10_000}) for _ in range(2)]
    for member in members:
        member.subscribe([topic])
    _balanced(members, [2, 2])
    all_assigned = sorted(p.partition for member in members for p in member.assignment())
    equal(all_assigned, [0, 1, 2, 3], "assigned partitions")
    admin = topics.admin(world.bootstrap)
    listed = {g.group_id for g in admin.list_consumer_groups(request_timeout=10).result().valid}
    equal(group in listed, True, "the group is listed")
    described = admin.describe_consumer_groups([group], request_timeout=10)[group].result()
    equal(len(described.members), 2, "described members")
    equal(described.state.name, "STABLE", "state")
    members[1].close()
    _balanced(members[:1], [4])
    members[0].close()


def _balanced(members: list[Consumer], sizes: list[int]) -> None:
    def balanced() -> bool:
        for member in members:
            member.poll(0.05)
        return sorted(len(member.assignment()) for member in members) == sizes

    until(f"{sizes} partitions for the members", 60, balanced)


def test_every_assignor_and_its_rebalance_callbacks(world: World) -> None:
    topic = unique("assignors")
    topics.create(world.bootstrap, topic, 6)
    for strategy in ("range", "roundrobin", "cooperative-sticky"):
        events: list[str] = []

        def record_as(word: str, events: list[str] = events) -> Any:
            return lambda _, partitions: events.append(f"{word} {len(partitions)}")

        group = unique("g")
        members = [group_consumer(world, group, **{"partition.assignment.strategy": strategy}) for _ in range(2)]
        members[0].subscribe([topic], on_assign=record_as("assigned"), on_revoke=record_as("revoked"))
        _balanced(members[:1], [6])
        members[1].subscribe([topic])
        _balanced(members, [3, 3])
        members[1].close()
        _balanced(members[:1], [6])
        members[0].close()
        if strategy == "cooperative-sticky":
            moved = [line for line in events if not line.endswith(" 0")]
            equal(moved, ["assigned 6", "revoked 3", "assigned 3", "revoked 6"], "cooperative callbacks")
        else:
            expected = ["assigned 6", "revoked 6", "assigned 3", "revoked 3", "assigned 6", "revoked 6"]
            equal(events, expected, f"callbacks with {strategy}")


def test_a_static_member_rejoins_without_a_rebalance(world: World) -> None:
    topic, group = unique("static"), unique("g")
    topics.create(world.bootstrap, topic, 4)
    events: list[str] = []
    settings = {"session.timeout.ms": 20_000}
    stays = group_consumer(world, group, **{"group.instance.id": "one"}, **settings)
    stays.subscribe(
        [topic], on_assign=lambda _, p: events.append("assigned"), on_revoke=lambda _, p: events.append("gone")
    )
    leaves = group_consumer(world, group, **{"group.instance.id": "two"}, **settings)
    leaves.subscribe([topic])
    _balanced([stays, leaves], [2, 2])
    before = sorted(p.partition for p in leaves.assignment())
    described = _describe(topics.admin(world.bootstrap), group)
    equal(sorted(m.group_instance_id for m in described.members), ["one", "two"], "instance ids")
    del events[:]
    leaves.close()  # A static member does not send LeaveGroup.
    back = group_consumer(world, group, **{"group.instance.id": "two"}, **settings)
    back.subscribe([topic])
    _balanced([stays, back], [2, 2])
    equal(sorted(p.partition for p in back.assignment()), before, "partitions of the restarted member")
    equal(events, [], "callbacks of the remaining member")
    rival = group_consumer(world, group, **{"group.instance.id": "two"}, **settings)
    rival.subscribe([topic])
    _balanced([stays, rival], [2, 2])
    fenced = until("the fenced member gets an error", 30, lambda: _polls_to_fence(back))
    equal(fenced, "_FATAL", "its error")
    for member in (stays, rival, back):
        member.close()


def _polls_to_fence(member: Consumer) -> str | None:
    message = member.poll(0.1)
    return str(message.error().name()) if message is not None and message.error() is not None else None


def _describe(admin: AdminClient, group: str) -> Any:
    return admin.describe_consumer_groups([group], request_timeout=10)[group].result(20)


def test_commits_sync_async_stored_and_with_metadata(world: World) -> None:
    topic, group = unique("commits"), unique("g")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x"] * 20)
    events: list[Any] = []
    consumer = group_consumer(world, group, **{
        "enable.auto.offset.store": False, "on_commit": lambda error, partitions: events.append((error, partitions)),
    })
    consumer.subscribe([topic])
    got = consume(consumer, 20)
    partition = TopicPartition(topic, 0)
    consumer.commit(message=got[4], asynchronous=False)
    equal(consumer.committed([partition], timeout=10)[0].offset, 5, "after a commit of a message")
    consumer.commit(offsets=[TopicPartition(topic, 0, 7, "where I was")], asynchronous=False)
    committed = consumer.committed([partition], timeout=10)[0]
    equal((committed.offset, committed.metadata), (7, "where I was"), "after a commit with metadata")
    consumer.store_offsets(message=got[9])
    consumer.commit(asynchronous=True)
    until("the commit's callback", 10, lambda: consumer.poll(0.1) or events)
    equal((events[-1][0], events[-1][1][0].offset), (None, 10), "callback arguments")
    equal(consumer.committed([partition], timeout=10)[0].offset, 10, "after an asynchronous commit")
    consumer.close()


def test_automatic_commits_happen_periodically_and_on_close(world: World) -> None:
    topic, group = unique("auto"), unique("g")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x"] * 10)
    observer = group_consumer(world, group)
    consumer = group_consumer(world, group, **{"enable.auto.commit": True, "auto.commit.interval.ms": 300})
    consumer.subscribe([topic])
    consume(consumer, 6)

    def committed() -> int:
        return int(observer.committed([TopicPartition(topic, 0)], timeout=10)[0].offset)

    until("a periodic commit", 10, lambda: committed() >= 6)
    consume(consumer, 4)
    consumer.close()
    equal(observer.committed([TopicPartition(topic, 0)], timeout=10)[0].offset, 10, "committed on close")
    observer.close()


def test_a_non_member_cannot_commit_to_an_active_group(world: World) -> None:
    topic, group = unique("living"), unique("g")
    topics.create(world.bootstrap, topic, 1)
    member = group_consumer(world, group)
    member.subscribe([topic])
    _balanced([member], [1])
    stranger = group_consumer(world, group)
    at = [TopicPartition(topic, 0, 0)]
    equal(failure(lambda: stranger.commit(offsets=at, asynchronous=False)), "UNKNOWN_MEMBER_ID", "its commit")
    admin = topics.admin(world.bootstrap)
    equal(failure(admin.delete_consumer_groups([group])[group]), "NON_EMPTY_GROUP", "deleting the group")
    member.close()
    stranger.commit(offsets=at, asynchronous=False)
    stranger.close()


def test_a_slow_member_is_evicted_and_rejoins(world: World) -> None:
    topic, group = unique("slow"), unique("g")
    topics.create(world.bootstrap, topic, 2)
    settings = {"max.poll.interval.ms": 6000, "session.timeout.ms": 6000}
    slow, quick = (group_consumer(world, group, **settings) for _ in range(2))
    for member in (slow, quick):
        member.subscribe([topic])
    _balanced([slow, quick], [1, 1])
    _balanced([quick], [2])  # The slow member exceeds max.poll.interval.ms.
    _balanced([slow, quick], [1, 1])
    for member in (slow, quick):
        member.close()
