"""quixstreams: quix/mileage.py survives a broker failure and restores its state from a compacted changelog."""

import json
import sys
from collections import Counter
from functools import partial
from pathlib import Path

import pytest

from examples import clients
from examples.applications import EXAMPLES, Applications, install
from examples.exactly_once import run_with_crashes
from features.transactions.brokers import Brokers
from harness import topics
from harness.cluster import Cluster

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

CHANGELOG = "changelog__mileage--flights--default"


@pytest.fixture(scope="module")
def packages() -> Path:
    """A directory with the packages of quix/requirements.txt, installed on first use."""
    return install("quix")


def test_mileage_equals_an_offline_computation(packages: Path, cluster: Cluster, apps: Applications) -> None:
    bootstrap = cluster.bootstrap
    flights = [clients.Record(flight.key, flight.value) for flight in clients.flights(40_000) if flight.key]

    def process(quarter: int) -> None:
        clients.produce(bootstrap, "flights", flights[quarter::4])
        apps.until("all input to be committed", lambda: clients.caught_up(bootstrap, "mileage", "flights"))

    topics.create(bootstrap, "flights", 3)
    topics.create(bootstrap, "mileage", 3, clients.COMPACT)
    start(apps, packages, bootstrap, "first")
    process(0)

    victim = clients.leader(cluster, CHANGELOG)
    clients.produce(bootstrap, "flights", flights[1::4])
    cluster.kill(victim)
    process(2)
    apps.stop("first")

    clients.compact(cluster, CHANGELOG)
    cluster.restart(victim)
    start(apps, packages, bootstrap, "second")
    process(3)
    assert clients.table(clients.read(bootstrap, "mileage")) == mileage(flights)


def test_exactly_once_counts_each_flight_once(packages: Path, cluster: Cluster, apps: Applications) -> None:
    bootstrap = cluster.bootstrap
    flights = [clients.Record(flight.key, flight.value) for flight in clients.flights(20_000) if flight.key]
    for topic in ("flights", "mileage"):
        topics.create(bootstrap, topic, 3)
    launch = partial(start, apps, packages, bootstrap, guarantee="exactly-once")
    write = partial(clients.produce, bootstrap, "flights")
    spared = Brokers(cluster).coordinator("mileage", 0)
    output = run_with_crashes(cluster, apps, launch, write, flights, "mileage", len(flights), spared)
    assert clients.table(output) == mileage(flights)


def start(apps: Applications, packages: Path, bootstrap: str, name: str, guarantee: str = "at-least-once") -> None:
    """Starts an instance with an empty state directory."""
    arguments = (bootstrap, apps.workspace / f"{name}-state", guarantee)
    apps.start(name, sys.executable, EXAMPLES / "quix/mileage.py", *arguments, PYTHONPATH=str(packages))


def mileage(flights: list[clients.Record]) -> dict[bytes, bytes]:
    """Returns the expected output: miles by tail number."""
    totals = Counter()
    for flight in flights:
        totals[flight.key] += int(json.loads(flight.value)["distance"])
    return {tail: b"%d" % miles for tail, miles in totals.items()}
