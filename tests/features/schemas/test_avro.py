"""Avro verdicts and payloads, compared with what fastavro really reads and writes."""

import io
import json
from collections import Counter

import fastavro
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from fastavro.read import SchemaResolutionError

from features.schemas import records
from features.schemas.avro_pairs import Generator, values
from harness.cli import Cli

#: Avro's specification promotes bytes to string, although not all bytes are UTF-8.
NOT_UTF8 = "compatible, but fastavro cannot read bytes that are not UTF-8 as a string"


def encode(schema: dict, value: object) -> bytes:
    out = io.BytesIO()
    fastavro.schemaless_writer(out, schema, value)
    return out.getvalue()


def read_errors(writer: dict, reader: dict) -> set[type]:
    """Returns the types of the errors from reading every kind of value that `writer` has."""
    errors = set()
    for value in values(writer):
        try:
            fastavro.schemaless_reader(io.BytesIO(encode(writer, value)), writer, reader)
        except (SchemaResolutionError, UnicodeDecodeError) as error:
            errors.add(type(error))
    return errors


@pytest.mark.parametrize("count", [40, pytest.param(500, marks=pytest.mark.full)])
def test_avro_compatibility_verdicts_match_what_fastavro_can_read(client: SchemaRegistryClient, count: int) -> None:
    outcomes: Counter[str] = Counter()
    for seed in range(count):
        pair = Generator(seed).pair()
        for direction, (writer, reader) in enumerate([pair, pair[::-1]]):
            subject = f"pair-{seed}-{direction}"
            client.register_schema(subject, Schema(json.dumps(writer), "AVRO"))
            compatible = client.test_compatibility(subject, Schema(json.dumps(reader), "AVRO"))
            errors = read_errors(writer, reader)
            if compatible and errors == {UnicodeDecodeError}:
                outcomes[NOT_UTF8] += 1
                continue
            assert compatible == (SchemaResolutionError not in errors), f"seed {seed}:\n{writer}\n{reader}"
            outcomes["compatible" if compatible else "incompatible"] += 1
    print(dict(outcomes))
    assert min(outcomes["compatible"], outcomes["incompatible"]) > count / 4


def test_decoding_matches_fastavro(cli: Cli, client: SchemaRegistryClient) -> None:
    written, expected = [], []
    for seed in range(40):
        schema, _ = Generator(seed).pair()
        schema_id = client.register_schema(f"decoded-{seed}", Schema(json.dumps(schema), "AVRO"))
        for payload in (encode(schema, value) for value in values(schema)):
            written.append(schema_id.to_bytes(5, "big") + payload)
            expected.append(fastavro.schemaless_reader(io.BytesIO(payload), schema))
    records.create(cli, "generated")
    records.write(cli, "generated", written)
    as_json = json.dumps(expected, default=lambda data: data.decode("latin-1"))
    assert records.decoded(cli, "generated") == json.loads(as_json)
