"""Tests DeleteRecords, DescribeProducers, offset lookups by time and broker-side recompression."""

import json
import random
import re
import tempfile
import time
from collections.abc import Mapping
from typing import Any

import pytest
from confluent_kafka import Consumer, IsolationLevel, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from harness import topics
from harness.assertions import contains, equal
from harness.local import LocalCluster
from harness.names import unique
from protocol.compat.cases import World
from protocol.compat.tools import tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

_CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
#: Maps a topic's `compression.type` to the codec name that `kafka-dump-log` prints.
_DUMPED = {"uncompressed": "none", "gzip": "gzip", "snappy": "snappy", "lz4": "lz4", "zstd": "zstd"}


def _admin(world: World) -> AdminClient:
    return AdminClient({"bootstrap.servers": world.bootstrap})


def _produce(world: World, topic: str, values: list[bytes], **config: Any) -> list[Message]:
    """Produces the values to partition 0, each with a timestamp, key and header. Raises on a delivery error."""
    producer = Producer({"bootstrap.servers": world.bootstrap, "linger.ms": 50, **config})
    responses: list[tuple[Any, Message]] = []
    now = int(time.time() * 1000)
    for n, value in enumerate(values):
        producer.produce(
            topic, value, key=b"k%d" % n, partition=0, timestamp=now - len(values) + n, headers=[("h", b"%d" % n)],
            on_delivery=lambda *response: responses.append(response),
        )
    equal(producer.flush(30), 0, "undelivered records")
    for error, _ in responses:
        if error is not None:
            raise KafkaException(error)
    return [message for _, message in responses]


def _read(world: World, topic: str, count: int, offset: int = 0) -> list[Message]:
    """Reads `count` records of partition 0 from `offset`. Raises if the offset is out of range."""
    consumer = Consumer({
        "bootstrap.servers": world.bootstrap, "group.id": unique("g"), "auto.offset.reset": "error",
        "enable.auto.commit": False,
    })
    consumer.assign([TopicPartition(topic, 0, offset)])
    got: list[Message] = []
    deadline = time.monotonic() + 30
    try:
        while len(got) < count and time.monotonic() < deadline:
            for message in consumer.consume(count - len(got), timeout=1):
                if message.error() is not None:
                    raise KafkaException(message.error())
                got.append(message)
    finally:
        consumer.close()
    equal(len(got), count, "records read")
    return got


def _offset(world: World, topic: str, spec: OffsetSpec, **options: Any) -> tuple[int, int]:
    """Sends ListOffsets for partition 0 and returns the offset and timestamp."""
    partition, admin = TopicPartition(topic, 0), _admin(world)
    found = admin.list_offsets({partition: spec}, request_timeout=20, **options)[partition].result(30)
    return found.offset, found.timestamp


def _delete(world: World, topic: str, before: int) -> int:
    """Sends DeleteRecords for partition 0 and returns the new low watermark."""
    admin = _admin(world)  # Must outlive its futures.
    done = admin.delete_records([TopicPartition(topic, 0, before)], request_timeout=20)
    return next(iter(done.values())).result(30).low_watermark


def _delete_error(world: World, topic: str, before: int) -> str:
    try:
        low_watermark = _delete(world, topic, before)
    except KafkaException as error:
        return str(error.args[0].name())
    raise AssertionError(f"records of {topic} below {before} were deleted: {low_watermark}")


@pytest.mark.quick
def test_deleted_records_cannot_be_read(world: World) -> None:
    topic = unique("del")
    topics.create(world.bootstrap, topic, 1)
    _produce(world, topic, [b"v%d" % n for n in range(30)])
    equal(_delete(world, topic, 12), 12, "low watermark")
    equal(_offset(world, topic, OffsetSpec.earliest())[0], 12, "earliest offset")
    equal(_read(world, topic, 18, 12)[0].value(), b"v12", "first record left")
    try:
        _read(world, topic, 1, 11)
    except KafkaException as error:
        # With auto.offset.reset=error, librdkafka reports OFFSET_OUT_OF_RANGE under its own error code.
        equal(error.args[0].name(), "_AUTO_OFFSET_RESET", "reading a deleted record")
    else:
        raise AssertionError("a deleted record was read")
    equal(_delete(world, topic, 5), 12, "deleting below the log start")
    equal(_delete(world, topic, -1), 30, "deleting all")
    equal(_offset(world, topic, OffsetSpec.earliest())[0], 30, "earliest offset of an empty log")
    _produce(world, topic, [b"after"])
    equal(_read(world, topic, 1, 30)[0].value(), b"after", "a record produced after the deletion")


def test_invalid_record_deletions_are_rejected(world: World) -> None:
    topic = unique("del")
    topics.create(world.bootstrap, topic, 1)
    _produce(world, topic, [b"v%d" % n for n in range(3)])
    equal(_delete_error(world, topic, 4), "OFFSET_OUT_OF_RANGE", "above the high watermark")
    _commit_something(world, topic)
    equal(_delete_error(world, "__consumer_offsets", 0), "TOPIC_EXCEPTION", "an internal topic")


def test_delete_records_is_rejected_for_a_compacted_topic(world: World) -> None:
    topic = unique("delcompact")
    topics.create(world.bootstrap, topic, 1, {"cleanup.policy": "compact"})
    _produce(world, topic, [b"v%d" % n for n in range(3)])
    equal(_delete_error(world, topic, 2), "POLICY_VIOLATION", "a compacted topic")


def _commit_something(world: World, topic: str) -> None:
    """Commits an offset, which creates `__consumer_offsets` if necessary."""
    consumer = Consumer({"bootstrap.servers": world.bootstrap, "group.id": unique("g"), "enable.auto.commit": False})
    consumer.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
    consumer.close()


def test_the_kafka_tool_deletes_records(world: World) -> None:
    topic = unique("deltool")
    topics.create(world.bootstrap, topic, 1)
    _produce(world, topic, [b"v%d" % n for n in range(10)])
    asked = {"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": 7}]}
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump(asked, file)
        file.flush()
        done = tool(world, "delete-records", "--offset-json-file", file.name)
    contains(done, [f"partition: {topic}-0\tlow_watermark: 7"], "kafka-delete-records")
    for when, expected in (("earliest", 7), ("latest", 10), ("max-timestamp", 9)):
        shown = tool(world, "get-offsets", "--topic", topic, "--time", when)
        equal(shown.strip(), f"{topic}:0:{expected}", f"kafka-get-offsets --time {when}")


def test_deleted_records_stay_deleted_after_a_kill(world: World) -> None:
    if not isinstance(world.cluster, LocalCluster) or world.cluster.name == "Apache Kafka":
        pytest.skip("Kafka checkpoints log start offsets only once a minute")
    topic = unique("delkill")
    topics.create(world.bootstrap, topic, 1, {"min.insync.replicas": "2"})
    topics.wait_in_sync(world.cluster, topic)
    _produce(world, topic, [b"v%d" % n for n in range(20)])
    for before in (4, 9, 15):
        equal(_delete(world, topic, before), before, "low watermark")
        nodes = world.cluster.broker_ids
        world.cluster.kill(*nodes)
        world.cluster.restart(*nodes)
        topics.wait_in_sync(world.cluster, topic)
        equal(_offset(world, topic, OffsetSpec.earliest())[0], before, "earliest offset after the kill")
        equal(_read(world, topic, 20 - before, before)[0].value(), b"v%d" % before, "first record left")


def test_producers_are_described(world: World) -> None:
    topic = unique("who")
    topics.create(world.bootstrap, topic, 1)
    _produce(world, topic, [b"v%d" % n for n in range(5)], **{"enable.idempotence": True})
    described = tool(world, "transactions", "describe-producers", "--topic", topic, "--partition", "0")
    rows = [line.split() for line in described.strip().splitlines()]
    equal(rows[0][:3], ["ProducerId", "ProducerEpoch", "LatestCoordinatorEpoch"], "columns")
    equal(rows[1][1:4] + rows[1][5:], ["0", "-1", "4", "None"], "the one producer")
    # The producer state must survive the deletion of the producer's records.
    _delete(world, topic, -1)
    for broker in world.cluster.broker_ids:
        again = tool(
            world, "transactions", "describe-producers", "--topic", topic, "--partition", "0",
            "--broker-id", str(broker),
        )
        equal(again.strip().splitlines()[1].split()[:4], rows[1][:4], f"after the deletion, on node {broker}")


def test_offsets_are_found_by_timestamp_and_offset_spec(world: World) -> None:
    topic = unique("when")
    topics.create(world.bootstrap, topic, 1)
    for codec in _CODECS:
        _produce(world, topic, [b"v%d" % n for n in range(10)], **{"compression.type": codec})
        time.sleep(0.02)
    stamps = [message.timestamp()[1] for message in _read(world, topic, 50)]
    for committed in (IsolationLevel.READ_UNCOMMITTED, IsolationLevel.READ_COMMITTED):
        options = {"isolation_level": committed}
        equal(_offset(world, topic, OffsetSpec.earliest(), **options), (0, -1), "earliest")
        equal(_offset(world, topic, OffsetSpec.latest(), **options), (50, -1), "latest")
        greatest = max(stamps)
        equal(_offset(world, topic, OffsetSpec.max_timestamp(), **options), (stamps.index(greatest), greatest), "max")
        for stamp in (stamps[0] - 1, stamps[0], stamps[23], stamps[49]):
            first = next(n for n, other in enumerate(stamps) if other >= stamp)
            spec = OffsetSpec.for_timestamp(stamp)
            equal(_offset(world, topic, spec, **options), (first, stamps[first]), f"at {stamp}")
        late = OffsetSpec.for_timestamp(greatest + 1)
        equal(_offset(world, topic, late, **options), (-1, -1), "after the last record")


def test_batches_are_recompressed_to_the_topic_codec(world: World) -> None:
    for wanted in ("uncompressed", "gzip", "snappy", "lz4", "zstd"):
        _recompresses(world, wanted, {"compression.type": wanted})
    _recompresses(world, "gzip", {"compression.type": "gzip", "message.timestamp.type": "LogAppendTime"})


def test_the_topic_compression_level_is_applied(world: World) -> None:
    # The text has long-distance repeats, so higher levels compress it better.
    noise = random.Random(3)
    words = [noise.randbytes(24).hex() for _ in range(400)]
    values = [" ".join(noise.choice(words) for _ in range(60)).encode() for _ in range(60)]
    for codec, low, high in (("gzip", "1", "9"), ("zstd", "-50", "19")):
        sizes = []
        for level in (low, high):
            topic = unique("level")
            topics.create(world.bootstrap, topic, 1, {"compression.type": codec, f"compression.{codec}.level": level})
            _produce(world, topic, values)
            equal([m.value() for m in _read(world, topic, len(values))], values, f"values with {codec} at {level}")
            sizes.append(_stored_bytes(world, topic))
        if not sizes[1] < sizes[0]:
            raise AssertionError(f"{codec}: {sizes[0]} bytes at level {low}, {sizes[1]} at level {high}")


def _stored_bytes(world: World, topic: str) -> int:
    if not isinstance(world.cluster, LocalCluster):
        pytest.skip("the data directories are inside containers")
    topics.wait_in_sync(world.cluster, topic)
    node = world.cluster.broker_ids[0]
    dumped = _dump(world, node, topic)
    return sum(int(size) for size in re.findall(r"\bsize: (\d+)", dumped))


def _recompresses(world: World, wanted: str, config: Mapping[str, str]) -> None:
    topic = unique("codec")
    topics.create(world.bootstrap, topic, 1, config)
    values = [b"a value that repeats " * 20 + b"%d" % n for n in range(20)]
    sent = []
    for codec in _CODECS:
        idempotent = {"enable.idempotence": True, "compression.type": codec}
        sent += _produce(world, topic, values, **idempotent)
    got = _read(world, topic, len(sent))
    equal([m.value() for m in got], values * len(_CODECS), f"values under {wanted}")
    equal([m.key() for m in got], [m.key() for m in sent], f"keys under {wanted}")
    equal([m.offset() for m in got], list(range(len(sent))), f"offsets under {wanted}")
    expected_headers = [[("h", b"%d" % n)] for n in range(len(values))] * len(_CODECS)
    equal([m.headers() for m in got], expected_headers, f"headers under {wanted}")
    if "message.timestamp.type" not in config:
        equal([m.timestamp() for m in got], [m.timestamp() for m in sent], f"timestamps under {wanted}")
    if world.kafka_home is None or not isinstance(world.cluster, LocalCluster):
        return
    topics.wait_in_sync(world.cluster, topic)
    for node in world.cluster.broker_ids:
        dumped = _dump(world, node, topic)
        equal(set(re.findall(r"compresscodec: (\w+)", dumped)), {_DUMPED[wanted]}, f"codecs on disk of node {node}")
        equal("isvalid: false" in dumped, False, f"invalid batches on disk of node {node}")
        offsets = [int(number) for number in re.findall(r"^\| offset: (\d+)", dumped, re.MULTILINE)]
        equal(offsets, list(range(len(sent))), f"offsets on disk of node {node}")
        stamps = set(re.findall(r"^\| offset: \d+ (\w+): ", dumped, re.MULTILINE))
        equal(stamps, {config.get("message.timestamp.type", "CreateTime")}, f"timestamp type on disk of node {node}")
        producers = re.findall(r"producerId: (\d+) producerEpoch: 0", dumped)
        equal(len(set(producers)), len(_CODECS), f"producers on disk of node {node}")


def _dump(world: World, node: int, topic: str) -> str:
    if world.kafka_home is None:
        pytest.skip("KAFKA_HOME is not set")
    if not isinstance(world.cluster, LocalCluster):
        pytest.skip("the data directories are inside containers")
    segments = sorted((world.cluster.data_dir(node) / f"{topic}-0").glob("*.log"))
    files = ",".join(map(str, segments))
    done = world.jvm.tool("kafka-dump-log", "--deep-iteration", "--files", files)
    assert done.exit == 0, done.err
    return done.out


def test_a_batch_that_is_too_large_after_recompression_is_rejected(world: World) -> None:
    topic = unique("grow")
    limit = {"compression.type": "uncompressed", "max.message.bytes": "100000"}
    topics.create(world.bootstrap, topic, 1, limit)
    for codec in _CODECS[1:]:
        config = {"compression.type": codec, "message.max.bytes": 10_000_000}
        try:
            _produce(world, topic, [bytes(1_000_000)], **config)
        except KafkaException as error:
            equal(error.args[0].name(), "MSG_SIZE_TOO_LARGE", f"a million zeros under {codec}")
        else:
            raise AssertionError(f"a million zeros under {codec} were stored uncompressed")
    _produce(world, topic, [b"small enough"])
    equal(_read(world, topic, 1)[0].value(), b"small enough", "the topic still accepts records")
