"""The rules of the REST API. Comments name the bug reports of other registries that a check comes from."""

import base64
import hashlib
import json
import uuid
from dataclasses import replace

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from harness.clients.rest import Rest, avro, record
from harness.properties import REGISTRY

SETTINGS = REGISTRY


def _proto(text: str) -> dict:
    return {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; {text}'}


def _json(schema: dict) -> dict:
    return {"schemaType": "JSON", "schema": json.dumps(schema)}


def _refers(name: str, subject: str, version: int = 1) -> dict:
    return {"references": [{"name": name, "subject": subject, "version": version}]}


def test_the_registry_routes_unusual_paths_and_returns_the_right_errors(rest: Rest) -> None:
    assert rest("GET /") == {}
    assert rest("GET /associations/resources/-/orders?resourceType=topic") == []  # Karapace #1273
    assert (rest.error("GET /nothing"), rest.error("PUT /subjects")) == (404, 405)
    odd = replace(rest, headers={"Content-Type": "text/odd", "Accept": "application/json"})  # Karapace #1267
    odd.register("a%2Fb%20c.proto", avro("int") | {"unknown": 1, "references": None})
    for version in ("1", "-1", "LATEST/"):  # Redpanda Console #311
        assert rest(f"GET /subjects/a%2Fb%20c.proto/versions/{version}")["subject"] == "a/b c.proto"
    for version, code in {"0": 42202, "-2": 42202, "abc": 42202, "2147483648": 42202, "2": 40402}.items():
        assert rest.error(f"GET /subjects/a%2Fb%20c.proto/versions/{version}") == code
    assert rest("GET /v1/metadata/id")["scope"]["clusters"]["kafka-cluster"]
    assert replace(rest, headers={"Origin": "http://example.com"}).error("POST /subjects/x/versions") == 403


def test_the_registry_gives_equal_schemas_the_same_id(rest: Rest, subject: str) -> None:
    number = rest.register(subject, avro({"type": "string"}))
    guid = str(uuid.UUID(bytes=hashlib.md5(b'"string"').digest()))
    expected = {"schema": '"string"', "schemaType": "AVRO", "guid": guid}  # Karapace #411
    assert rest(f"GET /schemas/ids/{number}") == rest(f"GET /schemas/guids/{guid}") == expected
    assert rest(f"GET /schemas/ids/{number}?subject={subject}")["version"] == 1
    assert rest.register(f"{subject}-2", avro("string")) == number
    assert {subject, f"{subject}-2"} <= set(rest(f"GET /schemas/ids/{number}/subjects"))  # kafbat #1701
    split = avro({"type": "record", "name": "c", "namespace": "a.b", "fields": []})  # Karapace #422
    assert rest.register(f"{subject}-3", split) == rest.register(f"{subject}-3", record("a.b.c"))
    rest(f"PUT /config/{subject}", {"compatibility": "FULL"})  # Karapace #435
    assert set(rest(f"GET /subjects/{subject}/versions/1")) == {*expected, "subject", "version", "id"}


def test_normalization_makes_reordered_schemas_equal(rest: Rest, subject: str) -> None:
    number = rest.register(subject, _json({"type": "object", "title": "T"}))
    reordered = _json({"title": "T", "type": "object"})
    assert rest.error(f"POST /subjects/{subject}", reordered) == 40403
    assert rest(f"POST /subjects/{subject}?normalize=True", reordered)["id"] == number
    rest(f"PUT /config/{subject}", {"normalize": True})
    assert rest.register(subject, reordered) == number


#: For each format, a schema and a wider one that can read its data, but not the reverse.
_WIDENED = {
    "avro": (record(delay="int"), record(delay="long")),
    "json": tuple(_json({"properties": {"delay": {"type": kind}}}) for kind in ("integer", "number")),
    "protobuf": (_proto("message A {}"), _proto("message A {} message delay {}")),
}


@pytest.mark.full
@pytest.mark.parametrize("kind", _WIDENED)
def test_every_compatibility_level_accepts_and_rejects_the_right_schema_changes(
    rest: Rest, subject: str, kind: str
) -> None:
    for holds, (old, new) in {"BACKWARD": _WIDENED[kind], "FORWARD": _WIDENED[kind][::-1]}.items():
        for level in ("NONE", *(a + b for a in ("BACKWARD", "FORWARD", "FULL") for b in ("", "_TRANSITIVE"))):
            name, allowed = f"{subject}-{holds}-{level}", level.startswith(("NONE", holds))
            rest.register(name, old)
            assert rest(f"PUT /config/{name}", {"compatibility": level.lower()}) == {"compatibility": level}
            assert rest.error(f"POST /subjects/{name}/versions", new, "delay") == (None if allowed else 40901)
            # Once the new schema is the latest, only a transitive level still looks at the old one.
            rest(f"PUT /config/{name}", {"compatibility": "NONE"})
            rest.register(name, new)
            rest(f"PUT /config/{name}", {"compatibility": level})
            verdict = rest(f"POST /compatibility/subjects/{name}/versions/", new)
            assert verdict == {"is_compatible": allowed or "TRANSITIVE" not in level}


#: For each format, two schemas that parse each other's data but alter it, and the refusal's words for them.
_ALTERED = {
    "avro-scale": (
        *(record(paid={"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": n}) for n in (2, 4)),
        "scale 2", "scale 4",
    ),
    "avro-unit": (
        *(record(paid={"type": "long", "logicalType": f"timestamp-{unit}"}) for unit in ("millis", "micros")),
        "timestamp-millis", "timestamp-micros",
    ),
    "json": (
        *(_json({"properties": {"paid": {"contentEncoding": name}}}) for name in ("base64", "base16")),
        "base64", "base16",
    ),
    "protobuf": (
        *(_proto(f"message M {{ {kind} paid = 1; }}") for kind in ("int64", "uint64")), "as int64", "as uint64"
    ),
}


@pytest.mark.full
@pytest.mark.parametrize("kind", _ALTERED)
def test_a_change_that_alters_values_is_refused_unless_it_is_imported_or_nothing_is_checked(
    rest: Rest, subject: str, kind: str
) -> None:
    old, new, *meanings = _ALTERED[kind]
    register = f"POST /subjects/{subject}/versions"
    rest.register(subject, old)
    for level in (a + b for a in ("BACKWARD", "FORWARD", "FULL") for b in ("", "_TRANSITIVE")):
        rest(f"PUT /config/{subject}", {"compatibility": level})
        assert {rest.error(register, new, word) for word in ("paid", *meanings)} == {40901}, level
    rest(f"PUT /config/{subject}", {"compatibility": "NONE"})
    number = rest.register(subject, new)
    rest(f"PUT /config/{subject}", {"compatibility": "FULL_TRANSITIVE"})
    assert rest.register(subject, new) == number

    rest(f"PUT /mode/:.{subject}:", {"mode": "IMPORT"})
    assert [rest.register(f":.{subject}:a", body | {"id": n}) for n, body in ((1, old), (2, new))] == [1, 2]


def test_the_compatibility_endpoint_returns_verdicts_and_messages(rest: Rest, subject: str) -> None:
    check = f"POST /compatibility/subjects/{subject}/versions"
    two, one = ({"type": "enum", "name": "E", "symbols": list(symbols)} for symbols in ("AB", "A"))
    assert rest(f"{check}/latest", record(e=two)) == {"is_compatible": True}  # Karapace #479
    assert rest.error(f"{check}/1", record(e=two)) == 40402
    rest.register(subject, record(e=two))
    assert rest(f"{check}/1?verbose=True", record(e=one))["messages"]  # Karapace #454 and #535
    assert rest(f"{check}/1", _json({})) == {"is_compatible": False}
    rest.register(subject, record(e=two, n=(["null", "int"], None)))  # Redpanda #4120
    assert rest.error(f"POST /subjects/{subject}/versions", record(s=("string", None))) == 42201
    assert rest.error("PUT /config/", {"compatibility": "nonsense"}) == 42203  # Apicurio #7971


@pytest.mark.parametrize("check", ["validateFields", "validateRules"])
def test_a_check_that_does_not_exist_is_refused_except_in_an_import(rest: Rest, subject: str, check: str) -> None:
    put = f"PUT /config/{subject}"
    assert rest(put, {check: False}) == {check: False}
    assert rest.error(put, {"compatibility": "NONE", check: True}) == 42203
    assert rest(f"GET /config/{subject}") == {"compatibilityLevel": "BACKWARD", check: False}
    rest(f"PUT /mode/{subject}", {"mode": "IMPORT"})
    rest(put, {check: True})
    rest(f"PUT /mode/{subject}", {"mode": "READWRITE"})
    rest(put, rest(f"GET /config/{subject}") | {"compatibilityLevel": "FULL"})
    rest.register(subject, record(s="string"))


def test_protobuf_schemas_work_with_references_and_serialized_descriptors(rest: Rest, subject: str) -> None:
    date = _proto('import "google/type/date.proto"; message Day { google.type.Date date = 1; }')
    rest.register(f"{subject}-day", date)  # Redpanda #5771
    references = _refers("day.proto", f"{subject}-day")
    number = rest.register(subject, _proto('import "day.proto"; message Trip { Day day = 1; }') | references)
    text, binary = (rest(f"GET /schemas/ids/{number}{query}") for query in ("", "?format=serialized"))
    assert (text["schemaType"], text["references"]) == ("PROTOBUF", references["references"])  # Redpanda #3633
    descriptor = FileDescriptorProto.FromString(base64.b64decode(binary["schema"]))  # Karapace #1263
    assert descriptor.message_type[0].name == "Trip"
    assert rest(f"POST /subjects/{subject}", text)["id"] == number  # Karapace #442
    assert rest.register(subject, binary) == number  # Karapace #742
    assert rest(f"POST /subjects/{subject}/versions", binary)["schema"] == binary["schema"]


def test_a_referenced_schema_cannot_be_deleted(rest: Rest, subject: str) -> None:
    outer = record("Outer", inner="Inner") | _refers("Inner", subject, -1)
    assert rest.error(f"POST /subjects/{subject}-outer/versions", outer) == 42201
    rest.register(subject, record("Inner"))
    number = rest.register(f"{subject}-outer", outer)
    assert rest(f"GET /subjects/{subject}/versions/1/referencedby") == [number]
    assert rest.error(f"DELETE /subjects/{subject}") == 42206  # Karapace #195
    rest(f"DELETE /subjects/{subject}-outer")
    rest(f"DELETE /subjects/{subject}")
    assert rest.error(f"DELETE /subjects/{subject}?permanent=true") == 42206
    assert rest(f"GET /schemas/ids/{number}/schema?format=resolved")["fields"][0]["type"]["name"] == "Inner"


def test_subjects_and_versions_are_soft_deleted_before_they_are_permanently_deleted(rest: Rest, subject: str) -> None:
    path, schemas = f"/subjects/{subject}", [record(doc=f"{subject} {n}") for n in range(2)]
    ids = [rest.register(subject, schema) for schema in schemas]
    assert rest.error(f"DELETE {path}?permanent=true") == 40405
    assert rest.error(f"DELETE {path}/versions/2?permanent=true") == 40407
    assert rest(f"DELETE {path}/versions/latest") == 2
    assert rest.error(f"DELETE {path}/versions/2") == 40406
    assert rest.error(f"GET /schemas/ids/{ids[1]}") is None
    assert rest.register(subject, schemas[1]) == ids[1]
    assert rest(f"GET {path}/versions?deleted=true&deletedAsNegative=true") == [1, -2, 3]
    assert [found["version"] for found in rest(f"GET /schemas?subjectPrefix={subject}&latestOnly=true")] == [3]
    assert rest(f"DELETE {path}") == [1, 3]
    assert (rest.error(f"DELETE {path}"), rest.error(f"GET {path}/versions")) == (40404, 40401)
    assert subject in set(rest("GET /subjects?deletedOnly=true")) - set(rest("GET /subjects"))
    assert rest(f"DELETE {path}?permanent=true") == [1, 2, 3]
    assert rest.error(f"GET /schemas/ids/{ids[1]}/versions") == 40403
    assert rest.register(subject, schemas[1]) > ids[1]


def test_schemas_are_imported_into_a_context_with_their_ids(rest: Rest, subject: str) -> None:
    context, register = f":.{subject}:", f"POST /contexts/.{subject}/subjects/{subject}/versions"
    rest.register("default-context", avro("long"))
    assert rest.error(register, avro("float") | {"id": 1}) == 42205
    rest(f"PUT /mode/{context}", {"mode": "IMPORT"})
    assert rest(register, avro("float") | {"id": 1, "version": 5})["subject"] == context + subject
    for taken in ({"id": 1}, {"id": 2, "version": 5}, {}):
        assert rest.error(register, avro("double") | taken) == 42205
    rest(f"PUT /mode/{context}", {"mode": "READONLY"})
    assert rest(register, avro("float"))["id"] == 1
    assert rest.error(register, avro("double")) == rest.error(f"PUT /mode/{context}", {"mode": "IMPORT"}) == 42205
    rest(f"DELETE /mode/{context}")
    assert [rest(register, avro("double"))[key] for key in ("id", "version")] == [2, 6]
    for hint in (context, subject):
        assert rest(f"GET /schemas/ids/1/schema?subject={hint}") == "float" != rest("GET /schemas/ids/1/schema")
    assert f".{subject}" in rest("GET /contexts")
    assert rest.error(f"DELETE /contexts/.{subject}") == 42211
    rest.purge(context + subject)
    assert rest(f"DELETE /contexts/.{subject}") is None


def test_schema_metadata_rule_sets_and_subject_aliases_are_stored(rest: Rest, subject: str) -> None:
    owner, rules = {"properties": {"owner": "ops"}}, {"domainRules": [{"name": "r", "type": "CEL", "expr": "true"}]}
    rest(f"PUT /config/{subject}", {"compatibilityGroup": "major", "defaultMetadata": owner})
    first = avro("int") | {"metadata": {"properties": {"major": "1"}}, "ruleSet": rules}  # Karapace #916
    assert rest.register(subject, first) == rest.register(subject, first)
    assert rest.error(f"POST /subjects/{subject}/versions", avro("boolean")) == 40901
    rest.register(subject, avro("boolean") | {"metadata": {"properties": {"major": "2"}}})
    rest(f"PUT /config/{subject}-alias", {"alias": subject})
    latest = rest(f"GET /subjects/{subject}-alias/versions/latest")
    assert (latest["metadata"]["properties"], latest["ruleSet"]) == ({"owner": "ops", "major": "2"}, rules)
    assert rest(f"GET /subjects/{subject}/metadata?key=major&value=1")["version"] == 1


def test_malformed_and_oversized_registry_requests_get_their_error_codes(rest: Rest, subject: str) -> None:
    cases = [
        (b"", 400), (b"{", 400), ({}, 42201), ({"schema": 1}, 42201), (avro("nothing"), 42201),
        (avro("int") | {"schemaType": "XML"}, 42201), (_proto("message"), 42201),
        (_json({"$ref": f"http://{rest.address}/"}), 42201), (record() | _refers("R", subject), 42201),
        (record(doc="x" * 2**20), 42209), (b" " * (3 * 2**20 + 1), 42209),
        (avro("int") | {"metadata": {"properties": {"x": "x" * 2**16}}}, 42209),
    ]
    assert [rest.error(f"POST /subjects/{subject}/versions", body) for body, _ in cases] == [code for _, code in cases]
    nested = {"schema": '{"type":"array","items":' * 130 + '"int"' + "}" * 130}
    assert rest.error(f"POST /subjects/{subject}/versions", nested) in (42201, 42209)
    for name in ("a%00b", "x" * 1025, ":.context:"):
        assert rest.error(f"POST /subjects/{name}/versions", avro("int")) == 42208
    assert rest.register(subject, record(doc="x" * (2**20 - 100)))


def test_an_unknown_public_host_name_is_refused(rest: Rest) -> None:
    errors = [replace(rest, headers={"Host": host}).error("GET /subjects") for host in ("localhost:1", "example.com")]
    assert errors == [None, 421]


def test_the_same_schema_text_has_another_guid_in_a_context_where_its_references_differ(
    rest: Rest, subject: str
) -> None:
    guids = set()
    for kind in ("int", "string"):
        rest.register(f":.{kind}:{subject}", record("Part", a=kind))
        for name in ("a", "b"):
            body = record(part="Part") | _refers("Part", subject)
            guids.add(rest(f"POST /subjects/:.{kind}:{subject}-{name}/versions", body)["guid"])
    assert len(guids) == 2
