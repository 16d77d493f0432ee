"""Suspends a node's process for a part of every second."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from harness.cluster import Cluster


@contextmanager
def stuttering(cluster: Cluster, node: int, stop_s: float) -> Iterator[list[bool]]:
    """Stutters during the block. The list tells for each stop whether the process was seen suspended."""
    ended, stops = threading.Event(), []

    def run() -> None:
        while not ended.is_set():
            cluster.pause(node)
            try:
                ended.wait(stop_s)
                stops.append(cluster.is_paused(node))
            finally:
                cluster.resume(node)
            ended.wait(1 - stop_s)

    thread = threading.Thread(target=run, name="stutter")
    thread.start()
    try:
        yield stops
    finally:
        ended.set()
        thread.join()
