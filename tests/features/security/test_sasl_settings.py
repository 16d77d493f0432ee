"""Sources of credentials, and settings that must stop the start."""

from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import ScramMechanism, UserScramCredentialDeletion

from features.security.identity_provider import AUDIENCE, ISSUER, IdentityProvider
from features.security.listeners import AUTHENTICATION_FAILED, PASSWORD, Listeners, upsertion
from harness.cli import Cli
from harness.ottla import Launch, OttlaProcesses
from harness.security import Pki, jaas

_SCRAM = "SCRAM-SHA-512"
_JAAS = "listener.name.client.plain.sasl.jaas.config"


def test_an_invalid_sasl_setting_stops_the_node_from_starting(binary: Path, pki: Pki, tmp_path: Path) -> None:
    broker, file = pki.issue("broker"), tmp_path / "server.properties"
    mismatched = tmp_path / "mismatched.pem"
    mismatched.write_text(broker.key.read_text() + pki.ca.read_text())
    valid = Listeners({"CLIENT": "SASL_SSL"}).settings | pki.settings(broker) | {
        "process.roles": "broker,controller", "node.id": 1, "controller.listener.names": "CONTROLLER",
        "log.dirs": tmp_path / "data", "http.listener": "", "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.client.ssl.client.auth": "required", _JAAS: jaas("PLAIN", user_alice=PASSWORD),
    }
    for key, value, reason in [
        ("sasl.enabled.mechanisms", "PLAIN,GSSAPI", "Kerberos"),
        ("delegation.token.secret.key", PASSWORD, "delegation tokens"),
        ("listener.name.client.plain.sasl.server.callback.handler.class", "com.example.Ldap", "Java classes"),
        (_JAAS, valid[_JAAS].rstrip(";"), "semicolon"),
        (_JAAS, jaas("PLAIN", password=PASSWORD), "user_<name>"),
        (_JAAS, f'com.example.Module required user_alice="{PASSWORD}";', "PlainLoginModule"),
        (_JAAS, jaas("PLAIN", user_alice="${vault:alice}"), "config.providers"),
        ("listener.name.clients.ssl.client.auth", "required", "names no listener"),
        ("listener.name.client.ssl.client.aut", "required", "did you mean"),
        ("listener.name.client.ssl.client.auth", "true", "required"),
        ("ssl.keystore.location", tmp_path / "absent", "No such file"),
        ("ssl.keystore.location", mismatched, "no certificate matches"),
        ("ssl.truststore.location", "", "needs a trust store"),
        ("ssl.enabled.protocols", "TLSv1.1", "TLSv1.2"),
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA", "must include"),
        ("ssl.principal.mapping.rules", "RULE:CN=(.*)", "expected"),
        ("ottla.scram.initial.users", f"admin:{PASSWORD}", "expected"),
    ]:
        file.write_text("".join(f"{name}={text}\n" for name, text in (valid | {key: value}).items()))
        output = Cli(binary, limit_s=20).run("server --config", file, code=2).all
        assert key in output and reason in output and PASSWORD not in output, output


def test_passwords_can_come_from_a_jaas_file_and_from_config_providers(binary: Path, tmp_path: Path) -> None:
    (tmp_path / "secrets").write_text(f"key={PASSWORD}\n")
    (tmp_path / "password").write_text(f"{PASSWORD}\n")
    (tmp_path / "jaas").write_text(
        f"KafkaServer {{ {jaas('PLAIN', user_d=PASSWORD)} }};\nown.KafkaServer {{ {jaas('PLAIN', user_e=PASSWORD)} }};"
    )
    users = {"CLIENT": "abc", "SHARED": "d", "OWN": "e"}
    listeners = Listeners(dict.fromkeys(users, "SASL_PLAINTEXT"))
    settings = listeners.settings | {
        "sasl.enabled.mechanisms": "PLAIN", "config.providers": "File,Directory,EnvVar",
        "connection.failed.authentication.delay.ms": "0",
        _JAAS: jaas(
            "PLAIN", user_a=f"${{File:{tmp_path}/secrets:key}}", user_b=f"${{Directory:{tmp_path}:password}}",
            user_c="${EnvVar:SECRET}",
        ),
    }
    for name in settings["config.providers"].split(","):
        settings[f"config.providers.{name}.class"] = f"org.apache.kafka.common.config.provider.{name}ConfigProvider"
    cluster = OttlaProcesses(binary, brokers=1, extra=settings)
    options = f"-Xmx1g -Djava.security.auth.login.config={tmp_path}/jaas"
    cluster.launch[1] = Launch(env={"SECRET": PASSWORD, "KAFKA_OPTS": options})
    with cluster:
        for name, expected in users.items():
            assert "".join(user for user in "abcde" if listeners.connect(name).login("PLAIN", user) == 0) == expected
        assert "PLAIN without TLS" in cluster.log(1)


@pytest.mark.full
def test_initial_users_are_created_once(start_cluster: Callable[..., OttlaProcesses]) -> None:
    def salt_and_iterations(user: str) -> str:
        with listeners.connect("CLIENT") as session:
            assert session.handshake(_SCRAM) == session.authenticate(f"n,,n={user},r=nonce") == 0
            return session.challenge.partition(",")[2]

    listeners = Listeners({"CLIENT": "SASL_PLAINTEXT"})
    users = ",".join(f"{_SCRAM}=[name={name},password={PASSWORD}]" for name in ("kept", "changed", "deleted"))
    settings = {"sasl.enabled.mechanisms": _SCRAM, "ottla.scram.initial.users": users}
    cluster = start_cluster(listeners.settings | settings, brokers=1)
    assert len(salt_and_iterations("nobody")) == len(salt_and_iterations("kept"))
    listeners.alter_user(upsertion("changed", _SCRAM, "new"))
    listeners.alter_user(UserScramCredentialDeletion("deleted", ScramMechanism.SCRAM_SHA_512))
    decoy = salt_and_iterations("nobody")
    cluster.kill(1)
    cluster.restart(1)
    logins = [("kept", PASSWORD), ("changed", "new"), ("changed", PASSWORD), ("deleted", PASSWORD)]
    assert [listeners.connect("CLIENT").login(_SCRAM, *login) == 0 for login in logins] == [True, True, False, False]
    assert salt_and_iterations("nobody") == decoy != salt_and_iterations("another")


@pytest.mark.full
def test_an_unfinished_login_times_out(start_cluster: Callable[..., OttlaProcesses], pki: Pki) -> None:
    listeners = Listeners({"CLIENT": "SASL_SSL"})
    start_cluster(listeners.settings | pki.settings(pki.issue("broker")) | {
        "sasl.enabled.mechanisms": "PLAIN", _JAAS: jaas("PLAIN", user_alice=PASSWORD), "ottla.login.timeout.ms": "2000",
    }, brokers=1)
    finished, started, silent = (listeners.connect("CLIENT", tls) for tls in (pki.context(), pki.context(), None))
    assert finished.login("PLAIN") == started.handshake("PLAIN") == 0
    assert started.receive_frame(10) == silent.receive_frame(10) == b""
    assert finished.is_served()


@pytest.mark.full
def test_oauth_signing_keys_are_fetched_and_rotated(start_cluster: Callable[..., OttlaProcesses], pki: Pki) -> None:
    def login(token: str) -> int | None:
        return listeners.connect("CLIENT").login("OAUTHBEARER", secret=token)

    provider, listeners = IdentityProvider(pki.directory), Listeners({"CLIENT": "SASL_PLAINTEXT"})
    with provider.serve(pki.issue("provider")) as url:
        start_cluster(listeners.settings | {
            "sasl.enabled.mechanisms": "OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url": url,
            "sasl.oauthbearer.expected.audience": AUDIENCE, "sasl.oauthbearer.expected.issuer": ISSUER,
            "listener.name.client.oauthbearer.sasl.jaas.config": jaas("OAUTHBEARER", **pki.settings()),
        }, brokers=1)
        assert Producer({
            "bootstrap.servers": listeners.address("CLIENT"), "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanisms": "OAUTHBEARER", "sasl.oauthbearer.method": "oidc", "https.ca.location": str(pki.ca),
            "sasl.oauthbearer.token.endpoint.url": url, "sasl.oauthbearer.client.id": "app",
            "sasl.oauthbearer.client.secret": PASSWORD,
        }).list_topics(timeout=20).brokers
        old = provider.token()
        provider.rotate()
        assert (login(provider.token()), login(old)) == (0, AUTHENTICATION_FAILED)
    assert login(provider.token()) == 0, "the keys outlive an outage of the provider"


def test_stored_credentials_are_not_world_readable(start_cluster: Callable[..., OttlaProcesses]) -> None:
    store = start_cluster({}, brokers=1).data_dir(1) / "__cluster_metadata"
    assert store.stat().st_mode & 0o707 == 0o700
