"""The surviving brokers make clients refresh metadata when a leader freezes, and still list a fenced broker.

See docs/internals/replication.md#refresh-hints and docs/internals/replication.md#no-worse-than-kafka.
"""

import itertools
import time
from contextlib import ExitStack

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import verify
from harness import raw, requests, topics
from harness.batches import valid_batch
from harness.codec import Client, errors
from harness.codes import Code
from harness.flow import await_flow, warm_up
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timed]

TOPIC, PARTITIONS, RATE = "silent", 3, 60.0
_LIMIT_S = 60
#: Longer than every wait of the test, so that only a metadata refresh hint can make clients leave the frozen node.
_NO_TIMEOUT = {"socket.timeout.ms": 300_000}
_producer_ids = itertools.count(1 << 40)


@pytest.mark.parametrize("is_controller", [False, True], ids=["broker", "controller"])
def test_a_librdkafka_producer_leaves_a_frozen_leader(world: World, is_controller: bool) -> None:
    with world.cluster() as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        settings = _NO_TIMEOUT | {"message.timeout.ms": 300_000}
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, RATE, client=settings) as load:
            warm_up(load, PARTITIONS)
            active = cluster.wait_controller()
            victim = next(node for node in cluster.node_ids if (node == active) == is_controller)
            assert victim in {partition.leader for partition in topics.wait_in_sync(cluster, TOPIC).values()}
            cluster.pause(victim)
            try:
                until("a stopped process", 5, lambda: cluster.is_paused(victim))
                world.confirm_fault(f"node {victim} is paused")
                world.measure("the producer resumed after", f"{await_flow(load, range(PARTITIONS), _LIMIT_S):.1f} s")
            finally:
                cluster.resume(victim)
        verify(world, cluster, TOPIC, load)
        world.verdict()


@pytest.mark.parametrize("fault", ["pause", "kill", "stop"])
def test_only_clients_that_need_it_get_a_metadata_refresh_hint_after_a_leader_freezes(world: World, fault: str) -> None:
    with world.cluster() as cluster, ExitStack() as stack:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        topics.create(cluster.bootstrap, "unrelated", 1)
        survivor = topics.wait_in_sync(cluster, "unrelated")[0].leader
        led = {state.leader: index for index, state in topics.wait_in_sync(cluster, TOPIC).items()}
        active = cluster.wait_controller()
        victim = next(node for node in cluster.node_ids if node not in (survivor, active))
        address = cluster.address(survivor)
        names = ("consumer", "librdkafka", "unrelated", "old", "idempotent", "misdirected", "plain", "transactional")
        clients = {name: stack.enter_context(Client(address)) for name in names}
        ids = {name: _topic_id(cluster, survivor, name) for name in (TOPIC, "unrelated")}
        for name, client in clients.items():
            software = name if name == "librdkafka" else "apache-kafka-java"
            client.succeed("ApiVersions", 3, ClientSoftwareName=software, ClientSoftwareVersion="1")

        def fetch(client: str, version: int = 13, topic: str = TOPIC) -> set[int]:
            request = requests.fetch(topic, ids[topic], led[survivor] if topic == TOPIC else 0)
            return errors(clients[client].call("Fetch", version, **request))

        def produce(client: str, leader: int = survivor) -> list[int]:
            """Produces to a partition of `leader`, and returns the brokers that the response lists with port 0."""
            producer = dict(producer_id=next(_producer_ids), producer_epoch=0, base_sequence=0)
            batch = valid_batch(**({} if client == "plain" else producer)).encode()
            request = requests.produce_batches(TOPIC, {led[leader]: batch})
            request["TransactionalId"] = client if client == "transactional" else None
            response = clients[client].call("Produce", 10, **request)
            assert errors(response) == (set() if leader == survivor else {Code.NOT_LEADER_OR_FOLLOWER})
            return [node["NodeId"] for node in response.get("NodeEndpoints", []) if node["Port"] == 0]

        getattr(cluster, fault)(victim)
        until("a new leader", _LIMIT_S, lambda: raw.describe([address], TOPIC)[led[victim]].leader not in (-1, victim))
        world.confirm_fault(f"node {victim} lost its leadership")
        if fault == "pause":
            assert until("a prompt", _LIMIT_S, lambda: fetch("consumer")) == {Code.REPLICA_NOT_AVAILABLE}
            assert produce("idempotent") == [victim]
            (third,) = set(cluster.node_ids) - {survivor, victim}
            assert produce("misdirected", third) == [victim]
        assert not fetch("consumer") and not produce("idempotent")
        assert not fetch("librdkafka")
        assert not produce("plain")
        assert not produce("transactional")
        assert not fetch("unrelated", topic="unrelated")
        assert not fetch("old", version=12)
        clients["new"] = stack.enter_context(Client(address))
        clients["new"].succeed("ApiVersions", 3, ClientSoftwareName="apache-kafka-java", ClientSoftwareVersion="1")
        assert not fetch("new")


def test_a_produce_that_waited_for_a_frozen_broker_returns_a_metadata_refresh_hint(world: World) -> None:
    with world.cluster() as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        led = {state.leader: index for index, state in topics.wait_in_sync(cluster, TOPIC).items()}
        survivor = cluster.wait_controller()
        victim = next(node for node in cluster.node_ids if node != survivor)
        cluster.pause(victim)
        until("a stopped process", 5, lambda: cluster.is_paused(victim))
        world.confirm_fault(f"node {victim} is paused")
        batch = valid_batch(producer_id=next(_producer_ids), producer_epoch=0, base_sequence=0).encode()
        request = requests.produce_batches(TOPIC, {led[survivor]: batch}, TimeoutMs=_LIMIT_S * 1000)
        response = raw.call(cluster.address(survivor), "Produce", 10, _LIMIT_S, **request)
        assert not errors(response)
        assert [node["NodeId"] for node in response.get("NodeEndpoints", []) if node["Port"] == 0] == [victim]


@pytest.mark.parametrize("fault", ["kill", "stop"])
def test_metadata_responses_to_producers_and_consumers_list_a_fenced_broker_for_9_seconds(
    world: World, fault: str
) -> None:
    with world.cluster() as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)

        def listed(names: list[dict] | None, software: str = "other") -> set[int]:
            with Client(cluster.address(1)) as client:
                client.succeed("ApiVersions", 3, ClientSoftwareName=software, ClientSoftwareVersion="1")
                return {broker["NodeId"] for broker in client.call("Metadata", 12, Topics=names)["Brokers"]}

        named = [{"Name": TOPIC}]
        began = time.monotonic()
        getattr(cluster, fault)(2)
        until("the fencing", _LIMIT_S, lambda: listed([]) == {1, 3})
        world.confirm_fault("node 2 is fenced")
        assert listed(None) == listed(named, software="ottla-client") == {1, 3}
        until("the end of the listing", _LIMIT_S, lambda: listed(named) == {1, 3}, poll_s=0.2)
        assert time.monotonic() - began >= 9


def _topic_id(cluster: OttlaProcesses, node: int, topic: str) -> bytes:
    response = raw.call(cluster.address(node), "Metadata", 12, **requests.metadata(topic))
    return response["Topics"][0]["TopicId"]
