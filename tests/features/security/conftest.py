"""Fixtures for the TLS and SASL tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from features.security.identity_provider import AUDIENCE, ISSUER, IdentityProvider
from features.security.listeners import MECHANISMS, PASSWORD, Listeners, SecuredNode, upsertion
from harness.kafka import kafka_home, one_kafka
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.security import Pki, for_listener, jaas
from harness.waiting import until

_VALIDATOR = "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler"


@pytest.fixture
def pki(tmp_path: Path) -> Pki:
    """A new certificate authority."""
    return Pki(tmp_path / "pki")


@pytest.fixture(scope="module")
def secured_node(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, target: str, binary: Path
) -> Iterator[SecuredNode]:
    """Ottla or Kafka with identical settings: a listener per protocol, and REAUTH with sessions of two seconds."""
    pki = Pki(tmp_path_factory.mktemp("secured"))
    provider = IdentityProvider(pki.directory)
    sasl = {"SASL_SSL": "SASL_SSL", "SASL_PLAINTEXT": "SASL_PLAINTEXT", "REAUTH": "SASL_PLAINTEXT"}
    listeners, url = Listeners({"SSL": "SSL", **sasl}), provider.jwks.as_uri()
    settings = listeners.settings | pki.settings(pki.issue("broker")) | {
        "ssl.client.auth": "required", "sasl.enabled.mechanisms": ",".join(MECHANISMS),
        "sasl.oauthbearer.jwks.endpoint.url": url, "sasl.oauthbearer.expected.audience": AUDIENCE,
        "sasl.oauthbearer.expected.issuer": ISSUER, "listener.name.reauth.connections.max.reauth.ms": "2000",
    }
    for name in sasl:
        settings |= for_listener(name, {f"{each.lower()}.sasl.jaas.config": jaas(each) for each in MECHANISMS} | {
            "plain.sasl.jaas.config": jaas("PLAIN", user_alice=PASSWORD, user_bob=PASSWORD),
            "oauthbearer.sasl.server.callback.handler.class": _VALIDATOR,
        })
    if target == "kafka":
        server = one_kafka(kafka_home(), settings, options=f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")
    else:
        server = OttlaProcesses(binary, brokers=1, extra=settings)
    with running(server, request.session) as cluster:
        for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
            listeners.alter_user(upsertion("alice", mechanism))
        until("alice exists", 20, lambda: listeners.connect("SASL_PLAINTEXT").login("SCRAM-SHA-512") == 0)
        yield SecuredNode(listeners, pki, pki.issue("alice"), provider)
        if target != "kafka":
            log = cluster.log(1)
            assert PASSWORD not in log and "eyJ" not in log, "a password or token was logged"
