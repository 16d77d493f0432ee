"""TLS and SASL cases from public bug reports about Kafka, Redpanda and their clients."""

import ssl
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from features.security.identity_provider import AUDIENCE
from features.security.listeners import AUTHENTICATION_FAILED, PASSWORD, Listeners, SecuredNode, upsertion
from harness.ottla import OttlaProcesses
from harness.security import Pki
from harness.waiting import until

pytestmark = pytest.mark.full
also_on_kafka = pytest.mark.targets("kafka")
_SCRAM = "SCRAM-SHA-256"


def _first_step(node: SecuredNode, mechanism: str, message: str) -> tuple[int | None, bool]:
    """Returns the error code for a first message, and whether the broker sent a challenge."""
    with node.listeners.connect("SASL_PLAINTEXT") as session:
        assert session.handshake(mechanism) == 0
        return session.authenticate(message), bool(session.challenge)


def _create_and_log_in(listeners: Listeners, user: str, password: str) -> None:
    listeners.alter_user(upsertion(user, _SCRAM, password))
    escaped = user.replace("=", "=3D").replace(",", "=2C")
    until(f"{user} logs in", 10, lambda: listeners.connect("SASL_PLAINTEXT").login(_SCRAM, escaped, password) == 0)


@also_on_kafka
def test_a_scram_extension_is_ignored(secured_node: SecuredNode) -> None:
    """https://github.com/redpanda-data/redpanda/issues/28147"""
    assert _first_step(secured_node, _SCRAM, "n,,n=alice,r=nonce,tokenauth=false") == (0, True)


@also_on_kafka
def test_scram_credentials_may_contain_punctuation(secured_node: SecuredNode) -> None:
    """https://github.com/provectus/kafka-ui/issues/3350, https://github.com/redpanda-data/redpanda/pull/15283"""
    _create_and_log_in(secured_node.listeners, "CN=a b,O=c+d%40e", '$p=a,s"s\\ wörd')


def test_a_scram_user_with_a_non_ascii_name_can_log_in(secured_node: SecuredNode) -> None:
    """https://github.com/redpanda-data/redpanda/issues/9567. Kafka creates such a user but rejects the login."""
    _create_and_log_in(secured_node.listeners, "žofie", PASSWORD)


@also_on_kafka
def test_oauth_accepts_extensions_and_an_authorization_id(secured_node: SecuredNode) -> None:
    """https://github.com/tulios/kafkajs/issues/1792, https://github.com/apache/kafka/pull/5391"""
    auth = f"auth=Bearer {secured_node.provider.token()}"
    assert _first_step(secured_node, "OAUTHBEARER", f"n,a=alice,\1host=a\1{auth}\1pool=b=c\1\1") == (0, False)
    for malformed in (f'n,"a=alice,\1{auth}\1\1', f"n,,{auth}"):
        assert _first_step(secured_node, "OAUTHBEARER", malformed) == (AUTHENTICATION_FAILED, False)


@also_on_kafka
@pytest.mark.parametrize("shape", ["audiences", "fraction", "groups", "header"])
def test_tokens_of_different_providers_are_accepted(secured_node: SecuredNode, shape: str) -> None:
    changes = {
        "audiences": {"aud": ["account", AUDIENCE], "scope": ["read", "write"]},
        "fraction": {"exp": int(time.time()) + 600.5},
        "groups": {"groups": [f"{number:036}" for number in range(200)]},
        "header": {"header": {"typ": "at+jwt", "version": 2, "tenant": {"id": 1}}},
    }
    with secured_node.listeners.connect("SASL_PLAINTEXT") as session:
        assert session.login("OAUTHBEARER", secret=secured_node.provider.token(**changes[shape])) == 0


@also_on_kafka
@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_client_certificate_may_come_from_intermediate_authorities(
    secured_node: SecuredNode, tmp_path: Path, version: ssl.TLSVersion
) -> None:
    """https://github.com/zendesk/ruby-kafka/issues/632, https://github.com/bitnami/containers/issues/74895"""
    root = secured_node.pki
    upper = Pki(tmp_path / "upper", root)
    lower = Pki(tmp_path / "lower", upper)
    client = lower.issue("client")
    for authority, is_complete in ((lower, False), (upper, True), (root, True)):
        client.store.write_text(client.store.read_text() + authority.ca.read_text())
        context = root.context(client)
        context.maximum_version = version
        try:
            with secured_node.listeners.connect("SSL", context) as session:
                assert session.is_served() == is_complete
        except (ssl.SSLError, ConnectionError):
            assert not is_complete


@also_on_kafka
@pytest.mark.parametrize("name", ["-noservername", "-servername=127.0.0.1", "-servername=proxy.example"])
def test_the_sni_server_name_of_a_tls_handshake_is_ignored(secured_node: SecuredNode, name: str) -> None:
    """https://github.com/dpkp/kafka-python/issues/3113, https://github.com/rustls/rustls/issues/1878"""
    command = ["openssl", "s_client", "-connect", secured_node.listeners.address("SASL_SSL"), *name.split("=")]
    subprocess.run([*command, "-verify_return_error", "-CAfile", secured_node.pki.ca], input=b"", check=True)


@pytest.mark.parametrize("leaf_first", [True, False])
def test_the_broker_presents_its_whole_certificate_chain(
    start_cluster: Callable[..., OttlaProcesses], pki: Pki, tmp_path: Path, leaf_first: bool
) -> None:
    """https://github.com/bitnami/containers/issues/6654"""
    intermediate, listeners = Pki(tmp_path / "intermediate", pki), Listeners({"SSL": "SSL"})
    broker = intermediate.issue("broker")
    parts = [broker.store.read_text(), intermediate.ca.read_text()]
    broker.store.write_text("".join(parts if leaf_first else reversed(parts)))
    start_cluster(listeners.settings | pki.settings(broker), brokers=1)
    with listeners.connect("SSL", pki.context()) as session:
        assert session.is_served()
