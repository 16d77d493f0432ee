"""`ottla schema`, `ottla produce --value-schema` and `ottla consume --decode`."""

import base64
import json
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import SerializationContext

from features.schemas import records
from harness import http
from harness.cli import Cli
from harness.credentials import Credentials
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY

SAMPLES = Path(__file__).parents[3] / "crates/web/schema/testdata"
TRIP = (
    '{"id":9223372036854775807,"paid":true,"fare":-12345678901234567890.05,"cabin":"FIRST","code":"UA",'
    '"legs":[{"origin":"EWR","delay":3}],"weights":{"bag":0.1},"next":null}'
)


def record(name: str, **fields: str) -> str:
    return json.dumps({"type": "record", "name": name, "fields": [{"name": n, "type": t} for n, t in fields.items()]})


def register(cli: Cli, subject: str, text: str, *options: str) -> dict:
    return cli.json("schema register", subject, "-", "--type", "avro", *options, stdin=text)


def test_a_schema_from_windows_is_the_same_schema(cli: Cli) -> None:
    text = 'syntax = "proto3";\nmessage R {\n  string a = 1 [json_name = "Größe"];\n}\n'
    line = "schema register windows-value - --type protobuf"
    clean = cli.json(line, stdin=text)
    for encoding in ("utf-8-sig", "utf-16"):
        assert cli.json(line, stdin=text.replace("\n", "\r\n").encode(encoding))["id"] == clean["id"]
    assert "line 3: invalid UTF-8" in cli.run(line, stdin=text.encode("latin-1"), code=1).err


def test_schema_commands_register_check_list_and_delete_a_subject(cli: Cli) -> None:
    subject = "life/cycle value"
    first = register(cli, subject, record("R", seats="int"))
    for command in ("check", "register"):
        done = cli.run("schema", command, subject, "-", "--type", "avro", stdin=record("R", seats="bytes"), code=1)
        assert "seats: reader type bytes cannot read int" in done.out + done.err
    cli.run("schema check", subject, "-", "--type", "avro", stdin=record("R", seats="long"))
    second = register(cli, subject, record("R", seats="long"))
    row = {"SUBJECT": subject, "VERSION": "2", "ID": str(second["id"]), "TYPE": "AVRO"}
    assert cli.run("schema list life").rows == [row]
    assert [row["version"] for row in cli.json("schema list life --all-versions")] == [1, 2]
    assert cli.run("schema get", f"{subject}@1").json == json.loads(record("R", seats="int"))
    assert cli.json("schema delete", f"{subject}@1")[0]["versions"] == [1]
    cli.run("schema get", f"{subject}@1", code=3)
    cli.run("schema get --id", first["id"])
    cli.run("schema delete", subject, "absent", "--permanent", code=4)
    cli.run("schema get --id", first["id"], code=3)


@pytest.mark.full
def test_schema_list_reads_every_page_of_results(cli: Cli, client: SchemaRegistryClient) -> None:
    subjects = [f"page-{number:03}" for number in range(101)]
    for subject in subjects:
        client.register_schema(subject, Schema('"int"', "AVRO"))
    assert [row["subject"] for row in cli.json("schema list page-")] == subjects


def test_the_next_registry_url_is_tried_if_the_first_is_down(cli: Cli, node: OttlaProcesses) -> None:
    dead = "http://127.0.0.1:1"
    assert "no schema registry responded" in cli.run("schema list --schema-registry", dead, code=1).err
    cli.run("schema list none --schema-registry", f"{dead},{node.registry_url(1)}")


def test_keys_values_and_tombstones_round_trip(cli: Cli, client: SchemaRegistryClient) -> None:
    records.create(cli, "trips")
    cli.run("schema register trips-value", SAMPLES / "trip.avsc")
    register(cli, "trips-key", '"string"')
    produce = ["produce", "trips", "--key-schema", "trips-key", "--value-schema", "trips-value@1"]
    lines = f'"a"\t{TRIP}\n"b"\t\n'
    cli.run(*produce, "--key-separator", "\\t", "--null", "", stdin=lines)
    cli.run(*produce, "--input", "json", stdin=records.consume(cli, "trips", "--decode", "-o", "json"))
    assert records.consume(cli, "trips", "--decode", "-o", "key-value") == 2 * lines
    read = AvroDeserializer(client)(records.read(cli, "trips")[0], SerializationContext("trips", "value"))
    assert read == json.loads(TRIP) | {"fare": Decimal("-12345678901234567890.05"), "code": b"UA"}
    rejected = cli.run(*produce, stdin=TRIP.replace('"EWR"', "1"), code=1)
    assert "line 1 of standard input: value: legs[0].origin: expected string" in rejected.err


def test_a_filter_decodes_what_it_needs_and_counts_what_it_cannot_judge(cli: Cli) -> None:
    records.create(cli, "prices")
    register(cli, "prices-value", record("Price", currency="string"))
    cli.run("produce prices -K | --value-schema prices-value", stdin='a|{"currency":"EUR"}\nb|{"currency":"JPY"}')
    records.write(cli, "prices", [b"\0zzzz", b"\0yyyy"])
    search = ("consume prices --from-beginning -e --field currency=JPY -f %k",)
    done = cli.run(*search)
    assert done.out == "b" and "offset 2" in done.err and "left out 2 records" in done.err
    assert "left out 4 records" in cli.run(*search, "--schema-registry", "http://127.0.0.1:1").err


def test_decoded_json_lines_are_produced_with_their_own_schemas(cli: Cli) -> None:
    for topic in ("versions", "versions-copy"):
        records.create(cli, topic)
    for version, kind in enumerate(("int", "long"), 1):
        register(cli, "versions-value", f'["null", "{kind}"]')
        cli.run(f"produce versions --value-schema versions-value@{version}", stdin="7\nnull")
    cli.run("produce versions --null - -K :", stdin="tombstone:-\nplain:text")
    cli.run("produce versions-copy -i json", stdin=records.consume(cli, "versions", "--decode", "-o", "json"))
    assert len(set(records.read(cli, "versions"))) == 6
    assert records.read(cli, "versions-copy") == records.read(cli, "versions")


def test_consume_decodes_a_topic_with_several_schema_formats_and_plain_records(
    cli: Cli, client: SchemaRegistryClient
) -> None:
    records.create(cli, "mixed")
    register(cli, "inner", record("Inner", n="int"))
    register(cli, "middle", record("Middle", inner="Inner"), "--reference", "Inner=inner")
    register(cli, "outer", '["Middle"]', "--reference", "Middle=middle@1")
    cli.run("produce mixed --value-schema outer", stdin='{"inner": {"n": 1}}')
    cli.run("schema register document", SAMPLES / "trip.json")
    cli.run("produce mixed --value-schema document", stdin='{"id": 2}\n{"id": 0}', code=1)

    context = SerializationContext("mixed", "value", headers=[])
    value = AvroSerializer(client, '"long"', conf={"schema.id.serializer": header_schema_id_serializer})(3, context)
    headers = [{"key": key, "value_base64": base64.b64encode(data).decode()} for key, data in context.headers]
    cli.run("produce mixed --input json", stdin=json.dumps({"value": value.decode(), "headers": headers}))
    records.write(cli, "mixed", [b"plain", b"\0zzzz"])

    done = cli.run("consume mixed --from-beginning --until-end --decode")
    assert done.out.splitlines() == ['{"inner":{"n":1}}', '{"id":2}', "3", "plain", "\0zzzz"]
    assert done.err.count("not decoded") == 1
    assert "offset 4" in done.err


@pytest.mark.full
def test_the_command_config_supplies_tls_and_credentials(
    start_cluster: Callable[..., OttlaProcesses], binary: Path, workspace: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    credentials = Credentials(binary, workspace).generate()
    monkeypatch.setattr(http, "TLS", credentials.context())
    cluster = start_cluster(REGISTRY | credentials.server(), brokers=1)
    secured = cluster.cli.with_config(credentials.admin).using({"schema.registry.url": cluster.nodes[1].registry})
    secured.run("schema register numbers - --type avro", stdin='"int"')
    password = credentials.librdkafka()["sasl.password"]
    assert secured.using({"basic.auth.user.info": f"admin:{password}"}).run("schema get numbers").out == '"int"\n'
    stranger = secured.using({"basic.auth.user.info": "admin:wrong"})
    assert "check the credentials" in stranger.run("schema list", code=1).all
