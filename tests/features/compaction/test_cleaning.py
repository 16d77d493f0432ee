"""Checks which records compaction removes, and that clients can read the remaining ones."""

import asyncio

import aiokafka
import kafka
import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import ConfigResource, ResourceType

from harness import compacted as compacted
from harness.compacted import EAGER, LIMIT_S, Topic
from harness.local import LocalCluster
from harness.waiting import until

SETTINGS = compacted.SETTINGS


@pytest.mark.targets("kafka")
def test_the_latest_record_of_each_key_remains_in_every_codec(shared_cluster: LocalCluster, target: str) -> None:
    topic = Topic(shared_cluster, {**EAGER, "cleanup.policy": "delete", "delete.retention.ms": "3600000"})
    topic.put([(None, b"no key"), (b"", b"old"), (b"", b"empty key"), (b"deleted", b"old"), (b"deleted", None)])
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        topic.put(((f"{codec}-{n % 13}".encode(), b"%100d" % n) for n in range(100)), codec)
    written = topic.read()
    latest = sorted({record[1]: record for record in written}.values())
    if target == "kafka":
        latest = [record for record in latest if record[1] is not None]
    topic.configure("cleanup.policy", "compact")

    def cleaned() -> bool:
        topic.put([(b"roll", b"Kafka closes a segment only at the next write")])
        return [record for record in topic.read() if record[0] < len(written)] == latest

    until("only the latest records", LIMIT_S, cleaned, poll_s=0.3)
    with pytest.raises(KafkaException) as rejected:
        topic.put([(None, b"no key")])
    assert rejected.value.args[0].code() == KafkaError.INVALID_RECORD


def test_an_idle_partition_erases_a_deleted_key_and_consumers_reach_its_end(shared_cluster: LocalCluster) -> None:
    topic = Topic(shared_cluster, EAGER)
    topic.put([(b"customer-7", b"old")] * 20 + [(b"kept", b"1")] + [(b"customer-7", None)] * 20, batch=1)
    topic.wait_erased(b"customer-7", 1, 2, 3)
    assert topic.read() == [(20, b"kept", b"1")]
    settings = {"bootstrap_servers": shared_cluster.bootstrap, "auto_offset_reset": "earliest"}

    consumer, partition, offsets = kafka.KafkaConsumer(**settings), kafka.TopicPartition(topic.name, 0), []
    consumer.assign([partition])
    while consumer.position(partition) != 41:
        offsets += [record.offset for record in consumer.poll(100).get(partition, [])]
    consumer.close()
    assert offsets == [20]

    async def with_aiokafka() -> list[int]:
        async with aiokafka.AIOKafkaConsumer(topic.name, **settings) as consumer:
            first = await consumer.getone()
            topic.put([(b"new", b"1")])
            return [first.offset, (await consumer.getone()).offset]

    assert asyncio.run(with_aiokafka()) == [20, 41]


@pytest.mark.targets("kafka")
@pytest.mark.parametrize(("given", "shown"), [("", ""), ("compact,compact", "compact"), ("compact,delete",) * 2])
def test_cleanup_policy_is_described_as_kafka_describes_it(
    shared_cluster: LocalCluster, given: str, shown: str
) -> None:
    topic = Topic(shared_cluster, {"cleanup.policy": given})
    resource = ConfigResource(ResourceType.TOPIC, topic.name)
    assert topic.admin.describe_configs([resource])[resource].result(LIMIT_S)["cleanup.policy"].value == shown
