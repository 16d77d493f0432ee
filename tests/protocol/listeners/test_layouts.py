"""The listener layouts of common Kafka deployments start and serve clients, with their real ports and host names."""

import socket
import subprocess
from pathlib import Path

import pytest

from harness.clients.librdkafka import round_trip
from protocol.listeners.server import Start

pytestmark = pytest.mark.isolated("net", "mount", "uts")

#: Added to every layout, only to save time.
FAST = " KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0 KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1"
COMBINED = "process.roles=broker,controller node.id=1 controller.listener.names=CONTROLLER"
COMBINED_ENV = "KAFKA_PROCESS_ROLES=broker,controller KAFKA_NODE_ID=1 KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER"
STOCK = f"""{COMBINED} controller.quorum.bootstrap.servers=localhost:9093
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093 inter.broker.listener.name=PLAINTEXT
    advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
    listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL
    num.network.threads=3 num.io.threads=8 offsets.topic.replication.factor=1
    share.coordinator.state.topic.replication.factor=1 share.coordinator.state.topic.min.isr=1
    transaction.state.log.replication.factor=1 transaction.state.log.min.isr=1 log.retention.hours=168"""

#: By layout name: the client addresses, the number of brokers and the settings of each node.
LAYOUTS = {
    "no-configuration": ("localhost:9092", 1, [""]),
    "stock-with-a-second-broker": ("localhost:9092", 2, [
        STOCK,
        """process.roles=broker node.id=2 controller.quorum.bootstrap.servers=localhost:9093
        controller.listener.names=CONTROLLER listeners=PLAINTEXT://:9094""",
    ]),
    "testcontainers": ("localhost:9092 box:9093 kafka:19092", 1, [
        f"""{COMBINED_ENV} KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094 KAFKA_INTER_BROKER_LISTENER_NAME=BROKER
        KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094,TC-0://kafka:19092
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092,BROKER://box:9093,TC-0://kafka:19092
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,TC-0:PLAINTEXT
        KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807""",
    ]),
    "confluent": ("localhost:9092 kafka:29092", 1, [
        f"""{COMBINED_ENV} KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka:29093 CLUSTER_ID=b3R0bGEtbGF5b3V0cy0wMQ==
        KAFKA_LISTENERS=PLAINTEXT://kafka:29092,CONTROLLER://kafka:29093,PLAINTEXT_HOST://0.0.0.0:9092
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
        KAFKA_JMX_PORT=9101 KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR=1
        KAFKA_METRIC_REPORTERS=io.confluent.metrics.reporter.ConfluentMetricsReporter""",
    ]),
    "confluent-dedicated-controller": ("kafka:19092", 1, [
        """KAFKA_PROCESS_ROLES=controller KAFKA_NODE_ID=1 KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9093
        KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER KAFKA_INTER_BROKER_LISTENER_NAME=PLAINTEXT
        KAFKA_LISTENERS=CONTROLLER://localhost:9093""",
        """KAFKA_PROCESS_ROLES=broker KAFKA_NODE_ID=2 KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9093
        KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:19092""",
    ]),
    "bitnami": ("kafka:9092 localhost:9094", 1, [
        """KAFKA_ENABLE_KRAFT=yes ALLOW_PLAINTEXT_LISTENER=yes KAFKA_KRAFT_CLUSTER_ID=b3R0bGEtbGF5b3V0cy0wMQ
        KAFKA_CFG_NODE_ID=0 KAFKA_CFG_PROCESS_ROLES=controller,broker KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093
        KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
        KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
        KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092,EXTERNAL://localhost:9094
        KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,EXTERNAL:PLAINTEXT""",
    ]),
    "strimzi-without-tls": ("kafka:9092 kafka:9091", 1, [
        """process.roles=broker,controller node.id=0 controller.quorum.voters=0@kafka:9090
        controller.listener.names=CONTROLPLANE-9090 inter.broker.listener.name=REPLICATION-9091
        listeners=CONTROLPLANE-9090://0.0.0.0:9090,REPLICATION-9091://0.0.0.0:9091,PLAIN-9092://0.0.0.0:9092
        advertised.listeners=CONTROLPLANE-9090://kafka:9090,REPLICATION-9091://kafka:9091,PLAIN-9092://kafka:9092
        listener.security.protocol.map=CONTROLPLANE-9090:PLAINTEXT,REPLICATION-9091:PLAINTEXT,PLAIN-9092:PLAINTEXT
        sasl.enabled.mechanisms= ssl.endpoint.identification.algorithm=HTTPS broker.rack=a
        replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector""",
    ]),
    "migrated-from-zookeeper": ("127.0.0.1:9092", 1, [
        f"""{COMBINED} controller.quorum.voters=1@localhost:9093 zookeeper.connect=localhost:2181
        listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
        listener.security.protocol.map=plaintext:plaintext,controller:plaintext
        inter.broker.protocol.version=3.7 max.request.size=50000000 broker.heartbeat.interval.ms=2000""",
    ]),
}
QUICK = ("stock-with-a-second-broker", "testcontainers", "bitnami", "migrated-from-zookeeper")


def _require_ipv6() -> None:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6")


@pytest.fixture
def host_names(workspace: Path) -> None:
    """Makes `box` and `kafka` resolve to this machine, and gives `localhost` an IPv6 address as well."""
    hosts = workspace / "hosts"
    hosts.write_text("::1 localhost\n127.0.0.1 localhost box kafka\n")
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
    socket.sethostname("box")


@pytest.mark.parametrize("name", [n if n in QUICK else pytest.param(n, marks=pytest.mark.full) for n in LAYOUTS])
def test_each_common_listener_layout_starts_and_serves_clients(host_names: None, server: Start, name: str) -> None:
    addresses, brokers, nodes = LAYOUTS[name]
    for node in [server(f"node-{number}", settings + FAST) for number, settings in enumerate(nodes)]:
        node.ready()
    for address in addresses.split():
        round_trip(address, brokers)


def test_a_listener_on_localhost_accepts_both_ipv4_and_ipv6(host_names: None, server: Start) -> None:
    _require_ipv6()
    server("node", LAYOUTS["migrated-from-zookeeper"][2][0]).ready()
    for address in ("::1", "127.0.0.1"):
        socket.create_connection((address, 9092)).close()


def test_an_http_port_in_use_stops_the_node_only_if_it_was_configured_explicitly(server: Start) -> None:
    with socket.create_server(("127.0.0.1", 8080)):
        assert "http.listener" in server("node", "http.listener=0.0.0.0:8080").refusal(code=1)
        assert "running without metrics" in server("node", "").ready().log


@pytest.mark.full
def test_a_listener_on_the_ipv4_wildcard_address_also_accepts_ipv6(server: Start) -> None:
    _require_ipv6()
    server("node", "listeners=PLAINTEXT://0.0.0.0:9092 advertised.listeners=PLAINTEXT://[::1]:9092" + FAST).ready()
    round_trip("[::1]:9092")
