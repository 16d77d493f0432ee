"""Runs episodes on one node of each system, and reports the differences that are not allowed."""

import itertools
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from harness import requests
from harness.kafka import KafkaNodes, kafka_4_4_home, one_kafka
from harness.ottla import OttlaProcesses
from protocol.differential import admin, groups, shares, transactions
from protocol.differential.episode import Diverged, Episode, Systems

Kind = Callable[[Episode], None]
KINDS: tuple[Kind, ...] = (
    admin.topics, admin.configs, admin.access, admin.cluster, groups.classic, groups.consumer, groups.streams,
    groups.share_members, shares.deliveries, transactions.transactions, transactions.idempotence,
)
_INTERNAL_TOPICS = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
_PLUGIN = "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"
#: One replica, no delays, and no assignments in the background.
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
    "auto.create.topics.enable": "false", "num.partitions": "1", "default.replication.factor": "1",
    "min.insync.replicas": "1", "transaction.state.log.min.isr": "1", "share.coordinator.state.topic.min.isr": "1",
    "group.initial.rebalance.delay.ms": "0", "group.streams.initial.rebalance.delay.ms": "0",
    "controller.quorum.append.linger.ms": "0", "log.retention.ms": "-1", "log.cleaner.dedupe.buffer.size": "4194304",
    "group.share.delivery.count.limit": "10", "log.segment.delete.delay.ms": "1000",
    "log.index.size.max.bytes": "65536", "group.streams.topology.description.plugin.class": _PLUGIN,
    **{f"{topic}.{key}": "1" for topic in _INTERNAL_TOPICS for key in ("replication.factor", "num.partitions")},
    **{f"group.{kind}.assignment.interval.ms": "0" for kind in ("consumer", "share", "streams")},
    **{f"group.{kind}.assignor.offload.enable": "false" for kind in ("consumer", "share", "streams")},
}
_episodes = itertools.count()


def start_kafka() -> KafkaNodes:
    return one_kafka(kafka_4_4_home(), SETTINGS, heap="768m")


@contextmanager
def beside(kafka: KafkaNodes, binary: Path, planted: Mapping[str, str] | None = None) -> Iterator[Systems]:
    """Starts Ottla with Kafka's settings, but for those in `planted`."""
    with OttlaProcesses(binary, brokers=1, extra=SETTINGS | dict(planted or {})) as ottla:

        def restart() -> None:
            ottla.stop(1)
            kafka.roll(1)
            ottla.restart(1)

        systems = Systems((ottla.address(1), kafka.address(1)), restart)
        episode = Episode(systems, 0, "e-start-", 0)
        for side in (0, 1):  # Creates the internal topics.
            for kind, key in enumerate(["g", "t", "g:AAAAAAAAAAAAAAAAAAAAAg:0"]):
                episode.ask(side, "FindCoordinator", 6, KeyType=kind, CoordinatorKeys=[key])
            episode.ask(side, "InitProducerId", 5, **requests.init_producer("e-start"))
        yield systems


def run(systems: Systems, kind: Kind, seed: int, pause_s: float = 0) -> tuple[tuple, list[str]]:
    """Runs one episode. Returns the differences that ended it, and its requests."""
    episode = Episode(systems, seed, f"e-{next(_episodes):05}-", pause_s)
    try:
        kind(episode)
    except Diverged as diverged:
        return diverged.args, episode.history
    finally:
        episode.close()
    return (), episode.history


def search(systems: Systems, count: int, seed: int = 0, kinds: tuple[Kind, ...] = KINDS) -> Iterator[str]:
    """Sends at least `count` requests, and yields a report for each episode with a difference that repeats.

    Kafka finishes much of its work after it has responded, so such an episode is run again with pauses.
    """
    for number in itertools.count(seed):
        if systems.sent.total() >= count:
            return
        kind = kinds[number % len(kinds)]
        if first := run(systems, kind, number)[0]:
            sent = systems.sent.copy()
            differences, history = run(systems, kind, number, pause_s=0.05)
            systems.sent = sent
            if differences:
                yield "\n".join([*map(str, differences), f"in episode {number}, {kind.__name__}:", *history[-15:]])
            else:
                print(f"episode {number} did not repeat: {first[0]}")
