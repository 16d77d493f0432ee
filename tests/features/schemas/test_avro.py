"""Avro verdicts and payloads, compared with what fastavro really reads and writes."""

import io
import itertools
import json
from collections import Counter

import fastavro
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from fastavro.read import SchemaResolutionError

from features.schemas import records
from features.schemas.avro_pairs import SAMPLES, Generator, values
from features.schemas.differential import Registry
from harness.cli import Cli
from harness.ottla import OttlaProcesses

VALUE_CHANGED = "VALUE_CHANGED"
#: For each type that can be promoted, a value that needs all of its bits.
EXTREMES = {"int": 2**31 - 1, "long": 2**63 - 1, "float": 1 + 2**-23, "string": "Zürich", "bytes": b"\xff"}


def encode(schema: dict | str, value: object) -> bytes:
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
def test_avro_compatibility_verdicts_match_what_fastavro_can_read(node: OttlaProcesses, count: int) -> None:
    registry = Registry(node.registry_url(1), "AVRO")
    outcomes: Counter[str] = Counter()
    for seed in range(count):
        pair = Generator(seed).pair()
        for writer, reader in [pair, pair[::-1]]:
            rules = registry.violated_rules(json.dumps(reader), registry.register(json.dumps(writer)))
            errors, shown = read_errors(writer, reader), f"seed {seed}:\n{writer}\n{reader}"
            assert bool(rules - {VALUE_CHANGED}) == (SchemaResolutionError in errors), shown
            assert rules or not errors, shown
            outcomes["incompatible" if rules else "compatible"] += 1
    print(dict(outcomes))
    assert min(outcomes["compatible"], outcomes["incompatible"]) > count / 4


def test_a_promotion_is_refused_exactly_if_it_alters_a_value(node: OttlaProcesses) -> None:
    registry = Registry(node.registry_url(1), "AVRO")
    numbers = itertools.combinations(["int", "long", "float", "double"], 2)
    for writer, reader in [*numbers, ("string", "bytes"), ("bytes", "string")]:
        value = EXTREMES[writer]
        written = io.BytesIO(encode(writer, value))
        # Bytes and strings have the same encoding. Read as a string, invalid UTF-8 is replaced, as in Java.
        written_as = "string" if writer == "bytes" else writer
        read = fastavro.schemaless_reader(written, written_as, reader, handle_unicode_errors="replace")
        # Python has only one floating-point type, so the value is stored in the reader's type to round it.
        stored = encode(reader, read)
        if writer in ("string", "bytes"):
            is_altered = stored != encode(writer, value)
        else:
            is_altered = fastavro.schemaless_reader(io.BytesIO(stored), reader) != value
        rules = registry.violated_rules(json.dumps(reader), registry.register(json.dumps(writer)))
        assert rules == ({VALUE_CHANGED} if is_altered else set()), (writer, reader)


def without_branch_names(value: object) -> object:
    """fastavro reads every union value bare. No generated field or map key is named like a branch."""
    if isinstance(value, list):
        return [without_branch_names(item) for item in value]
    if not isinstance(value, dict):
        return value
    members = {key: without_branch_names(member) for key, member in value.items() if key != "@type"}
    named = [key for key in members if key in SAMPLES or key == "map" or key.startswith("a.")]
    return members[named[0]] if named else members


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
    assert without_branch_names(records.decoded(cli, "generated")) == json.loads(as_json)
