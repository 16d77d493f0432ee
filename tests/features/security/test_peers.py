"""Only authenticated peers with CLUSTER_ACTION reach gRPC, on the controller port and on the shared port.

See the guarantee `access-control`.
"""

import re
import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from features.security import grpc
from features.security.identity_provider import AUDIENCE, ISSUER, IdentityProvider
from harness import http
from harness.credentials import Credentials, settings
from harness.ottla import OttlaProcesses, Start
from harness.ports import free_block
from harness.process import spawned
from harness.security import Pki, for_listener, jaas
from harness.waiting import until

_MUTUAL_TLS = {f"listener.name.{name}.ssl.client.auth": "required" for name in ("plaintext", "controller")}


@pytest.fixture
def credentials(binary: Path, workspace: Path) -> Credentials:
    return Credentials(binary, workspace).generate()


def _ports(cluster: OttlaProcesses) -> tuple[int, int]:
    return cluster.nodes[1].kafka_port, cluster.nodes[1].controller_port


@pytest.mark.parametrize("protocol", ["SASL_SSL", pytest.param("SASL_PLAINTEXT", marks=pytest.mark.full)])
def test_a_grpc_peer_needs_a_login_and_the_cluster_action_permission(
    credentials: Credentials, start_cluster: Start, protocol: str
) -> None:
    cluster = start_cluster(settings(credentials, protocol), brokers=1)
    # A super user's certificate does not replace the SASL login.
    tls = credentials.context(credentials.node) if protocol == "SASL_SSL" else None
    for port in _ports(cluster):
        assert grpc.admits(port, tls, "node")
        assert not grpc.admits(port)
        assert not grpc.admits(port, tls)
        assert not grpc.admits(port, tls, "node", "wrong")
        assert not grpc.admits(port, tls, "alice")
    assert re.search("access denied.*User:alice.*CLUSTER_ACTION", cluster.log(1))
    assert ("PLAIN without TLS" in cluster.log(1)) == (tls is None)
    assert "-secret" not in cluster.log(1)

    admin = cluster.cli.with_config(credentials.admin).using({"security.protocol": protocol})
    admin.run("acl add alice cluster_action --cluster")
    revoked, kept = ([grpc.connect(port, tls, user) for port in _ports(cluster)] for user in ("alice", "node"))
    assert all(map(grpc.ping, revoked))
    admin.run("acl delete alice cluster_action --cluster")
    expected = [False, False, True, True]
    until("only alice is disconnected", 10, lambda: list(map(grpc.ping, revoked + kept)) == expected, poll_s=0.1)


@pytest.mark.parametrize("authorizer", [True, pytest.param(False, marks=pytest.mark.full)])
def test_a_grpc_peer_needs_a_trusted_certificate(
    binary: Path, credentials: Credentials, start_cluster: Start, authorizer: bool
) -> None:
    extra = {} if authorizer else _MUTUAL_TLS | {"authorizer.class.name": "", "super.users": ""}
    cluster = start_cluster(settings(credentials, "SSL") | extra, brokers=1)
    foreign = Credentials(binary, credentials.directory / "foreign").generate()
    for port in _ports(cluster):
        assert grpc.admits(port, credentials.context(credentials.node))
        assert not grpc.admits(port)
        assert not grpc.admits(port, credentials.context())
        assert not grpc.admits(port, credentials.context(foreign.node))


@pytest.mark.full
@pytest.mark.parametrize(
    ("protocol", "mechanism"), [("SSL", "PLAIN"), ("SASL_PLAINTEXT", "PLAIN"), ("SASL_SSL", "SCRAM-SHA-512")]
)
def test_transactions_replicate_in_a_new_secured_cluster_formed_from_bootstrap_servers(
    binary: Path, credentials: Credentials, protocol: str, mechanism: str
) -> None:
    extra = settings(credentials, protocol, mechanism) | _MUTUAL_TLS | {"ottla.http.metrics.public": "true"}
    cluster = OttlaProcesses(binary, extra=extra)
    servers = ",".join(f"127.0.0.1:{node.controller_port}" for node in cluster.nodes.values())
    for node in cluster.node_ids:
        cluster.reconfigure(node, {"controller.quorum.voters": "", "controller.quorum.bootstrap.servers": servers})
    admin = cluster.cli.with_config(credentials.admin).using(
        {"security.protocol": protocol, "ssl.keystore.type": "PEM", "ssl.keystore.location": credentials.node}
    )
    with cluster:
        admin.run("topic create t -p 3 --replication-factor 3 --config min.insync.replicas=3")
        cluster.kill(1, 2, 3)
        cluster.start()
        for partition in range(3):
            admin.run(f"produce t --partition {partition} --transactional-id tx", stdin=f"{partition}\n")
        assert sorted(admin.run("consume t --from-beginning --max-messages 3").out.split()) == ["0", "1", "2"]
        page = http.get(cluster.nodes[1].http, "/metrics/cluster", 10)[1]
        assert page.count('kafka_topic_partition_current_offset{topic="t"') == 3
        assert not re.search("login failed|access denied|does not authenticate", cluster.log(1))


@pytest.mark.full
def test_nodes_the_cli_and_http_log_in_with_oauth(credentials: Credentials, start_cluster: Start, pki: Pki) -> None:
    provider = IdentityProvider(pki.directory)
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(pki.ca)}
    entry = jaas("OAUTHBEARER", clientId="node", clientSecret="secret", **trust)
    with provider.serve(pki.issue("provider")) as url:
        endpoint = {"sasl.oauthbearer.token.endpoint.url": url}
        server = settings(credentials, "SASL_PLAINTEXT", "OAUTHBEARER") | endpoint | {
            "sasl.enabled.mechanisms": "OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url": provider.jwks.as_uri(),
            "sasl.oauthbearer.expected.audience": AUDIENCE, "sasl.oauthbearer.expected.issuer": ISSUER,
            "ottla.http.security.listener.name": "PLAINTEXT",
        }
        for name in ("PLAINTEXT", "CONTROLLER"):
            server |= for_listener(name, {"oauthbearer.sasl.jaas.config": entry})
        cluster = start_cluster(server)
        client = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "sasl.jaas.config": entry}
        admin = cluster.cli.with_config(credentials.admin).using(client | endpoint)
        admin.run("topic create t -p 1 --replication-factor 3 --config min.insync.replicas=3")
        admin.run("produce t", stdin="x\n")
        url = f"http://127.0.0.1:{cluster.nodes[1].http[1]}/metrics/cluster"
        admin.run(f"healthcheck --timeout-ms 20000 --url {url}")
        assert http.get(cluster.nodes[1].http, "/metrics/cluster", 10)[0] == 401


@pytest.mark.full
def test_a_broker_joins_once_it_has_a_password_and_an_acl(binary: Path, credentials: Credentials) -> None:
    entry = jaas("SCRAM-SHA-512", username="two", password="two-secret")
    login = {f"listener.name.{name}.scram-sha-512.sasl.jaas.config": entry for name in ("plaintext", "controller")}
    with OttlaProcesses(binary, brokers=2, controllers=1, extra=settings(credentials)) as cluster:
        admin = cluster.cli.with_config(credentials.admin)
        cluster.stop(2)
        cluster.reconfigure(2, login)
        cluster.start_node(2)
        until("the broker reports its rejection", 30, lambda: "cannot log in to another node" in cluster.log(2))
        admin.run("user set two --password-stdin", stdin="two-secret\n")
        until("the controller denies it", 30, lambda: re.search("access denied.*User:two", cluster.log(101)))
        assert not cluster.is_serving(2)
        admin.run("acl add two cluster_action --cluster")
        cluster.wait_ready(2)
        admin.run("topic create t -p 2 --replication-factor 2 --config min.insync.replicas=2")
        cluster.kill(*cluster.node_ids)
        cluster.start()
        for partition in range(2):
            admin.run(f"produce t --partition {partition}", stdin="x\n")


@pytest.mark.full
def test_sasl_sessions_between_nodes_expire_unless_the_node_reauthenticates(
    credentials: Credentials, start_cluster: Start
) -> None:
    cluster = start_cluster(settings(credentials, mechanism="PLAIN") | {"connections.max.reauth.ms": "2000"})
    admin = cluster.cli.with_config(credentials.admin)
    admin.run("topic create t -p 3 --replication-factor 3")
    admin.run("acl add alice cluster_action --cluster")
    before = cluster.active_controller(), admin.json("topic describe t")
    for port in 2 * _ports(cluster):
        with grpc.connect(port, credentials.context(), "alice") as peer:
            until("the session expires", 10, lambda peer=peer: not grpc.ping(peer), poll_s=0.1)
    assert (cluster.active_controller(), admin.json("topic describe t")) == before
    admin.run("produce t", stdin="x\n")


@pytest.mark.full
def test_connections_are_limited_without_locking_out_nodes(credentials: Credentials, start_cluster: Start) -> None:
    # With a limit of eleven connections between nodes, one address may hold at most eight.
    cluster = start_cluster(settings(credentials, "SASL_PLAINTEXT") | {"ottla.peer.connections.max": "11"}, brokers=1)
    for port in _ports(cluster):
        with ExitStack() as stack:
            idle = []
            for _ in range(300):
                idle.append(stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=5)))
                idle[-1].sendall(grpc.PREFACE)
            assert idle[0].recv(1) == b"", "the oldest unfinished login is evicted"
            peers = [stack.enter_context(peer) for _ in range(10) if (peer := grpc.connect(port, user="node"))]
            assert 4 <= len(peers) <= 8
    assert cluster.is_serving(1)


@pytest.mark.full
def test_plaintext_between_nodes_starts_with_a_warning(credentials: Credentials, start_cluster: Start) -> None:
    cluster = start_cluster(settings(credentials) | {
        "listener.security.protocol.map": "PLAINTEXT:SASL_SSL,CONTROLLER:PLAINTEXT",
        "super.users": "User:node;User:ANONYMOUS",
    }, brokers=1)
    assert re.search("WARN.*does not authenticate its peers.*CONTROLLER", cluster.log(1))


def test_the_implicit_controller_listener_of_a_single_node_is_not_reachable_from_outside(
    binary: Path, credentials: Credentials
) -> None:
    port, config, log = free_block(2), credentials.directory / "single.properties", credentials.directory / "log"
    values = settings(credentials) | {
        "listener.security.protocol.map": "PLAINTEXT:SASL_SSL", "listeners": f"PLAINTEXT://127.0.0.1:{port}",
        "http.listener": f"127.0.0.1:{port + 1}", "log.dirs": credentials.directory / "data",
    }
    config.write_text("".join(f"{key}={value}\n" for key, value in values.items() if "name.controller" not in key))
    with spawned([binary, "server", "--config", config], log):
        until("the node is ready", 30, lambda: http.is_ready(("127.0.0.1", port + 1)))
        controller = int(re.search(r"starting controller.*127\.0\.0\.1:(\d+)", log.read_text())[1])
        assert not grpc.admits(controller)
        assert not grpc.admits(controller, user="node")
        statuses = [http.get(("127.0.0.1", port + 1), path, 10)[0] for path in ("/metrics", "/metrics/cluster")]
        assert statuses == [200, 403], "unconfigured HTTP serves only the public endpoints"


@pytest.mark.full
def test_an_administrator_cannot_lock_the_nodes_out(
    credentials: Credentials, start_cluster: Start, tmp_path: Path
) -> None:
    cluster = start_cluster(settings(credentials) | {"ottla.request.allowed.directories": str(tmp_path)}, brokers=1)
    admin, other, both = cluster.cli.with_config(credentials.admin), Pki(tmp_path / "other"), tmp_path / "both"
    assert "switch all nodes to another user" in admin.run("user delete node", code=1).all

    change = "config set broker/1 listener.name.plaintext.ssl.{}.location={}".format
    successor = other.issue("node").store
    for wrong in change("truststore", other.ca), change("keystore", successor):
        assert "could no longer connect" in admin.run(wrong, code=1).all
    both.write_text(credentials.ca.read_text() + other.ca.read_text())
    admin.run(change("truststore", both))
    elsewhere = other.issue("elsewhere", hosts="DNS:elsewhere").store
    assert "not valid for name" in admin.run(change("keystore", elsewhere), code=1).all
    admin.run(change("keystore", successor))
