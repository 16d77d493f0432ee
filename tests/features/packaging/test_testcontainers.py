"""Testcontainers starts the image: Python's module itself, and a replay of what the Java modules do.

With `-s`, each test prints how long the node took to become ready.
"""

import re
import time
from datetime import datetime

import pytest
from testcontainers.community.kafka import KafkaContainer
from testcontainers.core.config import ConnectionMode, testcontainers_config
from testcontainers.core.container import DockerContainer
from testcontainers.core.wait_strategies import LogMessageWaitStrategy

from features.packaging.projects import LIMIT_S, run
from harness import raw
from harness.clients.librdkafka import round_trip
from harness.codes import Code
from harness.ports import free_block

pytestmark = [pytest.mark.full, pytest.mark.docker, pytest.mark.timeout(1200)]

SCRIPT = "/tmp/testcontainers_start.sh"
RUNNING = "Transitioning from RECOVERY to RUNNING"
CLUSTER_ID = "b3R0bGEtZml4dHVyZS0wMQ"
COMMON = {
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
}
KRAFT = COMMON | {
    "CLUSTER_ID": CLUSTER_ID,
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENERS": COMMON["KAFKA_LISTENERS"] + ",CONTROLLER://0.0.0.0:9094",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": COMMON["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] + ",CONTROLLER:PLAINTEXT",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
}
SKIP_CHECKS = "echo '' >/etc/confluent/docker/ensure"
#: For each Java class: its variables, the lines of its script, and the log line that it waits for.
JAVA = {
    "kafka.KafkaContainer": (KRAFT, ["/etc/kafka/docker/run"], RUNNING),
    "kafka.ConfluentKafkaContainer": (KRAFT, ["/etc/confluent/docker/run"], RUNNING),
    "containers.KafkaContainer": (
        COMMON | {"KAFKA_BROKER_ID": "1", "KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"},
        [SKIP_CHECKS, "zookeeper-server-start /tmp/zookeeper.properties &", "/etc/confluent/docker/run"],
        r"\[KafkaServer id=\d+\] started",
    ),
    "containers.KafkaContainer.withKraft": (
        KRAFT | {"KAFKA_BROKER_ID": "1"},
        [
            SKIP_CHECKS,
            "sed -i /KAFKA_ZOOKEEPER_CONNECT/d /etc/confluent/docker/configure",
            f"echo 'kafka-storage format --ignore-formatted -t {CLUSTER_ID} -c /etc/kafka/kafka.properties'"
            " >>/etc/confluent/docker/configure",
            "/etc/confluent/docker/run",
        ],
        RUNNING,
    ),
}


@pytest.fixture(autouse=True)
def configure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(testcontainers_config, "ryuk_disabled", True)
    # If the tests run in a container, the module would advertise Docker's gateway, where no port is published.
    monkeypatch.setattr(testcontainers_config, "connection_mode_override", ConnectionMode.docker_host)


@pytest.fixture
def port() -> int:
    return free_block(1)


def publish(container: DockerContainer, own_port: int, port: int) -> None:
    """Publishes on loopback only, which `with_bind_ports` cannot."""
    container.ports = {str(own_port): ("127.0.0.1", port)}


def assert_serves(container: DockerContainer, port: int, began: float) -> None:
    """Makes one attempt, since the log line promises that the node serves."""
    waited = time.monotonic() - began
    assert raw.change_topic(("127.0.0.1", port), "missing", 30)[0] == Code.UNKNOWN_TOPIC_OR_PARTITION
    round_trip(f"127.0.0.1:{port}")
    found = container.get_wrapped_container()
    found.reload()
    ready = re.search(rf"(?m)^(\S+) .*{RUNNING}", found.logs(timestamps=True).decode())
    assert ready is not None
    in_container = datetime.fromisoformat(ready[1]) - datetime.fromisoformat(found.attrs["State"]["StartedAt"])
    print(f"\nready {in_container.total_seconds():.2f} s after the container started; start() took {waited:.2f} s")


@pytest.mark.parametrize("mode", ["zookeeper", "kraft"])
def test_the_python_testcontainers_module_starts_the_image(image: str, port: int, mode: str) -> None:
    container = KafkaContainer(image).with_kraft() if mode == "kraft" else KafkaContainer(image)
    publish(container, container.port, port)
    began = time.monotonic()
    try:
        container.start(timeout=LIMIT_S)
        assert container.get_bootstrap_server().endswith(f":{port}")
        assert_serves(container, port, began)
    finally:
        container.stop()


@pytest.mark.parametrize("name", JAVA)
def test_the_steps_of_the_java_testcontainers_modules_start_the_image(image: str, port: int, name: str) -> None:
    variables, lines, awaited = JAVA[name]
    container = DockerContainer(image, env=dict(variables))
    publish(container, 9092, port)
    command = ["-c", f"while [ ! -f {SCRIPT} ]; do sleep 0.1; done; {SCRIPT}"]
    if name.startswith("containers."):
        container.with_kwargs(entrypoint="sh").with_command(command)
    else:
        container.with_command(["sh", *command])
    began = time.monotonic()
    with container:
        found = container.get_wrapped_container().id
        advertised = f"export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:{port},BROKER://{found[:12]}:9093"
        # The modules copy the script as root, with mode 777.
        copy = f"install --mode=777 /dev/stdin {SCRIPT}.new && mv {SCRIPT}.new {SCRIPT}"
        script = "\n".join(["#!/bin/bash", advertised, *lines, ""])
        run("docker", "exec", "--interactive", "--user=root", found, "sh", "-c", copy, stdin=script)
        LogMessageWaitStrategy(re.compile(awaited)).with_startup_timeout(LIMIT_S).wait_until_ready(container)
        assert_serves(container, port, began)


def test_the_log_lines_that_testcontainers_awaits_appear_only_when_the_node_serves(image: str) -> None:
    variables = KRAFT | {
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092,BROKER://localhost:9093",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094,2@localhost:9095",
    }
    with DockerContainer(image, env=variables) as container:
        LogMessageWaitStrategy("voter 2").with_startup_timeout(LIMIT_S).wait_until_ready(container)
        assert not re.search(rf"{RUNNING}|Server started|\] started", b"".join(container.get_logs()).decode())
