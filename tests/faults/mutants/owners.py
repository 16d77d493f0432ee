"""Scenario: a second member joins a group in which the first member owns all partitions."""

import threading
import time

from confluent_kafka import Consumer, TopicPartition

from harness import topics
from harness.commits import Offsets
from harness.history import History, place
from harness.ottla import OttlaProcesses

_TOPIC, _GROUP, _PARTITIONS = "owners", "owners", 4
#: The rebalance timeout: how long the coordinator waits for a member to rejoin.
_REBALANCE_MS = 6_000
_ALONE_S, _TOGETHER_S = 6.0, 14.0


def play(cluster: OttlaProcesses, history: History) -> None:
    """Runs both members, polling and committing, for longer than the rebalance timeout."""
    topics.create(cluster.bootstrap, _TOPIC, _PARTITIONS)
    stop = threading.Event()
    members = [
        threading.Thread(target=_member, args=(cluster.bootstrap, history, f"member-{number}", stop), name="member")
        for number in range(2)
    ]
    members[0].start()
    time.sleep(_ALONE_S)
    members[1].start()
    time.sleep(_TOGETHER_S)
    stop.set()
    for member in members:
        member.join()


def _member(bootstrap: str, history: History, name: str, stop: threading.Event) -> None:
    def record(change: str, partitions: list[TopicPartition]) -> None:
        places = [place(_TOPIC, partition.partition) for partition in partitions]
        history.note(name, "ownership", group=_GROUP, change=change, partitions=places)

    consumer = Consumer({
        "bootstrap.servers": bootstrap, "group.id": _GROUP, "enable.auto.commit": False, "log_level": 2,
        "session.timeout.ms": _REBALANCE_MS, "max.poll.interval.ms": _REBALANCE_MS, "heartbeat.interval.ms": 300,
        **topics.CLIENT,
    })
    history.note(name, "subscribe", topics=[_TOPIC], group=_GROUP)
    consumer.subscribe(
        [_TOPIC],
        on_assign=lambda _, found: record("assigned", found),
        on_revoke=lambda _, found: record("revoked", found),
        on_lost=lambda _, found: record("lost", found),
    )
    offset, offsets = 0, Offsets(consumer, history, name, _GROUP)
    while not stop.is_set():
        consumer.poll(0.2)
        offset += 1
        owned = consumer.assignment()
        if owned:
            offsets.commit([TopicPartition(_TOPIC, p.partition, offset) for p in owned])
    consumer.close()
