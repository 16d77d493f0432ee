"""Startup time, idle resource use, partition creation and failover, on a new cluster in each round."""

import itertools
import time
from collections.abc import Iterator
from functools import partial

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from bench.clients.prober import Prober
from bench.measurement import Measurement
from bench.run import Run
from bench.systems import NO_FSYNC
from bench.usage import largest_node
from harness import raw, topics
from harness.batches import batch_of
from harness.local import LocalCluster
from harness.waiting import until

#: Partitions per topic, limited so that one CreateTopics request finishes within the client's timeout.
_PARTITIONS_PER_TOPIC = 1_000
_LIMIT_S = 600.0
_OTTLA_STARTUP_LIMIT_S = 60.0
#: Kafka's default flush behaviour, with the minimum ISR size of a durable topic.
_CONFIG = {"min.insync.replicas": "2", "flush.messages": NO_FSYNC}


def startup(run: Run, *, seconds: int = 20) -> Iterator[Measurement]:
    """Measures the time until a new cluster acknowledges a record, and then its idle cost for `seconds`."""
    cluster = run.create()
    # Delete the data only after the last round: ext4 creates files slowly for minutes after a mass deletion.
    cluster.remove = lambda root: root.rename(run.directory / root.name)
    with Prober(cluster) as prober:
        run.launch(cluster)
        limit_s = _LIMIT_S if run.system.is_kafka else _OTTLA_STARTUP_LIMIT_S
        acked = until("the first acknowledgement", limit_s, prober.first_ack)
    yield Measurement("start to the first acknowledged record, s", acked - cluster.began)
    yield from _measure_idle(cluster, 12, seconds)


def idle_brokers(run: Run, *, brokers: int = 48, seconds: int = 20) -> Iterator[Measurement]:
    """Measures the idle cost of many brokers and three dedicated controllers, which must stay healthy."""
    cluster = run.start(brokers=brokers, controllers=3)
    topics.create(cluster.bootstrap, "idle", brokers, {}, _LIMIT_S)
    yield from _measure_idle(cluster, brokers, seconds)
    run.cli("cluster health")


def many_partitions(run: Run, *, partitions: int = 10_000, seconds: int = 20) -> Iterator[Measurement]:
    """Continues `startup`: creates partitions without fsync, measures their idle cost, and kills and restarts nodes."""
    yield from startup(run, seconds=seconds)
    cluster = run.cluster
    admin = topics.admin(cluster.bootstrap)
    # Reuse one producer, so that client startup is not counted as failover time.
    producer = Producer({
        "bootstrap.servers": cluster.bootstrap, "acks": "all", "enable.idempotence": True, "linger.ms": 5,
        "log_level": 0, "delivery.timeout.ms": int(_LIMIT_S * 1000),
    })
    names = [f"life-{first}" for first in range(0, partitions, _PARTITIONS_PER_TOPIC)]
    began = time.monotonic()
    for name in names:
        _create(admin, name, min(_PARTITIONS_PER_TOPIC, partitions))
    _produce_to_sample(producer, names, partitions)
    yield Measurement(f"create {partitions:,} more partitions, until they acknowledge, s", time.monotonic() - began)
    yield from _measure_idle(cluster, partitions, seconds)

    victim = cluster.node_ids[-1]
    killed = cluster.kill(victim)
    _produce_to_sample(producer, names, partitions)
    yield Measurement("SIGKILL of one node, until all partitions acknowledge, s", time.monotonic() - killed)
    began = time.monotonic()
    cluster.start_node(victim)
    cluster.wait_ready(victim, _LIMIT_S)
    _wait_in_sync(admin, names)
    yield Measurement("restart of that node, until all replicas are in sync, s", time.monotonic() - began)

    # librdkafka visits all of a broker's partitions for each request, which can take longer than the failover.
    del producer
    killed = cluster.kill(cluster.node_ids[0])
    _produce_without_client(cluster, names, partitions)
    yield Measurement("SIGKILL of another node, until they acknowledge plain requests, s", time.monotonic() - killed)


def _measure_idle(cluster: LocalCluster, partitions: int, seconds: float) -> Iterator[Measurement]:
    time.sleep(seconds / 2)  # Let the cluster become idle; there is no event to wait for.
    before = cluster.cpu_seconds()
    time.sleep(seconds)
    when = f"idle, {partitions:,} partitions"
    yield Measurement(f"{when}: CPU of all nodes, cores", (cluster.cpu_seconds() - before) / seconds)
    yield largest_node(cluster, when)


def _create(client: AdminClient, name: str, partitions: int) -> None:
    request = NewTopic(name, partitions, 3, config=_CONFIG)
    client.create_topics([request], operation_timeout=_LIMIT_S, request_timeout=_LIMIT_S)[name].result(_LIMIT_S)


def _sample(partitions: int) -> range:
    """Returns every hundredth partition of a topic, including the last."""
    return range(min(_PARTITIONS_PER_TOPIC, partitions) - 1, 0, -100)


def _produce_without_client(cluster: LocalCluster, names: list[str], partitions: int) -> None:
    """Offers a record for each sampled partition to all nodes but the first, until one has acknowledged it."""
    survivors = [(host, int(port)) for host, port in (it.split(":") for it in cluster.bootstrap.split(",")[1:])]

    def acknowledged(name: str, pending: dict[int, bytes]) -> bool:
        for address in survivors:
            for partition, (error, _) in (raw.produce(address, name, pending) if pending else {}).items():
                if not error:
                    del pending[partition]
        return not pending

    for name in names:
        batches = dict.fromkeys(_sample(partitions), batch_of([b"alive"]).encode())
        until(f"{name} acknowledges", _LIMIT_S, partial(acknowledged, name, batches))


def _produce_to_sample(producer: Producer, names: list[str], partitions: int) -> None:
    """Produces to the sampled partitions of each topic, and waits for the acknowledgements."""
    pending = set(itertools.product(names, _sample(partitions)))
    errors: list[KafkaError] = []

    def done(error: KafkaError | None, message: Message) -> None:
        if error:
            errors.append(error)
        else:
            pending.discard((message.topic(), message.partition()))

    def acknowledged() -> bool:
        errors.clear()
        for name, partition in sorted(pending):
            try:
                producer.produce(name, b"alive", partition=partition, on_delivery=done)
            except KafkaException as error:
                errors.append(error.args[0])
        # A broker of Kafka can learn of a new topic late, and librdkafka does not retry an unknown partition.
        if producer.flush(_LIMIT_S) or any(error.code() != KafkaError._UNKNOWN_PARTITION for error in errors):
            raise RuntimeError(f"records were not acknowledged: {errors[:3]}")
        for name in {name for name, _ in pending}:
            producer.list_topics(name, timeout=_LIMIT_S)  # Refreshes the producer's metadata.
        return not pending

    until("the sampled partitions acknowledge", _LIMIT_S, acknowledged, poll_s=0.1)


def _wait_in_sync(client: AdminClient, names: list[str]) -> None:
    def in_sync(name: str) -> bool:
        try:
            found = client.list_topics(name, timeout=10).topics[name].partitions
        except KafkaException:
            return False
        return bool(found) and all(len(p.isrs) == 3 for p in found.values())

    # One topic at a time, because polling all of them would take a core from the nodes.
    for name in names:
        until(f"every replica of {name} in sync", _LIMIT_S, partial(in_sync, name), poll_s=0.1)
