"""`ottla topic export` and `ottla topic import`."""

import json
import re
import subprocess
import time
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pb2, message_factory
from google.rpc.context.attribute_context_pb2 import AttributeContext

from features.records.sites import Site
from harness.assertions import contains
from harness.clients import librdkafka

_2020 = 1_577_836_800_000


def _record(name: str, **fields: object) -> dict[str, object]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def _export(site: Site, topic: str, directory: Path, *options: object) -> Path:
    site.cli.run("topic export", topic, path := directory / f"{topic}.jsonl", *options)
    return path


def test_a_topic_arrives_with_its_committed_records_and_no_weaker_config(
    here: Site, there: Site, tmp_path: Path
) -> None:
    headers = [("a", b"\xff"), ("a", None), ("", b"")]
    payloads = [b"\xff\r\n", b"", None, "Köln\n".encode(), (7 << 24).to_bytes(8)]
    records = [
        dict(key=value, value=value, headers=headers, partition=n % 2 * 2, timestamp=n + 1)
        for n, value in enumerate(payloads)
    ]
    here.fill("plain", records, 3, retention_ms="-1", max_message_bytes="2000000", flush_messages="100")
    aborting = librdkafka.idempotent(here.bootstrap, {"transactional.id": "plain"})
    aborting.init_transactions(30)
    aborting.begin_transaction()
    librdkafka.send(aborting, "plain", [dict(value="aborted")])
    aborting.abort_transaction(30)
    here.cli.run("config set topic/plain message.timestamp.type=LogAppendTime")

    path = _export(here, "plain", tmp_path)
    assert "exists" in here.cli.run("topic export plain", path, code=1).err
    done = there.cli.run("topic import", path)
    contains(done.all, ["imported 5 records", "flush.messages=100 is not copied: it is less durable"], str(done))
    assert there.records("plain") == here.records("plain") and len(there.records("plain")) == 5
    configs = librdkafka.topic_config(there.bootstrap, "plain")
    keys = ("retention.ms", "max.message.bytes", "flush.messages", "message.timestamp.type")
    assert [configs[key] for key in keys] == ["-1", "2000000", "1", "LogAppendTime"]

    again = there.cli.json("topic import", path)
    assert (again["records"], again["done_before"], len(there.records("plain"))) == (0, 5, 5)
    assert "LogAppendTime" in there.cli.run("topic import", path, "--append", "-p", 0, code=1).err


def test_confluents_deserializers_read_an_import_although_the_ids_differ(
    here: Site, there: Site, tmp_path: Path
) -> None:
    here.register("money", _record("Money", cents="long"))
    money = SchemaReference("Money", "money", 1)
    here.registry().set_compatibility("orders-value", "NONE")
    versions = [_record("Order", total="Money", id=kind) for kind in ("int", "boolean", "string", "long")]
    first, deleted, third, _ = (here.register("orders-value", version, money) for version in versions)
    here.registry().delete_version("orders-value", 2)
    context = SerializationContext("orders", "value", headers=[])
    in_header = AvroSerializer(here.registry(), json.dumps(_record("Note", text="string")), conf={
        "schema.id.serializer": header_schema_id_serializer, "subject.name.strategy": lambda *_: "notes",
    })
    note = dict(value=in_header({"text": "hi"}, context), headers=context.headers)
    peer = AttributeContext.Peer(port=7, labels={"a": "b"})
    protobuf = ProtobufSerializer(type(peer), here.registry(), {"subject.name.strategy": lambda *_: "peers"})
    number = first + b"\xff\xff\xff"  # A 64-bit key that starts like an id.
    here.fill("orders", [
        dict(key=number, value=third + b"\x06\x02c"), dict(value=first + b"\x02\x02"),
        dict(value=deleted + b"\x04\x01"), note, dict(value=protobuf(peer, SerializationContext("orders", "value"))),
    ])
    there.register("money", _record("Money", cents="int"))

    report = there.cli.json("topic import", _export(here, "orders", tmp_path), "--to", "copy")
    registry = there.registry()
    assert registry.get_versions("copy-value") == [1, 3, 4] and registry.get_versions("money") == [1]
    assert registry.get_versions("copy.imported.money") == [1]
    assert (report["records"], registry.get_compatibility("copy-value")) == (5, "NONE")
    *avro, (_, _, _, last, _) = there.records("copy")
    read = [AvroDeserializer(registry)(value, SerializationContext("copy", "value", h)) for *_, value, h in avro]
    orders = [{"total": {"cents": cents}, "id": order} for cents, order in ((3, "c"), (1, 1), (2, True))]
    assert read == [*orders, {"text": "hi"}] and avro[0][2] == number
    read_peer = ProtobufDeserializer(type(peer), schema_registry_client=registry)
    assert read_peer(last, SerializationContext("copy", "value")) == peer
    assert last[:5] != here.values("orders")[-1][:5]

    some = there.cli.json("topic import", tmp_path / "orders.jsonl", "--to", "some", "--field", "total.cents>=2")
    assert some["records"] == 2
    again = there.cli.json("topic import", tmp_path / "orders.jsonl", "--to", "copy")
    assert [schema["is_new"] for schema in again["schemas"]] == len(report["schemas"]) * [False]


def test_an_import_that_is_refused_changes_nothing(here: Site, there: Site, tmp_path: Path) -> None:
    prefix = here.register("old-value", "int")
    here.fill("old", [dict(value=prefix + b"\x02", timestamp=_2020 + n) for n in range(3)], retention_ms="-1")
    path = _export(here, "old", tmp_path)
    lines = path.read_bytes().splitlines(keepends=True)
    damaged = tmp_path / "damaged.jsonl"
    for content, message in [
        (b"".join(lines[:-1]), f"line {len(lines) - 1} of {damaged}: the file is truncated"),
        (b"".join(lines).replace(b"800001", b"800007"), f"line 3 of {damaged}: the file is damaged"),
        (b"".join(lines[1:]), "is not an exported topic"),
    ]:
        damaged.write_bytes(content)
        assert message in there.cli.run("topic import", damaged, code=1).err
    expiring = ("topic import", path, "--config", "retention.ms=30d")
    contains(there.cli.run(*expiring, code=1).err, ["expire at once", "2020-01-01"], "old records")
    assert "--compression" in there.cli.run("topic import", path, "-c", "max.message.bytes=5", code=1).err
    assert not there.exists("old") and "old-value" not in there.registry().get_subjects()

    there.fill("used", [dict(value="mine")], retention_ms="-1")
    assert "not from this import" in there.cli.run("topic import", path, "--to", "used", code=1).err
    assert there.values("used") == [b"mine"] and "used-value" not in there.registry().get_subjects()
    assert there.cli.json("topic import", path, "--to", "used", "--append")["records"] == 3
    assert there.cli.json(*expiring, "--allow-expiry")["records"] == 3


def test_an_export_takes_filters_and_needs_the_registry_only_for_records_with_ids(here: Site, tmp_path: Path) -> None:
    now = int(time.time() * 1000)
    records = [dict(key=f"k{n % 2}", value=f"{n}", timestamp=now - n * 3_600_000) for n in range(6)]
    here.fill("some", records, 2)
    no_registry = ("--schema-registry", "http://127.0.0.1:1")
    done = here.cli.run("topic export some - --key k1 --since 4h", *no_registry)
    assert [json.loads(line).get("value") for line in done.out.splitlines()] == [None, "1", "3", None]
    here.send("some", 7 * [dict(value=(1 << 40).to_bytes(8))])
    assert "--no-schemas" in here.cli.run("topic export some", tmp_path / "file", *no_registry, code=1).err
    assert "the right registry" in here.cli.run("topic export some", tmp_path / "file", code=1).err
    assert not list(tmp_path.iterdir())
    assert here.cli.json("topic export some", tmp_path / "file", "--no-schemas", *no_registry)["records"] == 13


@pytest.mark.parametrize("kills", [2, pytest.param(10, marks=pytest.mark.full)])
def test_a_killed_import_goes_on_without_repeating_a_record(
    here: Site, there: Site, tmp_path: Path, kills: int
) -> None:
    topic = f"killed-{kills}"
    records = (dict(value=str(n).ljust(2000), partition=n % 3) for n in range(kills * 3000))
    here.fill(topic, records, 3, message_timestamp_type="LogAppendTime")
    path = _export(here, topic, tmp_path)
    for _ in range(kills):
        there.kill_once_it_writes(topic, "topic import", path)
    there.cli.run("topic import", path)
    assert there.records(topic) == here.records(topic)
    assert librdkafka.topic_config(there.bootstrap, topic)["message.timestamp.type"] == "LogAppendTime"


def _peak_kib(site: Site, line: str, *arguments: object) -> int:
    """Runs a command, and returns its peak memory."""
    peak = 0
    with site.cli.start(line, *arguments, stdout=subprocess.DEVNULL) as running:
        while running.poll() is None:
            found = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{running.pid}/status").read_text())
            peak = int(found[1]) if found else peak
            time.sleep(0.02)
    assert running.returncode == 0
    return peak


def _versions(site: Site, topic: str) -> list[bytes]:
    """Registers three Avro and three Protobuf versions. Returns what precedes a record's one string."""
    extras = [[{"name": f"x{n}", "type": "null", "default": None} for n in range(count)] for count in range(3)]
    avro = [_record("Text", value="string") for _ in extras]
    for schema, extra in zip(avro, extras, strict=True):
        schema["fields"] += extra
    prefixes = [site.register(f"{topic}-value", schema) + b"\x0e" for schema in avro]
    for count in range(3):
        fields = "".join(f"int32 x{n} = {n + 2};" for n in range(count))
        text = f'syntax = "proto3"; message Text {{ string value = 1; {fields} }}'
        prefixes.append(site.registry().register_schema("texts", Schema(text, "PROTOBUF")).to_bytes(5) + b"\0\x0a\x07")
    return prefixes


@pytest.mark.full
def test_a_million_records_need_no_more_memory_than_a_quarter_of_them(here: Site, there: Site, tmp_path: Path) -> None:
    peaks = []
    for topic, count in (("quarter", 250_000), ("million", 1_000_000)):
        prefixes = _versions(here, topic)
        here.fill(topic, (dict(value=prefixes[n % 6] + b"%07d" % n, partition=n % 2) for n in range(count)), 2)
        path = tmp_path / topic
        peaks.append((_peak_kib(here, "topic export", topic, path), _peak_kib(there, "topic import", path)))
    print("peak KiB of export and import:", peaks)
    assert all(large < 1.25 * small for small, large in zip(*peaks, strict=True))
    avro = AvroDeserializer(there.registry())
    field = dict(name="value", number=1, type="TYPE_STRING")
    file = descriptor_pb2.FileDescriptorProto(name="text.proto", message_type=[dict(name="Text", field=[field])])
    text = message_factory.GetMessages([file])["Text"]
    protobuf = ProtobufDeserializer(text, schema_registry_client=there.registry())
    context, values = SerializationContext("million", "value"), there.values("million")
    assert len(values) == 1_000_000 and not {value[:5] for value in values} & {prefix[:5] for prefix in prefixes}
    for n, value in zip([*range(0, 1_000_000, 2), *range(1, 1_000_000, 2)], values, strict=True):
        assert (avro(value, context)["value"] if n % 6 < 3 else protobuf(value, context).value) == f"{n:07}"
