"""Every third-party client produces and consumes with every way of authenticating that it has."""

import json
import os
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from features.security.listeners import MECHANISMS, PASSWORD, SecuredNode
from harness.clients.java import Jvm
from harness.kafka import kafka_home
from harness.security import jaas

pytestmark = pytest.mark.full

#: Larger than the frame limit before login and than the window through which TLS fetches are sent.
VALUE = secrets.token_hex(300_000)
_LOGINS = ["SSL", *(f"SASL_SSL/{mechanism}" for mechanism in MECHANISMS), "SASL_PLAINTEXT/SCRAM-SHA-256"]


@dataclass(frozen=True)
class Case:
    """A listener, a mechanism (unused on the SSL listener) and a new topic."""

    node: SecuredNode
    topic: str
    listener: str
    mechanism: str = "PLAIN"

    @property
    def address(self) -> str:
        return self.node.listeners.address(self.listener)

    @property
    def protocol(self) -> str:
        return self.listener.replace("REAUTH", "SASL_PLAINTEXT")

    def librdkafka(self) -> dict:
        settings = {
            "bootstrap.servers": self.address, "security.protocol": self.protocol, "sasl.mechanisms": self.mechanism,
            "ssl.ca.location": str(self.node.pki.ca), "ssl.key.location": str(self.node.alice.key),
            "ssl.certificate.location": str(self.node.alice.certificate), "broker.address.family": "v4",
        }
        if self.mechanism == "OAUTHBEARER":
            return settings | {"oauth_cb": lambda _: (self.node.provider.token(), time.time() + 3600)}
        return settings | {"sasl.username": "alice", "sasl.password": PASSWORD}

    def java(self) -> list[str]:
        """Returns the connection arguments of Kafka's tools."""
        token, file = self.node.pki.directory / "token", self.node.pki.directory / "client.properties"
        settings = self.node.pki.settings(self.node.alice) | {
            "security.protocol": self.protocol, "sasl.mechanism": self.mechanism,
            "sasl.jaas.config": jaas(self.mechanism, username="alice", password=PASSWORD),
        }
        if self.mechanism == "OAUTHBEARER":
            token.write_text(self.node.provider.token())
            settings["sasl.oauthbearer.token.endpoint.url"] = token.as_uri()
            handler = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"
            settings["sasl.login.callback.handler.class"] = handler
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return ["--bootstrap-server", self.address, "--command-config", str(file)]


@pytest.fixture(params=_LOGINS)
def case(request: pytest.FixtureRequest, secured_node: SecuredNode) -> Case:
    return Case(secured_node, secrets.token_hex(6), *request.param.split("/"))


@pytest.fixture(scope="module")
def jvm(secured_node: SecuredNode) -> Iterator[Jvm]:
    url = (secured_node.pki.directory / "token").as_uri()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("JAVA_TOOL_OPTIONS", f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")
        program = Jvm(kafka_home())
        yield program
        program.close()


def run(*command: object, stdin: str = "", **environment: str) -> str:
    done = subprocess.run(
        list(map(str, command)), input=stdin, env=os.environ | environment, capture_output=True, text=True,
        timeout=60, check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.quick
def test_librdkafka_works_with_every_authentication_method(case: Case) -> None:
    producer = Producer(case.librdkafka())
    producer.produce(case.topic, VALUE)
    assert producer.flush(30) == 0
    consumer = Consumer(case.librdkafka() | {"group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(case.topic, 0, 0)])
    assert consumer.poll(30).value().decode() == VALUE
    consumer.close()


@pytest.mark.parametrize("client", ["kafka-python-2", "kafka-python-3", "aiokafka"])
def test_the_python_clients_work_with_every_authentication_method(case: Case, client: str) -> None:
    options = json.dumps({
        "bootstrap_servers": case.address, "security_protocol": case.protocol, "sasl_mechanism": case.mechanism,
        "sasl_plain_username": "alice", "sasl_plain_password": case.node.secret(case.mechanism),
    })
    arguments = client, case.topic, options, case.node.pki.ca, case.node.alice.store
    path = f"{Path(sys.prefix) / client}:{Path(__file__).parents[2]}"
    command = [sys.executable, "-m", "features.security.python_clients"]
    assert run(*command, *arguments, stdin=VALUE, PYTHONPATH=path) == VALUE


@pytest.mark.skipif(not shutil.which("kcat"), reason="kcat is not installed")
@pytest.mark.parametrize("case", [login for login in _LOGINS if "OAUTH" not in login], indirect=True)
def test_kcat_works_with_every_authentication_method(case: Case) -> None:
    """kcat cannot be given a signed token. Its old librdkafka repeats the SCRAM nonce."""
    command = ["kcat", "-t", case.topic, *(f"-X{key}={value}" for key, value in case.librdkafka().items())]
    run(*command, "-P", stdin=VALUE)
    assert run(*command, "-C", "-c1").strip() == VALUE


@pytest.mark.kafka_home
def test_the_java_client_works_with_every_authentication_method(case: Case, jvm: Jvm) -> None:
    arguments = [*case.java(), "--topic", case.topic]
    produced = jvm.tool("kafka-console-producer", *arguments, stdin=VALUE)
    assert produced.exit == 0, produced.err
    consumed = jvm.tool("kafka-console-consumer", *arguments, "--partition=0", "--offset=0", "--max-messages=1")
    assert VALUE in consumed.out, consumed.err


@pytest.mark.kafka_home
def test_kafka_configs_creates_a_user(secured_node: SecuredNode, jvm: Jvm) -> None:
    arguments = [*Case(secured_node, "", "SASL_SSL").java(), "--entity-type=users", "--entity-name=erin"]
    done = jvm.tool("kafka-configs", *arguments, "--alter", "--add-config", f"SCRAM-SHA-512=[password={PASSWORD}]")
    assert done.exit == 0, done.all
    assert secured_node.listeners.connect("SASL_PLAINTEXT").login("SCRAM-SHA-512", "erin") == 0
    assert "SCRAM-SHA-512=iterations=4096" in jvm.tool("kafka-configs", *arguments, "--describe").all


@pytest.mark.kafka_home
def test_java_reauthenticates_while_producing(secured_node: SecuredNode, jvm: Jvm) -> None:
    done = jvm.tool(
        "kafka-producer-perf-test", *Case(secured_node, "", "REAUTH", "SCRAM-SHA-256").java(), "--topic=renewed",
        "--num-records=250", "--throughput=50", "--record-size=100", "--print-metrics",
    )
    lines = (line.split(":") for line in done.out.splitlines() if line.startswith("producer-metrics:"))
    metrics = {fields[1]: float(fields[-1]) for fields in lines}
    assert metrics["successful-reauthentication-total"] >= 1 and metrics["record-error-total"] == 0, done.all


def test_librdkafka_reauthenticates_while_producing(secured_node: SecuredNode) -> None:
    errors = []
    producer = Producer(Case(secured_node, "", "REAUTH", "SCRAM-SHA-512").librdkafka() | {"error_cb": errors.append})
    deadline = time.monotonic() + 5
    while time.monotonic() < deadline:
        producer.produce("renewed", "value")
        producer.poll(0.02)
    assert producer.flush(30) == 0
    assert not [error for error in errors if "AUTHENTICATION" in error.name()]
