"""The producer that runs while a workload injects faults: librdkafka with acks=all, on one topic."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from bench.run import Run
from harness import topics
from harness.flow import warm_up
from harness.load import SteadyLoad

TOPIC = "steady"
PARTITIONS = 12


def setup(run: Run) -> None:
    """Starts a cluster with default settings, and creates the topic."""
    run.start()
    create_topic(run)


def create_topic(run: Run) -> None:
    """Creates the producer's topic."""
    topics.create(run.cluster.bootstrap, TOPIC, PARTITIONS)


@contextmanager
def producer(run: Run, rate: float = 1_200, client: Mapping[str, object] | None = None) -> Iterator[SteadyLoad]:
    """Produces during the block, which begins after a second, once every partition has acknowledged a record."""
    with SteadyLoad(run.cluster.bootstrap, TOPIC, PARTITIONS, rate, client=client) as load:
        warm_up(load, PARTITIONS)
        yield load
