"""The stages of request latency, and the quota usage of each client."""

from collections.abc import Callable

import pytest

from features.monitoring.scraping import set_quota
from harness import requests, topics
from harness.codec import Client
from harness.metrics import expect, values
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = pytest.mark.full


@pytest.fixture
def cluster(start_cluster: Callable[..., OttlaProcesses]) -> OttlaProcesses:
    cluster = start_cluster(brokers=1)
    Client(cluster.address(1)).succeed("CreateTopics", 5, **requests.create_topic("t"))
    topics.wait_in_sync(cluster, "t")
    return cluster


def test_the_wait_of_a_long_poll_fetch_counts_as_remote_time_in_the_request_metrics(cluster: OttlaProcesses) -> None:
    client = Client(cluster.address(1))
    client.succeed("Fetch", 12, **requests.fetch("t"), MinBytes=1, MaxWaitMs=600)
    # The connection has recorded a response before it reads the next request.
    client.succeed("ApiVersions", 0)

    def median_ms(stage: str) -> list[float]:
        return values(cluster, f"kafka_network_requestmetrics_{stage}timems", request="Fetch", quantile="0.50")

    assert median_ms("remote") == median_ms("total") == [750]
    for stage in ("requestqueue", "local", "responsequeue", "responsesend"):
        assert 0 < median_ms(stage)[0] < 100, stage


def test_quota_usage_is_reported_for_each_client(cluster: OttlaProcesses) -> None:
    set_quota(cluster, {"user": None}, "request_percentage", 1000)
    set_quota(cluster, {"client-id": None}, "producer_byte_rate", 10_000)
    probe, greedy = Client(cluster.address(1), "modest"), 'greedy "one"'
    until("the quota", 10, lambda: probe.call("ApiVersions", 0) and values(cluster, "ottla_quota_limit")[1:])
    client = Client(cluster.address(1), greedy)
    throttle_ms = client.succeed("Produce", 9, **requests.produce("t", 300_000))["ThrottleTimeMs"]
    expect(cluster, "kafka_server_quota_throttle_time", [pytest.approx(throttle_ms, abs=1)], clientId=greedy)
    assert throttle_ms > 0 and values(cluster, "kafka_server_quota_throttle_time", clientId="modest") == [0]
    assert values(cluster, "kafka_server_quota_byte_rate", resource="Produce", user="", clientId=greedy)[0] > 1000
    assert values(cluster, "kafka_server_quota_request_time", user="ANONYMOUS", clientId="")[0] > 0
    assert values(cluster, "ottla_quota_limit", clientId=greedy) == [10_000]
