"""Protobuf descriptors and payloads, compared with protoc's output and Google's library."""

import base64
import importlib
import json
import pkgutil

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import Message
from google.rpc.context.attribute_context_pb2 import AttributeContext

from features.schemas import records
from harness.cli import Cli

CONFLUENT = "confluent_kafka.schema_registry.confluent"


def files(*packages: str) -> list[FileDescriptor]:
    """Returns the descriptors that protoc generated for these Python packages."""
    modules = (pkgutil.iter_modules(importlib.import_module(name).__path__, f"{name}.") for name in packages)
    names = [module.name for package in modules for module in package if module.name.endswith("_pb2")]
    assert names
    return [importlib.import_module(name).DESCRIPTOR for name in names]


def register(client: SchemaRegistryClient, file: FileDescriptor) -> int:
    imports = [each for each in file.dependencies if not each.name.startswith("google/protobuf/")]
    for each in imports:
        register(client, each)
    references = [SchemaReference(each.name, each.name, 1) for each in imports]
    text = base64.b64encode(file.serialized_pb).decode()
    return client.register_schema(file.name, Schema(text, "PROTOBUF", references))


def comparable(element: Message) -> Message:
    """Removes what only one of the compilers writes: JSON names and empty options."""
    for field, value in element.ListFields():
        if field.name == "json_name" or (field.name == "options" and not value.ListFields()):
            element.ClearField(field.name)
        elif field.message_type and field.is_repeated:
            for child in value:
                comparable(child)
    return element


@pytest.mark.full
def test_real_protobuf_descriptors_round_trip_through_proto_text(client: SchemaRegistryClient) -> None:
    every = files("google.api", "google.rpc", "google.rpc.context", "google.type", "google.cloud.location", CONFLUENT)
    for file in every:
        register(client, file)
        served = client.get_latest_version(file.name, fmt="serialized").schema.schema_str
        descriptor = FileDescriptorProto.FromString(base64.b64decode(served))
        descriptor.name = file.name
        assert comparable(descriptor) == comparable(FileDescriptorProto.FromString(file.serialized_pb)), file.name
    print(len(every), "descriptors")


@pytest.mark.full
def test_the_built_in_protobuf_imports_are_compatible_with_the_original_files(client: SchemaRegistryClient) -> None:
    for file in files("google.type", CONFLUENT, f"{CONFLUENT}.type"):
        types = [*file.message_types_by_name.values(), *file.enum_types_by_name.values()]
        fields = "".join(f"{each.full_name} f{number} = {number};" for number, each in enumerate(types, 1))
        text = f'syntax = "proto3"; import "{file.name}"; message M {{ {fields} }}'
        register(client, file)
        client.register_schema(f"uses-{file.name}", Schema(text, "PROTOBUF"))
        original = Schema(text, "PROTOBUF", [SchemaReference(file.name, file.name, 1)])
        assert client.test_compatibility(f"uses-{file.name}", original), file.name


def test_a_nested_protobuf_message_round_trips_between_confluents_serializer_and_the_cli(
    cli: Cli, client: SchemaRegistryClient
) -> None:
    peer, context = AttributeContext.Peer(port=2**63 - 1, labels={"a": "é"}), SerializationContext("peers", "value")
    records.create(cli, "peers")
    records.write(cli, "peers", [ProtobufSerializer(type(peer), client)(peer, context)])
    expected = {"ip": "", "port": peer.port, "labels": {"a": "é"}, "principal": "", "region_code": ""}
    assert records.decoded(cli, "peers") == [{"@type": peer.DESCRIPTOR.full_name} | expected]
    produce = "produce peers --value-schema peers-value"
    cli.run(produce, stdin=records.consume(cli, "peers", "--decode"))
    cli.run(produce, "--value-message", "AttributeContext.Peer", stdin=json.dumps(expected))
    theirs, copied, ours = records.read(cli, "peers")
    assert ours == copied == theirs
    assert ProtobufDeserializer(type(peer), schema_registry_client=client)(ours, context) == peer
