"""SASL logins and the SCRAM credential APIs, request by request. Apache Kafka passes the same tests."""

import struct
import time

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import ConfigResource, ScramMechanism, UserScramCredentialDeletion

from features.security.listeners import (
    AUTHENTICATION_FAILED,
    ILLEGAL_SASL_STATE,
    MECHANISMS,
    PASSWORD,
    UNSUPPORTED_SASL_MECHANISM,
    Listeners,
    SecuredNode,
    upsertion,
)
from harness import requests, topics
from harness.codec import framed
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")


@pytest.fixture
def listeners(secured_node: SecuredNode) -> Listeners:
    return secured_node.listeners


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_a_client_is_served_after_login(secured_node: SecuredNode, listeners: Listeners, mechanism: str) -> None:
    with listeners.connect("SASL_SSL", secured_node.pki.context()) as session:
        assert session.served()
        assert session.login(mechanism, secret=secured_node.secret(mechanism)) == 0
        assert session.lifetime_ms == pytest.approx(3_600_000 if mechanism == "OAUTHBEARER" else 0, rel=0.02)
        assert session.is_served()


@pytest.mark.parametrize("steps", range(3))
def test_no_metadata_is_sent_before_the_login_is_complete(listeners: Listeners, steps: int) -> None:
    with listeners.connect("SASL_PLAINTEXT") as session:
        assert steps < 1 or session.handshake("SCRAM-SHA-256") == 0
        assert steps < 2 or session.authenticate("n,,n=alice,r=nonce") == 0
        response = session.try_call("Metadata", 4, **requests.metadata("absent"))
        assert response is None or not response["Brokers"]
        assert not session.is_served()


def test_a_large_frame_before_login_closes_the_connection(listeners: Listeners) -> None:
    with listeners.connect("SASL_PLAINTEXT") as session:
        session.socket.sendall(struct.pack(">i", 600_000))
        assert not session.receive_frame(10)


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256"])
def test_a_wrong_password_and_an_unknown_user_fail_alike(listeners: Listeners, mechanism: str) -> None:
    for user, password in [("alice", "wrong"), ("nobody", PASSWORD)]:
        with listeners.connect("SASL_PLAINTEXT") as session:
            began = time.monotonic()
            assert session.login(mechanism, user, password) == AUTHENTICATION_FAILED
            assert time.monotonic() - began >= 0.1
            assert session.error_message in (
                "Authentication failed: Invalid username or password",
                "Authentication failed during authentication due to invalid credentials with SASL mechanism "
                "SCRAM-SHA-256",
            )
            assert not session.is_served()


def test_a_sasl_login_cannot_act_as_another_user(listeners: Listeners) -> None:
    with listeners.connect("SASL_PLAINTEXT") as session:
        assert session.handshake("PLAIN") == 0
        assert session.authenticate(f"bob\0alice\0{PASSWORD}") == AUTHENTICATION_FAILED


def test_invalid_oauth_tokens_are_rejected(secured_node: SecuredNode, listeners: Listeners) -> None:
    token, now = secured_node.provider.token, int(time.time())
    tokens = {f"no {claim}": token(**{claim: None}) for claim in ("aud", "iss", "exp", "sub")} | {
        "expired": token(iat=now - 200, exp=now - 100), "early": token(nbf=now + 600),
        "audience": token(aud="other"), "issuer": token(iss="other"),
        "signature": token(sub="bob").rpartition(".")[0] + "." + token().rpartition(".")[2],
    }
    for problem, text in tokens.items():
        with listeners.connect("SASL_PLAINTEXT") as session:
            assert session.login("OAUTHBEARER", secret=text) == AUTHENTICATION_FAILED, problem


def test_a_disabled_sasl_mechanism_is_rejected(listeners: Listeners) -> None:
    with listeners.connect("SASL_PLAINTEXT") as session:
        assert session.handshake("GSSAPI") == UNSUPPORTED_SASL_MECHANISM
        assert not session.receive_frame(10)


@pytest.mark.parametrize("listener", ["PLAINTEXT", "SASL_PLAINTEXT"])
def test_a_sasl_request_that_the_connection_does_not_expect_gets_illegal_sasl_state(
    listeners: Listeners, listener: str
) -> None:
    with listeners.connect(listener) as session:
        assert listener == "PLAINTEXT" or session.login("PLAIN") == 0
        assert session.handshake("PLAIN") == session.authenticate("") == ILLEGAL_SASL_STATE
        assert session.is_served()


@pytest.mark.full
def test_sasl_sessions_expire_without_reauthentication_also_after_sasl_handshake_v0(listeners: Listeners) -> None:
    with listeners.connect("REAUTH") as renewed, listeners.connect("REAUTH") as old:
        assert (renewed.login("PLAIN"), renewed.lifetime_ms) == (0, 2000)
        assert old.handshake("PLAIN", version=0) == 0
        old.socket.sendall(framed(f"\0alice\0{PASSWORD}".encode()))
        assert old.socket.recv(4) == framed(b"") and old.is_served()
        until("the session expires", 10, lambda: not old.is_served(), 0.1)
        assert renewed.login("PLAIN") == 0 and renewed.is_served()


@pytest.mark.parametrize("second", [("PLAIN", "bob"), ("SCRAM-SHA-256", "alice"), ("PLAIN", "alice", "wrong")])
def test_reauthentication_needs_the_same_credentials(listeners: Listeners, second: tuple[str, ...]) -> None:
    with listeners.connect("REAUTH") as session:
        assert session.login("PLAIN") == 0
        assert session.login(*second) != 0
        assert not session.is_served()


def test_scram_credentials_are_created_replaced_and_deleted(listeners: Listeners) -> None:
    def accepts(password: str) -> bool:
        with listeners.connect("SASL_PLAINTEXT") as session:
            return session.login("SCRAM-SHA-256", "carol", password) == 0

    admin = topics.admin(listeners.address("PLAINTEXT"))
    for password in ("first", "second"):
        listeners.alter_user(upsertion("carol", "SCRAM-SHA-256", password, 8192))
        until("the password works", 10, lambda password=password: accepts(password))
    assert not accepts("first")
    (info,) = admin.describe_user_scram_credentials().result(20)["carol"].scram_credential_infos
    assert (info.mechanism, info.iterations) == (ScramMechanism.SCRAM_SHA_256, 8192)
    deletion = UserScramCredentialDeletion("carol", ScramMechanism.SCRAM_SHA_256)
    listeners.alter_user(deletion)
    until("the user is deleted", 10, lambda: not accepts("second"))
    with pytest.raises(KafkaException, match="RESOURCE_NOT_FOUND"):
        listeners.alter_user(deletion)
    with pytest.raises(KafkaException, match="RESOURCE_NOT_FOUND"):
        admin.describe_user_scram_credentials(["carol"])["carol"].result(20)


def test_a_connection_survives_a_password_change_but_not_the_deletion_of_its_user(
    listeners: Listeners, target: str
) -> None:
    def set_password(password: str) -> None:
        listeners.alter_user(upsertion("erin", "SCRAM-SHA-256", password))
        until("a login", 10, lambda: listeners.connect("SASL_PLAINTEXT").login("SCRAM-SHA-256", "erin", password) == 0)

    set_password("first")
    with listeners.connect("SASL_PLAINTEXT") as session:
        assert session.login("SCRAM-SHA-256", "erin", "first") == 0
        set_password("second")
        assert session.is_served()
        listeners.alter_user(UserScramCredentialDeletion("erin", ScramMechanism.SCRAM_SHA_256))
        set_password("third")
        assert session.is_served() == (target == "kafka"), "only Kafka keeps the connection"


def test_invalid_scram_changes_are_rejected(listeners: Listeners) -> None:
    for iterations in (4095, 16385):
        with pytest.raises(KafkaException, match="UNACCEPTABLE_CREDENTIAL"):
            listeners.alter_user(upsertion("dave", "SCRAM-SHA-256", iterations=iterations))
    admin = topics.admin(listeners.address("PLAINTEXT"))
    both = [upsertion("dave", "SCRAM-SHA-256"), upsertion("dave", "SCRAM-SHA-512")]
    with pytest.raises(KafkaException, match="DUPLICATE_RESOURCE"):
        admin.alter_user_scram_credentials(both)["dave"].result(20)


def test_describe_configs_hides_passwords(listeners: Listeners) -> None:
    admin, broker = topics.admin(listeners.address("PLAINTEXT")), ConfigResource("broker", "1")
    entries = admin.describe_configs([broker])[broker].result(20)
    assert entries["listener.name.sasl_ssl.plain.sasl.jaas.config"].is_sensitive
    assert PASSWORD not in str([(entry.value, entry.synonyms) for entry in entries.values()])
