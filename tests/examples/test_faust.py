"""Faust: faust_app/mileage.py creates its topics with CreateTopics v1, and restores its table from the changelog."""

import json
import sys
from collections import Counter

import pytest

from harness import topics
from harness.clients import librdkafka
from harness.clients.applications import EXAMPLES, Applications, install
from harness.cluster import Cluster
from harness.flights import inputs

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

CHANGELOG = "mileage-miles-changelog"


def test_a_second_faust_worker_restores_the_totals_of_the_first_from_the_changelog(
    cluster: Cluster, apps: Applications
) -> None:
    bootstrap, packages = cluster.bootstrap, install("faust_app")
    flights = [librdkafka.Record(flight.key, flight.value) for flight in inputs.flights(2_000) if flight.key]
    topics.create(bootstrap, "flights", 3)
    expected = Counter()

    def totals() -> dict[str, int]:
        latest = librdkafka.table(librdkafka.read(bootstrap, CHANGELOG))
        return {json.loads(key): int(value) for key, value in latest.items()}

    for name, half in (("first", flights[::2]), ("second", flights[1::2])):
        apps.start(
            name, sys.executable, EXAMPLES / "faust_app/mileage.py", "--datadir", apps.workspace / name, "worker",
            "--without-web", "--loglevel=info",
            PYTHONPATH=str(packages), BROKER_URL="kafka://" + bootstrap.replace(",", ";"),
        )
        # A fetch that is in flight when the restore ends can still repeat a record:
        # docs/guide/clients.md#known-client-bugs.
        apps.until("the table to be restored", lambda: "Worker ready" in apps.log(name))
        librdkafka.produce(bootstrap, "flights", half)
        for flight in half:
            expected[flight.key.decode()] += int(json.loads(flight.value)["distance"])
        apps.until("all input to be committed", lambda: librdkafka.caught_up(bootstrap, "mileage", "flights"))
        apps.stop(name)
        assert totals() == expected
    assert librdkafka.topic_config(bootstrap, CHANGELOG)["cleanup.policy"] == "compact"
