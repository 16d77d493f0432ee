"""The schema registry: memory and look-up times, and the cost of validating records."""

import json
import random
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.serialization import MessageField, SerializationContext

from bench.clients import librdkafka
from bench.measurement import Measurement
from bench.run import Run
from bench.usage import largest_node
from harness import topics
from harness.clients import rest
from harness.clients.librdkafka import COMPACT, leader, produce
from harness.flights import serdes
from harness.properties import REGISTRY

_FEW = 50
_REGISTRATIONS = 30
_REQUESTS = {
    "schema by id": ("GET", "/schemas/ids/{}"), "latest version": ("GET", "/subjects/s{}/versions/latest"),
    "id by schema": ("POST", "/subjects/s{}"),
}
_CHECKS = {
    "no": {},
    "id": {"confluent.value.schema.validation": "true"},
    "payload": {"ottla.value.payload.validation": "true"},
}


def lookups(run: Run, *, schemas: int = 50_000) -> Iterator[Measurement]:
    """Compares the request times and the memory of a large registry with those of one with 50 schemas."""
    clusters = {count: run.start(REGISTRY) for count in (_FEW, schemas)}
    times = {count: defaultdict(list) for count in clusters}
    followers = {}
    for count, cluster in clusters.items():
        topics.create(cluster.bootstrap, rest.TOPIC, 1, COMPACT)
        records = (rest.stored("SCHEMA", f"s{n}", version=1, id=n, **_schema(n)) for n in range(1, count + 1))
        produce(cluster.bootstrap, rest.TOPIC, records)
        for node in cluster.nodes.values():
            times[count]["first request"] += _time(node.registry, "GET", "/schemas/ids/{}", [count])
        rest.nodes(cluster)[1]("PUT /mode?force=true", {"mode": "READWRITE"})
        followers[count] = cluster.nodes[leader(cluster, rest.TOPIC) % 3 + 1].registry
    for turn in range(_REGISTRATIONS):
        for count, address in followers.items():
            for name, request in _REQUESTS.items():
                times[count][name] += _time(address, *request, random.choices(range(1, count + 1), k=30))
            times[count]["registration"] += _time(address, "POST", "/subjects/s{}/versions", [count + turn + 1])
    for count, cluster in clusters.items():
        yield largest_node(cluster, f"{count:,} schemas")
        for name, samples in times[count].items():
            control = None if count == _FEW else f"{_FEW} schemas: {name}, µs"
            yield Measurement(f"{count:,} schemas: {name}, µs", samples, control=control)


def setup(run: Run) -> None:
    """Starts a cluster with an empty registry."""
    run.start(REGISTRY)


def validation(run: Run, *, records: int = 1_000_000) -> Iterator[Measurement]:
    """Produces the flights in each format with librdkafka, with and without validation by the brokers."""
    flights = serdes.load(min(records, 5000))
    registry = SchemaRegistryClient({"url": run.cluster.registry_url(1)})
    for name, serde in serdes.FORMATS.items():
        serialize = serde(registry, list(flights[0]))[0]
        values = [serialize(flight, SerializationContext(name, MessageField.VALUE)) for flight in flights]
        for check in run.alternate(_CHECKS):
            with run.topic(_CHECKS[check]) as topic:
                serialize(flights[0], SerializationContext(topic, MessageField.VALUE))  # Registers the subject.
                rate = librdkafka.replay(run, topic, records, values).records_per_s
            control = f"{name}: no validation, records/s" if _CHECKS[check] else None
            yield Measurement(f"{name}: {check} validation, records/s", rate, more_is_better=True, control=control)


def _schema(number: int) -> dict:
    """Returns an Avro record of ten optional fields, about 650 bytes in canonical form."""
    body = rest.record(f"Event{number}", **{f"field_{n}": (["null", "string"], None) for n in range(10)})
    return {"schema": body["schema"].replace(" ", "")}


def _time(address: str, method: str, path: str, numbers: list[int]) -> Iterator[float]:
    with closing(HTTPConnection(address, timeout=30)) as connection:
        connection.connect()
        for number in numbers:
            body = json.dumps(_schema(number)).encode() if method == "POST" else None
            began = time.perf_counter()
            connection.request(method, path.format(number), body)
            response = connection.getresponse()
            text = response.read()
            yield (time.perf_counter() - began) * 1e6
            assert response.status == 200, text
