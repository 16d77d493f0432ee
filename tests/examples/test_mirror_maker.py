"""MirrorMaker 2 copies from Kafka to Ottla, and then back to Kafka as in docs/guide/migration.md."""

import signal
from collections.abc import Iterator
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Message, Producer

from harness import topics
from harness.clients import librdkafka
from harness.clients.applications import LIMIT_S, Applications
from harness.cluster import Cluster
from harness.flights import inputs
from harness.kafka import kafka_home, one_kafka
from harness.plugins.failures import running

pytestmark = [pytest.mark.full, pytest.mark.kafka_home, pytest.mark.timeout(1200)]

PARTITIONS, STEP = 3, 5_000
#: The Kafka of this test has one node.
ONE_REPLICA_ON_KAFKA = dict.fromkeys([
    "kafka->ottla.offset-syncs.topic.replication.factor", "ottla->kafka.replication.factor",
    "ottla->kafka.checkpoints.topic.replication.factor", "ottla->kafka.heartbeats.topic.replication.factor",
    *(f"kafka.{store}.storage.replication.factor" for store in ("config", "offset", "status")),
], 1)


@pytest.fixture
def kafka(request: pytest.FixtureRequest) -> Iterator[str]:
    """The address of a single-node Apache Kafka with the empty topics `flights` and `planes`."""
    settings = {
        "log.cleaner.dedupe.buffer.size": str(4 << 20), "group.initial.rebalance.delay.ms": "0",
        "offsets.topic.replication.factor": "1", "offsets.topic.num.partitions": "1",
        **{f"transaction.state.log.{key}": "1" for key in ("replication.factor", "min.isr", "num.partitions")},
    }
    with running(one_kafka(kafka_home(), settings, heap="384m"), request.session) as node:
        topics.assign(node.bootstrap, "flights", [[1]] * PARTITIONS, inputs.KEEP)
        topics.assign(node.bootstrap, "planes", [[1]], librdkafka.COMPACT)
        yield node.bootstrap


def test_mirror_maker_copies_from_kafka_to_ottla_and_back(cluster: Cluster, apps: Applications, kafka: str) -> None:
    ottla, flights, planes = cluster.bootstrap, inputs.flights(5 * STEP), inputs.planes()
    steps = (flights[start : start + STEP] for start in range(0, len(flights), STEP))
    billed = []

    def mirror(flow: str, source: str, target: str) -> None:
        """Mirrors while an Ottla broker fails, until the records and the offsets of `billing` are on the target."""
        librdkafka.produce(source, "flights", next(steps))
        billed.extend(consume(apps, source, "billing", STEP))
        apps.start_script(flow, "connect-mirror-maker.sh", apps.configure(flow, "mirror_maker/mm2.properties", {
            "kafka.bootstrap.servers": kafka, "ottla.bootstrap.servers": ottla, **ONE_REPLICA_ON_KAFKA,
            "kafka->ottla.enabled": source == kafka, "ottla->kafka.enabled": source == ottla,
        }))
        apps.until("the first copies", lambda: librdkafka.written(target, "flights"))

        victim = librdkafka.leader(cluster, "flights")
        records = next(steps)
        librdkafka.produce(source, "flights", records[: STEP // 2])
        cluster.kill(victim)
        librdkafka.produce(source, "flights", records[STEP // 2 :])
        billed.extend(consume(apps, source, "billing", STEP))
        for topic in ("flights", "planes"):
            expected = contents(source, topic)
            apps.until(f"all of {topic}", lambda: librdkafka.written(target, topic) >= len(expected))
            assert contents(target, topic) == expected
        cluster.restart(victim)

        change = {"delete.retention.ms": str(86_400_000 + len(billed))}
        topics.configure(source, "planes", change)
        synced = (librdkafka.COMPACT | change).items()
        apps.until("the topic configs", lambda: synced <= librdkafka.topic_config(target, "planes").items())
        apps.until("the translated offsets", lambda: librdkafka.caught_up(target, "billing", "flights"))

    # Migration. The aborted records are not copied, so every record gets another offset on Ottla.
    abort_a_transaction(kafka)
    librdkafka.produce(kafka, "planes", [*planes, *(plane._replace(value=None) for plane in planes[:100])])
    mirror("to-ottla", kafka, ottla)
    assert librdkafka.written(ottla, "flights") < librdkafka.written(kafka, "flights")
    apps.stop("to-ottla")

    # Kafka becomes the standby. It must start empty, because MirrorMaker appends to the topics that it finds.
    admin = topics.admin(kafka)
    for deleted in admin.delete_topics(["flights", "planes"]).values():
        deleted.result(LIMIT_S)
    librdkafka.compact(cluster, "planes")
    audited = consume(apps, ottla, "audit", STEP)
    mirror("to-kafka", ottla, kafka)
    apps.until("the lagging group", lambda: any(done for done, _ in librdkafka.offsets(kafka, "audit", "flights")))

    # Failover. A group without lag resumes exactly; a lagging one reads some records again and skips none.
    cluster.kill(*cluster.node_ids)
    apps.stop("to-kafka", signal.SIGKILL)
    librdkafka.produce(kafka, "flights", next(steps))
    billed.extend(consume(apps, kafka, "billing", STEP))
    assert sorted(billed) == sorted(flight.value for flight in flights)
    lag = sum(end - committed for committed, end in librdkafka.offsets(kafka, "audit", "flights"))
    audited += consume(apps, kafka, "audit", lag)
    print(f"the lagging group read {len(audited) - len(flights)} records twice")
    assert set(audited) == set(billed)
    assert librdkafka.table(librdkafka.read(kafka, "planes")) == {plane.key: plane.value for plane in planes[100:]}
    assert "UnsupportedVersionException" not in apps.log("to-ottla") + apps.log("to-kafka")


def consume(apps: Applications, bootstrap: str, group: str, count: int) -> list[bytes]:
    """Joins a group, reads `count` flights from its committed offsets, commits and leaves."""
    config = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    messages: list[Message] = []
    with closing(Consumer(librdkafka.client_config(bootstrap) | config)) as consumer:

        def complete() -> bool:
            messages.extend(consumer.consume(count - len(messages), 1))
            return len(messages) == count

        consumer.subscribe(["flights"])
        apps.until(f"{count} records for {group}", complete)
        assert not [message.error() for message in messages if message.error()]
        consumer.commit(asynchronous=False)
    return [message.value() for message in messages]


def contents(bootstrap: str, topic: str) -> list[tuple]:
    """Returns the records of a topic without their offsets."""
    return [(m.partition(), m.timestamp(), m.key(), m.value()) for m in librdkafka.read(bootstrap, topic)]


def abort_a_transaction(bootstrap: str) -> None:
    """Leaves an aborted record and its marker in each partition of `flights`."""
    producer = Producer(librdkafka.client_config(bootstrap) | {"transactional.id": "aborted"})
    producer.init_transactions(LIMIT_S)
    producer.begin_transaction()
    librdkafka.send(producer, "flights", (dict(value=b"aborted", partition=n) for n in range(PARTITIONS)), LIMIT_S)
    producer.abort_transaction(LIMIT_S)
