"""Tests client quotas: administration, throttle times, muting and the resulting rates (guarantee `tenant-fairness`)."""

import time

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from harness import requests
from harness.authorized import AuthorizedNode, SetQuota
from harness.clients import librdkafka
from harness.codec import errors
from harness.requests import INVALID_REQUEST
from harness.waiting import until

also_on_kafka = pytest.mark.targets("kafka")
UNSUPPORTED_VERSION, THROTTLING_QUOTA_EXCEEDED = 35, 89


@also_on_kafka
def test_quotas_are_validated_and_selected_by_filters(node: AuthorizedNode, set_quota: SetQuota) -> None:
    rate, user = "producer_byte_rate", {"user": "u"}
    for invalid in (
        (user, rate, 0), (user, rate, 1.5), (user, "unknown", 1), (user, "connection_creation_rate", 1), ({}, rate, 1),
        ({"ip": "127.0.0.9"}, rate, 1), (user | {"ip": "127.0.0.9"}, rate, 1), ({"group": "g"}, rate, 1),
    ):
        assert errors(node.admin.call("AlterClientQuotas", 1, **requests.set_quota(*invalid))) == {INVALID_REQUEST}
    node.admin.succeed("AlterClientQuotas", 1, **requests.set_quota({"user": "dry"}, rate, 9), ValidateOnly=True)
    for value, entity in enumerate((user, user | {"client-id": "c"}, {"user": None}, {"client-id": "c"}), 1):
        set_quota(entity, rate, value)

    def selected(match_type: int, name: str | None = None, strict: bool = False) -> set[float]:
        components = [dict(EntityType="user", MatchType=match_type, Match=name)]
        entries = node.admin.succeed("DescribeClientQuotas", 1, Components=components, Strict=strict)["Entries"]
        return {entry["Values"][0]["Value"] for entry in entries}

    assert (selected(0, "u"), selected(0, "u", True), selected(1), selected(2)) == ({1, 2}, {1}, {3}, {1, 2, 3})
    unknown = node.admin.call("DescribeClientQuotas", 1, Components=[dict(EntityType="group", Match="g")])
    assert errors(unknown) == {UNSUPPORTED_VERSION}


@also_on_kafka
def test_a_produce_over_the_quota_succeeds_and_mutes_its_connection(node: AuthorizedNode, set_quota: SetQuota) -> None:
    node.ensure_topic("produced")
    set_quota({"user": "alice", "client-id": None}, "producer_byte_rate", 10_000)
    client, began = node.connect("alice", "greedy"), time.monotonic()
    assert 500 <= client.succeed("Produce", 9, **requests.produce("produced", 105_000))["ThrottleTimeMs"] <= 520
    client.succeed("ApiVersions", 0)
    assert time.monotonic() - began >= 0.5
    for user, client_id, size, seconds in (
        ("alice", "modest", 95_000, 0), ("alice", "huge", 1_000_000, 90), ("bob", "huge", 1_000_000, 0),
    ):
        response = node.connect(user, client_id).succeed("Produce", 9, **requests.produce("produced", size))
        assert response["ThrottleTimeMs"] // 1000 == seconds
    assert node.connect("alice", "huge").succeed("Produce", 9, **requests.produce("produced"))["ThrottleTimeMs"] > 0


@also_on_kafka
def test_a_fetch_over_the_quota_returns_no_records(node: AuthorizedNode, set_quota: SetQuota) -> None:
    node.ensure_topic("fetched")
    # Kafka 4.3.1 measures over a window that grows from 10 to 11 s, so the batch exceeds 11 s of the quota.
    node.admin.succeed("Produce", 9, **requests.produce("fetched", 113_000))
    set_quota({"client-id": "reader"}, "consumer_byte_rate", 10_000)
    clients, began = [node.connect("alice", "reader") for _ in range(2)], time.monotonic()
    for attempt, client in enumerate(clients):  # The first attempt is not charged.
        response = client.succeed("Fetch", 12, **requests.fetch("fetched"))
        # From the first attempt on, the time that passes adds to Kafka's allowance and is taken from ours.
        passed_ms = attempt * 1000 * (time.monotonic() - began)
        least, most = (1300 - passed_ms, 1330) if node.is_kafka else (1300, 1330 + passed_ms)
        assert response["Responses"] == [] and least <= response["ThrottleTimeMs"] <= most
    if not node.is_kafka:
        response = client.succeed("Fetch", 12, **requests.fetch("fetched"))
        assert len(response["Responses"][0]["Partitions"][0]["Records"]) > 113_000


@also_on_kafka
def test_the_controller_mutation_quota_rejects_the_request_after_a_burst(
    node: AuthorizedNode, set_quota: SetQuota
) -> None:
    set_quota({"user": "bob"}, "controller_mutation_rate", 0.1)
    assert node.connect("bob").succeed("CreateTopics", 7, **requests.create_topic("burst", 3))["ThrottleTimeMs"] == 0
    for api, version, request in (
        ("CreateTopics", 7, requests.create_topic("late")),
        ("CreatePartitions", 3, dict(Topics=[dict(Name="burst", Count=4, Assignments=None)], TimeoutMs=5000)),
        ("DeleteTopics", 5, dict(TopicNames=["burst"], TimeoutMs=5000)),
    ):
        response = node.connect("bob").call(api, version, **request)
        assert errors(response) == {THROTTLING_QUOTA_EXCEEDED} and 10_000 < response["ThrottleTimeMs"] <= 19_001
    old_version = node.connect("bob").succeed("CreateTopics", 5, **requests.create_topic("late"))
    assert 20_000 < old_version["ThrottleTimeMs"] <= 29_001


@also_on_kafka
def test_the_request_quota_throttles_for_at_most_a_second(node: AuthorizedNode, set_quota: SetQuota) -> None:
    set_quota({"user": "ANONYMOUS", "client-id": "busy"}, "request_percentage", 0.000_001)
    client = node.connect("ANONYMOUS", "busy")
    assert until("a throttle", 10, lambda: client.succeed("Metadata", 12)["ThrottleTimeMs"]) == 1000


def test_the_connection_quota_closes_the_excess_of_one_address(node: AuthorizedNode, set_quota: SetQuota) -> None:
    set_quota({"ip": "127.0.0.3"}, "connection_creation_rate", 1)
    served = 0
    for client in [node.connect("ANONYMOUS", source="127.0.0.3") for _ in range(30)]:
        node.connect("ANONYMOUS").succeed("ApiVersions", 0)
        try:
            served += bool(client.succeed("ApiVersions", 0))
        except ConnectionError:
            continue
    assert 10 <= served <= 13


@pytest.mark.full
def test_librdkafkas_throughput_is_within_ten_percent_of_its_quotas(node: AuthorizedNode, set_quota: SetQuota) -> None:
    rate, size, count = 1_000_000, 10_000, 3_000
    node.ensure_topic("paced")
    for key in ("producer_byte_rate", "consumer_byte_rate"):
        set_quota({"client-id": "paced"}, key, rate)
    settings = {
        "bootstrap.servers": node.bootstrap, "client.id": "paced", "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN", "sasl.username": "admin", "sasl.password": "admin-secret",
    }
    producer, began = Producer(settings | {"enable.idempotence": True}), time.monotonic()
    librdkafka.send(producer, "paced", [dict(value=bytes(size))] * count, 60)
    produced = time.monotonic()
    consumer = Consumer(settings | {"group.id": "paced", "enable.auto.commit": False})
    consumer.assign([TopicPartition("paced", 0, 0)])
    assert [record.offset() for record in consumer.consume(count, 60)] == list(range(count))
    rates = [size * count / seconds for seconds in (produced - began, time.monotonic() - produced)]
    consumer.close()
    print(f"bytes per second at a quota of {rate}: produced {rates[0]:.0f}, consumed {rates[1]:.0f}")
    assert rates == pytest.approx([rate, rate], rel=0.1)


@pytest.mark.full
@pytest.mark.kafka_home
def test_kafka_configs_sh_manages_quotas(node: AuthorizedNode) -> None:
    entity = ("--user", "tool", "--client-defaults")
    node.tool("kafka-configs.sh", *entity, "--alter", "--add-config", "producer_byte_rate=1024,request_percentage=0.5")
    described = node.tool("kafka-configs.sh", *entity, "--describe")
    assert "producer_byte_rate=1024.0" in described and "request_percentage=0.5" in described
    node.tool("kafka-configs.sh", *entity, "--alter", "--delete-config", "producer_byte_rate,request_percentage")
    assert node.admin.succeed("DescribeClientQuotas", 1)["Entries"] == []
