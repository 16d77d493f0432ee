"""The port that clients share with replication, and the log of connections that the broker closes."""

import socket
from collections.abc import Callable
from contextlib import ExitStack, suppress

import pytest

from harness import http, raw, requests, topics
from harness.batches import valid_batch
from harness.codec import Client
from harness.codes import Code
from harness.ottla import OttlaProcesses
from harness.waiting import until

StartCluster = Callable[..., OttlaProcesses]


@pytest.mark.parametrize("limit", ["max.connections", "max.connection.creation.rate"])
def test_client_connection_limits_do_not_stop_replication(start_cluster: StartCluster, limit: str) -> None:
    cluster = start_cluster(only={1: {limit: "1"}})
    with ExitStack() as stack:

        def admitted() -> Client | None:
            candidate = stack.enter_context(Client(cluster.address(1)))
            with suppress(ConnectionError):
                return candidate if candidate.served() else None
            return None

        # The other brokers are connecting just now, and each holds the only slot until its first bytes have arrived.
        client = until("the only slot", 10, admitted)
        for _ in range(60):
            stack.enter_context(Client(cluster.address(1))).send("ApiVersions", 0)
            stack.enter_context(socket.create_connection(cluster.address(1)))
        # Followers connect to broker 1 only now, when the first topic is created.
        assert raw.create(cluster.address(2), "t", 3, 10) is None
        (led,) = (number for number, one in raw.describe([cluster.address(2)], "t").items() if one.leader == 1)

        def replicated() -> bool:
            response = client.call("Produce", 7, **requests.produce_batches("t", {led: valid_batch().encode()}))
            return requests.produced(response)[led][0] == Code.NONE

        until("an acks=all write on the limited broker", 8, replicated)


def test_the_inter_broker_port_refuses_connections_until_the_broker_is_live(start_cluster: StartCluster) -> None:
    cluster = start_cluster()
    topics.create(cluster.bootstrap, "t", 3)
    cluster.kill(1, 2, 3)
    cluster.start_node(1)
    until("node 1 waits for the quorum", 30, lambda: "is recovering" in str(http.get(cluster.nodes[1].http, "/readyz")))
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(cluster.address(1))
    cluster.start_node(2)
    cluster.restart(3)
    topics.wait_in_sync(cluster, "t")


def test_a_rejected_request_is_logged_once_with_api_version_and_client(start_cluster: StartCluster) -> None:
    cluster = start_cluster(brokers=1)
    invalid = {"Fetch": (1, 0), "Metadata": (3, 4), "999": (999, 1)}
    for api, version in [*invalid.values()] * 20:
        assert not raw.exchange(cluster.address(1), api, version, b"\1")
    assert http.get(cluster.address(1), "/") is None
    log = cluster.log_path(1)
    until("a warning about the HTTP request", 10, lambda: "is over the limit" in log.read_text())
    *warnings, _ = (line for line in log.read_text().splitlines() if "closing connection" in line)
    for line, (name, (_, version)) in zip(warnings, invalid.items(), strict=True):
        assert f'api="{name}" version={version} ' in line
        assert 'client_id="test" address=127.0.0.1' in line
