"""Sends the flights through the Avro, Protobuf and JSON serializers to topics that validate every payload.

Halfway through each run, the node that leads `_schemas` is killed and the schema gains a field.
"""

import argparse
import sys
from collections.abc import Iterator

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.serialization import MessageField, SerializationContext

from harness import scenario, target, topics
from harness.clients import librdkafka
from harness.cluster import Violation
from harness.console import Console
from harness.flights import serdes
from harness.flights.data import FLIGHTS
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY


def main() -> int:
    parser = argparse.ArgumentParser(prog="examples.schemas", description=__doc__)
    target.add_binary_argument(parser)
    parser.add_argument("--flights", type=int, default=FLIGHTS, help="default: %(default)s")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    console, cluster = Console(), OttlaProcesses(arguments.binary, extra=REGISTRY)

    def run() -> None:
        for name in serdes.FORMATS:
            _round_trip(console, cluster, name, serdes.load(arguments.flights))

    return scenario.play(console, cluster, "every flight was read back once, in every format", run)


def _round_trip(console: Console, cluster: OttlaProcesses, name: str, flights: list[dict]) -> None:
    topic, serde, fields, half = f"flights-{name}", serdes.FORMATS[name], list(flights[0]), len(flights) // 2
    config = {"url": ",".join(map(cluster.registry_url, cluster.broker_ids))}
    registry, context = SchemaRegistryClient(config), SerializationContext(topic, MessageField.VALUE)
    topics.create(cluster.bootstrap, topic, 3, {"ottla.value.payload.validation": "true"})

    def records() -> Iterator[librdkafka.Record]:
        serialize, _ = serde(registry, fields[:-1])
        for flight in flights[:half]:
            del flight[fields[-1]]
            yield librdkafka.Record(None, serialize(flight, context))
        cluster.kill(leader := librdkafka.leader(cluster, "_schemas"))
        console.step(f"{name}: killed node {leader} after {half:,} flights; version 2 adds {fields[-1]}")
        serialize, _ = serde(registry, fields)
        for flight in flights[half:]:
            yield librdkafka.Record(None, serialize(flight, context))
        cluster.restart(leader)

    librdkafka.produce(cluster.bootstrap, topic, records())
    _, deserialize = serde(SchemaRegistryClient(config), fields)
    rows = (deserialize(message.value(), context) for message in librdkafka.read(cluster.bootstrap, topic))
    found = [{key: value for key, value in row.items() if value is not None} for row in rows]
    versions = registry.get_versions(f"{topic}-value")
    console.step(f"{name}: read {len(found):,} flights of versions {versions}")
    if sorted(found, key=lambda row: row["row"]) != flights or versions != [1, 2]:
        raise Violation([f"{name}: the flights or versions differ from those that were sent"])


if __name__ == "__main__":
    sys.exit(main())
