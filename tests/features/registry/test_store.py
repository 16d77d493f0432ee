"""The registry's topic: concurrent writers, failures, compaction and migration."""

import itertools
import json
import struct
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path
from typing import Any

import pytest

from harness import cgroups, http, topics
from harness.clients import librdkafka
from harness.clients.rest import TOPIC, RegistryError, Rest, avro, nodes, record, stored
from harness.codes import Code
from harness.ottla import Launch, OttlaProcesses
from harness.properties import REGISTRY
from harness.protocol.brokers import Brokers
from harness.protocol.partition import COMPACT, Partition, batch
from harness.requests import only_partition
from harness.waiting import until

pytestmark = pytest.mark.full


@pytest.fixture
def cluster(start_cluster: Callable[..., OttlaProcesses]) -> OttlaProcesses:
    return start_cluster(REGISTRY | {"log.cleaner.backoff.ms": "100"})


def _attempt(rest: Rest, request: str, body: Any = None) -> Any:
    """Returns None if the node is down or cannot reach the topic."""
    try:
        return rest(request, body)
    except (OSError, HTTPException):
        return None
    except RegistryError as error:
        if str(error.args[0]).startswith("5"):
            return None
        raise


def test_concurrent_registrations_get_unique_ids_despite_failures_and_compaction(cluster: OttlaProcesses) -> None:
    """Karapace #876: two writers gave one id to different schemas."""
    rests, done, answered, numbers = nodes(cluster), threading.Event(), [], itertools.count()

    def write(node: int) -> None:
        while not done.wait(0.01):
            number = next(numbers)
            if found := _attempt(rests[node], f"POST /subjects/s{number % 8}/versions", record(doc=str(number))):
                answered.append(found)
                path = "GET /subjects/{subject}/versions/{version}".format(**found)
                assert _attempt(rests[node % 3 + 1], path) in (found, None)

    def progress() -> None:
        goal = len(answered) + 30
        until("more registrations", 60, lambda: len(answered) >= goal or any(w.done() and w.result() for w in writers))

    with ThreadPoolExecutor(6) as pool:
        writers = [pool.submit(write, node) for node in [*rests] * 2]
        try:
            progress()
            conflicts = "ottla_schema_registry_write_conflicts_total"
            assert sum(http.metric(node.http, conflicts) for node in cluster.nodes.values()) > 0
            topics.configure(cluster.bootstrap, TOPIC, COMPACT)
            for _ in range(3):
                cluster.kill(leader := librdkafka.leader(cluster, TOPIC))
                progress()
                cluster.restart(leader)
            cluster.pause(leader := librdkafka.leader(cluster, TOPIC))
            others = [rest for node, rest in rests.items() if node != leader]
            until("a write beside the paused leader", 60, lambda: _attempt(others[0], "PUT /config", {}) == {})
            cluster.resume(leader)
            progress()
        finally:
            done.set()
    for writer in writers:
        writer.result()
    values = [json.loads(m.value()) for m in librdkafka.read(cluster.bootstrap, TOPIC) if b"SCHEMA" in m.key()]
    by_id = {value["id"]: value for value in values}
    assert len(values) == len(by_id) == len({(value["subject"], value["version"]) for value in values})
    assert [found for found in answered if by_id[found["id"]] != found | {"deleted": False}] == []
    assert rests[1]("GET /schemas") == rests[2]("GET /schemas") == rests[3]("GET /schemas")
    print(f"{len(answered)} registrations answered, {len(values)} stored")


def test_expired_tombstones_cause_no_schema_id_reuse_and_revive_no_deleted_schema(cluster: OttlaProcesses) -> None:
    writer, idle, fresh = nodes(cluster).values()
    assert writer("GET /subjects") == []
    assert TOPIC not in topics.describe_all(topics.admin(cluster.bootstrap))
    assert [writer.register(name, avro(name)) for name in ("int", "long")] == [1, 2]
    assert idle("GET /subjects") == ["int", "long"]
    writer.purge("long")
    topics.configure(cluster.bootstrap, TOPIC, COMPACT)

    def schema_keys() -> list[bytes]:
        return [m.key() for m in librdkafka.read(cluster.bootstrap, TOPIC) if b"SCHEMA" in m.key()]

    until("tombstone expiry", 60, lambda: schema_keys() == [stored("SCHEMA", "int", version=1).key], 0.3)
    assert idle("GET /subjects?deleted=true") == ["int"]
    assert fresh.register("float", avro("float")) == 3


def test_the_registry_takes_over_the_schemas_topic_of_another_registry(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster(REGISTRY | {"ottla.schema.registry.topic": "copy"})
    rest, register = nodes(cluster)[1], "POST /subjects/new/versions"
    unprotected = {"cleanup.policy": "delete", "ottla.internal.topic.protection": "false"}
    topics.create(cluster.bootstrap, "copy", 1, unprotected)
    assert rest.error(register, avro("int"), "cleanup.policy") == 50001
    topics.configure(cluster.bootstrap, "copy", librdkafka.COMPACT)
    librdkafka.produce(cluster.bootstrap, "copy", [
        librdkafka.Record(b'{"keytype":"NOOP","magic":0}', None), librdkafka.Record(b"not json", b""),
        stored("SCHEMA", "a", version=3, id=41, **record(n="int")),
        stored("SCHEMA", "b", version=1, id=42, **avro("long")), stored("DELETE_SUBJECT", "b", version=1),
        stored("SCHEMA", "c", version=1, id=42, **avro("bytes")),
        stored("CONFIG", "a", compatibilityLevel="FULL"),  # Redpanda #14866
        stored("CONFIG", None, compatibilityLevel="NONE"),
    ])
    assert (rest("GET /subjects"), rest("GET /schemas/ids/42/schema")) == (["a"], "long")
    assert [rest(f"GET /config/{name}") for name in ("a", "")] == [{"compatibilityLevel": x} for x in ("FULL", "NONE")]
    assert rest.register("a", record(n="int")) == 41
    assert cluster.metric(1, "ottla_schema_registry_skipped_records") == 2
    for number in (43, 44):
        assert rest.error(register, record(doc=str(number)), "Another registry") == 42205
        rest("PUT /mode?force=true", {"mode": "READWRITE"})
        assert nodes(cluster)[2].register("new", record(doc=str(number))) == number
        librdkafka.produce(cluster.bootstrap, "copy", [stored("NOOP", None)])


def test_known_schemas_are_served_while_the_schemas_topic_is_offline(cluster: OttlaProcesses) -> None:
    brokers, rest = Brokers(cluster), nodes(cluster)[1]
    topics.assign(cluster.bootstrap, TOPIC, [[3]], librdkafka.COMPACT)
    partition = Partition(brokers, {"confluent.value.schema.validation": "true"}, (1,))
    number = rest.register(f"{partition.topic}-value", avro("null"))
    known = rest(f"GET /schemas/ids/{number}")
    cluster.kill(3)

    def produce(schema_id: int) -> int:
        request = partition.produce_request(batch([struct.pack(">bi", 0, schema_id).decode()]))
        return only_partition(brokers.send(1, "Produce", 9, **request))["ErrorCode"]

    assert produce(number + 1) == Code.NOT_ENOUGH_REPLICAS
    assert (produce(number), rest(f"GET /schemas/ids/{number}")) == (0, known)


def test_every_node_counts_a_stored_schema_against_the_memory_share_of_its_writer(cluster: OttlaProcesses) -> None:
    nodes(cluster)[1].register("own", record(doc="x" * 100_000))
    foreign = stored("SCHEMA", "foreign", version=1, id=9, **record(doc="y" * 50_000))
    librdkafka.produce(cluster.bootstrap, TOPIC, [foreign])
    for node, rest in nodes(cluster).items():
        assert rest("GET /subjects") == ["foreign", "own"]
        names = [f'ottla_budget_{name}{{resource="registry_stored_bytes"}}' for name in ("largest_share", "used")]
        assert [cluster.metric(node, name) // 10_000 for name in names] == [10, 15]


@pytest.mark.root
def test_a_registry_beyond_the_limit_of_a_small_node_starts_serves_and_deletes(binary: Path) -> None:
    schemas = [record(doc=f"{number} {'x' * 900_000}") for number in range(40)]
    with cgroups.container(256) as prefix, OttlaProcesses(binary, brokers=1, extra=REGISTRY) as cluster:
        rest = nodes(cluster)[1]
        ids = [rest.register(f"s{number}", schema) for number, schema in enumerate(schemas)]
        cluster.stop(1)
        cluster.launch[1] = Launch(prefix)
        cluster.restart(1)

        assert len(until("the registry", 60, lambda: _attempt(rest, "GET /subjects"))) == len(schemas)
        assert (rest.register("s0", schemas[0]), rest.error(f"GET /schemas/ids/{ids[-1]}")) == (ids[0], None)
        assert rest.error("POST /subjects/new/versions", avro("int"), f"of {32 << 20} bytes") == 42209
        limited = ("schema_cache_bytes", "registry_request_bytes", "registry_response_bytes")
        capacities = [cluster.metric(1, f'ottla_budget_capacity{{resource="{name}"}}') for name in limited]
        assert [int(each) >> 20 for each in capacities] == [16, 8, 25]
        for number in range(20):
            rest.purge(f"s{number}")
        rest.register("new", avro("int"))
