"""Kafka's Java producer with its default settings and random keys."""

import os
from collections.abc import Iterator
from functools import partial

from bench.clients import java
from bench.measurement import Measurement
from bench.run import Run
from bench.usage import ClientResult, measure_client
from harness import topics

_LIMIT_S = 300
_RATES = {"full speed": 0, "5,000/s": 5000}


def setup(run: Run) -> None:
    """Starts a cluster with a topic of 12 partitions and one of 600."""
    cluster = run.start()
    for partitions in (12, 600):
        topics.create(cluster.bootstrap, f"keyed-{partitions}", partitions, {}, _LIMIT_S)


def measure(partitions: int, codec: str, run: Run, *, seconds: int = 6) -> Iterator[Measurement]:
    """Produces 1 KiB records with random keys from Kafka's Java producer, at full speed and at a fixed rate."""
    send = partial(java.call, run, "KeyedLoad.java", topic=f"keyed-{partitions}", codec=codec)
    if run.round == 1:
        send(rate=0, seconds=seconds / 3)  # Connects the producer and warms it up.
    for name, rate in _RATES.items():
        os.sync()  # Kafka's unsynced data must not slow down the next system.
        yield from measure_client(run.cluster, name, lambda: ClientResult(**send(rate=rate, seconds=seconds)))
