"""What clients push appears in `/metrics` and in the console, within limits, and only for those who may see it."""

import gzip
import struct
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import Producer

from harness import kafka, requests, topics
from harness.authorized import AuthorizedNode
from harness.clients import librdkafka
from harness.clients.web_console import Site
from harness.codec import Client, errors, unsigned_varint
from harness.metrics import lines, values
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.requests import CLUSTER, Kind, Op, acl
from harness.waiting import until

pytestmark = pytest.mark.full

CLIENT_METRICS, GZIP, SERIES_MAX = 16, 1, 5000
SETTINGS = {"ottla.metrics.series.max": str(SERIES_MAX)}
INVALID_RECORD, THROTTLED, UNKNOWN_SUBSCRIPTION, TOO_LARGE = 87, 89, 117, 118


def subscribe(cluster: OttlaProcesses, client_id: str, interval_ms: int = 100, metrics: str = "*") -> None:
    for node in cluster.nodes.values():  # Each broker has the change once it has responded.
        with Client(node.address) as client:
            for key, value in ("match", f"client_id={client_id}"), ("interval.ms", interval_ms), ("metrics", metrics):
                change = requests.set_config(CLIENT_METRICS, client_id, key, str(value))
                client.succeed("IncrementalAlterConfigs", 1, **change)


def _field(number: int, *parts: bytes) -> bytes:
    return bytes([number << 3 | 2]) + unsigned_varint(len(body := b"".join(parts))) + body


def payload(*names: str, **labels: str) -> bytes:
    """Returns OTLP metrics: for each name, a counter that has grown by 2."""
    pairs = (_field(7, _field(1, key.encode()), _field(2, _field(1, it.encode()))) for key, it in labels.items())
    deltas = _field(7, _field(1, b"\x21" + struct.pack("<d", 2), *pairs), b"\x10\x01\x18\x01")
    return _field(1, _field(2, *(_field(2, _field(1, name.encode()), deltas) for name in names)))


class Instance:
    """A client of node 1 that has got its subscription."""

    def __init__(self, cluster: OttlaProcesses, client_id: str) -> None:
        self.client = Client(cluster.address(1), client_id)
        self.offer = self.client.succeed("GetTelemetrySubscriptions", 0)

    def push(self, metrics: bytes, **fields: object) -> set[int]:
        ids = {key: self.offer[key] for key in ("ClientInstanceId", "SubscriptionId")}
        return errors(self.client.call("PushTelemetry", 0, Metrics=metrics, **ids | fields))

    def push_when_due(self, metrics: bytes, **fields: object) -> set[int]:
        found = []
        until("the interval", 10, lambda: found.append(self.push(metrics, **fields)) or found[-1] != {THROTTLED})
        return found[-1]


def test_a_client_without_a_telemetry_subscription_gets_no_subscription_id(shared_cluster: OttlaProcesses) -> None:
    assert Instance(shared_cluster, "late").offer["SubscriptionId"] == 0
    subscribe(shared_cluster, "late")
    assert Instance(shared_cluster, "late").offer["SubscriptionId"] != 0


def test_pushed_delta_metrics_add_up_and_disappear_when_the_connection_closes(shared_cluster: OttlaProcesses) -> None:
    subscribe(shared_cluster, "sums", metrics="wanted.")
    instance = Instance(shared_cluster, "sums")
    metrics = payload("wanted.records", "other.records", topic='a"b\n', client_id="forged")
    assert not instance.push(metrics)
    assert not instance.push_when_due(gzip.compress(metrics), CompressionType=GZIP)
    assert values(shared_cluster, "kafka_client_wanted_records_total", client_id="sums", topic='a"b\n') == [4]
    assert values(shared_cluster, "kafka_client_other_records_total") == []
    instance.client.close()
    until("no series", 10, lambda: not values(shared_cluster, "kafka_client_wanted_records_total"))


def test_invalid_push_telemetry_requests_get_kafkas_error_codes(shared_cluster: OttlaProcesses) -> None:
    subscribe(shared_cluster, "invalid")
    instance, large = Instance(shared_cluster, "invalid"), bytes(2 << 20)
    assert instance.push_when_due(b"\xff") == {INVALID_RECORD}
    assert instance.push_when_due(large) == {TOO_LARGE}
    assert instance.push_when_due(gzip.compress(large), CompressionType=GZIP) == {INVALID_RECORD}
    assert instance.push_when_due(b"", CompressionType=9) == {76}
    subscribe(shared_cluster, "invalid", 3_600_000)
    assert instance.push(b"") == {UNKNOWN_SUBSCRIPTION}
    instance = Instance(shared_cluster, "invalid")
    assert [instance.push(b""), instance.push(b"")] == [set(), {THROTTLED}]
    assert [instance.push(b"", Terminating=True) for _ in range(2)] == [set(), {requests.INVALID_REQUEST}]


def test_the_number_of_metric_series_per_client_is_limited(shared_cluster: OttlaProcesses) -> None:
    subscribe(shared_cluster, "many")
    instance, before = (
        Instance(shared_cluster, "many"),
        sum(values(shared_cluster, "ottla_client_metrics_dropped_total")),
    )
    assert not instance.push(payload(*(f"many.n{number}" for number in range(2500))))
    assert sum(line.startswith("kafka_client_many_") for line in lines(shared_cluster, 1)) == 2000
    assert sum(values(shared_cluster, "ottla_client_metrics_dropped_total")) == before + 500


def test_a_new_client_instance_id_does_not_bypass_the_push_interval(shared_cluster: OttlaProcesses) -> None:
    subscribe(shared_cluster, "churn", 3_600_000)
    instance = Instance(shared_cluster, "churn")
    assert not instance.push(b"")
    assert errors(instance.client.call("GetTelemetrySubscriptions", 0)) == {THROTTLED}
    last = [instance.push(b"", Terminating=True, ClientInstanceId=bytes([id] * 16)) for id in (1, 2)]
    assert last == [{UNKNOWN_SUBSCRIPTION}, {requests.INVALID_REQUEST}]


@pytest.mark.parametrize(("label", "weight"), [("short", 1), ("l" * 250, 2)], ids=["short", "long"])
def test_the_metrics_endpoint_has_a_limited_number_of_client_series(
    shared_cluster: OttlaProcesses, label: str, weight: int
) -> None:
    def count() -> int:
        return sum(line.startswith("kafka_client_") for line in lines(shared_cluster, 1))

    until("no earlier series", 30, lambda: count() == 0)
    subscribe(shared_cluster, "page")
    instances = [Instance(shared_cluster, "page") for _ in range(3)]
    for instance in instances:
        assert not instance.push(payload(*(f"page.n{number}" for number in range(2000)), label=label))
    assert count() == SERIES_MAX // weight
    for instance in instances:
        instance.client.close()


def test_the_console_shows_a_librdkafka_client_with_its_risky_settings_and_metrics(
    shared_cluster: OttlaProcesses
) -> None:
    subscribe(shared_cluster, "careless", 500)
    topics.create(shared_cluster.bootstrap, "clicks", partitions=1)
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap, "client.id": "careless", "acks": 1})
    librdkafka.send(producer, "clicks", [dict(value=b"click")])
    page = Site(shared_cluster.nodes[2].http).wait("clients?q=careless", "Metrics")
    assert page.column("Risky settings") == ["acks=1"]
    assert "confluent-kafka-python" in page.column("Software")[0]
    assert "kafka_client_producer_connection_creation_total" in page.follow("Metrics").column("Metric")
    assert sum(values(shared_cluster, "ottla_client_risky_connections", risk="acks=1")) == 1


@pytest.mark.kafka_home
def test_kafka_client_metrics_sh_subscribes_to_the_metrics_of_a_java_producer(shared_cluster: OttlaProcesses) -> None:
    home, server = kafka.kafka_home(), ("--bootstrap-server", shared_cluster.bootstrap)

    def tool(line: str) -> str:
        return kafka.tool(home, "kafka-client-metrics.sh", *server, *line.split())

    tool("--alter --name java --metrics org.apache.kafka.producer. --interval 200 --match client_id=console-.*")
    assert "interval.ms=200" in tool("--describe --name java")
    # The client counts every attempt to send, and the first one to a topic that it creates may be rejected.
    topics.create(shared_cluster.bootstrap, "typed", partitions=1)
    command = [home / "bin/kafka-console-producer.sh", *server, "--topic", "typed"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as producer:
        producer.stdin.write(b"one\n")
        producer.stdin.flush()
        name, labels = "kafka_client_producer_record_send_total", dict(client_id="console-producer")
        until("the record in the metrics", 60, lambda: values(shared_cluster, name, **labels) == [1], 0.2)
    tool("--delete --name java")
    assert "java" not in tool("--list").split()


def test_seeing_the_clients_of_other_users_needs_describe_on_the_cluster(
    request: pytest.FixtureRequest, binary: Path
) -> None:
    with running(AuthorizedNode("processes", binary), request.session) as node:
        cli = node.admin_cli().login("allow")

        def principals() -> set[str]:
            return {row["principal"] for row in cli.json("cluster clients")}

        node.set_acls()
        assert principals() == {"User:allow"}
        node.set_acls(acl("allow", Op.DESCRIBE, Kind.CLUSTER, CLUSTER))
        assert principals() >= {"User:allow", "User:admin"}
