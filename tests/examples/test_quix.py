"""quixstreams: quix/mileage.py survives a broker failure and restores its state from a compacted changelog."""

import json
import sys
from collections import Counter
from functools import partial
from pathlib import Path

import pytest

from examples.exactly_once import run_with_crashes
from harness import topics
from harness.clients import librdkafka
from harness.clients.applications import EXAMPLES, Applications, install
from harness.cluster import Cluster
from harness.flights import inputs
from harness.protocol.brokers import Brokers

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

CHANGELOG = "changelog__mileage--flights--default"


@pytest.fixture(scope="module")
def packages() -> Path:
    """A directory with the packages of quix/requirements.txt, installed on first use."""
    return install("quix")


def test_quixstreams_totals_equal_an_offline_computation_after_failures(
    packages: Path, cluster: Cluster, apps: Applications
) -> None:
    bootstrap = cluster.bootstrap
    flights = [librdkafka.Record(flight.key, flight.value) for flight in inputs.flights(40_000) if flight.key]

    def process(quarter: int) -> None:
        librdkafka.produce(bootstrap, "flights", flights[quarter::4])
        apps.until("all input to be committed", lambda: librdkafka.caught_up(bootstrap, "mileage", "flights"))

    topics.create(bootstrap, "flights", 3)
    topics.create(bootstrap, "mileage", 3, librdkafka.COMPACT)
    start(apps, packages, bootstrap, "first")
    process(0)

    victim = librdkafka.leader(cluster, CHANGELOG)
    librdkafka.produce(bootstrap, "flights", flights[1::4])
    cluster.kill(victim)
    process(2)
    apps.stop("first")

    librdkafka.compact(cluster, CHANGELOG)
    cluster.restart(victim)
    start(apps, packages, bootstrap, "second")
    process(3)
    assert librdkafka.table(librdkafka.read(bootstrap, "mileage")) == mileage(flights)


def test_exactly_once_counts_each_flight_once(packages: Path, cluster: Cluster, apps: Applications) -> None:
    bootstrap = cluster.bootstrap
    flights = [librdkafka.Record(flight.key, flight.value) for flight in inputs.flights(20_000) if flight.key]
    for topic in ("flights", "mileage"):
        topics.create(bootstrap, topic, 3)
    launch = partial(start, apps, packages, bootstrap, guarantee="exactly-once")
    write = partial(librdkafka.produce, bootstrap, "flights")
    spared = Brokers(cluster).coordinator("mileage", 0)
    output = run_with_crashes(cluster, apps, launch, write, flights, "mileage", len(flights), spared)
    assert librdkafka.table(output) == mileage(flights)


def start(apps: Applications, packages: Path, bootstrap: str, name: str, guarantee: str = "at-least-once") -> None:
    """Starts an instance with an empty state directory."""
    arguments = (bootstrap, apps.workspace / f"{name}-state", guarantee)
    apps.start(name, sys.executable, EXAMPLES / "quix/mileage.py", *arguments, PYTHONPATH=str(packages))


def mileage(flights: list[librdkafka.Record]) -> dict[bytes, bytes]:
    """Returns the expected output: miles by tail number."""
    totals = Counter()
    for flight in flights:
        totals[flight.key] += int(json.loads(flight.value)["distance"])
    return {tail: b"%d" % miles for tail, miles in totals.items()}
