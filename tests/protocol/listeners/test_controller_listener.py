"""A controller listener serves Kafka's administrative APIs beside gRPC, under its own security (KIP-919)."""

import re
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from harness import http, kafka, raw, requests
from harness.authorized import AuthorizedNode
from harness.codec import Address, Client, errors
from harness.configs import DELETE, SET
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.protocol import permissions
from harness.requests import CLUSTER, DENIED, Kind, Op, acl
from harness.security import Pki
from harness.waiting import until

pytestmark = pytest.mark.full

QUORUM = dict(Topics=[dict(TopicName="__cluster_metadata", Partitions=[{}])])
MISMATCHED_ENDPOINT_TYPE, CONTROLLER_ID_NOT_REGISTERED = 114, 136


def controller(cluster: OttlaProcesses, node: int) -> Address:
    """Returns a controller's address once it has caught up."""
    until("a ready controller", 30, lambda: http.is_ready(cluster.nodes[node].http))
    return "127.0.0.1", cluster.nodes[node].controller_port


def test_a_controller_serves_every_api_that_it_advertises(start_cluster: Callable[..., OttlaProcesses]) -> None:
    settings = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    cluster = start_cluster(settings | {"super.users": "User:ANONYMOUS"}, brokers=1, controllers=1)
    raw.call(cluster.address(1), "CreateTopics", 7, **requests.create_topic(permissions.TOPIC))
    with Client(controller(cluster, 101)) as client:
        served = client.served()
        rows = [(row.api, row.request) for row in permissions.ROWS if row.api in served]
        rows += [("DescribeConfigs", dict(Resources=[dict(ResourceType=kind, ResourceName="101")])) for kind in (4, 8)]
        rows += [("IncrementalAlterConfigs", requests.set_config(*it)) for it in (
            (2, permissions.TOPIC, "remote.storage.enable", "true"), (2, permissions.TOPIC, "retention.ms", "5000"),
            (4, "", "cordoned.log.dirs", "*"), (4, "1", "cordoned.log.dirs", "*"), (4, "", "log.retention.ms", "5000"),
            (4, "1", "listener.name.plaintext.ssl.keystore.type", "PEM"), (8, "101", "root", "INFO"),
            (4, "", "ottla.remote.storage.url", "file:///none"), (4, "", "min.insync.replicas", "1"),
        )]
        for api, request in rows:
            for version in served[api]:
                client.call(api, version, **request)
        assert served.keys() - {api for api, _ in rows} <= permissions.OPEN.keys()
        client.succeed("IncrementalAlterConfigs", 1, **requests.set_config(4, "1", "cordoned.log.dirs", None))
        assert errors(client.call("DescribeCluster", 1, EndpointType=1)) == {MISMATCHED_ENDPOINT_TYPE}
        with pytest.raises(ConnectionError):
            client.call("Metadata", 12)
    assert "panicked" not in cluster.log(101)


@pytest.mark.kafka_home
def test_tools_see_the_quorum_while_no_broker_runs(start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start_cluster(brokers=1, controllers=3)
    cluster.kill(1)
    active = cluster.active_controller()
    standby = next(node for node in (101, 102, 103) if node != active)

    def tool(name: str, line: str) -> str:
        option = "--bootstrap-controller={}:{}".format(*controller(cluster, standby))
        return kafka.tool(kafka.kafka_home(), f"kafka-{name}.sh", *line.format(option).split())

    assert re.search(rf"LeaderId:\s+{active}", tool("metadata-quorum", "{} describe --status"))
    assert re.search(r"ottla.version.*FinalizedVersionLevel: 5", tool("features", "{} describe"))
    assert tool("cluster", "list-endpoints {}").count("controller") == 3
    tool("configs", "{} --alter --entity-type brokers --entity-default --add-config log.retention.ms=123456")
    assert "log.retention.ms=123456" in tool("configs", "{} --describe --entity-type brokers --entity-default")


def test_a_client_of_the_controller_listener_needs_a_login_and_a_permission(
    request: pytest.FixtureRequest, binary: Path
) -> None:
    with running(AuthorizedNode("processes", binary), request.session) as node:
        address = "127.0.0.1", node.address(1)[1] + 2
        until("a ready controller", 30, lambda: http.is_ready(node.http))
        with Client(address) as client, pytest.raises(ConnectionError):
            client.call("DescribeQuorum", 2, **QUORUM)
        with Client(address) as client:
            client.succeed("SaslHandshake", 1, Mechanism="PLAIN")
            assert errors(client.call("SaslAuthenticate", 1, AuthBytes="\0allow\0wrong"))
        with Client(address) as client:
            client.succeed("SaslHandshake", 1, Mechanism="PLAIN")
            client.succeed("SaslAuthenticate", 1, AuthBytes="\0allow\0allow-secret")
            for granted, expected in (Op.CREATE, {DENIED[Kind.CLUSTER]}), (Op.DESCRIBE, set()), (Op.CREATE, {31}):
                node.set_acls(acl("allow", granted, Kind.CLUSTER, CLUSTER))
                until("the ACL", 10, lambda: errors(client.call("DescribeQuorum", 2, **QUORUM)) == expected)
                assert errors(client.call("DescribeCluster", 1, EndpointType=2)) == expected


def test_clients_with_one_certificate_cannot_take_all_connections(
    start_cluster: Callable[..., OttlaProcesses], tmp_path: Path
) -> None:
    pki = Pki(tmp_path / "pki")
    operator, tenant = pki.issue("operator"), pki.issue("tenant")
    protocols = {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL", "ssl.client.auth": "required"}
    cluster = start_cluster(pki.settings(operator) | protocols, brokers=1)
    with ExitStack() as stack:
        for identity in [tenant] * 32 + [operator]:
            client = stack.enter_context(Client(controller(cluster, 1)))
            client.socket = pki.context(identity).wrap_socket(client.socket, server_hostname="127.0.0.1")
            with suppress(OSError):
                client.call("ApiVersions", 0)
        client.succeed("DescribeQuorum", 2, **QUORUM)


def test_only_a_controller_that_is_no_longer_a_voter_can_be_unregistered(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster(brokers=1, controllers=3)
    broker = cluster.address(1)
    gone = next(node for node in (101, 102, 103) if node != cluster.active_controller())

    def members(kind: str) -> dict[int, bytes]:
        rows = requests.only_partition(raw.call(broker, "DescribeQuorum", 2, **QUORUM))[kind]
        return {row["ReplicaId"]: row["ReplicaDirectoryId"] for row in rows}

    def unregister(node: int) -> set[int]:
        return errors(raw.call(broker, "UnregisterController", 0, ControllerId=node))

    assert (unregister(gone), unregister(7)) == ({requests.INVALID_REQUEST}, {CONTROLLER_ID_NOT_REGISTERED})
    removal = dict(ClusterId=None, VoterId=gone, VoterDirectoryId=members("CurrentVoters")[gone])
    assert not errors(raw.call(broker, "RemoveRaftVoter", 0, 30, **removal))
    cluster.kill(gone)
    assert (unregister(gone), unregister(gone)) == (set(), {CONTROLLER_ID_NOT_REGISTERED})
    until("no observer", 30, lambda: gone not in members("Observers"))
    assert any(f"unregister controller {gone}" in cluster.log(node) for node in cluster.nodes)


def test_a_controller_without_a_quorum_leader_serves_no_clients(start_cluster: Callable[..., OttlaProcesses]) -> None:
    """Its users and ACLs may be out of date."""
    cluster = start_cluster(brokers=1, controllers=3)

    def is_closed(client: Client) -> bool:
        try:
            client.call("ApiVersions", 0)
        except ConnectionError:
            return True
        return False

    with Client(address := controller(cluster, 101)) as client:
        assert not is_closed(client)
        cluster.kill(102), cluster.kill(103)
        until("the end of the connection", 30, lambda: is_closed(client))
    cluster.kill(101)
    cluster.start_node(101)
    log = cluster.log_path(101)

    def is_refused() -> bool:
        assert raw.try_call(address, "ApiVersions", 0) is None
        return "kafka clients are refused" in log.read_text()

    until("a refusal", 30, is_refused)


def test_a_controller_deletes_all_of_a_brokers_tls_configs_or_none(
    start_cluster: Callable[..., OttlaProcesses], tmp_path: Path
) -> None:
    cluster = start_cluster({"ottla.request.allowed.directories": str(tmp_path)}, brokers=1, controllers=1)
    keys = [f"listener.name.other.ssl.keystore.{name}" for name in ("type", "location")]
    (tmp_path / "store").touch()
    values = dict(zip(keys, ["PEM", str(tmp_path / "store")], strict=True))

    def alter(address: Address, names: list[str], operation: int) -> set[int]:
        configs = [dict(Name=name, ConfigOperation=operation, Value=values[name]) for name in names]
        resource = dict(ResourceType=4, ResourceName="1", Configs=configs)
        return errors(raw.call(address, "IncrementalAlterConfigs", 1, Resources=[resource]))

    assert not alter(cluster.address(1), keys, SET)
    assert alter(controller(cluster, 101), keys[:1], DELETE) == {requests.INVALID_REQUEST}
    assert not alter(controller(cluster, 101), keys, DELETE)


@pytest.mark.parametrize(("controllers", "only", "expected"), [
    (1, {101: "5"}, 5), (1, {101: "5", 2: "2"}, 2), (0, {1: "5", 3: "5"}, 1),
])
def test_every_broker_uses_the_num_partitions_of_a_dedicated_controller(
    start_cluster: Callable[..., OttlaProcesses], controllers: int, only: dict[int, str], expected: int
) -> None:
    sizes = {node: {"num.partitions": size} for node, size in only.items()}
    cluster = start_cluster(brokers=3, controllers=controllers, only=sizes)
    while cluster.active_controller() == 2:
        cluster.roll(2)
    with Client(cluster.address(2)) as client:
        (row,) = client.succeed("CreateTopics", 7, **requests.create_topic("t", partitions=-1))["Topics"]
        resource = dict(ResourceType=4, ResourceName="2", ConfigurationKeys=["num.partitions"])
        (config,) = client.succeed("DescribeConfigs", 4, Resources=[resource])["Results"][0]["Configs"]
    assert (row["NumPartitions"], config["Value"]) == (expected, str(expected))
