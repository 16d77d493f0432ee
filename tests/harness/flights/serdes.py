"""A flight's schema in three formats, with confluent-kafka's serializers at their defaults."""

import json
from collections.abc import Callable, Sequence

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from google.protobuf import descriptor_pb2, message_factory

from harness.flights import data

_TEXT = ("carrier", "tailnum", "origin", "dest", "time_hour")
#: A serializer and a deserializer of flights as dicts.
Serde = tuple[Callable, Callable]


def load(count: int) -> list[dict]:
    """Returns flights with typed fields. Missing values are left out."""
    rows = (json.loads(flight.value).items() for flight in data.load(count))
    return [{key: v if key in _TEXT else int(v) for key, v in row if v not in ("", "NA")} for row in rows]


def avro(registry: SchemaRegistryClient, names: Sequence[str]) -> Serde:
    """Every field has a default, so a schema with more fields can read older records."""
    fields = [{"name": name, "type": ["null", "string" if name in _TEXT else "int"], "default": None} for name in names]
    schema = json.dumps({"type": "record", "name": "Flight", "fields": fields})
    return AvroSerializer(registry, schema), AvroDeserializer(registry, schema)


def json_schema(registry: SchemaRegistryClient, names: Sequence[str]) -> Serde:
    """Adding a property is compatible only because the schema allows no others."""
    properties = {name: {"type": "string" if name in _TEXT else "integer"} for name in names}
    schema = json.dumps({"title": "Flight", "type": "object", "properties": properties, "additionalProperties": False})
    return JSONSerializer(schema, registry), JSONDeserializer(schema, schema_registry_client=registry)


def protobuf(registry: SchemaRegistryClient, names: Sequence[str]) -> Serde:
    """Builds the message class that protoc would generate."""
    file = descriptor_pb2.FileDescriptorProto(name="flight.proto")
    fields = file.message_type.add(name="Flight").field
    for number, name in enumerate(names, 1):
        kind = "TYPE_STRING" if name in _TEXT else "TYPE_SINT32"
        fields.add(name=name, number=number, label="LABEL_OPTIONAL", type=kind)
    message = message_factory.GetMessages([file])["Flight"]
    write, read = ProtobufSerializer(message, registry), ProtobufDeserializer(message, schema_registry_client=registry)
    return (
        lambda flight, context: write(message(**flight), context),
        lambda value, context: {field.name: found for field, found in read(value, context).ListFields()},
    )


FORMATS = {"avro": avro, "protobuf": protobuf, "json": json_schema}
