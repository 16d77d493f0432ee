"""Runs examples/streams/FlightDelays.java, and computes its expected output."""

import json
from collections import defaultdict
from collections.abc import Mapping

from harness import topics
from harness.clients import librdkafka
from harness.clients.applications import EXAMPLES, Applications
from harness.flights import inputs
from harness.flights.data import manufacturers

GROUP, OUTPUT = "flight-delays", "daily-delays"
CHANGELOG, REPARTITION = f"{GROUP}-totals-changelog", f"{GROUP}-by-manufacturer-repartition"


def create_topics(bootstrap: str, output_config: Mapping[str, str] = librdkafka.COMPACT) -> None:
    """Creates the input and output topics, and writes the planes."""
    for topic, config in {"flights": inputs.KEEP, "planes": librdkafka.COMPACT, OUTPUT: output_config}.items():
        topics.create(bootstrap, topic, 3, config)
    librdkafka.produce(bootstrap, "planes", inputs.planes())


def start(apps: Applications, bootstrap: str, protocol: str, name: str, guarantee: str = "at_least_once") -> None:
    """Starts an instance with an empty state directory."""
    state = apps.workspace / f"{name}-state"
    overrides = {"bootstrap.servers": bootstrap, "state.dir": state, "processing.guarantee": guarantee}
    overrides["application.server"] = f"{name}:8080"
    if protocol == "classic":
        # A static member takes its tasks back without waiting for the session timeout.
        overrides |= {"group.protocol": protocol, "main.consumer.group.instance.id": "instance-1"}
    config = apps.configure(name, "streams/streams.properties", overrides)
    apps.start_script(name, "kafka-run-class.sh", EXAMPLES / "streams/FlightDelays.java", config)


def daily_delays(flights: list[librdkafka.Record]) -> dict[bytes, bytes]:
    """The expected output: "DAY MANUFACTURER" maps to "DEPARTURES MINUTES"."""
    built_by, delays = manufacturers(), defaultdict(list)
    for flight in (json.loads(record.value) for record in flights):
        if flight["dep_delay"] != "NA":
            key = f"{flight['time_hour'][:10]} {built_by.get(flight['tailnum'], 'UNKNOWN')}"
            delays[key].append(int(flight["dep_delay"]))
    return {key.encode(): f"{len(minutes)} {sum(minutes)}".encode() for key, minutes in delays.items()}
