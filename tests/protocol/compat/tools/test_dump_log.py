"""Checks that Kafka's `kafka-dump-log` can read Ottla's files."""

import random
import re
from pathlib import Path

import pytest
from confluent_kafka import Producer

from harness import topics
from harness.assertions import equal
from harness.local import LocalCluster
from harness.names import unique
from protocol.compat.cases import World

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

_RECORDS = 500
_RECORD_BYTES = 2_000


@pytest.mark.quick
def test_segments_indexes_and_snapshots_use_the_kafka_format(world: World) -> None:
    if not isinstance(world.cluster, LocalCluster):
        pytest.skip("the data directories are inside containers")
    topic = unique("disk")
    # Use small segments and a dense index to get several files of each kind.
    topics.create(world.bootstrap, topic, 1, {"segment.bytes": str(1 << 20), "index.interval.bytes": "1000"})
    _fill(world, topic)
    topics.wait_in_sync(world.cluster, topic)
    for node in world.cluster.broker_ids:
        _check(world, world.cluster.data_dir(node) / f"{topic}-0")


def _fill(world: World, topic: str) -> None:
    noise = random.Random(1)  # Incompressible data, to fill three segments.
    for codec in ("none", "zstd", "lz4"):
        config = {"enable.idempotence": True, "compression.type": codec, "batch.num.messages": 10}
        producer = Producer({"bootstrap.servers": world.bootstrap, **config})
        for n in range(_RECORDS):
            producer.produce(topic, noise.randbytes(_RECORD_BYTES), key=b"%d" % n)
        equal(producer.flush(30), 0, "undelivered records")


def _check(world: World, partition: Path) -> None:
    def dump(*arguments: str) -> str:
        done = world.jvm.tool("kafka-dump-log", *arguments)
        equal(done.exit, 0, f"the exit code: {done.err}")
        return done.out

    def named(suffix: str) -> list[Path]:
        return sorted(partition.glob(f"*{suffix}"))

    segments = named(".log")
    if len(segments) < 2:
        raise AssertionError(f"{partition}: {len(segments)} segments, more expected")
    records = dump("--deep-iteration", "--files", ",".join(map(str, segments)))
    offsets = [int(number) for number in re.findall(r"^\| offset: (\d+)", records, re.MULTILINE)]
    equal(offsets, list(range(3 * _RECORDS)), f"offsets in {partition}")
    equal("isvalid: false" in records.lower(), False, "invalid batches")
    # Skip the active segment's indexes, which are preallocated and end in zeros.
    indexes = ",".join(map(str, [*named(".index")[:-1], *named(".timeindex")[:-1]]))
    sanity = dump("--index-sanity-check", "--files", indexes)
    equal("mismatch" in sanity.lower() or "corrupt" in sanity.lower(), False, f"index check: {sanity}")
    verified = dump("--verify-index-only", "--files", indexes)
    equal("mismatch" in verified.lower() or "found" in verified.lower(), False, f"index contents: {verified}")
    snapshots = dump("--files", ",".join(map(str, named(".snapshot"))))
    equal("producerId: " in snapshots, True, f"producer snapshots: {snapshots}")
    epochs = (partition / "leader-epoch-checkpoint").read_text().split()
    equal(epochs[0], "0", "version of leader-epoch-checkpoint")
