"""Memory and look-up time of a large schema registry beside a small one, and the cost of validating the flights."""

import argparse
import json
import random
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.serialization import MessageField, SerializationContext

from bench import librdkafka, page
from bench.workloads import Bench
from examples import clients
from examples.schemas import serdes
from features.registry import rest
from harness import target, topics
from harness.console import Console
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY

_HEADER = ("what", "baseline", "measured", "ratio")
_FEW = 50
_REQUESTS = {
    "schema by id": ("GET", "/schemas/ids/{}"), "latest version": ("GET", "/subjects/s{}/versions/latest"),
    "id by schema": ("POST", "/subjects/s{}"),
}
_CHECKS = {"no": {}, "id": {"confluent.value.schema.validation": "true"}}
_CHECKS["payload"] = {"ottla.value.payload.validation": "true"}


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.registry", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--schemas", type=int, default=50_000, help="default: %(default)s")
    parser.add_argument("--records", type=int, default=1_000_000, help="per run (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    start = partial(OttlaProcesses, arguments.binary, extra=REGISTRY)
    with start() as small:
        with start() as large:
            rows = list(_scaling([(small, _FEW), (large, arguments.schemas)], arguments.rounds))
        rows += _validation(small, arguments)
    Console().table(_HEADER, rows)
    if arguments.page:
        how = f"median of {arguments.rounds} rounds"
        page.replace(arguments.page, "registry", how, "bench.registry", _HEADER, rows)
    return 0


def _schema(number: int) -> dict:
    """Returns an Avro record of ten optional fields, about 650 bytes in canonical form."""
    body = rest.record(f"Event{number}", **{f"field_{n}": (["null", "string"], None) for n in range(10)})
    return {"schema": body["schema"].replace(" ", "")}


def _scaling(sides: list[tuple[OttlaProcesses, int]], rounds: int) -> Iterator[tuple[str, ...]]:
    label, addresses, times = f"{sides[1][1]:,} schemas", [], defaultdict(lambda: ([], []))
    for side, (cluster, count) in enumerate(sides):
        topics.create(cluster.bootstrap, rest.TOPIC, 1, clients.COMPACT)
        records = (rest.stored("SCHEMA", f"s{n}", version=1, id=n, **_schema(n)) for n in range(1, count + 1))
        clients.produce(cluster.bootstrap, rest.TOPIC, records)
        for node in cluster.nodes.values():
            times["first request"][side].extend(_time(node.registry, "GET", "/schemas/ids/{}", [count]))
        rest.nodes(cluster)[1]("PUT /mode?force=true", {"mode": "READWRITE"})
        addresses.append(cluster.nodes[clients.leader(cluster, rest.TOPIC) % 3 + 1].registry)
    for turn in range(10 * rounds):
        for side, (_, count) in enumerate(sides):
            for name, request in _REQUESTS.items():
                times[name][side].extend(_time(addresses[side], *request, random.choices(range(1, count + 1), k=30)))
            times["registration"][side].extend(
                _time(addresses[side], "POST", "/subjects/s{}/versions", [count + turn + 1])
            )
    memory = (max(map(cluster.rss_bytes, cluster.broker_ids)) / 2**20 for cluster, _ in sides)
    yield _row(f"{label}: largest node, MiB", *memory)
    for name, samples in times.items():
        yield _row(f"{label}: {name}, µs", *map(median, samples))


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


def _validation(cluster: OttlaProcesses, arguments: argparse.Namespace) -> Iterator[tuple[str, ...]]:
    program, flights = librdkafka.compiled(cluster.directory), serdes.load(min(arguments.records, 5000))
    registry = SchemaRegistryClient({"url": cluster.registry_url(1)})
    bench = Bench(cluster, "flush", 0, arguments.binary, program)
    for name, serde in serdes.FORMATS.items():
        serialize, rates = serde(registry, list(flights[0]))[0], defaultdict(list)
        values = [serialize(flight, SerializationContext(name, MessageField.VALUE)) for flight in flights]
        for number in range(arguments.rounds):
            for check in sorted(_CHECKS, reverse=number % 2 == 1):
                with bench.topic(**_CHECKS[check]) as topic:
                    serialize(flights[0], SerializationContext(topic, MessageField.VALUE))  # Registers the subject.
                    found = librdkafka.replay(program, cluster.bootstrap, topic, arguments.records, values)
                    rates[check].append(found.records_per_s)
        for check in ("id", "payload"):
            yield _row(f"{name}: {check} validation, records/s", median(rates["no"]), median(rates[check]))


def _row(name: str, baseline: float, measured: float) -> tuple[str, ...]:
    return name, f"{baseline:,.0f}", f"{measured:,.0f}", f"{measured / baseline:.2f}"


if __name__ == "__main__":
    sys.exit(main())
