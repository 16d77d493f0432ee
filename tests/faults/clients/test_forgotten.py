"""No client stores a record twice if the partition forgets its producer between a batch and the retry.

See the guarantee `idempotent-writes`.
"""

import time
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka.admin import NewTopic

from faults.clients import fleet
from faults.clients.events import PARTITIONS, ROUND_S, Kind, Role
from faults.clients.fleet import LIBRARIES, Client
from harness import codec, http, requests, topics
from harness.batches import valid_batch
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.kafka_home, pytest.mark.timeout(600)]

#: Longer than Java's `delivery.timeout.ms`.
_LIMIT_S = 180
_SETTINGS = {"ottla.state.bytes.max": str(1 << 20), "min.insync.replicas": "2"}
#: Longer than the default `request.timeout.ms` of every library.
_PAUSE_S = 45
_FLOOD_IDS = range(600)
_NEED_A_NEW_PRODUCER = ("kafka-python 2.3", "aiokafka 0.15")


def _flood(leader: codec.Client, topic: str) -> None:
    for producer_id in _FLOOD_IDS:
        for sequence in range(2):
            batch = valid_batch(1, producer_id=producer_id, producer_epoch=0, base_sequence=sequence).encode()
            leader.succeed("Produce", 7, **requests.produce_batches(topic, {0: batch}, Acks=1))


def _has_only_flood(leader: codec.Client, topic: str) -> bool:
    response = leader.succeed("DescribeProducers", 0, Topics=[dict(Name=topic, PartitionIndexes=[0])])
    return all(row["ProducerId"] in _FLOOD_IDS for row in response["Topics"][0]["Partitions"][0]["ActiveProducers"])


def test_every_client_reports_an_error_for_a_retry_after_its_producer_state_was_evicted(
    start_cluster: Callable[..., OttlaProcesses], workspace: Path
) -> None:
    cluster = start_cluster(_SETTINGS, brokers=2, controllers=1)
    clients = [
        Client(library, Role.IDEMPOTENT if Role.IDEMPOTENT in library.roles else Role.DEFAULT, library.slug)
        for library in LIBRARIES
    ]
    admin, node = topics.admin(cluster.bootstrap), cluster.nodes[1]
    new = [NewTopic(client.name, PARTITIONS, replica_assignment=[[1, 2]] * PARTITIONS) for client in clients]
    for creation in admin.create_topics(new).values():
        creation.result(_LIMIT_S)

    def await_progress(some: list[Client]) -> None:
        since = time.monotonic()
        until("progress", _LIMIT_S, lambda: all(client.has_worked_since(since) for client in some), ROUND_S)

    def has_failed(client: Client) -> bool:
        return any(event.kind is not Kind.DONE for event in client.events)

    with fleet.running(clients, f"{node.host}:{node.kafka_port}", workspace):
        await_progress(clients)
        cluster.pause(2)
        time.sleep(_PAUSE_S)  # The leader appends batches, and their requests time out.
        with codec.Client(node.address) as leader:
            for client in clients:
                _flood(leader, client.name)
            until("the evictions", _LIMIT_S, lambda: all(_has_only_flood(leader, client.name) for client in clients))
        cluster.resume(2)
        until("an error in every client", _LIMIT_S, lambda: all(map(has_failed, clients)), ROUND_S)
        await_progress([client for client in clients if client.library.title not in _NEED_A_NEW_PRODUCER])
    assert http.metric(node.http, "ottla_broker_forgotten_producer_batches_total")
    for client in clients:
        records = LogReader(cluster.bootstrap, client.name)
        values = [record.value for record in records if record.partition == 0 and record.value.isdigit()]
        assert values and len(values) == len(set(values)), client.name
