"""No default setting or revoked credential grants administrative rights, and HTTP is closed by default."""

import re
import shutil
import socket
from pathlib import Path

import pytest
import requests

from features.security import grpc
from features.security.identity_provider import AUDIENCE, ISSUER, IdentityProvider
from harness import containers, http
from harness.cli import Cli
from harness.codec import Client
from harness.credentials import Credentials, settings
from harness.ottla import OttlaProcesses, Start
from harness.ports import free_block
from harness.process import spawned
from harness.security import jaas
from harness.waiting import until

pytestmark = pytest.mark.full
_FALLBACK = {"allow.everyone.if.no.acl.found": "true"}
_HTTP_LOGIN = {"ottla.http.security.listener.name": "PLAINTEXT"}


@pytest.fixture
def credentials(binary: Path, workspace: Path) -> Credentials:
    return Credentials(binary, workspace).generate()


def _admin(credentials: Credentials, cluster: OttlaProcesses) -> Cli:
    return cluster.cli.with_config(credentials.admin).using({"security.protocol": "SASL_PLAINTEXT"})


def _url(cluster: OttlaProcesses, path: str) -> str:
    return "http://{}:{}/{}".format(*cluster.nodes[1].http, path)


def test_allow_everyone_if_no_acl_found_does_not_allow_impersonating_a_node_or_user(
    credentials: Credentials, start_cluster: Start
) -> None:
    cluster = start_cluster(settings(credentials, "SASL_PLAINTEXT") | _FALLBACK, brokers=1)
    node, alice = cluster.nodes[1], _admin(credentials, cluster).login("alice")
    assert not any(grpc.admits(port, user="alice") for port in (node.kafka_port, node.controller_port))
    client = Client(node.address)
    client.succeed("SaslHandshake", 1, Mechanism="PLAIN")
    client.succeed("SaslAuthenticate", 1, AuthBytes="\0alice\0alice-secret")
    with pytest.raises(ConnectionError):
        client.call("ApiVersions", 3, ClientSoftwareName="t", ClientSoftwareVersion="1", tags={20_309: b'"Node"'})
    for command in ("user set admin", "acl add alice cluster_action --cluster"):
        assert "CLUSTER_AUTHORIZATION_FAILED" in alice.run(command, code=1).all
    alice.run("topic create open")
    alice.run("acl add alice all --topic open")


def test_allow_everyone_if_no_acl_found_does_not_allow_changing_a_truststore(
    credentials: Credentials, start_cluster: Start
) -> None:
    cluster = start_cluster(settings(credentials) | _FALLBACK, brokers=1)
    admin = cluster.cli.with_config(credentials.admin)
    change = f"config set broker/1 listener.name.plaintext.ssl.truststore.location={credentials.ca}"
    assert "CLUSTER_AUTHORIZATION_FAILED" in admin.login("alice").run(change, code=1).all
    admin.run(change)


@pytest.mark.parametrize(
    ("protocol", "principal"), [("PLAINTEXT", "User:ANONYMOUS"), ("SSL", "User:CN=node"), ("SASL_SSL", "User:node")]
)
def test_a_node_authorized_only_by_allow_everyone_if_no_acl_found_refuses_to_start(
    binary: Path, credentials: Credentials, protocol: str, principal: str
) -> None:
    port, config = free_block(2), credentials.directory / "relying.properties"
    values = settings(credentials, protocol) | _FALLBACK | {
        "super.users": "User:admin", "process.roles": "broker,controller", "node.id": 1, "http.listener": "",
        "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{port + 1}",
        "controller.listener.names": "CONTROLLER", "controller.quorum.voters": f"1@127.0.0.1:{port + 1}",
        "log.dirs": credentials.directory / "data",
    }
    config.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
    done = Cli(binary, limit_s=20).run("server --config", config, code=2)
    assert f"must list {principal} on every node" in done.err, done


def test_a_password_change_disconnects_other_nodes_unless_they_share_this_nodes_user(
    binary: Path, credentials: Credentials
) -> None:
    entry = jaas("SCRAM-SHA-512", username="two", password="two-secret")
    server = settings(credentials, "SASL_PLAINTEXT")
    server["super.users"] += ";User:two"
    server["ottla.scram.initial.users"] += ",SCRAM-SHA-512=[name=two,password=two-secret]"
    login = {f"listener.name.{name}.scram-sha-512.sasl.jaas.config": entry for name in ("plaintext", "controller")}
    with OttlaProcesses(binary, brokers=2, controllers=1, extra=server, only={2: login}) as cluster:
        admin = _admin(credentials, cluster)
        admin.run("user set node")
        admin.run("user set two")
        until("broker 2 is disconnected", 30, lambda: not cluster.is_serving(2))
        assert set(re.findall(r"credential of (\S+) was revoked", cluster.log(101))) == {"User:two"}
        assert cluster.is_serving(1)


def test_a_controller_without_metadata_accepts_only_its_own_initial_scram_user(
    binary: Path, credentials: Credentials
) -> None:
    server = settings(credentials, "SASL_PLAINTEXT")
    entry = jaas("SCRAM-SHA-512", username="admin", password=credentials.librdkafka()["sasl.password"])
    login = {"listener.name.controller.scram-sha-512.sasl.jaas.config": entry}
    with OttlaProcesses(binary, brokers=1, controllers=2, extra=server, only={1: login}) as cluster:
        cluster.kill(101, 102)
        shutil.rmtree(cluster.nodes[101].data)
        cluster.start_node(101)
        cluster.wait_logged(101, "only its own SCRAM user, not User:admin", 30)


def test_metrics_reveal_no_topic_or_user_names_without_a_login(credentials: Credentials, start_cluster: Start) -> None:
    cluster = start_cluster(settings(credentials, "SASL_PLAINTEXT") | _HTTP_LOGIN, brokers=1)
    admin, login = _admin(credentials, cluster), ("node", "node-secret")
    admin.run("topic create hidden")
    admin.run("quota set --user admin producer_byte_rate=1000000")
    admin.run("produce hidden", stdin="x\n")
    page = requests.get(_url(cluster, "metrics"), auth=login, timeout=20).text
    assert 'topic="hidden"' in page and 'user="admin"' in page
    page = requests.get(_url(cluster, "metrics"), timeout=20).text
    assert http.ACTIVE_CONTROLLER in page and not re.findall('.*(?:hidden|(?<!kind=)"admin").*', page)
    assert requests.get(_url(cluster, "metrics/cluster"), timeout=20).status_code == 401


def test_http_refuses_anonymous_clients_if_all_kafka_listeners_require_a_login(
    credentials: Credentials, start_cluster: Start
) -> None:
    cluster = start_cluster(settings(credentials) | _FALLBACK | {
        "listener.security.protocol.map": "PLAINTEXT:SASL_SSL,CONTROLLER:SASL_SSL,WEB:PLAINTEXT",
        "ottla.http.security.listener.name": "WEB",
    }, brokers=1)
    for path in ("topics", "metrics/cluster"):
        assert requests.get(_url(cluster, path), timeout=20).status_code == 403, path


def test_a_console_session_from_an_oauth_token_ends_after_connections_max_reauth_ms(
    credentials: Credentials, start_cluster: Start
) -> None:
    provider = IdentityProvider(credentials.directory)
    cluster = start_cluster(settings(credentials, "SASL_PLAINTEXT") | _HTTP_LOGIN | {
        "listener.name.plaintext.sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER",
        "listener.name.plaintext.oauthbearer.connections.max.reauth.ms": "1000",
        "sasl.oauthbearer.jwks.endpoint.url": provider.jwks.as_uri(), "sasl.oauthbearer.expected.audience": AUDIENCE,
        "sasl.oauthbearer.expected.issuer": ISSUER,
    }, brokers=1)
    with requests.Session() as session:
        response = session.post(_url(cluster, "login"), {"token": provider.token()}, allow_redirects=False)
        assert response.status_code == 303
        until("the session ends", 20, lambda: session.get(_url(cluster, "topics")).status_code == 401, poll_s=0.2)


@pytest.mark.isolated("net")
def test_the_http_port_binds_to_the_same_host_as_the_kafka_listener(binary: Path, workspace: Path) -> None:
    config = workspace / "server.properties"
    config.write_text(f"listeners=PLAINTEXT://127.0.0.1:{free_block(1)}\nlog.dirs={workspace / 'data'}\n")
    with spawned([binary, "server", "--config", config], workspace / "log"):
        until("the node is ready", 30, lambda: http.is_ready(("127.0.0.1", 8080)))
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.2", 8080))


def test_dev_credentials_gives_each_host_only_its_own_secrets(binary: Path, credentials: Credentials) -> None:
    hosts = credentials.directory / "hosts"
    Cli(binary).run("dev-credentials", credentials.directory, "--hosts=a,b", f"--per-host={hosts}")
    mounted = "".join(file.read_text() for file in (hosts / "a").iterdir())
    for name in ("admin.password", "ca.key", "node.pem", "hosts/b/node.pem"):
        assert (credentials.directory / name).read_text().strip() not in mounted, name
    assert "saltedpassword" not in mounted and "connections.max.reauth.ms" in mounted
    compose = (containers.DEPLOY / "docker-compose.secure.yml").read_text()
    for node in "123":
        assert f"- secrets-{node}:/etc/ottla/hosts/broker-{node}\n" in compose
        assert f'service: broker-{node}}}\n    volumes: ["secrets-{node}:/etc/ottla/credentials:ro"]' in compose
    assert compose.count("credentials:/etc") == 1
