"""A credential with which nodes log in to each other is tried before the cluster relies on it."""

import ssl
from pathlib import Path

import pytest

from harness.cli import Cli
from harness.credentials import Credentials, settings
from harness.ottla import Start
from harness.ports import free_block
from harness.security import Pki
from harness.waiting import until

_MUTUAL_TLS = {
    "listener.security.protocol.map": "PLAINTEXT:SSL,CONTROLLER:SSL", "ssl.client.auth": "required",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:CN=node;User:CN=admin",
}


def assert_unsafe(cli: Cli, reason: str) -> None:
    until(f"{reason!r} in the health", 30, lambda: reason in cli.attempt("cluster health").all, poll_s=0.3)
    assert reason in cli.run("cluster health --safe-to-stop 1", code=1).all


def test_a_certificate_that_the_peers_would_reject_is_not_used(pki: Pki, start_cluster: Start) -> None:
    node = pki.issue("node")
    admin = pki.issue("admin")
    cluster = start_cluster(_MUTUAL_TLS | pki.settings(node))
    config = pki.directory / "client.properties"
    config.write_text("security.protocol=SSL\n")
    cli = cluster.cli.with_config(config).using(pki.settings(admin))

    def served() -> str:
        return ssl.get_server_certificate(("127.0.0.1", cluster.nodes[1].controller_port))

    working = served()
    foreign = Pki(pki.directory / "foreign").issue("node")
    for renew, reason in [
        (lambda: pki.issue("node", uses="serverAuth"), "client authentication"),
        (lambda: pki.issue("node", hosts="DNS:elsewhere"), "not valid for name"),
        (lambda: pki.issue("node", "/CN=renamed"), "User:CN=renamed is not in super.users"),
        (lambda: foreign.store.replace(node.store), "UnknownIssuer"),
        (lambda: node.store.write_text(node.key.read_text()), "no certificate matches the private key"),
    ]:
        renew()
        assert_unsafe(cli, reason)
        assert served() == working
    pki.issue("node")
    until("the renewal", 20, lambda: served() != working, poll_s=0.3)
    cli.run("cluster health --safe-to-stop 1 --wait 30s")


@pytest.mark.full
def test_the_health_check_fails_while_the_nodes_have_an_outdated_password(
    binary: Path, workspace: Path, start_cluster: Start
) -> None:
    credentials = Credentials(binary, workspace).generate()
    cli = start_cluster(settings(credentials)).cli.with_config(credentials.admin)
    cli.run("cluster health --wait 30s")
    cli.run("user set node --password-stdin", stdin="another-password")
    assert_unsafe(cli, "a new login of broker 1 at controller 1 fails")


def test_the_health_check_covers_the_credentials_of_dedicated_controllers(pki: Pki, start_cluster: Start) -> None:
    node = pki.settings(pki.issue("node"))
    own = pki.settings(pki.issue("controller", "/CN=node"))
    cluster = start_cluster(_MUTUAL_TLS | node, brokers=1, controllers=3, only={103: own})
    config = pki.directory / "client.properties"
    config.write_text("security.protocol=SSL\n")
    cli = cluster.cli.with_config(config).using(node)
    cli.run("cluster health --wait 30s")
    pki.issue("controller", "/CN=node", uses="serverAuth")
    assert_unsafe(cli, "controller 103 does not use its changed TLS stores")
    pki.issue("controller", "/CN=node")
    cli.run("cluster health --wait 30s")

    # The logins at a frozen node have no result, which must not keep the operator from stopping it.
    cluster.pause(103)
    cli.run("cluster health --safe-to-stop 103 --wait 30s")
    assert "login" not in cli.run("cluster health", code=1).all


def test_the_health_check_fails_while_a_listeners_keystore_would_prevent_a_restart(
    pki: Pki, start_cluster: Start
) -> None:
    cluster = start_cluster(brokers=1, controllers=1)
    identity = pki.issue("outside")
    listeners = f"PLAINTEXT://{cluster.bootstrap},SSL://127.0.0.1:{free_block(1)}"
    cluster.restart_with(1, pki.settings(identity) | {
        "listeners": listeners, "advertised.listeners": listeners,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL",
    })
    cluster.cli.run("cluster health --wait 30s")
    identity.store.write_text("not a store")
    assert_unsafe(cluster.cli, "broker 1 does not use its changed TLS stores")
