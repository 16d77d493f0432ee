"""Broker-side validation of schema ids and payloads."""

import json
import struct
import uuid
from collections.abc import Sequence

import pytest
from kafka.record.default_records import DefaultRecordBatchBuilder

from harness import topics
from harness.clients.rest import Rest, record
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY
from harness.protocol.brokers import Brokers
from harness.protocol.partition import Partition

pytestmark = pytest.mark.full
SETTINGS = REGISTRY
_PARTS = ("key", "value")
_ID, _PAYLOAD, _STRATEGY = (
    "confluent.{}.schema.validation", "ottla.{}.payload.validation", "confluent.{}.subject.name.strategy",
)
_INVALID_RECORD = 87
_SCHEMA, _GOOD, _TRUNCATED = record("air.Flight", origin="string"), b"\x06EWR", b"\x06EW"


@pytest.fixture(scope="module")
def brokers(shared_cluster: OttlaProcesses) -> Brokers:
    return Brokers(shared_cluster)


def _framed(number: int, payload: bytes = _GOOD) -> bytes:
    return struct.pack(">bi", 0, number) + payload


def _batch(part: str, items: Sequence[bytes | None], codec: int = 0, headers: Sequence = ()) -> bytes:
    """Encodes a batch with kafka-python, which has every compression codec."""
    builder = DefaultRecordBatchBuilder(2, codec, False, -1, -1, -1, 32 << 20)
    for delta, item in enumerate(items):
        builder.append(delta, None, **{"key": bytes(200), "value": bytes(200), part: item}, headers=list(headers))
    return bytes(builder.build())


def _errors(partition: Partition, batch: bytes) -> dict[int, str]:
    response = partition.produce(batch)
    assert response["ErrorCode"] == (_INVALID_RECORD if response["RecordErrors"] else 0)
    return {error["BatchIndex"]: error["BatchIndexErrorMessage"] for error in response["RecordErrors"]}


@pytest.mark.quick
@pytest.mark.parametrize("part", _PARTS)
@pytest.mark.config("confluent.key.schema.validation")
@pytest.mark.config("confluent.value.schema.validation")
@pytest.mark.config("ottla.key.payload.validation")
@pytest.mark.config("ottla.value.payload.validation")
def test_schema_validation_errors_name_the_invalid_records(brokers: Brokers, rest: Rest, part: str) -> None:
    partition = Partition(brokers, {_ID.format(part): "true"}, replicas=(2, 3, 1))
    assert "not registered" in _errors(partition, _batch(part, [_framed(1)]))[0]
    # The leader has just cached the schemas, and these are registered on another node.
    own, other = rest.register(f"{partition.topic}-{part}", _SCHEMA), rest.register("other", record())
    items = [_framed(own), None, _framed(own, _TRUNCATED), _framed(other), b"text", b""]
    assert list(_errors(partition, _batch(part, items))) == [3, 4, 5]
    topics.configure(brokers.cluster.bootstrap, partition.topic, {_PAYLOAD.format(part): "true"})
    for codec in range(5):
        errors = _errors(partition, _batch(part, items, codec))
        assert list(errors) == [2, 3, 4, 5]
        assert f"invalid {part}" in errors[2] and "origin" in errors[2]
    guid = [(f"__{part}_schema_id", b"\1" + uuid.UUID(rest(f"GET /schemas/ids/{own}")["guid"]).bytes)]
    assert list(_errors(partition, _batch(part, [_GOOD, _TRUNCATED], headers=guid))) == [1]
    assert partition.produce(_batch(part, items[:2]))["BaseOffset"] == 0


@pytest.mark.parametrize(("part", "strategy"), [("key", "Record"), ("value", "TopicRecord")])
@pytest.mark.config("confluent.key.subject.name.strategy")
@pytest.mark.config("confluent.value.subject.name.strategy")
def test_schema_validation_supports_every_subject_name_strategy(
    brokers: Brokers, rest: Rest, part: str, strategy: str
) -> None:
    name = f"io.confluent.kafka.serializers.subject.{strategy}NameStrategy"
    partition = Partition(brokers, {_ID.format(part): "true", _STRATEGY.format(part): name})
    batch = _batch(part, [_framed(rest.register(f"{partition.topic}-{part}", _SCHEMA))])
    subject = "air.Flight" if strategy == "Record" else f"{partition.topic}-air.Flight"
    assert subject in _errors(partition, batch)[0]
    rest.register(subject, _SCHEMA)
    assert not _errors(partition, batch)


def test_a_batch_that_fails_schema_validation_does_not_affect_the_others_in_its_request(
    brokers: Brokers, rest: Rest
) -> None:
    partitions = [Partition(brokers, {_ID.format("value"): on}, (1,)) for on in ("false", "true", "true", "false")]
    batch = _batch("value", [_framed(rest.register(f"{partitions[2].topic}-value", _SCHEMA))])
    entries = [partition.produce_request(batch)["TopicData"][0] for partition in partitions]
    response = brokers.send(1, "Produce", 9, TransactionalId=None, Acks=-1, TimeoutMs=20_000, TopicData=entries)
    codes = [topic["PartitionResponses"][0]["ErrorCode"] for topic in response["Responses"]]
    assert codes == [0, _INVALID_RECORD, 0, 0]
    assert [bool(partition.fetch()["Records"]) for partition in partitions] == [True, False, True, True]


def test_a_batch_whose_schema_validation_takes_too_long_is_rejected(brokers: Brokers, rest: Rest) -> None:
    partition = Partition(brokers, {_PAYLOAD.format("value"): "true"}, (1,))
    schema = {"items": {"allOf": [{"minimum": -n} for n in range(2000)]}}
    number = rest.register(f"{partition.topic}-value", {"schemaType": "JSON", "schema": json.dumps(schema)})
    response = partition.produce(_batch("value", [_framed(number, json.dumps([1] * 500_000).encode())] * 16, codec=1))
    assert (response["ErrorCode"], response["RecordErrors"]) == (_INVALID_RECORD, [])
    assert "takes more than 5 s" in response["ErrorMessage"]
    assert partition.produce(_batch("value", [_framed(number, b"[1]")]))["BaseOffset"] == 0
