"""Writes some of everything that a cluster stores, in requests that every release serves."""

import hashlib
import os
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from kafka.record.default_records import DefaultRecordBatchBuilder

from faults.releases.state import BROKER_CONFIG, GROUP_CONFIG, MECHANISMS, TOPIC_CONFIG, State, ask, line, registry
from harness import raw, requests, topics
from harness.bucket.rig import Site, until
from harness.bucket.topic import EARLIEST_LOCAL, Topic
from harness.clients import rest
from harness.codec import Client, errors
from harness.protocol import classic_group, consumer_group, queues
from harness.protocol.partition import GroupOffset
from harness.protocol.producer import Producer
from harness.protocol.versions import V1, V2
from harness.requests import Kind, Op

ORDERS, PAYMENTS, COMPACTED, TIERED, JOBS = "orders", "payments", "compacted", "tiered", "jobs"
#: The transactional id whose transaction stays open, the group whose offset it commits, and that offset.
OPEN, OPEN_GROUP, OPEN_OFFSET = "open", "billing", 9
#: The value of a plain record that follows the open transaction's.
BEHIND_OPEN = "the-open-one"
#: What each "USER PASSWORD MECHANISM" gets.
LOGINS = {
    "alice alice-secret SCRAM-SHA-256": f"sees {ORDERS}", "alice alice-secret SCRAM-SHA-512": f"sees {ORDERS}",
    "bob new-secret SCRAM-SHA-512": f"sees {PAYMENTS}", "bob old-secret SCRAM-SHA-512": "refused",
    "carol carol-secret SCRAM-SHA-256": "refused",
}
_HOUR_MS = 3_600_000
#: A record that is an hour younger than its segment's first closes that segment.
_SEGMENTS = {
    "segment.ms": str(_HOUR_MS - 1), "message.timestamp.after.max.ms": str(24 * _HOUR_MS), "retention.ms": "-1",
    "index.interval.bytes": "200",
}
_GZIP = 1


class Identity(NamedTuple):
    """The producer of a batch."""

    producer_id: int = -1
    epoch: int = -1
    sequence: int = -1


def encode(
    pairs: Sequence[tuple[str, str | None]], timestamp: int, identity: Identity, transactional: bool = False,
    codec: int = 0,
) -> bytes:
    """Encodes keys and values as a batch, with a header on each record."""
    builder = DefaultRecordBatchBuilder(2, codec, transactional, *identity, batch_size=1 << 20)
    for delta, pair in enumerate(pairs):
        builder.append(delta, timestamp + delta, *_fields(*pair))
    return bytes(builder.build())


def _fields(key: str, value: str | None) -> tuple[bytes, bytes | None, list[tuple[str, bytes]]]:
    return key.encode(), None if value is None else value.encode(), [("trace", key[::-1].encode())]


class Workload:
    """Fills an empty cluster, and remembers the records that it acknowledged. `now_ms` is the nodes' time."""

    def __init__(self, site: Site, now_ms: int) -> None:
        self._site = site
        self._time_ms = now_ms
        #: By partition and offset: each record that must be readable, and those that `read_committed` must hide.
        self._records: dict[str, dict[int, str]] = defaultdict(dict)
        self._hidden: dict[str, set[int]] = defaultdict(set)
        self._replicas = len(site.addresses)
        self._orders = [self._create(ORDERS, 2)]
        self._payments = self._create(PAYMENTS)
        #: What a test needs to go on as the producers that have not finished.
        self.producers: dict[str, Any] = {}

    def write(self, has_bucket: bool) -> None:
        """Writes everything but the open transaction. Node 1 restarts in between, for a second leader epoch."""
        self._write_access()
        self._write_settings()
        self._write_orders()
        self._write_transactions()
        self._site.cluster.roll(1)
        topics.wait_in_sync(self._site.cluster, ORDERS)
        self._write_compacted()
        if has_bucket:
            self._write_tiered()
        self._write_deleted_topics()
        self._write_schemas()
        self._write_groups()
        self._write_idempotently()
        # A new segment is synced, so the later records of these partitions must not start one.
        self._close_segment(self._payments)
        self._append(self._orders[0], [("starts", "a-segment")])

    def open_transaction(self) -> None:
        """Leaves a transaction open, with records and an offset. A plain record waits behind it."""
        producer = Producer(self._site, V2, OPEN, timeout_ms=900_000).start()
        offsets = self._send(producer, self._payments, "open")
        producer.send_offset(GroupOffset(self._payments, OPEN_GROUP), OPEN_OFFSET)
        self._hidden[_name(self._payments)] |= {*offsets, *self._append(self._payments, [("behind", BEHIND_OPEN)])}
        self.producers[OPEN] = Identity(producer.producer_id, producer.epoch, len(offsets))._asdict()

    def write_last_records(self, count: int) -> list[bytes]:
        """Commits an offset, and writes a record in each of `count` requests. Returns their unique values."""
        GroupOffset(self._orders[0], "consumer").commit(20)
        values = [f"last-{os.urandom(6).hex()}" for _ in range(count)]
        for value in values:
            self._append(self._orders[0], [("last", value)])
        return [value.encode() for value in values]

    def check(self, state: State) -> None:
        """Asserts that the state has exactly the acknowledged records."""
        assert state["partitions"].keys() >= self._records.keys()
        for name, found in state["partitions"].items():
            assert found["read_uncommitted"] == list(self._records[name].values()), (name, found, self._records[name])
            assert found["hidden from read_committed"] == sorted(self._hidden[name]), (name, found)

    def _write_access(self) -> None:
        users = [
            ("alice", 1, "alice-secret"), ("alice", 2, "alice-secret"), ("bob", 2, "old-secret"),
            ("bob", 2, "new-secret"), ("carol", 1, "carol-secret"),
        ]
        for name, mechanism, password in users:
            salt, digest = os.urandom(16), "sha" + MECHANISMS[mechanism][-3:]
            salted = hashlib.pbkdf2_hmac(digest, password.encode(), salt, 4096)
            row = dict(Name=name, Mechanism=mechanism, Iterations=4096, Salt=salt, SaltedPassword=salted)
            ask(self._site, "AlterUserScramCredentials", 0, Upsertions=[row])
        ask(self._site, "AlterUserScramCredentials", 0, Deletions=[dict(Name="carol", Mechanism=1)])
        ask(self._site, "CreateAcls", 3, Creations=[
            requests.acl("alice", Op.READ, Kind.TOPIC, ORDERS), requests.acl("alice", Op.READ, Kind.GROUP, "*"),
            requests.acl("alice", Op.WRITE, Kind.TOPIC, PAYMENTS),
            requests.acl("alice", Op.ALL, Kind.TOPIC, PAYMENTS, deny=True),
            requests.acl("bob", Op.WRITE, Kind.TOPIC, "pay", prefixed=True),
            requests.acl("bob", Op.WRITE, Kind.TRANSACTIONAL_ID, OPEN), requests.acl("bob", Op.READ, Kind.TOPIC, JOBS),
        ])
        ask(self._site, "DeleteAcls", 3, Filters=[requests.ALL_ACLS | dict(ResourceNameFilter=JOBS)])

    def _write_settings(self) -> None:
        # These commands are enough for a snapshot of the metadata. Those that follow stay in the controllers' log.
        for rate in range(1_000_000, 1_000_100):
            ask(self._site, "AlterClientQuotas", 1, **requests.set_quota({"user": "alice"}, "producer_byte_rate", rate))
        for entity in ({"client-id": "reports"}, {"user": "bob", "client-id": None}):
            ask(self._site, "AlterClientQuotas", 1, **requests.set_quota(entity, "consumer_byte_rate", 2_000_000))
        self._configure(BROKER_CONFIG, "", "message.max.bytes", "2000000")
        self._configure(BROKER_CONFIG, "1", "max.connections.per.ip", "5000")
        self._configure(TOPIC_CONFIG, ORDERS, "max.message.bytes", "500000")

    def _write_orders(self) -> None:
        grown = dict(Name=ORDERS, Count=3, Assignments=None)
        ask(self._site, "CreatePartitions", 3, Topics=[grown], TimeoutMs=30_000)
        self._orders += [Topic(self._site, topic=ORDERS, index=index) for index in (1, 2)]
        for _ in range(2):
            self._time_ms += _HOUR_MS
            for partition in self._orders:
                self._append(partition, [(f"customer-{number}", f"order-{number}") for number in range(2)])
            self._append(self._orders[0], [("gzip", "ab" * 20)] * 3, codec=_GZIP)
        self._orders[1].delete_records(1)
        del self._records[_name(self._orders[1])][0]

    def _write_transactions(self) -> None:
        """Both protocols commit and abort, across two topics and with a group's offset."""
        group = GroupOffset(self._payments, OPEN_GROUP)
        for name, versions in (("first-protocol", V1), ("second-protocol", V2)):
            producer = Producer(self._site, versions, name).start()
            for commits in (True, False) if versions == V1 else (False, True):
                for partition in (self._payments, self._orders[0]):
                    offsets = self._send(producer, partition, "committed" if commits else "aborted")
                    self._hidden[_name(partition)] |= set() if commits else set(offsets)
                producer.send_offset(group, 3 if commits else 4)
                producer.commit() if commits else producer.abort()
            self._time_ms += _HOUR_MS

    def _write_compacted(self) -> None:
        """One tombstone is compacted away, and one is kept. Nothing is left for a later pass to remove."""
        config = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}
        partition = self._create(COMPACTED, config=config | {"file.delete.delay.ms": "0"})
        records = self._records[_name(partition)]

        def compact(pairs: list[tuple[str, str | None]], removed: list[int]) -> None:
            offsets = [self._append(partition, [pair])[0] for pair in pairs]
            for place in removed:
                del records[offsets[place]]
            self._close_segment(partition)
            # The key is followed by the value or its absence, and the header has the key reversed.
            gone = [pairs[place][1] or pairs[place][0] for place in removed]
            until("compaction on every node", lambda: not any(self._is_in_segments(partition, it) for it in gone))

        compact([("expired", "superseded-0"), ("a", "superseded-1"), ("expired", None), ("a", "kept")], [0, 1, 2])
        self._configure(TOPIC_CONFIG, COMPACTED, "delete.retention.ms", str(1 << 50))
        compact([("deleted", "superseded-2"), ("b", "superseded-3"), ("deleted", None), ("b", "kept")], [0, 1])

    def _write_tiered(self) -> None:
        config = {"remote.storage.enable": "true", "local.retention.bytes": "1", "file.delete.delay.ms": "0"}
        partition = self._create(TIERED, config=config)
        producer = Producer(self._site, V2, TIERED).start()
        for _ in range(2):
            self._append(partition, [("tiered", "only-in-the-bucket")])
            self._hidden[_name(partition)] |= set(self._send(producer, partition, "aborted"))
            producer.abort()
            self._send(producer, partition, "committed")
            producer.commit()
            last = self._close_segment(partition)
        until("the upload", lambda: partition.offset(EARLIEST_LOCAL) == last)
        until("no local copy", lambda: not self._is_in_segments(partition, "only-in-the-bucket"))

    def _write_deleted_topics(self) -> None:
        """One topic stays deleted, and one gets a successor with its name."""
        for name in ("deleted", JOBS):
            self._append(self._create(name), [("deleted", "with-its-topic")])
            ask(self._site, "DeleteTopics", 1, TopicNames=[name], TimeoutMs=30_000)
            addresses = self._site.addresses.values()
            until("the deletion", lambda: not any(raw.describe([address], name) for address in addresses))
            del self._records[f"{name}-0"]
        self._jobs = self._create(JOBS)
        for number in range(3):
            self._append(self._jobs, [("job", str(number))])

    def _write_schemas(self) -> None:
        schemas = registry(self._site)
        schemas("PUT /config", {"compatibility": "FORWARD"})
        schemas("PUT /config/orders-value", {"compatibility": "FULL"})
        schemas.register("orders-value", rest.record("Order", id="long"))
        schemas.register("orders-value", rest.record("Order", id="long", note=("string", "")))
        schemas.register("jobs-value", {"schemaType": "JSON", "schema": '{"type":"object"}'})
        protobuf = 'syntax = "proto3";\n\nmessage Payment {\n  int64 cents = 1;\n}\n'
        schemas.register("payments-value", {"schemaType": "PROTOBUF", "schema": protobuf})
        schemas.register("retired-value", rest.avro("string"))
        schemas("DELETE /subjects/retired-value")

    def _write_groups(self) -> None:
        """A classic group keeps its member, whose session outlasts a test. The other members leave."""
        classic = classic_group.Group(self._site.bootstrap, "classic", ORDERS)
        member, generation = classic.stable(SessionTimeoutMs=1_800_000)
        rows = [dict(PartitionIndex=index, CommittedOffset=index + 1, CommittedMetadata="note") for index in range(3)]
        membership = dict(MemberId=member, GenerationIdOrMemberEpoch=generation, GroupInstanceId=None)
        assert not errors(classic.call("OffsetCommit", 8, Topics=[dict(Name=ORDERS, Partitions=rows)], **membership))

        self._configure(GROUP_CONFIG, "consumer", "consumer.session.timeout.ms", "50000")
        offset = GroupOffset(self._orders[0], "consumer")
        assert offset.fetch() == -1
        with Client(self._site.addresses[offset.coordinator()]) as client:
            consumer = consumer_group.Member(client, offset.group, [ORDERS])
            until("an assignment", consumer.acknowledge)
            assert not consumer.commit(ORDERS, [0])
            assert not errors(consumer.beat(MemberEpoch=-1))

        worker = queues.Member(queues.Queue(self._jobs, group="share"))
        worker.take()
        assert not worker.acknowledge((0, 0, queues.ACCEPT), (1, 2, queues.RELEASE))
        worker.leave()

    def _write_idempotently(self) -> None:
        response = ask(self._site, "InitProducerId", 4, **requests.init_producer(None))
        identity, pairs = Identity(response["ProducerId"], response["ProducerEpoch"], 0), [("idempotent", "once")]
        (offset,) = self._append(self._orders[2], pairs, identity)
        self.producers["idempotent"] = identity._asdict() | {"offset": offset}

    def _create(self, name: str, partitions: int = 1, config: Mapping[str, str] | None = None) -> Topic:
        config = _SEGMENTS | {"min.insync.replicas": str(min(2, self._replicas))} | dict(config or {})
        topics.create(self._site.bootstrap, name, partitions, config, replicas=self._replicas)
        until(name, lambda: all(raw.describe([address], name) for address in self._site.addresses.values()))
        return Topic(self._site, topic=name)

    def _configure(self, kind: int, name: str, key: str, value: str) -> None:
        """Sets a config, and waits until every broker that describes it has it."""
        ask(self._site, "IncrementalAlterConfigs", 1, **requests.set_config(kind, name, key, value))
        resources = [dict(ResourceType=kind, ResourceName=name, ConfigurationKeys=[key])]
        for node in [int(name)] if kind == BROKER_CONFIG and name else self._site.addresses:
            until(key, lambda: value in (
                row["Value"]
                for row in ask(self._site, "DescribeConfigs", 4, node, Resources=resources)["Results"][0]["Configs"]
            ))

    def _close_segment(self, partition: Topic) -> int:
        self._time_ms += _HOUR_MS
        return self._append(partition, [(f"closes-{self._time_ms}", "a-segment")])[0]

    def _send(self, producer: Producer, partition: Topic, value: str) -> range:
        """Writes two records in the producer's transaction."""
        if producer.versions == V1:
            assert producer.add_partitions(partition.topic) == [0]
        key = partition.topic, producer.producer_id, producer.epoch
        identity = Identity(producer.producer_id, producer.epoch, producer.sequences[key])
        producer.sequences[key] += 2
        return self._append(partition, [(producer.transactional_id, value)] * 2, identity, producer)

    def _append(
        self, partition: Topic, pairs: Sequence[tuple[str, str | None]], identity: Identity | None = None,
        transaction: Producer | None = None, codec: int = 0,
    ) -> range:
        self._time_ms += 10
        batch = encode(pairs, self._time_ms, identity or Identity(), transaction is not None, codec)
        options = (transaction.versions.produce, transaction.transactional_id) if transaction else ()
        response = partition.produce(batch, *options)
        assert not response["ErrorCode"], response
        offsets = range(response["BaseOffset"], response["BaseOffset"] + len(pairs))
        records = self._records[_name(partition)]
        for delta, pair in enumerate(pairs):
            records[offsets[delta]] = line(offsets[delta], self._time_ms + delta, *_fields(*pair))
        return offsets

    def _is_in_segments(self, partition: Topic, text: str) -> bool:
        cluster, pattern = self._site.cluster, f"{_name(partition)}/*.log*"
        try:
            paths = [path for node in cluster.node_ids for path in cluster.data_dir(node).glob(pattern)]
            return any(text.encode() in path.read_bytes() for path in paths)
        except FileNotFoundError:
            return True


def _name(partition: Topic) -> str:
    return f"{partition.topic}-{partition.index}"
