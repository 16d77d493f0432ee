"""Store formats, client certificates, rejected handshakes and certificate rotation (guarantee `access-control`)."""

import shutil
import ssl
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import Producer

from features.security.listeners import PASSWORD, Listeners, Session
from harness import http
from harness.clients import librdkafka
from harness.configs import BROKER, DELETE, SET, ConfigRequests
from harness.ottla import OttlaProcesses
from harness.security import Identity, Pki, for_listener, openssl
from harness.waiting import until

Start = Callable[..., tuple[Listeners, OttlaProcesses]]


@pytest.fixture
def start(start_cluster: Callable[..., OttlaProcesses]) -> Start:
    """Starts a node with one mutual TLS listener per keyword argument."""

    def start_node(**overrides: dict[str, object]) -> tuple[Listeners, OttlaProcesses]:
        listeners = Listeners(dict.fromkeys(overrides, "SSL"))
        settings = listeners.settings | {"ssl.client.auth": "required"}
        for name, values in overrides.items():
            settings |= for_listener(name, values)
        return listeners, start_cluster(settings, brokers=1)

    return start_node


def is_served(listeners: Listeners, name: str, context: ssl.SSLContext | None) -> bool:
    try:
        with listeners.connect(name, context) as session:
            return session.is_served()
    except (ssl.SSLError, ConnectionError):
        return False


def pkcs12(identity: Identity, name: str, *options: str | Path) -> dict[str, object]:
    path = identity.store.with_name(name)
    openssl("pkcs12", "-export", "-in", identity.store, "-out", path, "-passout", f"pass:{PASSWORD}", *options)
    return {"ssl.keystore.location": path, "ssl.keystore.password": PASSWORD}


def test_keystores_written_by_openssl_are_accepted(pki: Pki, start: Start) -> None:
    def inline(identity: Identity, *command: str) -> dict[str, object]:
        key = openssl(*command, "-in", identity.key, "-passout", f"pass:{PASSWORD}").decode()
        return {
            "ssl.keystore.key": key.strip().replace("\n", " \\\n  "), "ssl.key.password": PASSWORD,
            "ssl.keystore.certificate.chain": identity.certificate.read_text().replace("\n", "\\n"),
        }

    rsa, ec = pki.issue("rsa", rsa=True), pki.issue("ec")
    stores = {
        "PKCS1": inline(rsa, "rsa", "-traditional"), "SEC1": inline(ec, "ec"), "AES": inline(ec, "pkcs8", "-topk8"),
        "DES": inline(rsa, "pkcs8", "-topk8", "-v1", "PBE-SHA1-3DES"),
        "P12": pkcs12(ec, "new.p12", "-certfile", pki.ca), "LEGACY": pkcs12(rsa, "old.p12", "-legacy"),
    }
    listeners, _ = start(**{name: pki.settings() | store for name, store in stores.items()})
    assert [name for name in stores if not is_served(listeners, name, pki.context(ec))] == []


@pytest.mark.full
@pytest.mark.skipif(not shutil.which("keytool"), reason="keytool is not installed")
@pytest.mark.parametrize(("kind", "password"), [("JKS", "grüne-wiese"), ("PKCS12", PASSWORD)])
def test_keystores_written_by_keytool_are_accepted(pki: Pki, start: Start, kind: str, password: str) -> None:
    def keytool(*arguments: object) -> None:
        command = ["env", "LC_ALL=C.UTF-8", "keytool", "-J-XX:TieredStopAtLevel=1", *map(str, arguments), "-noprompt"]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL)

    broker, keys, trust = pki.issue("broker", rsa=True), pki.directory / "keys.jks", pki.directory / "trust.jks"
    source = pkcs12(broker, "source.p12", "-certfile", pki.ca)["ssl.keystore.location"]
    keytool(
        "-importkeystore", "-srckeystore", source, "-srcstorepass", PASSWORD,
        "-destkeystore", keys, "-deststoretype", kind, "-deststorepass", password,
    )
    for store in (keys, trust):
        keytool("-import", "-file", pki.ca, "-keystore", store, "-storetype", kind, "-storepass", password)
    listeners, _ = start(SSL={
        "ssl.keystore.location": keys, "ssl.keystore.password": password, "ssl.key.password": PASSWORD,
        "ssl.truststore.location": trust, "ssl.truststore.password": "" if kind == "JKS" else password,
    })
    assert is_served(listeners, "SSL", pki.context(broker))


def test_tls_handshakes_do_not_block_the_network_threads_of_connected_clients(pki: Pki, start: Start) -> None:
    broker = pki.issue("broker", rsa=True)
    listeners, cluster = start(SSL=pki.settings(broker))

    def background_cpu_ns() -> int:
        threads = Path(f"/proc/{cluster.process(1).pid}/task").iterdir()
        background = [thread for thread in threads if (thread / "comm").read_text().startswith("ottla-backgr")]
        return sum(int((thread / "schedstat").read_text().split()[0]) for thread in background)

    before = background_cpu_ns()
    assert all(is_served(listeners, "SSL", pki.context(broker)) for _ in range(20))
    assert background_cpu_ns() - before > 20 * 50_000, "an RSA signature takes more than 50 microseconds"


def test_rejected_handshakes_are_logged_with_the_reason(pki: Pki, start: Start, tmp_path: Path) -> None:
    broker = pki.issue("broker")
    stores = pki.settings(broker)
    listeners, cluster = start(SSL=stores, NEW=stores | {"ssl.enabled.protocols": "TLSv1.3"})
    old = pki.context(broker)
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    assert is_served(listeners, "SSL", old) and not is_served(listeners, "NEW", old)
    old.set_ciphers("ECDHE-ECDSA-AES128-SHA")
    for context, reason in [
        (None, "does not use TLS"), (old, "NoCipherSuitesInCommon"), (pki.context(), "no certificates"),
        (pki.context(pki.issue("late", days=-1)), "invalid peer certificate"),
        (pki.context(Pki(tmp_path / "other").issue("stranger")), "UnknownIssuer"),
    ]:
        assert not is_served(listeners, "SSL", context), reason
        cluster.wait_logged(1, reason, 10)
    assert cluster.metric(1, "kafka_server_socket_server_metrics_failed_authentication_total") == 6


def test_principals_come_from_the_certificate_subject(pki: Pki, start: Start) -> None:
    broker = pki.issue("broker")
    listeners, cluster = start(
        DEFAULT=pki.settings(broker) | {"ssl.client.auth": "requested"},
        MAPPED=pki.settings(broker) | {"ssl.principal.mapping.rules": "RULE:^CN=(.*?),OU=(.*?),.*$/$1@$2/U"},
    )
    app = pki.issue("app", "/C=DE/O=y/OU=x/CN=app")
    mail = pki.issue("mail", "/O=Müller, Inc/emailAddress=a@b")
    for name, identity, principal in [
        ("DEFAULT", app, "CN=app,OU=x,O=y,C=DE"), ("MAPPED", app, "APP@X"), ("DEFAULT", None, "ANONYMOUS"),
        ("DEFAULT", mail, "1.2.840.113549.1.9.1=#1603614062,O=Müller\\"),
    ]:
        assert is_served(listeners, name, pki.context(identity))
        cluster.wait_logged(1, f"User:{principal}", 10)
    assert not is_served(listeners, "MAPPED", pki.context(mail))


@pytest.mark.full
def test_keystores_are_reloaded_without_closing_connections(pki: Pki, start: Start, tmp_path: Path) -> None:
    def days_left() -> int:
        page = http.get(cluster.nodes[1].http, "/metrics", 10)[1]
        expiry = page.split('ottla_tls_certificate_expiry_timestamp_seconds{listener="SSL"}')[1].split()[0]
        return round((float(expiry) - time.time()) / 86400)

    broker, successor = pki.issue("broker"), Pki(tmp_path / "successor")
    renewed = successor.issue("broker", days=90)
    before, after, revoked = pki.context(broker), successor.context(renewed), successor.context(broker)
    listeners, cluster = start(SSL=pki.settings(broker))
    with listeners.connect("SSL", before) as session:
        broker.store.write_text("incomplete")
        cluster.wait_logged(1, "keeping the previous ones", 10)
        assert is_served(listeners, "SSL", before) and days_left() == 30
        shutil.copy(renewed.store, broker.store)
        shutil.copy(successor.ca, pki.ca)
        until("the new stores are in use", 10, lambda: is_served(listeners, "SSL", after), 0.1)
        assert session.is_served() and not is_served(listeners, "SSL", revoked) and days_left() == 90


@pytest.mark.full
def test_the_key_and_the_certificate_may_be_separate_files(pki: Pki, start: Start, tmp_path: Path) -> None:
    broker, successor = pki.issue("broker"), Pki(tmp_path / "successor")
    renewed = successor.issue("broker")
    files = {"ssl.keystore.location": broker.key, "ssl.certificate.location": broker.certificate}
    listeners, cluster = start(SSL=pki.settings() | files)
    assert "without effect: listener" not in cluster.log(1)
    shutil.copy(renewed.certificate, broker.certificate)
    cluster.wait_logged(1, "no certificate matches the private key", 10)
    assert is_served(listeners, "SSL", pki.context(pki.issue("client")))
    shutil.copy(renewed.key, broker.key)
    after = successor.context(pki.issue("client"))
    until("the new files are in use", 10, lambda: is_served(listeners, "SSL", after), 0.1)


def test_dynamically_configured_keystores_are_validated_applied_and_persisted(
    pki: Pki, start: Start, tmp_path: Path
) -> None:
    def alter(op: int, **locations: Path) -> int:
        changes = [(f"listener.name.ssl.ssl.{store}.location", op, str(path)) for store, path in locations.items()]
        with ConfigRequests(("127.0.0.1", listeners.ports["PLAINTEXT"])) as requests:
            return requests.alter_incrementally([((BROKER, "1"), changes)])[0]

    broker, successor = pki.issue("broker"), Pki(pki.directory / "successor")
    renewed = successor.issue("broker")
    before, after, revoked = pki.context(broker), successor.context(renewed), successor.context(broker)
    listeners, cluster = start(SSL=pki.settings(broker))
    assert alter(SET, keystore=broker.store) == 0
    (pki.directory / "device").symlink_to("/dev/null")
    elsewhere = shutil.copy(broker.store, tmp_path)
    for path in (pki.ca, pki.directory / "device", pki.directory / "absent", elsewhere):
        assert alter(SET, keystore=path) == 42, path
    with listeners.connect("SSL", before) as session:
        assert alter(SET, keystore=renewed.store, truststore=successor.ca) == 0
        until("the new stores are in use", 10, lambda: is_served(listeners, "SSL", after))
        assert session.is_served() and not is_served(listeners, "SSL", revoked)
    cluster.kill(1)
    cluster.restart(1)
    assert is_served(listeners, "SSL", after)
    assert alter(DELETE, keystore=renewed.store, truststore=successor.ca) == 0
    until("the static stores are in use", 10, lambda: is_served(listeners, "SSL", before))


@pytest.mark.full
def test_a_listener_whose_dynamic_truststore_is_missing_accepts_no_client(pki: Pki, start: Start) -> None:
    broker, successor = pki.issue("broker"), Pki(pki.directory / "successor")
    revoked, trusted = pki.context(broker), pki.context(successor.issue("app"))
    listeners, cluster = start(SSL=pki.settings(broker))
    with ConfigRequests(("127.0.0.1", listeners.ports["PLAINTEXT"])) as requests:
        change = ("listener.name.ssl.ssl.truststore.location", SET, str(successor.ca))
        assert requests.alter_incrementally([((BROKER, "1"), [change])]) == [0]
    cluster.kill(1)
    moved = successor.ca.rename(pki.directory / "moved")
    cluster.restart(1)
    assert not is_served(listeners, "SSL", revoked) and not is_served(listeners, "SSL", trusted)
    cluster.wait_logged(1, "invalid dynamic tls stores", 10)
    moved.rename(successor.ca)
    until("the restored store is in use", 10, lambda: is_served(listeners, "SSL", trusted))
    assert not is_served(listeners, "SSL", revoked)


@pytest.mark.full
def test_x509_v1_certificates_work_for_clients_and_nodes(
    pki: Pki, start_cluster: Callable[..., OttlaProcesses], tmp_path: Path
) -> None:
    settings = pki.settings(pki.issue_version_1("node")) | {
        "listener.security.protocol.map": "PLAINTEXT:SSL,CONTROLLER:SSL", "ssl.client.auth": "required",
        "ssl.endpoint.identification.algorithm": "",
    }
    cluster = start_cluster(settings)
    app = pki.issue_version_1("app")
    producer = Producer({
        "bootstrap.servers": cluster.bootstrap, "security.protocol": "SSL", "ssl.ca.location": str(pki.ca),
        "ssl.certificate.location": str(app.certificate), "ssl.key.location": str(app.key),
        "ssl.endpoint.identification.algorithm": "none",
    })
    librdkafka.send(producer, "replicated", [dict(value=b"v")])
    for identity in (pki.issue_version_1("late", days=-1), Pki(tmp_path / "other").issue_version_1("stranger")):
        context = pki.context(identity)
        context.check_hostname = False
        with Session(cluster.nodes[1].kafka_port, context) as session:
            assert not session.is_served()
