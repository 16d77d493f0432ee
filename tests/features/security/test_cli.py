"""The client commands and the HTTP port of `ottla dev --secure`."""

import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.cli import Cli
from harness.credentials import Credentials, plain_users
from harness.ports import free_block
from harness.process import spawned
from harness.waiting import until

_SESSION_MS = 2000


@pytest.fixture(scope="module")
def admin(binary: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cli]:
    with _secure_dev(binary, tmp_path_factory.mktemp("dev"), {}) as cli:
        yield cli


@contextmanager
def _secure_dev(binary: Path, directory: Path, extra: dict[str, str]) -> Iterator[Cli]:
    port = free_block(11)
    overrides = plain_users("SASL_SSL", "node", "alice", "monitor") | extra | {
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", "ottla.http.metrics.public": "false",
    }
    command = [binary, "dev", "--secure", "--brokers=1", f"--port={port}", f"--http-port={port + 1}"]
    command += [f"--data-dir={directory}", *(f"--override={key}={value}" for key, value in overrides.items())]
    log = directory / "log"
    with spawned(command, log):
        printed = until("client settings", 30, lambda: re.search(r"OTTLA_COMMAND_CONFIG=(\S+)\n", log.read_text()))
        yield Cli(binary, f"localhost:{port}", Path(printed[1]))


def _http(admin: Cli) -> str:
    return f"localhost:{int(admin.bootstrap.split(':')[1]) + 1}"


def test_users_are_created_and_deleted(admin: Cli) -> None:
    password = admin.run("user set bob").out.strip()
    assert {"user": "bob", "mechanism": "SCRAM-SHA-256", "iterations": 4096} in admin.json("user list")
    logins = [admin.login("bob", password, f"SCRAM-SHA-{bits}") for bits in (256, 512)]
    for bob in logins:
        assert "CLUSTER_AUTHORIZATION_FAILED" in bob.run("user list", code=1).all
    admin.run("user delete bob")
    admin.run("user delete bob", code=3)
    for bob in logins:
        assert "SASL_AUTHENTICATION_FAILED" in bob.run("topic list", code=1).all


def test_acl_check_names_the_deciding_rule(admin: Cli) -> None:
    alice, check = admin.login("alice"), "acl check alice write --topic team.a"
    admin.run("topic create team.a")
    assert "denied" in admin.run(check, code=1).all
    assert "`ottla acl add USER write --topic team.a`" in alice.run("produce team.a", stdin="no\n", code=1).all
    admin.run("acl add alice read,write --topic team. --prefixed")
    assert admin.json(check)[0]["acl"]["resource_name"] == "team."
    alice.run("produce team.a", stdin="yes\n")
    deny = "* write --topic team.a --deny --host 127.0.0.1"
    admin.run(f"acl add {deny}")
    assert "DENY" in admin.run(f"{check} --host 127.0.0.1", code=1).all
    alice.run("produce team.a", stdin="no\n", code=1)
    assert len(admin.json("acl list alice --topic team.a")) == 3
    admin.run(f"acl delete {deny}")
    admin.run(f"acl delete {deny}", code=3)
    assert "super" in admin.run("acl check admin alter --cluster").out
    assert alice.run("consume team.a --from-beginning --until-end").out == "yes\n"
    assert "`ottla acl add USER read --group billing`" in alice.run("consume team.a -g billing", code=1).all
    assert "SASL_AUTHENTICATION_FAILED" in alice.run("topic list -X sasl.mechanism=SCRAM-SHA-256", code=1).all


def test_quotas_are_set_and_deleted(admin: Cli) -> None:
    entity = "--user * --client-id etl"
    admin.run(f"quota set {entity} producer_byte_rate=1000 request_percentage=2.5")
    admin.run(f"quota delete {entity} producer_byte_rate")
    expected = {"entity": {"user": None, "client-id": "etl"}, "quotas": {"request_percentage": 2.5}}
    assert admin.json("quota list") == [expected]
    admin.run(f"quota delete {entity}")
    admin.run(f"quota delete {entity}", code=3)
    admin.run("quota set producer_byte_rate=1", code=2)


def test_client_properties_may_use_config_providers(admin: Cli) -> None:
    indirect = admin.login("admin", f"${{dir:{admin.config.parent}:admin.password}}", "SCRAM-SHA-512")
    assert "config.providers" in indirect.run("user list", code=2).all
    provider = "org.apache.kafka.common.config.provider.DirectoryConfigProvider"
    indirect.using({"config.providers": "dir", "config.providers.dir.class": provider}).run("user list")


def test_wrong_client_settings_are_explained(admin: Cli, tmp_path: Path) -> None:
    foreign = Credentials(admin.binary, tmp_path).generate()
    assert "certificate" in admin.with_config(foreign.admin).run("topic list", code=1).all
    assert "sasl.mechanism" in admin.using({"sasl.mechanism": "GSSAPI"}).run("topic list", code=2).all
    for protocol in ("PLAINTEXT", "SSL"):
        wrong = admin.using({"security.protocol": protocol})
        assert "--command-config" in wrong.run("topic list --timeout 300ms", code=1).all


def test_the_http_port_uses_the_same_users_and_acls_as_the_kafka_listeners(admin: Cli) -> None:
    get = f"healthcheck --timeout-ms 20000 --url https://{_http(admin)}"
    anonymous, monitor = admin.using({"security.protocol": "SSL"}), admin.login("monitor")
    anonymous.run(f"{get}/healthz")
    # The node serves clients a moment before its controller counts as caught up.
    until("the node is ready", 30, lambda: anonymous.attempt(f"{get}/readyz").code == 0)
    for path in ("metrics", "metrics/cluster", "healthz/../metrics"):
        assert " 401: " in anonymous.run(f"{get}/{path}", code=1).all
        # Dot segments are not resolved, so the last path is an unknown page of the console.
        assert (" 404: " if ".." in path else " 403: ") in monitor.run(f"{get}/{path}", code=1).all
    assert " 401: " in admin.login("admin", "wrong").run(f"{get}/metrics", code=1).all
    admin.run(f"healthcheck --url http://{_http(admin)}/readyz", code=1)
    admin.run("acl add monitor describe --cluster")
    monitor.run(f"{get}/metrics")
    monitor.run("scrub --status")
    assert "CLUSTER_AUTHORIZATION_FAILED" in monitor.run("scrub", code=1).all
    admin.run("scrub")


def test_generated_credential_files_are_not_readable_by_others(admin: Cli) -> None:
    for name in ("ca.key", "node.pem", "admin.password", "server.properties", "client.properties"):
        assert (admin.config.parent / name).stat().st_mode & 0o077 == 0


@pytest.mark.full
def test_the_client_reauthenticates_on_the_same_connection(binary: Path, tmp_path: Path) -> None:
    """With acks=0, a record that is sent on an expired session would be lost."""
    short_sessions = {"listener.name.sasl_ssl.plain.connections.max.reauth.ms": str(_SESSION_MS)}
    with _secure_dev(binary, tmp_path, short_sessions) as admin:
        admin.run("topic create renewed -p 1")
        node = admin.login("node")
        with node.start("produce renewed --acks=0", stdout=None, stdin=subprocess.PIPE, text=True) as producer:
            for number in range(3):
                print(number, file=producer.stdin, flush=True)
                time.sleep(1.25 * _SESSION_MS / 1000)
        assert admin.run("consume renewed --from-beginning --until-end").out.split() == ["0", "1", "2"]
