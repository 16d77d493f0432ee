"""confluent-kafka's registry client, its legacy Avro clients, and the example with its three serializers."""

from collections.abc import Callable
from contextlib import closing
from unittest.mock import Mock

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.common import schema_registry_client as types

from harness import topics
from harness.clients.librdkafka import client_config
from harness.clients.rest import record
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY

pytestmark = pytest.mark.full
SETTINGS = REGISTRY


def test_every_method_of_confluents_schema_registry_client_works(shared_cluster: OttlaProcesses, subject: str) -> None:
    client = Mock(wraps=SchemaRegistryClient({"url": shared_cluster.registry_url(2)}))
    _schemas(client, subject)
    _settings(client, subject)
    assert client.get_associations_by_resource_name("orders", "-", "topic", ["value"]) == []
    for unsupported, argument in (
        (client.create_association, types.AssociationCreateOrUpdateRequest()), (client.delete_associations, "id"),
    ):
        with pytest.raises(SchemaRegistryError, match="404"):
            unsupported(argument)
    client.close()
    public = {name for name in vars(SchemaRegistryClient) if not name.startswith("_")}
    assert public - {call[0] for call in client.method_calls} == {"config", "new_client"}  # These send no request.


def _schemas(client: SchemaRegistryClient, subject: str) -> None:
    metadata = types.Metadata(None, types.MetadataProperties({"owner": "ops"}), [])
    old, new = types.Schema(record(n="int")["schema"]), types.Schema(record(n="long")["schema"], metadata=metadata)
    number = client.register_schema(subject, old)
    assert client.test_compatibility(subject, new)
    second = client.register_schema_full_response(subject, new, normalize_schemas=True)
    assert not client.test_compatibility_all_versions(subject, old, verbose=True)
    client.clear_caches()
    assert '"long"' in client.get_schema_by_guid(second.guid).schema_str
    assert '"int"' in client.get_schema(number).schema_str
    assert client.get_version(subject, 1).schema_id == client.lookup_schema(subject, old).schema_id == number
    client.clear_latest_caches()
    assert client.get_latest_version(subject).schema.metadata == metadata
    assert client.get_latest_with_metadata(subject, {"owner": "ops"}).version == 2
    assert sorted(client.get_schema_types()) == ["AVRO", "JSON", "PROTOBUF"]
    assert client.get_subjects(subject) == client.get_subjects_by_schema_id(number) == [subject]
    assert [(found.subject, found.version) for found in client.get_schema_versions(number)] == [(subject, 1)]
    assert client.get_versions(subject, offset=1) == [2]
    outer = types.Schema(record("Outer", r="R")["schema"], references=[types.SchemaReference("R", subject, 1)])
    assert [client.register_schema("outer", outer)] == client.get_referenced_by(subject, 1)
    assert client.get_contexts() == ["."]
    assert client.delete_version(subject, 2) == client.delete_version(subject, 2, permanent=True) == 2
    assert client.delete_subject("outer") == client.delete_subject("outer", permanent=True) == [1]


def _settings(client: SchemaRegistryClient, subject: str) -> None:
    client.set_compatibility(subject, "full")
    assert (client.get_compatibility(), client.get_compatibility(subject)) == ("BACKWARD", "FULL")
    client.set_config(subject, types.ServerConfig(compatibility_group="major"))
    assert client.get_config(subject).compatibility_group == "major"
    assert client.delete_config(subject).compatibility_level == "FULL"
    assert client.update_mode(subject, "READONLY") == client.get_mode(subject) == client.delete_mode(subject)
    for mode in ("IMPORT", "READWRITE"):
        assert client.update_global_mode(mode, force=True) == client.get_global_mode() == mode


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_confluents_legacy_avro_producer_and_consumer_work(shared_cluster: OttlaProcesses) -> None:
    from confluent_kafka.avro import AvroConsumer, AvroProducer, loads

    topics.create(shared_cluster.bootstrap, "legacy", 1, {"ottla.value.payload.validation": "true"})
    config, url = client_config(shared_cluster.bootstrap), shared_cluster.registry_url
    schemas = loads('"string"'), loads(record(origin="string")["schema"])
    producer = AvroProducer(config | {"schema.registry.url": url(1)}, *schemas)
    producer.produce(topic="legacy", key="N14228", value={"origin": "EWR"})
    assert producer.flush(30) == 0
    with closing(AvroConsumer(config | {"schema.registry.url": url(3), "group.id": "legacy"})) as consumer:
        consumer.assign([TopicPartition("legacy", 0, 0)])
        message = consumer.poll(30)
    assert (message.key(), message.value()) == ("N14228", {"origin": "EWR"})


def test_the_schema_example_works_with_avro_protobuf_and_json_schema(run_program: Callable[..., None]) -> None:
    run_program("examples.schemas", "--flights=3000")
