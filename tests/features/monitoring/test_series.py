"""Which node exports which series, and the limits on their number."""


import pytest
from confluent_kafka.admin import NewTopic

from features.monitoring.scraping import FAST, commit, produce
from harness import http, raw, topics
from harness.clients import librdkafka
from harness.metrics import expect, lines, values
from harness.ottla import Start
from harness.waiting import until

pytestmark = pytest.mark.full


def _exporter_series(samples: list[str]) -> list[str]:
    prefixes = ("kafka_broker", "kafka_topic_", "kafka_consumer", "ottla_consumergroup_")
    return sorted(line.rpartition(" ")[0] for line in samples if line.startswith(prefixes))


def test_each_metric_series_is_exported_by_one_node_across_a_failover(start_cluster: Start) -> None:
    """https://github.com/danielqsj/kafka_exporter/issues/112, https://github.com/redpanda-data/kminion/pull/336"""
    cluster = start_cluster(FAST)
    topics.create(cluster.bootstrap, "orders", 3)
    produce(cluster, "orders", [5, 5], partitions=3)
    assert values(cluster, "kafka_server_brokertopicmetrics_messagesin_total", topic="orders") == [2, 2, 2]
    for number in range(6):
        commit(cluster, f"group-{number}", "orders", 0, 1, 2)

    def check(*nodes: int) -> None:
        expect(cluster, "kafka_brokers", [len(nodes)])
        expect(cluster, "kafka_topic_partition_in_sync_replica", [len(nodes)] * 3, topic="orders")
        expect(cluster, "kafka_consumergroup_lag_sum", [3] * 6)
        shares = _exporter_series([line for node in nodes for line in lines(cluster, node)])
        assert shares == sorted(set(shares)) == _exporter_series(lines(cluster, 2, "/metrics/cluster"))

    check(1, 2, 3)
    cluster.pause(1)
    until("node 1 is paused", 10, lambda: cluster.is_paused(1))
    check(2, 3)
    cluster.resume(1)
    check(1, 2, 3)
    cluster.kill(2, 3)
    until("the isolated broker drops its series", 30, lambda: not _exporter_series(lines(cluster, 1)), poll_s=0.2)
    assert http.get(cluster.nodes[1].http, "/metrics/cluster", 10)[0] == 503


def test_the_lag_of_an_offline_partition_is_unknown(start_cluster: Start) -> None:
    cluster = start_cluster(FAST)
    topics.assign(cluster.bootstrap, "single", [[1], [2]])
    produce(cluster, "single", [5, 5], partitions=2)
    commit(cluster, "group", "single", 0, 1)
    expect(cluster, "kafka_consumergroup_lag_sum", [3])
    cluster.kill(1)
    expect(cluster, "kafka_topic_partition_leader", [-1, 2], topic="single")
    expect(cluster, "ottla_consumergroup_unknown_lag_partitions", [1])
    assert values(cluster, "kafka_consumergroup_lag") == [1]
    assert values(cluster, "kafka_consumergroup_lag_sum") == []


def test_the_metrics_of_a_topic_that_is_deleted_during_a_scrub_disappear(start_cluster: Start) -> None:
    cluster = start_cluster({"ottla.scrub.bytes.per.second.max": "4096"}, brokers=1)
    client = topics.admin(cluster.bootstrap)
    client.create_topics([NewTopic("scrubbed", 1, 1)])["scrubbed"].result(30)
    librdkafka.send(librdkafka.idempotent(cluster.bootstrap), "scrubbed", [dict(value=bytes(500_000))])
    assert raw.call(cluster.address(1), "StartScrub", 0)["ErrorCode"] == 0
    until("a scrub", 30, lambda: values(cluster, "ottla_broker_scrubbed_bytes_total")[0] > 0)
    client.delete_topics(["scrubbed"])["scrubbed"].result(30)
    expect(cluster, "kafka_server_brokertopicmetrics_bytesin_total", [], topic="scrubbed")


def test_the_number_of_metric_series_can_be_limited(start_cluster: Start) -> None:
    excluded = {"ottla.metrics.exclude.topics": "__.*|order", "ottla.metrics.exclude.groups": "tmp-.*"}
    only = {1: {"ottla.metrics.partitions.enable": "false"}, 2: {"ottla.metrics.series.max": "5"}}
    cluster = start_cluster(FAST | excluded, only=only)
    topics.create(cluster.bootstrap, "orders", 6)
    assert [http.metric(node.http, "ottla_metrics_dropped_series") for node in cluster.nodes.values()] == [0, 3, 0]
    assert len(values(cluster, "kafka_log_log_size")) == 0 + 5 + 6
    for group in ("tmp-1", "g" * 513, "not-tmp-1"):
        commit(cluster, group, "orders", 0)
    expect(cluster, "kafka_consumergroup_lag_sum", [0], consumergroup="not-tmp-1")
    until("the long id is dropped", 30, lambda: sum(values(cluster, "ottla_metrics_dropped_series")) > 3, poll_s=0.2)
    assert values(cluster, "kafka_consumergroup_members") == [0]
    assert not [line for line in lines(cluster, 1) if "partition=" in line or 'topic="__' in line]
    cluster.stop(3)
    process, log = cluster.start_with_changes(3, {"ottla.metrics.exclude.topics": "("})
    assert process.wait(30) != 0 and "ottla.metrics.exclude.topics" in log.read_text()
