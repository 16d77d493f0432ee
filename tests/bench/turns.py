"""Several clusters on one machine, of which one runs at a time: even an idle one uses CPU time."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from confluent_kafka import KafkaException

from harness import topics
from harness.local import LocalCluster

#: All brokers have been there for so long.
_SETTLED_S = 12.0
_LIMIT_S = 60.0


@contextmanager
def turns(clusters: Mapping[str, LocalCluster]) -> Iterator[Callable[[str], None]]:
    """Gives what lets one cluster run, by its name, and stops the others."""
    running = ""

    def take_turn(name: str) -> None:
        nonlocal running
        if running != name and len(clusters) > 1:
            running = name
            for other, cluster in clusters.items():
                for node in cluster.node_ids:
                    (cluster.resume if other == name else cluster.pause)(node)
            _settle(clusters[name])

    try:
        yield take_turn
    finally:
        for cluster in clusters.values():  # Who is stopped does not end.
            for node in cluster.node_ids:
                cluster.resume(node)


def _settle(cluster: LocalCluster) -> None:
    """Its nodes have lost sight of each other, and may find that out later than they answer."""
    client, since = topics.admin(cluster.bootstrap), time.monotonic()
    while time.monotonic() < since + _SETTLED_S:
        try:
            are_there = len(client.list_topics(timeout=_LIMIT_S).brokers) == len(cluster.node_ids)
        except KafkaException:
            are_there = False
        since = since if are_there else time.monotonic()
        time.sleep(0.5)
