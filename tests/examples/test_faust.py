"""Faust: faust_app/mileage.py creates its topics with CreateTopics v1, and restores its table from the changelog."""

import json
import sys
from collections import Counter

import pytest

from examples import clients
from examples.applications import EXAMPLES, Applications, install
from harness import topics
from harness.cluster import Cluster

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

CHANGELOG = "mileage-miles-changelog"


def test_a_second_worker_continues_the_totals_of_the_first(cluster: Cluster, apps: Applications) -> None:
    bootstrap, packages = cluster.bootstrap, install("faust_app")
    flights = [clients.Record(flight.key, flight.value) for flight in clients.flights(2_000) if flight.key]
    topics.create(bootstrap, "flights", 3)
    expected = Counter()

    def totals() -> dict[str, int]:
        return {json.loads(key): int(value) for key, value in clients.table(clients.read(bootstrap, CHANGELOG)).items()}

    for name, half in (("first", flights[::2]), ("second", flights[1::2])):
        apps.start(
            name, sys.executable, EXAMPLES / "faust_app/mileage.py", "--datadir", apps.workspace / name, "worker",
            "--without-web", "--loglevel=info",
            PYTHONPATH=str(packages), BROKER_URL="kafka://" + bootstrap.replace(",", ";"),
        )
        # A fetch that is in flight when the restore ends can still repeat a record: docs/guide/frameworks.md.
        apps.until("the table to be restored", lambda: "Worker ready" in apps.log(name))
        clients.produce(bootstrap, "flights", half)
        for flight in half:
            expected[flight.key.decode()] += int(json.loads(flight.value)["distance"])
        apps.until("all input to be committed", lambda: clients.caught_up(bootstrap, "mileage", "flights"))
        apps.stop(name)
        assert totals() == expected
    assert clients.topic_config(bootstrap, CHANGELOG)["cleanup.policy"] == "compact"
