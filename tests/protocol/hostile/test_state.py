"""One tenant cannot fill the coordinators or the producer state, and large state can be listed.

See the guarantee `tenant-fairness`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from harness import http, raw, requests
from harness.batches import valid_batch
from harness.cluster import Cluster
from harness.codec import Client, Message, encode, errors
from harness.codes import Code
from harness.ottla import OttlaProcesses
from harness.waiting import until

LOADING = {Code.COORDINATOR_LOAD_IN_PROGRESS, Code.COORDINATOR_NOT_AVAILABLE, Code.NOT_COORDINATOR}
LIMIT_S = 60
PARTITIONS = {"offsets.topic.num.partitions": "3", "transaction.state.log.num.partitions": "3"}

Start = Callable[..., Cluster]


def batched(items: Iterable, size: int) -> Iterator[list]:
    rest = iter(items)
    return iter(lambda: list(islice(rest, size)), [])


class Tenant(Client):
    """An anonymous client, whose address is its tenant."""

    def __init__(self, cluster: Cluster, source: str = "127.0.0.1") -> None:
        host, port = cluster.bootstrap.split(":")
        self.address = host, int(port)
        super().__init__(self.address, source=source, limit_s=LIMIT_S)

    def error_codes(self, api: str, version: int, bodies: Iterable[Message]) -> Iterator[int]:
        """Pipelines the requests, and yields an error code of each response."""
        for some in batched(bodies, 16):
            for body in some:
                self.send(api, version, **body)
            yield from [max(errors(self.receive()), default=Code.NONE) for _ in some]

    def create(self, kind: str, names: Iterable[str]) -> list[int]:
        """Creates groups with one offset or transactional ids, and returns the error codes."""
        self.call("FindCoordinator", 1, Key="any", KeyType=kind == "ids")
        api, version = ("InitProducerId", 1) if kind == "ids" else ("OffsetCommit", 5)
        bodies = [requests.init_producer(name) if kind == "ids" else requests.commit(name, "t") for name in names]
        codes = list(self.error_codes(api, version, bodies))
        for index, body in enumerate(bodies):
            if codes[index] in LOADING:
                codes[index] = until("the coordinator is loaded", LIMIT_S, lambda body=body: [
                    code for code in self.error_codes(api, version, [body]) if code not in LOADING
                ])[0]
        return codes

    def listing(self, kind: str) -> list[str]:
        if kind == "ids":
            return [row["TransactionalId"] for row in self.call("ListTransactions", 0)["TransactionStates"]]
        return [row["GroupId"] for row in self.call("ListGroups", 0)["Groups"]]

    def produce_as(self, producers: range, partitions: int) -> None:
        batches = (valid_batch(1, producer_id=id, producer_epoch=0, base_sequence=0).encode() for id in producers)
        entries = (dict.fromkeys(range(partitions), batch) for batch in batches)
        bodies = (requests.produce_batches("t", entry, TimeoutMs=60_000) for entry in entries)
        assert set(self.error_codes("Produce", 7, bodies)) == {Code.NONE}

    def producer_count(self, partitions: Sequence[int]) -> int:
        """Derives the number of producers from the size of the response, in which each has 37 bytes."""
        request = encode("DescribeProducers", 0, dict(Topics=[dict(Name="t", PartitionIndexes=partitions)]))
        return (len(self.exchange(request[4:])) - 4 - 9 * len(partitions)) // 37


def _start(start_cluster: Start, partitions: int, settings: dict[str, str]) -> tuple[Cluster, Tenant]:
    cluster = start_cluster(PARTITIONS | settings, brokers=1)
    client = Tenant(cluster)
    client.succeed("CreateTopics", 4, **requests.create_topic("t", partitions))
    plain = dict.fromkeys(range(partitions), valid_batch().encode())
    until("the topic is served", LIMIT_S, lambda: not any(
        code for code, _ in raw.produce(client.address, "t", plain).values()
    ))
    return cluster, client


def test_a_tenants_limit_on_coordinator_state_still_holds_after_a_restart(start_cluster: Start) -> None:
    cluster, greedy = _start(start_cluster, 1, {"ottla.state.bytes.max": str(2 << 20)})
    names = [f"{number:032000}" for number in range(64)]
    for kind in ("groups", "ids"):
        # One request at a time, or a name whose coordinator is still loading would lose its place in the quota.
        assert {greedy.create(kind, [name])[0] for name in names} == {Code.NONE, Code.POLICY_VIOLATION}
        assert greedy.create(kind, names[:1]) == [Code.NONE]
    greedy.close()
    cluster.stop(node := cluster.node_ids[0])
    cluster.restart(node)
    with Tenant(cluster) as greedy, Tenant(cluster, "127.0.0.2") as other:
        for kind in ("groups", "ids"):
            until("all partitions are loaded", LIMIT_S, lambda kind=kind: names[0] in greedy.listing(kind))
            assert greedy.create(kind, names[-1:]) == [Code.POLICY_VIOLATION]
            assert other.create(kind, names[-1:]) == [Code.NONE]
    until("the refusal is logged", LIMIT_S, lambda: 'tenant="127.0.0.1"' in cluster.log_tail(node, 1_000))


@pytest.mark.full
def test_a_partition_with_too_many_producers_evicts_no_producer_of_another_partition(start_cluster: Start) -> None:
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
def test_large_listings_of_groups_and_transactions_have_every_entry_once(start_cluster: Start) -> None:
    _, client = _start(start_cluster, 100, {})
    with client:
        for kind in ("groups", "ids"):
            assert set(client.create(kind, [f"<{number:048}>" for number in range(3_000)])) == {Code.NONE}
            assert sorted(client.listing(kind)) == [f"<{number:048}>" for number in range(3_000)]
        client.produce_as(range(10_100), 100)
        assert 1_010_000 <= client.producer_count(range(100)) < 1_010_010


def alter_groups(admin: AdminClient, names: Iterable[str], operation: AlterConfigOpType) -> None:
    change = [ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=operation)]
    groups = [ConfigResource("group", name, incremental_configs=change) for name in names]
    for future in admin.incremental_alter_configs(groups).values():
        future.result(LIMIT_S)


@pytest.mark.full
def test_the_memory_for_group_configs_is_limited(start_cluster: Start) -> None:
    admin = AdminClient({"bootstrap.servers": start_cluster(brokers=1).bootstrap})
    names = [f"{number:032000}" for number in range(1_001)]
    with pytest.raises(KafkaException, match="127.0.0.1 has used its share of group_config_bytes"):
        for some in batched(names[:-1], 50):
            alter_groups(admin, some, AlterConfigOpType.SET)
    alter_groups(admin, names[:1], AlterConfigOpType.DELETE)
    alter_groups(admin, names[-1:], AlterConfigOpType.SET)


@pytest.mark.full
@pytest.mark.alone
def test_many_small_changes_to_large_metadata_get_no_broker_fenced(cluster: OttlaProcesses) -> None:
    def change(number: int) -> None:
        alter_groups(AdminClient({"bootstrap.servers": cluster.bootstrap}), [f"new-{number}"], AlterConfigOpType.SET)

    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for names in batched(map(str, range(20_000)), 2_000):
        alter_groups(admin, names, AlterConfigOpType.SET)
    with ThreadPoolExecutor(32) as pool:
        list(pool.map(change, range(128)))
    assert not any(http.metric(node.http, http.FENCINGS) for node in cluster.nodes.values())
