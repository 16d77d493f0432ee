"""Runs one of several clusters at a time and pauses the others, because even an idle cluster uses CPU."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from confluent_kafka import KafkaException

from harness import topics
from harness.local import LocalCluster

#: Seconds for which all brokers must stay live before a resumed cluster counts as stable.
_SETTLED_S = 12.0
_LIMIT_S = 60.0


@contextmanager
def turns(clusters: Mapping[str, LocalCluster]) -> Iterator[Callable[[str], None]]:
    """Yields a function that resumes the named cluster and pauses the others."""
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
        for cluster in clusters.values():  # Paused processes cannot shut down.
            for node in cluster.node_ids:
                cluster.resume(node)


def _settle(cluster: LocalCluster) -> None:
    """Waits for a resumed cluster to stabilize. Its brokers may respond at first and be fenced only later."""
    client, since = topics.admin(cluster.bootstrap), time.monotonic()
    deadline = since + 5 * _LIMIT_S
    while time.monotonic() < since + _SETTLED_S:
        if time.monotonic() > deadline:
            raise TimeoutError("the resumed cluster did not stabilize")
        try:
            all_live = len(client.list_topics(timeout=_LIMIT_S).brokers) == len(cluster.node_ids)
        except KafkaException:
            all_live = False
        since = since if all_live else time.monotonic()
        time.sleep(0.5)
