"""Helpers that set configs in three different ways and observe their effects."""

import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import NewTopic

from harness import topics
from harness.cluster import Violation
from harness.configs import BROKER, DELETE, SET, TOPIC, ConfigRequests, Resource
from harness.names import unique
from harness.ottla import OttlaProcesses
from harness.waiting import until

_KEYS = Path(__file__).parents[3] / "crates/common/config/src/keys"
_FLUSHES = "kafka_log_logflushstats_logflush_total"
#: Cluster-wide defaults that cannot be deleted once set, with the values to restore instead.
_KEPT = {"min.insync.replicas": "2"}


def rows(table: str) -> list[list[str]]:
    """Reads a config key table.

    Its columns are name, type, default, Kafka's default, valid values, importance, dynamic mode or broker synonyms,
    effect and documentation.
    """
    return [line.split("\t") for line in (_KEYS / f"{table}.tsv").read_text().splitlines()[1:]]


def check(claim: bool, label: str) -> None:
    """Raises `Violation` if `claim` is false."""
    if not claim:
        raise Violation(label)


@dataclass(frozen=True)
class Record:
    """A record to produce. Each record is sent in its own batch."""

    size: int = 100
    timestamp_ms: int | None = None
    partition: int = 0
    #: The default, b"", stands for `size` filler bytes. None produces a tombstone.
    value: bytes | None = b""
    key: bytes | None = None


@dataclass
class Bench:
    """Wraps a three-node cluster with helpers to set and observe topic configs."""

    cluster: OttlaProcesses
    #: How topic configs are set: `at creation`, `altered` afterwards, or `by default` (as a cluster-wide default).
    way: str = "at creation"
    _defaults: set[str] = field(default_factory=set)

    def requests(self, broker: int) -> ConfigRequests:
        """Opens a connection for config requests to one broker."""
        return ConfigRequests(self.cluster.address(broker))

    def at_creation(self) -> "Bench":
        """Returns a view of the same cluster that sets configs at topic creation."""
        return Bench(self.cluster)

    def topic(
        self, configs: Mapping[str, str], partitions: int = 1, replicas: int | Sequence[int] = 1
    ) -> str:
        """Creates a topic with these effective configs. `replicas` is a replication factor or a list of brokers."""
        name = unique("cfg")
        if self.way == "by default":
            self.set_default({_broker_key(key): value for key, value in configs.items()})
        initial = configs if self.way == "at creation" else {}
        if isinstance(replicas, int):
            request = NewTopic(name, partitions, replicas, config=dict(initial))
        else:
            places = [list(replicas)] * partitions
            request = NewTopic(name, partitions, replica_assignment=places, config=dict(initial))
        client = topics.admin(self.cluster.bootstrap)
        client.create_topics([request], operation_timeout=30)[name].result(30)
        until(f"leaders of {name}", 30, lambda: all(self.leader(name, p) is not None for p in range(partitions)))
        if self.way == "altered":
            self._change((TOPIC, name), [(key, SET, value) for key, value in configs.items()])
        for broker in self.running():
            with self.requests(broker) as requests:
                for key, value in configs.items():
                    until(f"{key}={value}", 10, lambda: _effective_value(requests, (TOPIC, name), key) == value)
        return name

    def running(self) -> list[int]:
        """Returns the ids of the running brokers."""
        return [broker for broker in self.cluster.broker_ids if self.cluster.is_running(broker)]

    def set_default(self, configs: Mapping[str, str]) -> None:
        """Sets cluster-wide broker defaults, which last until `reset`."""
        self._defaults |= configs.keys()
        self._change((BROKER, ""), [(key, SET, value) for key, value in configs.items()])
        for broker in self.running():
            with self.requests(broker) as requests:
                for key, value in configs.items():
                    until(f"{key}={value}", 10, lambda: _effective_value(requests, (BROKER, str(broker)), key) == value)

    def reset(self) -> None:
        """Reverts the changes made by `set_default`."""
        changes = [(key, SET, _KEPT[key]) if key in _KEPT else (key, DELETE, None) for key in sorted(self._defaults)]
        self._defaults.clear()
        if changes:
            self._change((BROKER, ""), changes)

    def _change(self, resource: tuple[int, str], changes: Sequence[tuple[str, int, str | None]]) -> None:
        with self.requests(self.running()[0]) as requests:
            codes = requests.alter_incrementally([(resource, changes)])
        check(codes == [0], f"{resource} {changes}: {codes}")

    def leader(self, topic: str, partition: int = 0) -> int | None:
        """Returns the partition's leader, or None if it has none."""
        found = topics.describe(topics.admin(self.cluster.bootstrap), topic) or {}
        leader = found[partition].leader if partition in found else -1
        return leader if leader >= 0 else None

    def in_sync(self, topic: str) -> tuple[int, ...]:
        """Returns the in-sync replicas of partition 0."""
        found = topics.describe(topics.admin(self.cluster.bootstrap), topic) or {}
        return found[0].isr if found else ()

    def files(self, topic: str, suffix: str, partition: int = 0) -> list[Path]:
        """Returns the leader's log files with this suffix, oldest first."""
        leader = self.leader(topic, partition)
        check(leader is not None, f"{topic}-{partition} has no leader")
        return sorted((self.cluster.data_dir(leader or 0) / f"{topic}-{partition}").glob(f"*{suffix}"))

    def produce(self, topic: str, records: Iterable[Record]) -> list[int]:
        """Produces records one by one with acks=all and no retries. Returns the error codes of rejected ones."""
        rejected: list[int] = []

        def delivered(error: KafkaError | None, _: Message) -> None:
            if error is not None:
                rejected.append(error.code())

        producer = Producer({
            "bootstrap.servers": self.cluster.bootstrap, "acks": "all", "retries": 0, "linger.ms": 0,
            "batch.num.messages": 1, "message.max.bytes": 100_000_000, "log_level": 2, **topics.CLIENT,
        })
        for record in records:
            when = {} if record.timestamp_ms is None else {"timestamp": record.timestamp_ms}
            value = b"x" * record.size if record.value == b"" else record.value
            producer.produce(topic, value, record.key, partition=record.partition, on_delivery=delivered, **when)
            producer.poll(0)
        check(producer.flush(30) == 0, "undelivered records")
        return rejected

    def fill(self, topic: str, records: Iterable[Record]) -> None:
        """Produces records and checks that all are accepted."""
        rejected = self.produce(topic, records)
        check(not rejected, f"{topic}: rejected with {rejected[:5]}")

    def first(self, topic: str) -> Message:
        """Returns the first record of partition 0."""
        consumer = self._consumer()
        try:
            consumer.assign([TopicPartition(topic, 0, 0)])
            message = consumer.poll(20)
            if message is None or message.error():
                raise Violation(f"{topic}: nothing to read")
            return message
        finally:
            consumer.close()

    def start_offset(self, topic: str) -> int:
        """Returns the log start offset of partition 0."""
        consumer = self._consumer()
        try:
            low, _ = consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=20)
            return int(low)
        finally:
            consumer.close()

    def _consumer(self) -> Consumer:
        settings = {"bootstrap.servers": self.cluster.bootstrap, "group.id": "none", "enable.auto.commit": False}
        return Consumer({**settings, "log_level": 2})

    def flushes(self, topic: str) -> float:
        """Returns the total log flush count of the broker that leads partition 0."""
        leader = self.leader(topic)
        return self.cluster.metric(leader or 0, _FLUSHES) or 0.0


def now_ms() -> int:
    """Returns the wall clock time in milliseconds, as used in record timestamps."""
    return time.time_ns() // 1_000_000


def _effective_value(requests: ConfigRequests, resource: Resource, key: str) -> str | None:
    """Returns the config value that a broker reports, or None if it does not know the topic yet."""
    _, entries = requests.describe(resource, [key])
    return entries[key].value if key in entries else None


def _broker_key(topic_key: str) -> str:
    for row in rows("topic"):
        if row[0] == topic_key:
            return row[6].split(",")[0]
    raise KeyError(topic_key)
