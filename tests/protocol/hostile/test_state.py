"""One tenant cannot fill the coordinators or the producer state, and large state can be listed (X-20)."""

import socket
import struct
from collections.abc import Callable, Iterable, Iterator
from itertools import islice

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from harness.cluster import Cluster
from harness.raw import FIND_COORDINATOR, RawConnection, text
from harness.waiting import until
from protocol.hostile import wire

LIST_GROUPS, DESCRIBE_PRODUCERS, LIST_TRANSACTIONS = 16, 61, 66
POLICY_VIOLATION, LOADING = 44, {14, 15, 16}
LIMIT_S = 60
PARTITIONS = {"offsets.topic.num.partitions": "3", "transaction.state.log.num.partitions": "3"}

Start = Callable[..., Cluster]


def batched(items: Iterable, size: int) -> Iterator[list]:
    rest = iter(items)
    return iter(lambda: list(islice(rest, size)), [])


class Client(RawConnection):
    """An anonymous client, whose address is its tenant."""

    def __init__(self, cluster: Cluster, source: str = "127.0.0.1") -> None:
        host, port = cluster.bootstrap.split(":")
        self.address = host, int(port)
        self._socket = socket.create_connection(self.address, LIMIT_S, (source, 0))
        self._correlation = 0

    def call_all(self, api: int, version: int, bodies: Iterable[bytes]) -> Iterator[bytes]:
        for some in batched(bodies, 16):
            for body in some:
                self.send(api, version, body)
            yield from [self.receive(LIMIT_S) or b"" for _ in some]

    def call(self, api: int, version: int, body: bytes) -> bytes:
        return next(self.call_all(api, version, [body]))

    def create(self, kind: str, names: Iterable[str]) -> list[int]:
        """Creates groups with one offset or transactional ids, and returns the error codes."""
        self.call(FIND_COORDINATOR, 1, text("any") + bytes([kind == "ids"]))
        offset = struct.pack(">ihi", -1, 0, 1) + text("t") + struct.pack(">iiqh", 1, 0, 7, 0)
        api, version, rest, at = {
            "ids": (wire.INIT_PRODUCER_ID, 1, struct.pack(">i", 60_000), 4),
            "groups": (wire.OFFSET_COMMIT, 5, offset, -2),
        }[kind]
        bodies = [text(name) + rest for name in names]
        codes = [struct.unpack_from(">h", response, at)[0] for response in self.call_all(api, version, bodies)]
        for index, body in enumerate(bodies):
            if codes[index] in LOADING:
                codes[index] = until("the coordinator is loaded", LIMIT_S, lambda body=body: [
                    code for code in struct.unpack_from(">h", self.call(api, version, body), at) if code not in LOADING
                ])[0]
        return codes

    def listing(self, kind: str) -> bytes:
        return self.call(LIST_TRANSACTIONS, 0, b"\0\1\1\0") if kind == "ids" else self.call(LIST_GROUPS, 0, b"")

    def produce_as(self, producers: range, partitions: int) -> None:
        batches = (wire.valid_batch(1, producer_id=id, producer_epoch=0, base_sequence=0).encode() for id in producers)
        bodies = (wire.produce("t", dict.fromkeys(range(partitions), batch), timeout_ms=60_000) for batch in batches)
        for response in self.call_all(wire.PRODUCE, 7, bodies):
            assert {code for code, _ in wire.produced(response).values()} == {wire.NONE}

    def producer_count(self, partitions: Iterable[int]) -> int:
        """Derives the number of producers from the size of the response, in which each has 37 bytes."""
        indexes = [struct.pack(">i", index) for index in partitions]
        body = b"\0\2\2t" + bytes([len(indexes) + 1]) + b"".join(indexes) + b"\0\0"
        response = self.call(DESCRIBE_PRODUCERS, 0, body)
        return (len(response) - 9 * len(indexes)) // 37


def _start(start_cluster: Start, partitions: int, settings: dict[str, str]) -> tuple[Cluster, Client]:
    cluster = start_cluster(PARTITIONS | settings, brokers=1)
    client = Client(cluster)
    assert wire.create_topic(client.address, b"t", partitions, 1) == wire.NONE
    plain = dict.fromkeys(range(partitions), wire.valid_batch().encode())
    until("the topic is served", LIMIT_S, lambda: not any(
        code for code, _ in wire.try_produce(client.address, "t", plain).values()
    ))
    return cluster, client


def test_a_tenant_gets_its_share_once_even_across_a_restart(start_cluster: Start) -> None:
    cluster, greedy = _start(start_cluster, 1, {"ottla.state.bytes.max": str(2 << 20)})
    names = [f"{number:032000}" for number in range(64)]
    for kind in ("groups", "ids"):
        assert set(greedy.create(kind, names)) == {wire.NONE, POLICY_VIOLATION}
        assert greedy.create(kind, names[:1]) == [wire.NONE]
    greedy.close()
    cluster.stop(node := cluster.node_ids[0])
    cluster.restart(node)
    with Client(cluster) as greedy, Client(cluster, "127.0.0.2") as other:
        for kind in ("groups", "ids"):
            until("all partitions are loaded", LIMIT_S, lambda kind=kind: names[0].encode() in greedy.listing(kind))
            assert greedy.create(kind, names[-1:]) == [POLICY_VIOLATION]
            assert other.create(kind, names[-1:]) == [wire.NONE]
    until("the refusal is logged", LIMIT_S, lambda: 'tenant="127.0.0.1"' in cluster.log_tail(node, 1_000))


@pytest.mark.full
def test_a_partition_with_many_producers_evicts_only_its_own(start_cluster: Start) -> None:
    _, client = _start(start_cluster, 2, {"ottla.state.bytes.max": str(1 << 20)})
    with client:
        client.produce_as(range(100), 2)
        client.produce_as(range(100, 5_000), 1)
        until("producers are evicted", LIMIT_S, lambda: client.producer_count([0]) < 3_000)
        assert client.producer_count([1]) == 100


@pytest.mark.full
def test_an_idle_producer_expires_without_a_retention_check(start_cluster: Start) -> None:
    _, client = _start(start_cluster, 1, {"producer.id.expiration.ms": "1000"})
    with client:
        client.produce_as(range(1), 1)
        until("the producer expires", LIMIT_S, lambda: client.producer_count([0]) == 0)


@pytest.mark.full
def test_listings_have_every_row_once(start_cluster: Start) -> None:
    _, client = _start(start_cluster, 100, {})
    with client:
        for kind in ("groups", "ids"):
            assert set(client.create(kind, [f"<{number:048}>" for number in range(3_000)])) == {wire.NONE}
            listing = client.listing(kind)
            assert [listing.count(f"<{number:048}>".encode()) for number in range(3_000)] == [1] * 3_000
        client.produce_as(range(10_100), 100)
        assert 1_010_000 <= client.producer_count(range(100)) < 1_010_010


@pytest.mark.full
def test_group_configs_are_bounded(start_cluster: Start) -> None:
    admin = AdminClient({"bootstrap.servers": start_cluster(brokers=1).bootstrap})

    def alter(numbers: Iterable[int], operation: AlterConfigOpType) -> None:
        change = [ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=operation)]
        groups = [ConfigResource("group", f"{number:032000}", incremental_configs=change) for number in numbers]
        for future in admin.incremental_alter_configs(groups).values():
            future.result(LIMIT_S)

    with pytest.raises(KafkaException, match="127.0.0.1 has used its share of group_config_bytes"):
        for numbers in batched(range(1_000), 50):
            alter(numbers, AlterConfigOpType.SET)
    alter([0], AlterConfigOpType.DELETE)
    alter([1_000], AlterConfigOpType.SET)
