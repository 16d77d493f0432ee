"""The shipped dashboards and alert rules, in a real Prometheus that scrapes a real cluster."""

import json
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from string import Template

import pytest
from confluent_kafka import Consumer

from features.monitoring.prometheus import MONITORING, ROOT, Prometheus, scraping
from features.monitoring.scraping import FAST, commit, produce, set_quota
from harness import topics
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not shutil.which("prometheus"), reason="no Prometheus: apt-get install prometheus"),
]
_VARIABLES = {"cluster": "ottla", "topic": "orders", "consumergroup": "billing", "__rate_interval": "1m"}
#: Series of the kinds that Strimzi's and Grafana's Kafka dashboards select, with the values to expect under load.
_PUBLIC = [
    *(f'kafka_server_brokertopicmetrics_{name}_total{{job="kafka", topic="orders"}} > 0'
      for name in ("bytesin", "bytesout", "messagesin", "totalfetchrequests", "totalproducerequests")),
    *(f"kafka_server_raftmetrics_{name} > 0"
      for name in ("append_records_rate", "fetch_records_rate", "commit_latency_avg", "high_watermark")),
    *(f"rate(kafka_server_raftchannelmetrics_{name}_total[1m]) > 0"
      for name in ("incoming_byte", "outgoing_byte", "request", "response")),
    "kafka_server_raftmetrics_current_vote == kafka_server_raftmetrics_current_leader > 0",
    'sum(kafka_server_raftmetrics_current_state{current_state="leader"}) == 1',
    "count(kafka_server_kafkaserver_brokerstate == 3) == 3",
    'sum(kafka_cluster_partition_replicascount{topic="orders"}) == 9',
    'kafka_server_socket_server_metrics_connection_count{listener!=""} > 0',
    'kafka_network_requestmetrics_totaltimems{request="FetchConsumer", quantile="0.50"} > 0',
    'kafka_server_quota_byte_rate{resource="Produce", clientId="rdkafka"} > 0',
    'kafka_consumergroup_group_max_lag_seconds{cluster_name="ottla", group="billing"}',
    "0 < kafka_network_socketserver_networkprocessoravgidle_percent < 1",
    "0 < kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent < 1",
]


@pytest.fixture
def cluster(start_cluster: Callable[..., OttlaProcesses]) -> OttlaProcesses:
    cluster = start_cluster(FAST | {"group.initial.rebalance.delay.ms": "0"})
    topics.create(cluster.bootstrap, "orders", 3)
    return cluster


@pytest.fixture
def prometheus(cluster: OttlaProcesses, workspace: Path) -> Iterator[Prometheus]:
    with scraping(cluster, workspace) as prometheus:
        yield prometheus


def _consumer(cluster: OttlaProcesses) -> closing[Consumer]:
    settings = {"group.id": "billing", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 100}
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, **settings})
    consumer.subscribe(["orders"])
    return closing(consumer)


def _dashboard_queries() -> Iterator[str]:
    for path in MONITORING.glob("dashboards/*.json"):
        dashboard = json.loads(path.read_text())
        yield from (target["expr"] for panel in dashboard["panels"] for target in panel["targets"])
        for variable in dashboard["templating"]["list"]:
            if variable["type"] == "query":
                yield re.sub(r"label_values\((\w+)\{?(.*?)\}?, (\w+)\)", r'\1{\3!="", \2}', variable["query"])


def test_every_dashboard_query_returns_data(cluster: OttlaProcesses, prometheus: Prometheus) -> None:
    empty = {Template(query).substitute(_VARIABLES) for query in _dashboard_queries()}
    assert len(empty) > 50
    empty |= set(re.findall(r"record: (\w+)", (MONITORING / "aliases.yml").read_text()))
    set_quota(cluster, {"client-id": None}, "producer_byte_rate", 1e9)
    awkward = 'quote " backslash \\ newline \n brace } é'
    commit(cluster, awkward, "orders", 0)
    empty |= {*_PUBLIC, f"kafka_consumergroup_lag{{consumergroup={json.dumps(awkward)}}}"}
    with _consumer(cluster) as consumer:
        for _ in range(30):
            produce(cluster, "orders", [0] * 10, partitions=3)
            consumer.consume(1000, 1)
            if not (empty := {query for query in empty if not prometheus.query(query)}):
                break
    assert not empty


def test_a_stopped_consumer_fires_its_alerts(cluster: OttlaProcesses, prometheus: Prometheus) -> None:
    produce(cluster, "orders", [0], partitions=3)
    with _consumer(cluster) as consumer:
        assert len(consumer.consume(3, 30)) == 3
        until("the member is scraped", 30, lambda: prometheus.query("kafka_consumergroup_members == 1"), poll_s=0.3)
        prometheus.expect_alerts()
    produce(cluster, "orders", [90])
    prometheus.expect_alerts("OttlaConsumerGroupStopped")
    produce(cluster, "orders", [400], partitions=3)
    prometheus.expect_alerts("OttlaConsumerGroupStopped", "OttlaConsumerLag")


def test_killed_brokers_fire_their_alerts(cluster: OttlaProcesses, prometheus: Prometheus) -> None:
    one_down = ("OttlaNodeDown", "OttlaUnderReplicatedPartitions")
    cluster.kill(3)
    prometheus.expect_alerts(*one_down)
    cluster.restart(3)
    prometheus.expect_alerts()
    topics.create(cluster.bootstrap, "strict", 1, {"min.insync.replicas": "3"})
    topics.assign(cluster.bootstrap, "single", [[3]])
    cluster.kill(3)
    prometheus.expect_alerts(*one_down, "OttlaUnderMinIsr", "OttlaOfflinePartitions")
    cluster.kill(1, 2)
    prometheus.expect_alerts("OttlaNodeDown", "OttlaNoActiveController")
    assert {rule["health"] for group in prometheus.get("rules")["groups"] for rule in group["rules"]} == {"ok"}


def test_promtool_accepts_the_configuration_and_fires_the_other_alerts() -> None:
    subprocess.run(["promtool", "check", "config", MONITORING / "prometheus.yml"], check=True)
    subprocess.run(["promtool", "test", "rules", Path(__file__).with_name("alerts_test.yml")], check=True)


def test_every_alert_has_a_runbook_entry_and_uses_published_metrics() -> None:
    rules = (MONITORING / "alerts.yml").read_text()
    alerts = re.findall(r"alert: (\w+)", rules)
    assert alerts == re.findall(r"^### (\w+)", (ROOT / "docs/operations/monitoring.md").read_text(), re.MULTILINE)
    assert re.findall(r"docs/operations/monitoring\.md#(\w+)", rules) == [alert.lower() for alert in alerts]
    used = {name.removesuffix("_bucket") for name in re.findall(r"\b(?:kafka|ottla|process)_\w+", rules)}
    assert used - set((ROOT / "crates/node/server/src/metrics/names.txt").read_text().split()) == {"kafka_cluster"}
